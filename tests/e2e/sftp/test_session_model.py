"""The table of docs/reference/uploads.md under random operations, over SSH, through the members of a real cluster.

`./scripts/table --cluster --seeds 20 --steps 500` starts a cluster and runs more of them.
"""

from __future__ import annotations

import pytest

from tests.support import tiers
from tests.support.cluster.templates import ForkedCluster
from tests.support.session_model.real_cluster import run_seed_on

pytestmark = pytest.mark.contract(2)

STEPS = 150


@pytest.mark.parametrize("seed", tiers.scaled([0], [0, 1]))
def test_every_response_matches_the_model(cluster: ForkedCluster, seed: int) -> None:
    cluster.pin("n3", "n2")  # some sessions are relayed
    report = run_seed_on(cluster, seed, STEPS)
    assert not report.failure, "\n".join(
        [*report.trace[-40:], f"replay it: ./scripts/table --cluster --seed {seed} --steps {STEPS}"]
    )
