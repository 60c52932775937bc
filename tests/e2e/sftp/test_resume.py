"""Promises 2 and 3 of docs/contract.md: the node that serves an upload is killed at a random byte, and the upload goes
on through another, while sessions of the same user look at the name through every node. `scripts/resume` does as many
rounds as one likes.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.soaks.resume_rounds import MAX_BEHIND_S, MIB, Found, Rounds, line_of, report
from tests.support import tiers
from tests.support.cluster.harness import Cluster
from tests.support.cluster.injection import FAST_REPAIR

pytestmark = [pytest.mark.timings(FAST_REPAIR), pytest.mark.contract(3, "uploads")]
SIZE = 32 * MIB


@pytest.fixture
def rounds(cluster: Cluster, tmp_path: Path) -> Iterator[Rounds]:
    made = Rounds(cluster, tmp_path, SIZE)
    yield made
    made.close()


def check(found: Found) -> None:
    print(line_of(0, found))
    assert not found.wrong, found
    assert report([found]) == 0, "what scripts/resume would say of it"
    assert found.looks > 10, "nobody looked"
    assert found.sights.get("get new"), "nobody saw the whole file"


@pytest.mark.parametrize(
    "seed", [pytest.param(1, marks=pytest.mark.promise(3)), pytest.param(2, marks=pytest.mark.soak)]
)
def test_an_upload_resumes_through_another_node(rounds: Rounds, seed: int) -> None:
    found = rounds.run(seed, "new")
    check(found)
    assert found.sent - found.durable <= 16 * MIB + (found.sent - found.acked)
    assert found.sights.get("stat old", 0) + found.sights.get("stat partial", 0) > 0, "nobody looked while it was sent"


def test_an_interrupted_overwrite_leaves_the_old_file_and_reput_does_not_mix_it_in(rounds: Rounds) -> None:
    found = rounds.run(1, "over")
    check(found)
    assert found.sights.get("get old") and found.sights.get("pinned old"), "nobody saw the old file"


@pytest.mark.soak  # the suite checks this limit in simulated time (tests/worker/test_checkpoint_lag.py)
@pytest.mark.timed
def test_an_interrupted_slow_upload_loses_at_most_two_seconds_of_acknowledged_data(rounds: Rounds) -> None:
    found = rounds.run(1, "slow")
    check(found)
    assert found.durable > 0, found
    tiers.assert_within(found.behind_s, MAX_BEHIND_S, "the age of acknowledged bytes that were not kept")
