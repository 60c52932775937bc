"""Runs the example site with real partners for many short days, and compares it with an independent ledger.

Three members behind a gateway serve deploy/example/site.yaml. A day takes at least 10 seconds, and reuses the file
names of the day before. The ledger has only what the clients and the partners' servers saw. Each run:

1. Applies the example on the latest release, and upgrades the members and the gateway under load.
2. Performs each of its seeded events once, and repeats events until 70% of the time is over. The administrator only
   follows the advice of `status` and of errors, which must end each failure.
3. Measures growth for the remaining time, and at least 18 days, without events. It then runs the checks.
4. Takes a backup while deliveries wait, lets the cluster make some of them, and destroys all members. After the restore
   and `resume`, the administrator asks the partners. The checks run again, before and after a further day.

After the upgrade, further senders cancel uploads, append pieces, and use random temporary names. A receiver may get a
piece or such a name only if its sender saw a failure, or took more than 5 seconds for the next step.

Most host faults coincide with another event. Wrong clocks come just before step 4, because they stop the cluster's
recorded time. A file may arrive twice only if its timeline says "the outcome is unknown", and never because of the
restore. The states of the transfers and the counts of `status` are also checked while deliveries wait or are held.

Several runs can share a machine. A failed run keeps its files, and prints the command that repeats it; the timing may
differ.
"""

from __future__ import annotations

import argparse
import json
import random
import shlex
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Collection
from pathlib import Path

from tests.soaks.site import checks
from tests.soaks.site.company import Company
from tests.soaks.site.defects import DEFECTS
from tests.soaks.site.events import Events
from tests.soaks.site.growth import MIN_DAYS, GrowthCheck, unfreed_content
from tests.soaks.site.hosts import MEMBERS, Hosts, running_hosts
from tests.soaks.site.ledger import Ledger
from tests.soaks.site.plan import CLOCK_EVENTS, EVENTS, REMEDY_EVENTS, events_of, plan_steps
from tests.soaks.site.status import StatusCheck
from tests.support.cluster.released import CHECKOUT

EVENTFUL_SHARE = 0.7
"""The events are repeated until this share of the time is over."""
WARM_UP_DAYS = 2
UNEXPECTED = "^(?!(missed-files|short-passwords|clock): )"
"""Any problem of a settled site, except those that the days, the upgrade and the wrong clocks leave on purpose."""


class Run:
    """A failed check adds to `violations`. AssertionError means that the run cannot continue."""

    def __init__(self, hosts: Hosts, company: Company, ledger: Ledger, violations: list[str]) -> None:
        self._hosts = hosts
        self._company = company
        self._ledger = ledger
        self._violations = violations
        self._status = StatusCheck(hosts)
        self._events = Events(hosts, company, self._status)

    def perform(self, events: Collection[str], seed: int, duration_s: float) -> None:
        began = time.monotonic()
        rng = random.Random(seed)
        self._set_up()
        self._interrupt(set(events) - set(CLOCK_EVENTS), rng, began + EVENTFUL_SHARE * duration_s)
        if duration_s:
            self._measure_growth(began + duration_s)
        self._verify()
        for step in plan_steps(set(events) & set(CLOCK_EVENTS), rng):
            self._events.perform(step)
            self._verify()
        self._hosts.report(f"status: {self._status.faults} lasting faults were shown")
        # Other violations are analyzed in the original state.
        if all(one.startswith("growth:") for one in self._violations + self._company.administrator.findings):
            self._events.restore()
            self._verify()
            self._company.start_days()
            self._company.wait_for_days(1)
            self._verify()

    def _set_up(self) -> None:
        company = self._company
        self._ledger.reached("released" if self._hosts.is_released else "upgraded")
        company.configure()
        company.start_days()
        company.wait_for_days(WARM_UP_DAYS)
        if self._hosts.is_released:
            self._events.upgrade()
            self._ledger.reached("upgraded")
            company.wait_for_days(WARM_UP_DAYS)  # the exporters begin only now

    def _interrupt(self, events: Collection[str], rng: random.Random, until: float) -> None:
        """Each event takes place at least once, however long that takes."""
        for step in plan_steps(events, rng):
            self._events.perform(step)
        while events and time.monotonic() < until:
            self._events.perform(plan_steps(events, rng)[0])

    def _measure_growth(self, until: float) -> None:
        self._hosts.report("--- days without events")
        self._company.wait_for_days(WARM_UP_DAYS)
        growth = GrowthCheck(self._hosts)
        while growth.days < MIN_DAYS or time.monotonic() < until:
            self._company.wait_for_days(1)
            growth.sample()
        self._violations += growth.violations()
        self._company.settle()
        self._violations += unfreed_content(self._hosts, self._ledger)

    def _verify(self) -> None:
        self._hosts.report("--- checks")
        self._company.settle()
        self._violations += checks.verify(self._hosts, self._ledger)
        self._status.expect_none(UNEXPECTED)


def find_violations(folder: Path, options: argparse.Namespace) -> list[str]:
    program = DEFECTS[options.defect].install(folder / "defective") if options.defect else CHECKOUT
    events = REMEDY_EVENTS if options.remedies else events_of(options.seed)
    if options.events is not None:
        events = set(options.events) - {"none"}
    is_full = not options.remedies
    released = is_full and not options.no_upgrade
    duration_s = 60 * options.minutes if is_full else 0
    ledger = Ledger(folder / "ledger.jsonl")
    violations: list[str] = []
    (folder / "company").mkdir()
    with (
        running_hosts(
            folder, options.seed, released=released, program=program, members=MEMBERS if is_full else 1
        ) as hosts,
        Company(hosts, ledger, options.seed, folder / "company") as company,
    ):
        try:
            Run(hosts, company, ledger, violations).perform(events, options.seed, duration_s)
        except Exception as error:
            traceback.print_exc()
            violations.append(str(error) or repr(error))
        violations += company.administrator.findings
        for name in hosts.working():
            (folder / f"{name}.status.json").write_text(json.dumps(hosts.status(name), indent=1))
    logs = [*hosts.folder.glob("*.log"), *folder.glob("gateway-*.log")]
    return violations + [f"{log.name} contains a traceback" for log in logs if b"Traceback" in log.read_bytes()]


def main() -> int:
    """1 if the run failed, or if it has not found the deliberate defect."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, default=0, help="seeds 0 to 4 together contain every event")
    parser.add_argument(
        "--minutes", type=float, default=20.0, help="the least duration of the days; with 0, growth is not measured"
    )
    parser.add_argument(
        "--events",
        nargs="*",
        choices=(*EVENTS, "none"),
        metavar="EVENT",
        help=f"apply only these, or none: {', '.join(EVENTS)}",
    )
    parser.add_argument("--no-upgrade", action="store_true", help="start on this version")
    parser.add_argument(
        "--remedies",
        action="store_true",
        help="only the events that need a remedy, once each, on one member and without an upgrade",
    )
    parser.add_argument("--defect", choices=DEFECTS, help="run a defective product, and succeed if its check fails")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # the nodes would outlive this process
    folder = Path(tempfile.mkdtemp(prefix="soak-site-"))
    print(f"seed {options.seed}, logs and data: {folder}", flush=True)
    violations = find_violations(folder, options)
    for violation in dict.fromkeys(violations):
        print(f"FAILED {violation}")
    has_passed = not violations
    if options.defect:
        has_passed = DEFECTS[options.defect].is_found(violations)
        print(f"the check of {DEFECTS[options.defect].check} has {'found' if has_passed else 'MISSED'} the defect")
    if not has_passed:
        print(f"logs and data: {folder}\nto repeat this run: ./scripts/soak site {shlex.join(sys.argv[1:])}")
        return 1
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
