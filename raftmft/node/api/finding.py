"""One line of `raftmft doctor`."""

from __future__ import annotations

from raftmft.immutable import immutable

OK = "ok"
WARNING = "warning"
PROBLEM = "problem"


@immutable
class Finding:
    """The result of a check: its name, its verdict, what it found and, unless the verdict is OK, how to fix that.

    An *advisory* warning may not apply to this cluster, and does not affect the exit code.
    """

    check: str
    verdict: str
    found: str
    advice: str = ""
    is_advisory: bool = False


def judged(check: str, found: str, advice: str, *, warning: bool = False, problem: bool = False) -> Finding:
    """Returns a finding with the most severe verdict that applies."""
    verdict = PROBLEM if problem else WARNING if warning else OK
    return Finding(check, verdict, found, "" if verdict == OK else advice)
