"""The metrics of backups and restores."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from raftmft.core.machine.state_machine import Machine
from raftmft.core.members.key_exports import OUTDATED
from raftmft.features.backup.health import OVERDUE, backlog_s, health_of
from raftmft.node.host.clock import now_ms

GAUGES = {
    "backup_targets": "Number of backup targets of the cluster",
    "key_export_outdated": (
        "1 if the cluster key was rotated after the last recorded key export and no target has a good backup"
    ),
    "restore_progress_ratio": "Share of the content that a restored cluster has copied from its backup; otherwise 1",
    "restore_failing": "1 if a restored cluster cannot copy content from its backup; see raftmft status",
}
TARGET_GAUGES = {
    "backup_last_good_timestamp_seconds": "Time of the target's last good backup, in Unix time, or 0 if it has none",
    "backup_overdue": "1 if the target should have a newer good backup by now, or a first one, otherwise 0",
    "backup_failing": "1 if the latest backup, verification or prune of the target failed, otherwise 0",
    "backup_damaged_snapshots": "Snapshots on the target that its latest verification found to be damaged",
    "backup_verification_period_seconds": "Period in which runs read all content on the target, or 0 if they do not",
    "backup_verification_backlog_seconds": "How far that reading was behind its schedule after the last good backup",
    "backup_running": "1 while a backup, verification or prune of the target is in progress, otherwise 0",
}
TARGET_COUNTERS = {"backup_failures": "Backups, verifications and prunes that have failed since the target was added"}


def measure(status: Mapping[str, Any]) -> dict[str, float]:
    """Returns the values of GAUGES."""
    export = status["key_export"]
    restore = status.get("restore")
    return {
        "backup_targets": len(status["backups"]),
        "key_export_outdated": export["state"] == OUTDATED and bool(export["warning"]),
        "restore_progress_ratio": restore["percent"] / 100 if restore else 1,
        "restore_failing": bool(restore and restore["error"]),
    }


def measure_targets(machine: Machine) -> dict[str, dict[str, float]]:
    """Returns the values of the metrics that each backup target has, by the target's name."""
    return {
        health.target.name: {
            "backup_last_good_timestamp_seconds": health.target.good_ms / 1000,
            "backup_overdue": health.has(OVERDUE),
            "backup_failing": bool(health.target.errors),
            "backup_damaged_snapshots": len(health.target.damaged),
            "backup_verification_period_seconds": health.target.settings.verify_every_s,
            "backup_verification_backlog_seconds": backlog_s(health.target),
            "backup_running": health.job is not None,
            "backup_failures": health.target.failures,
        }
        for health in health_of(machine, now_ms())
    }
