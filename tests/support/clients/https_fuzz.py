"""Has schemathesis send the HTTPS port what its OpenAPI document allows and forbids, and checks the answers."""

from __future__ import annotations

from collections import Counter
from typing import Any

import schemathesis
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis.errors import Unsatisfiable
from schemathesis.checks import not_a_server_error
from schemathesis.generation import GenerationMode
from schemathesis.specs.openapi.checks import (
    content_type_conformance,
    response_schema_conformance,
    status_code_conformance,
)

from tests.support import tiers
from tests.support.clients.https import Session, demo_login
from tests.support.cluster.harness import Cluster

EXAMPLES = tiers.scaled(3, 100)
"""For each route and mode."""
MODES = tiers.scaled([GenerationMode.POSITIVE], list(GenerationMode))
"""Generating invalid requests takes several times as long. Valid ones already have any text in paths and headers."""
CHECKS = [not_a_server_error, status_code_conformance, content_type_conformance, response_schema_conformance]

schemathesis.serializer.alias("application/offset+octet-stream", "application/octet-stream")


def fuzz(cluster: Cluster) -> Counter[int]:
    """Sends requests to every route as the user `demo`, and returns how often each status was the answer."""
    statuses: Counter[int] = Counter()
    with Session(cluster) as session:
        schema = schemathesis.openapi.from_dict(session.get("/openapi.json").json())
        schema.config.generation.update(with_security_parameters=False)
        for found in schema.get_all_operations():
            operation, before = found.ok(), statuses.total()
            for mode in MODES:

                @settings(
                    max_examples=EXAMPLES,
                    derandomize=not tiers.IN_SOAK,
                    deadline=None,
                    database=None,
                    suppress_health_check=list(HealthCheck),
                    phases=[Phase.generate],
                )
                @given(operation.as_strategy(generation_mode=mode))
                def ask(case: Any) -> None:
                    response = case.call(cluster.https_url(), session, auth=demo_login(cluster), verify=cluster.ca)
                    statuses[response.status_code] += 1
                    case.validate_response(response, checks=CHECKS)

                try:
                    ask()
                except Unsatisfiable:  # nothing can be wrong about a request that takes nothing
                    assert mode is GenerationMode.NEGATIVE, operation.label
            assert statuses.total() > before, f"no request was sent to {operation.label}"
    return statuses
