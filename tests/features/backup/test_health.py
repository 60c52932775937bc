"""What `status`, `doctor`, the metrics, rules and `export` say about backup targets."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftmft.cli.cluster.status_backups import backup_lines
from raftmft.core import commands as c
from raftmft.core.backup.targets import TargetSettings
from raftmft.core.levels import CURRENT
from raftmft.features.backup.checks import backup_findings
from raftmft.features.backup.health import describe_targets
from raftmft.features.backup.metrics import TARGET_COUNTERS, TARGET_GAUGES, measure_targets
from raftmft.features.rules.scheduler import RuleScheduler
from raftmft.node.api.operations import V1
from tests.support.node.api_world import MEMBERS, NOW_MS
from tests.support.node.document_world import Cluster

pytestmark = pytest.mark.slow

MINUTE_MS = 60_000
HOUR_MS = 3_600_000
MIDNIGHT_MS = (NOW_MS // (24 * HOUR_MS) + 1) * 24 * HOUR_MS
RULE = "rules: {r: {on: backup-failed, actions: ['webhook url=https://example.com/']}}"


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path)


def add(cluster: Cluster, schedule: str = "") -> None:
    cluster.ok(c.BackupTargetSet("far", 0, TargetSettings("/mnt/far", schedule=schedule).encode(), b"sealed"))


def begin(cluster: Cluster, kind: str = "run") -> int:
    return int(cluster.ok(c.BackupBegin("far", kind, MEMBERS[0].id))["job"])


def job(cluster: Cluster, kind: str = "run", **ending: Any) -> None:
    cluster.ok(c.BackupEnd(begin(cluster, kind), 1, **ending))


def succeed(cluster: Cluster, at_ms: int = NOW_MS) -> None:
    job(cluster, good_snapshot="s1", good_ms=at_ms)


def lines(cluster: Cluster, at_ms: int = NOW_MS) -> list[str]:
    targets = describe_targets(cluster.machine, at_ms)
    warnings = [f"warning: {warning}" for target in targets for warning in target["warnings"]]
    return [*backup_lines({"feature_level": CURRENT.newest, "backups": targets}), *warnings]


def warned(cluster: Cluster, at_ms: int = NOW_MS) -> list[str]:
    return [one.check for one in backup_findings(cluster.machine, at_ms) if one.verdict != "ok"]


def test_a_cluster_without_targets_says_so_without_a_warning(cluster: Cluster) -> None:
    assert lines(cluster) == ["no backup target is configured (see raftmft backup target add --help)"]
    assert not warned(cluster) and not measure_targets(cluster.machine)


def test_a_failure_is_reported_until_a_job_of_its_kind_succeeds(cluster: Cluster) -> None:
    add(cluster)
    succeed(cluster, NOW_MS - 3 * HOUR_MS)
    job(cluster, error="no space left")
    job(cluster, "verify")
    running = begin(cluster)
    assert lines(cluster) == [
        "backup target far: last good backup 3 h ago, no schedule, run in progress on n1",
        "warning: the last backup of target far failed: no space left (after fixing that, run raftmft backup run far)",
    ]
    assert warned(cluster) == ["backup far"]
    values = measure_targets(cluster.machine)["far"]
    assert values.keys() == (TARGET_GAUGES | TARGET_COUNTERS).keys()
    assert {name: value for name, value in values.items() if value} == {
        "backup_last_good_timestamp_seconds": NOW_MS / 1000 - 3 * 3600,
        "backup_failing": 1,
        "backup_running": 1,
        "backup_failures": 1,
    }
    cluster.ok(c.BackupEnd(running, 1, good_snapshot="s2", good_ms=NOW_MS))
    assert lines(cluster) == ["backup target far: last good backup 0 s ago, no schedule"] and not warned(cluster)


def test_damage_is_reported_once_and_outlasts_a_good_run(cluster: Cluster) -> None:
    add(cluster)
    job(cluster, "verify", error="a pack is missing", damaged=("s0",))
    succeed(cluster)
    (warning,) = lines(cluster)[1:]
    assert "target far has 1 damaged snapshot" in warning and "raftmft backup run far" in warning


def test_a_verification_of_content_that_is_a_period_behind_is_reported(cluster: Cluster) -> None:
    cluster.ok(c.BackupTargetSet("far", 0, TargetSettings("/mnt/far", verify_every_s=2 * 86_400).encode(), b"sealed"))
    added_ms = cluster.machine.backups.target("far").added_ms
    for hours, warnings in ((47, 0), (48, 1)):
        succeed(cluster, added_ms + hours * HOUR_MS)
        assert len(lines(cluster)) == 1 + warnings
    assert "content is verified every 2 d" in lines(cluster)[0] and "is 2 d behind" in lines(cluster)[1]
    assert measure_targets(cluster.machine)["far"]["backup_verification_backlog_seconds"] == 48 * 3600
    cluster.ok(c.BackupVerified(begin(cluster), 1, added_ms + HOUR_MS))
    assert not warned(cluster)


@pytest.mark.parametrize(
    ("schedule", "overdue_after_ms"),
    [("*/5 * * * *", 20 * MINUTE_MS), ("0 * * * *", 2 * HOUR_MS), ("0 0 * * *", 36 * HOUR_MS)],
)
def test_a_backup_is_overdue_after_the_grace_period(cluster: Cluster, schedule: str, overdue_after_ms: int) -> None:
    add(cluster, schedule)
    succeed(cluster, MIDNIGHT_MS + 700)
    assert not warned(cluster, MIDNIGHT_MS + overdue_after_ms - 1)
    (warning,) = lines(cluster, MIDNIGHT_MS + overdue_after_ms)[1:]
    assert "is overdue" in warning and "raftmft backup run far" in warning


@pytest.mark.parametrize("schedule", ["", "0 * * * *"])
def test_a_target_that_never_succeeds_becomes_overdue(cluster: Cluster, schedule: str) -> None:
    add(cluster, schedule)
    assert not warned(cluster)
    assert lines(cluster, NOW_MS + 25 * HOUR_MS)[1:] == [
        "warning: target far has no good backup (run raftmft backup run far)"
    ]
    succeed(cluster)
    assert bool(warned(cluster, NOW_MS + 1000 * HOUR_MS)) == bool(schedule)


async def test_a_rule_gets_one_event_for_each_problem(cluster: Cluster) -> None:
    async def details(at_ms: int = NOW_MS) -> list[str]:
        driver = SimpleNamespace(status=lambda: SimpleNamespace(role="leader", contacts={}))
        await RuleScheduler(cluster.machine, cluster, driver, dict, dict).look(at_ms)
        return [event.facts["detail"].partition(" (")[0] for event in cluster.machine.events.page()][::-1]

    await cluster.apply_file(RULE)
    add(cluster)
    assert await details() == []
    for _ in range(2):
        job(cluster, error="first")
        assert await details() == ["the last backup of target far failed: first"]
    assert (await details(NOW_MS + 25 * HOUR_MS))[1:] == ["target far has no good backup"]
    succeed(cluster)
    assert len(await details()) == 2
    job(cluster, error="second")
    assert (await details())[2:] == ["the last backup of target far failed: second"]


async def test_export_names_the_targets_and_apply_never_removes_one(cluster: Cluster) -> None:
    add(cluster)
    left_out = (await cluster.api.get(f"{V1}/export/left-out"))["left_out"]
    assert any(line.startswith("backup targets (far): add them with raftmft backup target add") for line in left_out)
    assert (await cluster.apply_file(await cluster.export(), prune=True))["changes"] == []
    assert cluster.machine.backups.target("far") is not None
