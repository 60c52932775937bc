"""Checks that each lasting fault appears in `status`, and disappears after its end."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from tests.soaks.site.hosts import Hosts

APPEARS_WITHIN_S = 300.0
"""A server that hangs is reported only after several timeouts."""
DISAPPEARS_WITHIN_S = 300.0
ASK_EVERY_S = 1.0


class StatusCheck:
    """A *symptom* is a regular expression for one of the `reasons`, or for "KIND: TEXT" of what needs attention."""

    def __init__(self, hosts: Hosts) -> None:
        self._hosts = hosts
        self.faults = 0

    def expect(self, symptom: str, limit_s: float = APPEARS_WITHIN_S) -> None:
        """Waits until every working member shows the symptom."""
        shown, waited_s = self._wait(symptom, all, "is not shown", limit_s)
        self.faults += 1
        self._hosts.report(f"status after {waited_s:.0f} s: {shown}")

    def expect_none(self, symptom: str) -> None:
        """Waits until every working member answers without the symptom."""
        self._wait(symptom, lambda found: not any(found), "is shown without a fault", DISAPPEARS_WITHIN_S)

    @contextmanager
    def only_during(self, symptom: str) -> Iterator[None]:
        self.expect_none(symptom)
        yield
        self.expect_none(symptom)

    def problems(self, name: str) -> list[str] | None:
        """None if the member does not answer."""
        if not (status := self._hosts.status(name)):
            return None
        return [*status["reasons"], *(f"{entry['kind']}: {entry['text']}" for entry in status["attention"])]

    def _wait(
        self, symptom: str, is_met: Callable[[list[str]], bool], failure: str, limit_s: float
    ) -> tuple[str, float]:
        began = time.monotonic()
        while True:
            self._hosts.supervise()
            answers = {name: self.problems(name) for name in self._hosts.working()}
            found = [next(filter(re.compile(symptom).search, lines or ()), "") for lines in answers.values()]
            waited_s = time.monotonic() - began
            if None not in answers.values() and is_met(found):
                return found[0], waited_s
            assert waited_s < limit_s, f"status: {symptom!r} {failure} after {limit_s:.0f} s: {answers}"
            time.sleep(ASK_EVERY_S)
