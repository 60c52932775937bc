"""Backup targets and their jobs in the replicated state."""

from __future__ import annotations

from dataclasses import replace

import pytest

from raftmft.core import commands as c
from raftmft.core.backup import registry
from raftmft.core.backup.targets import TargetSettings
from raftmft.core.levels import PULL_JOBS, SMALL_FILES
from raftmft.core.outcome import Code
from tests.support.core.machine_world import World

pytestmark = [pytest.mark.slow, pytest.mark.contract(11)]

SETTINGS = TargetSettings("/mnt/backup", schedule="* * * * *", keep={"daily": 7})


@pytest.fixture
def world() -> World:
    made = World(":memory:")
    made.rise()
    made.ok(c.BackupTargetSet("nas", 0, SETTINGS.encode(), b"sealed", True, "ann"))
    return made


def target(world):
    return world.machine.backups.target("nas")


def begin(world, kind="run", **more):
    return world.ok(c.BackupBegin("nas", kind, "id-n1", **more))["job"]


def states(world):
    return [job.state for job in world.machine.backups.jobs("nas")]


def change(world, **changes):
    return c.BackupTargetSet("nas", target(world).version, replace(SETTINGS, **changes).encode(), b"sealed")


def test_an_earlier_level_has_no_targets():
    world = World(":memory:")
    world.rise(SMALL_FILES)
    assert world.refused(c.BackupTargetSet("nas", 0, SETTINGS.encode(), b"")) == Code.CONFLICT
    assert world.machine.backups.targets() == world.machine.backups.running() == []


def test_a_target_of_level_12_verifies_no_content_until_that_is_turned_on():
    world = World(":memory:")
    world.rise(PULL_JOBS)
    assert "verify" not in SETTINGS.encode()
    world.ok(c.BackupTargetSet("nas", 0, SETTINGS.encode(), b""))
    assert world.refused(change(world, verify_every_s=60)) == Code.INVALID
    world.rise()
    assert target(world).settings == SETTINGS
    world.now_ms += 5000
    world.ok(change(world, verify_every_s=60))
    assert target(world).verified_ms == world.now_ms


@pytest.mark.parametrize(
    "name, settings",
    [
        ("a.b", SETTINGS.encode()),
        ("", SETTINGS.encode()),
        ("x", "[]"),
        ("x", "{"),
        ("x", '{"location": "/"}'),
        ("x", replace(SETTINGS, keep={"yearly": 1}).encode()),
        ("x", replace(SETTINGS, append_only=True).encode()),
    ],
)
def test_a_malformed_target_is_refused(world, name, settings):
    assert world.refused(c.BackupTargetSet(name, 0, settings, b"")) == Code.INVALID


def test_a_change_needs_the_current_version_and_cannot_end_append_only(world):
    stale = change(world, bandwidth=1)
    world.ok(change(world, append_only=True, keep={}))
    assert world.refused(stale) == Code.CONFLICT
    assert world.refused(change(world)) == Code.INVALID
    assert world.refused(c.BackupBegin("nas", "prune", "id-n1")) == Code.CONFLICT


def test_a_target_runs_one_job_at_a_time_in_order(world):
    first = begin(world)
    second = begin(world, "prune")
    assert states(world) == ["running", "waiting"]
    assert world.refused(c.BackupEnd(second, 1)) == Code.CONFLICT
    world.ok(c.BackupEnd(first, 1, summary="made", good_snapshot="s1", good_ms=5))
    assert states(world) == ["done", "running"]
    assert (target(world).good_snapshot, target(world).good_ms) == ("s1", 5)
    assert world.last()["target"] == f"backup run nas: job {first} succeeded: made"


def test_a_superseded_attempt_cannot_end_its_job(world):
    job = begin(world)
    world.ok(c.BackupAssign(job, 1, "id-n2"))
    assert world.refused(c.BackupAssign(job, 1, "id-n3")) == Code.CONFLICT
    assert world.refused(c.BackupEnd(job, 1, good_snapshot="s1", good_ms=5)) == Code.CONFLICT
    world.ok(c.BackupEnd(job, 2))


def test_a_job_that_keeps_losing_its_member_fails(world):
    job = begin(world)
    for attempt in range(1, registry.MAX_ATTEMPTS + 1):
        world.ok(c.BackupAssign(job, attempt, "id-n2"))
    assert states(world) == ["failed"] and "interrupted 20 times" in target(world).error


def test_two_leaders_start_a_scheduled_run_once(world):
    due = c.BackupBegin("nas", "run", "id-n1", due_ms=world.now_ms + 60_000)
    world.ok(c.BackupEnd(world.ok(due)["job"], 1))
    assert world.refused(due) == Code.CONFLICT


def test_an_error_stays_until_a_job_of_its_kind_succeeds(world):
    world.ok(c.BackupEnd(begin(world), 1, good_snapshot="s1", good_ms=5))
    world.ok(c.BackupEnd(begin(world), 1, "the target is full"))
    world.ok(c.BackupEnd(begin(world, "prune"), 1))
    assert (target(world).error, target(world).failed_runs, target(world).good_snapshot) == (
        "the target is full",
        1,
        "s1",
    )
    world.ok(c.BackupEnd(begin(world), 1, good_snapshot="s2", good_ms=6))
    assert (target(world).error, target(world).failed_runs, target(world).failures) == ("", 0, 1)


def test_changing_the_generations_cancels_a_prune(world):
    begin(world, "prune"), begin(world)
    world.ok(change(world, keep={"daily": 30}))
    assert states(world) == ["cancelled", "running"]


def test_unfinished_and_finished_jobs_are_bounded(world):
    for _ in range(registry.MAX_ENDED_JOBS + 3):
        world.ok(c.BackupEnd(begin(world), 1))
    for _ in range(registry.MAX_OPEN_JOBS):
        begin(world)
    assert world.refused(c.BackupBegin("nas", "run", "id-n1")) == Code.LIMIT
    assert len(world.ok(c.BackupCancel("nas"))["jobs"]) == registry.MAX_OPEN_JOBS
    assert len(states(world)) == registry.MAX_ENDED_JOBS


def test_a_paused_cluster_abandons_its_jobs_and_only_verifies(world):
    begin(world)
    world.ok(c.ClusterPause("/mnt/backup", "s1", 1, 1))
    assert states(world) == ["cancelled"]
    for kind in ("run", "prune"):
        assert world.refused(c.BackupBegin("nas", kind, "id-n1")) == Code.CONFLICT
    begin(world, "verify")


def test_a_change_of_the_passphrase_replaces_the_keys_unless_the_target_is_append_only(world):
    stale = change(world, bandwidth=1)
    base = target(world).version
    world.ok(c.BackupPassphraseChange("nas", base))
    assert target(world).sealed == b"sealed"
    world.ok(c.BackupPassphraseChange("nas", base, b"new"))
    assert target(world).sealed == b"new"
    assert world.refused(stale) == world.refused(c.BackupPassphraseChange("nas", base, b"other")) == Code.CONFLICT
    world.ok(change(world, append_only=True, keep={}))
    assert world.refused(c.BackupPassphraseChange("nas", target(world).version)) == Code.CONFLICT
