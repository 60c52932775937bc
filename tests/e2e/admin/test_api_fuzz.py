"""schemathesis asks a real node whatever its OpenAPI document allows and forbids, and finds nothing wrong."""

from __future__ import annotations

import http.client
import itertools
import json
import socket
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import requests
import schemathesis
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis.errors import Unsatisfiable
from schemathesis.checks import not_a_server_error
from schemathesis.generation import GenerationMode
from schemathesis.specs.openapi._hypothesis import can_negate_path_parameters
from schemathesis.specs.openapi.checks import (
    content_type_conformance,
    ignored_auth,
    negative_data_rejection,
    response_schema_conformance,
    status_code_conformance,
    unsupported_method,
)

from tests.support import tiers
from tests.support.cluster.fixtures import Clusters

EXAMPLES = tiers.scaled(2, 30)
"""For each route, right and wrong."""
CHECKS = [
    not_a_server_error,
    status_code_conformance,
    content_type_conformance,
    response_schema_conformance,
    negative_data_rejection,
    unsupported_method,
    *tiers.scaled([], [ignored_auth]),
]
"""In the suite, tests/panel/test_guards.py asks each route without credentials."""


@pytest.fixture(scope="module")
def api(module_clusters: Clusters) -> Iterator[Any]:
    cluster = module_clusters(1)
    token = Path(cluster.about["admin_token_file"]).read_text().strip()
    headers = {"authorization": f"Bearer {token}"}
    schema = schemathesis.openapi.from_url(f"{cluster.node('n1')['admin']}/api/v1/openapi.json", headers=headers)
    # Each request gets the token, so one that was made without it would not be wrong. `ignored_auth` tries that.
    schema.config.generation.update(with_security_parameters=False)
    rejections = schema.config.checks.negative_data_rejection
    rejections.expected_statuses = [*rejections.expected_statuses, "431"]  # the path of an import can be that long
    yield schema, headers, cluster
    assert cluster.status()["verdict"] == "ok"


@pytest.fixture
def session() -> Iterator[requests.Session]:
    with requests.Session() as session:
        session.trust_env = False  # else each request searches the environment for proxies
        yield session


@pytest.fixture(scope="module")
def silent_address() -> Iterator[str]:
    """The node dials a gateway as soon as it is added, so that address must not be a generated one."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"127.0.0.1:{server.getsockname()[1]}"


def modes_of(operation: Any) -> list[GenerationMode]:
    """Omits the negative mode where no request is invalid. Hypothesis would discard hundreds before it gives up."""
    has_path_rules = bool(operation.path_parameters) and can_negate_path_parameters(operation)
    can_be_invalid = operation.body or operation.query or operation.headers or operation.cookies or has_path_rules
    return list(GenerationMode) if can_be_invalid or tiers.IN_SOAK else [GenerationMode.POSITIVE]


def test_generated_requests_get_valid_responses(silent_address: str, api: Any, session: requests.Session) -> None:
    schema, headers, _ = api
    asked: Counter[int] = Counter()
    for found in schema.get_all_operations():
        operation = found.ok()
        before = asked.total()
        for mode in modes_of(operation):
            try:
                cases = operation.as_strategy(generation_mode=mode)
            except Unsatisfiable:
                continue

            @settings(
                max_examples=EXAMPLES,
                derandomize=not tiers.IN_SOAK,
                deadline=None,
                suppress_health_check=list(HealthCheck),
                database=None,
                phases=[Phase.explicit, Phase.generate],
            )
            @given(cases)
            def ask(case: Any) -> None:
                is_valid = case.meta.generation.mode is GenerationMode.POSITIVE
                # ACME must never get a generated directory, or the default one. The node refuses an empty one.
                if case.path.endswith("/https/acme") and isinstance(case.body, dict):
                    case.body = case.body | {"directory": ""}
                if isinstance(case.body, dict) and isinstance(case.body.get("document"), dict):
                    case.body["document"].pop("acme", None)
                if is_valid and case.path.startswith("/api/v1/gateways") and isinstance(case.body, dict):
                    case.body = case.body | {"address": silent_address}
                response = case.call(session=session, headers=headers, timeout=60)
                asked[response.status_code] += 1
                case.validate_response(response, checks=CHECKS, headers=headers)
                if response.status_code >= 400 and response.content:
                    assert "\n" not in response.json()["error"]

            try:
                ask()
            except Unsatisfiable:  # nothing can be wrong about a request that takes nothing
                assert mode is GenerationMode.NEGATIVE, operation.label
        assert asked.total() > before, f"no request was sent to {operation.label}"
    assert asked[200] > 50 and asked[400] > 50, asked


def test_malformed_bodies_get_a_one_line_error_everywhere(api: Any) -> None:
    schema, headers, cluster = api
    host, port = cluster.node(cluster.names[0])["admin"].removeprefix("http://").rsplit(":", 1)
    non_objects = (
        b"{",
        b"\0",
        b"[]",
        b"null",
        b'"x"',
        b"1e999",
        b"\xff\xfe",
        b"[" * 50_000,
        b"9" * 5000,
        b'{"a":' * 20_000,
        b"x" * 300_000,
    )
    objects = (b'{"\\ud800": 1}', b'{"name": NaN}')
    with_body = [
        (path, method)
        for path, methods in schema.raw_schema["paths"].items()
        for method, told in methods.items()
        if "requestBody" in told
    ]
    assert len(with_body) >= len(non_objects)
    # One function reads the bodies of all routes, and only an object reaches the route's own fields.
    for (path, method), non_object in zip(with_body, itertools.cycle(non_objects)):
        for body in (*objects, *tiers.scaled([non_object], non_objects)):
            connection = http.client.HTTPConnection(host, int(port), timeout=60)
            try:
                connection.request(method.upper(), path.replace("{", "").replace("}", ""), body, headers)
                answer = connection.getresponse()
                text = answer.read()
            finally:
                connection.close()
            assert answer.status == 400 and text.count(b"\n") == 0, (path, method, body[:20], answer.status, text)
            assert set(json.loads(text)) == {"error", "code"}
