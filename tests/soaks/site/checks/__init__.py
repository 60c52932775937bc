"""Compares the ledger with what the cluster has delivered, shown and recorded.

evidence.py asks the cluster. The checks are pure functions of the ledger and that evidence. They never use the
cluster's times, because some events change its clocks.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from tests.soaks.site.checks import confidentiality, delivery, records, states, wholeness
from tests.soaks.site.checks.evidence import Evidence, collect, collect_states
from tests.soaks.site.checks.findings import Findings
from tests.soaks.site.ledger import Ledger

if TYPE_CHECKING:
    from tests.soaks.site.hosts import Hosts

CHECKS = {
    "delivery": delivery,
    "confidentiality": confidentiality,
    "records": records,
    "states": states,
    "wholeness": wholeness,
}
STEADY_WITHIN_S = 120
"""How long events may take to reach the partner that is down, and `status` to report that."""


def verify(hosts: Hosts, ledger: Ledger) -> list[str]:
    """Returns the violations, each after the name of its check and a colon. No client or rule may be active."""
    evidence = collect(hosts, ledger)
    evidence.save(ledger.file.with_name("evidence.json"))
    return judge(ledger, evidence, hosts.report)


def verify_states(hosts: Hosts, ledger: Ledger) -> list[str]:
    """Runs only the check of the states, while deliveries wait. No client may be active."""
    deadline = time.monotonic() + STEADY_WITHIN_S
    while True:
        findings = Findings((*states.REQUIRED, "unfinished deliveries"))
        collect_states(hosts, ledger, evidence := Evidence())
        states.check(ledger, evidence, findings)
        if not findings.violations() or time.monotonic() > deadline:
            hosts.report(f"states: compared {findings.summary()}; {len(findings.violations())} violations")
            return [f"states: {one}" for one in findings.violations()]
        time.sleep(1)


def judge(ledger: Ledger, evidence: Evidence, report: Callable[[str], None] = print) -> list[str]:
    violations = []
    for name, module in CHECKS.items():
        findings = Findings(module.REQUIRED)
        module.check(ledger, evidence, findings)
        report(f"{name}: compared {findings.summary()}")
        violations += [f"{name}: {one}" for one in findings.violations()]
    return violations
