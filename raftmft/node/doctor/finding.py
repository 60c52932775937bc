"""One line of `raftmft doctor`."""

from __future__ import annotations

from dataclasses import dataclass

OK, WARNING, PROBLEM = "ok", "warning", "problem"


@dataclass(frozen=True, slots=True)
class Finding:
    """What was checked, one of the three verdicts, what was found, and what to do unless all is well."""

    check: str
    verdict: str
    found: str
    advice: str = ""


def judged(check: str, found: str, advice: str, *, warning: bool = False, problem: bool = False) -> Finding:
    """The finding with the worst verdict that holds."""
    verdict = PROBLEM if problem else WARNING if warning else OK
    return Finding(check, verdict, found, "" if verdict == OK else advice)
