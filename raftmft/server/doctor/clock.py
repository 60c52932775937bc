"""Compares the time that the cluster has recorded with this host's clock, for `status` and `doctor`."""

from __future__ import annotations

from raftmft.core.machine.state_machine import Machine
from raftmft.node.api.finding import WARNING, Finding
from raftmft.node.runtime.clock_watch import setback_warning
from raftmft.node.runtime.schedules import is_ahead
from raftmft.text.ages import age_text


def clock_problem(machine: Machine, now_ms: int) -> str:
    """Returns one line if the recorded time is ahead of this host's clock or the voters', and otherwise ""."""
    setback = setback_warning(machine)
    if not is_ahead(machine.now_ms, now_ms):
        return setback
    lead = age_text((machine.now_ms - now_ms) // 1000)
    return (
        f"the cluster's recorded time is {lead} ahead of this host's clock, so a clock is or was wrong; "
        "schedules follow the clocks, but files and audit records get the recorded time until the clocks reach it"
        + (setback and f"; {setback}")
    )


def clock_findings(machine: Machine, now_ms: int) -> list[Finding]:
    """Returns a warning if the recorded time is ahead of the clock."""
    problem = clock_problem(machine, now_ms)
    advice = "check the clocks of all hosts (timedatectl); if they are right, the warning ends by itself"
    return [Finding("cluster time", WARNING, problem, advice)] if problem else []
