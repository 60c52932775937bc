"""The checks of `raftmft doctor` that concern backups."""

from __future__ import annotations

from raftmft.core.machine.state_machine import Machine
from raftmft.node.backup.health import has_good_backup, health_of
from raftmft.node.doctor.finding import OK, WARNING, Finding
from raftmft.node.doctor.key_export import key_export_finding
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
