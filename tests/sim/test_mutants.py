"""The mutants do not rot: each fits the source, and says which rule it breaks. ./scripts/mutants hunts them all."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.sim import mutate

pytestmark = pytest.mark.contract(1, 4)

needs_git = pytest.mark.skipif(shutil.which("git") is None, reason="git is missing: apt-get install git")
MUST_BE_THERE = {
    "commit_by_minority",
    "unconfirmed_read",
    "non_voter_in_quorum",
    "promoted_too_early",
    "ack_before_fsync",
    "skip_barrier",
    "skip_read_barrier",
    "forget_vote",
    "ignore_ack_terms",
    "apply_twice",
    "unverified_tail",
    "uncontested_rollback",
    "stale_command",
    "noterm",
    "norollback",
    "noprevote",
    "skip_read_round",
    "read_before_own_entry",
    "join_read_round",
    "lease_survives_leader",
    "lease_from_answer",
    "commit_without_holder",
    "log_compacted_before_sync",
    "state_not_synced",
    "checkpoint_not_synced",
    "flush_before_listing",
    "log_dropped_before_stored",
    "snapshot_before_sync",
    "content_stored_twice",
    "content_applied_twice",
}


@pytest.mark.parametrize("name", mutate.names())
@pytest.mark.slow
@needs_git
def test_each_mutant_patch_applies_to_the_source(name: str, tmp_path: Path) -> None:
    for file in mutate.patched_files(name):
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(mutate.ROOT / file, tmp_path / file)
    mutate.patch(name, tmp_path)
    changed = [
        path
        for path in (tmp_path / "raftmft").rglob("*.py")
        if path.read_bytes() != (mutate.ROOT / path.relative_to(tmp_path)).read_bytes()
    ]
    assert changed, "the patch changes nothing"
    for path in changed:
        compile(path.read_text(), str(path), "exec")
    assert mutate.first_line(name).endswith((".", "Run: quiet", "Run: leased", "Run: non-voters", ".py"))
    assert "diff" not in mutate.first_line(name)


def test_every_rule_has_its_mutant() -> None:
    assert set(mutate.names()) >= MUST_BE_THERE


@pytest.mark.slow
@needs_git
@pytest.mark.parametrize(
    "name",
    [
        "ack_before_fsync",
        pytest.param("log_dropped_before_stored", marks=pytest.mark.soak),
        pytest.param("noprevote", marks=pytest.mark.soak),
    ],
)
def test_a_mutant_is_caught(name: str) -> None:
    verdict = mutate.hunt(name, 40)
    assert verdict.seed >= 0 and verdict.failure
