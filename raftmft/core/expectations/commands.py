"""Commands for expected files. The fields `opens_ms`, `deadline_ms`, `names` and `label` are a DeadlinePeriod
(records.py).
"""

from __future__ import annotations

from raftmft.core.command import EXPECTED_FILES, Command, Frees, InPlan, command


@command(235, EXPECTED_FILES, Frees.NEVER, in_plan=InPlan.ALONE)
class ExpectationSet(Command):
    """Sets an expectation to `spec`, which is JSON, or removes it and its misses if `spec` is "". `version` must be its
    current version, or 0 for a new one. The period is that of its next deadline. Value: {}.
    """

    name: str
    spec: str
    version: int = 0
    opens_ms: int = 0
    deadline_ms: int = 0
    names: str = ""
    label: str = ""
    actor: str = ""


@command(236, EXPECTED_FILES, Frees.NEVER)
class ExpectationDue(Command):
    """Decides the deadline `passed_ms`, and begins the given period. `skipped` describes the deadlines between the two
    that will not be checked, if there are any.

    Nothing happens unless `passed_ms` is the current deadline of this version and has passed, so repeating the command
    is safe. Value: {"decided": bool}.
    """

    name: str
    version: int
    passed_ms: int
    opens_ms: int
    deadline_ms: int
    names: str
    label: str
    skipped: str = ""


@command(237, EXPECTED_FILES, Frees.NEVER)
class ExpectationsTick(Command):
    """Counts the provisional uploads that were not continued, reports files that were not collected in time, and
    queues the mail about misses. It handles a bounded number of each, and repeating it is safe.
    Value: {"handled": int}.
    """


@command(238, EXPECTED_FILES, Frees.NEVER)
class MissDismiss(Command):
    """Closes the open misses with these ids, or else all open misses of the expectation `name`.
    Value: {"dismissed": int}.
    """

    misses: tuple[int, ...]
    name: str = ""
    actor: str = ""
