"""The checks of `raftmft doctor` that concern backups and restores."""

from __future__ import annotations

from raftmft.core.machine.state_machine import Machine
from raftmft.core.pause import COMMAND, EFFECTS
from raftmft.features.backup.health import has_good_backup, health_of
from raftmft.features.backup.key_export import key_export_finding
from raftmft.node.api.finding import OK, WARNING, Finding
from raftmft.node.members.paused import time_text
from raftmft.text.ages import age_text


def backup_findings(machine: Machine, now_ms: int) -> list[Finding]:
    """Returns a warning for each problem of a target, a line for each healthy one, and the key export's line."""
    findings = []
    for health in health_of(machine, now_ms):
        check = f"backup {health.target.name}"
        age = "no good backup yet" if health.age_s is None else f"the last good backup is {age_text(health.age_s)} old"
        warnings = [Finding(check, WARNING, problem.found, problem.advice) for problem in health.problems]
        findings += warnings or [Finding(check, OK, age)]
    if not findings:
        findings.append(Finding("backup", OK, "no target is configured; see raftmft backup target add --help"))
    return [*findings, key_export_finding(machine.settings, has_good_backup(machine))]


def pause_findings(machine: Machine) -> list[Finding]:
    """Returns a warning if the cluster is paused."""
    if (pause := machine.pause.current()) is None:
        return []
    return [
        Finding(
            "paused",
            WARNING,
            f"since the restore at {time_text(pause.since_ms)}, {EFFECTS}",
            f"check what resuming will do with {COMMAND} --dry-run, and then run {COMMAND}",
        )
    ]
