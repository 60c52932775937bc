"""Proposes the overlapping changes of one client in its order (files/DESIGN.md, "Overlapping operations").

A worker numbers such requests, and each names its *predecessor*. The handler of a request starts when the predecessor
has proposed its command, and its own command is applied only after that one (`Envelope.after`). In any doubt, the
request is refused as OUT_OF_ORDER, which has no effect, and the worker repeats it. The module does no I/O.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable

from raftmft.core import commands as c
from raftmft.core.inspection.commands import ScreenedPublish, ScreenedRename
from raftmft.core.outcome import FINAL_CODES, Outcome
from raftmft.node.runtime.errors import Rejected

ORDERED = frozenset(
    {
        c.BeginUpload,
        c.PutFile,
        c.PublishStaged,
        c.PublishInline,
        c.Publish,
        ScreenedPublish,
        c.Mkdir,
        c.Rmdir,
        c.Remove,
        c.Rename,
        ScreenedRename,
        c.SetStat,
        c.Symlink,
        c.Link,
    }
)
"""The commands that carry out such a request. Any other command of its handler is proposed without a condition."""
MAX_REMEMBERED = 1024
"""How many requests of a worker can be named as a predecessor. A successor may cross its predecessor's reply."""


class RequestPosition:
    """The position of one request in its client's order."""

    __slots__ = ("_run", "_predecessor", "_successors", "_seq")

    def __init__(self, run: Callable[[list[Callable[[], None]]], None], predecessor: RequestPosition | None) -> None:
        self._run = run
        self._predecessor = predecessor
        self._successors: list[Callable[[], None]] | None = []
        self._seq: int | None = None

    @property
    def after(self) -> int | None:
        """The value for `Envelope.after`, or None if the predecessor has failed and no command may be proposed."""
        return 0 if self._predecessor is None else self._predecessor._seq

    def when_proposed(self, start: Callable[[], None]) -> None:
        """Calls `start` once this request has proposed its command or has ended."""
        if self._successors is None:
            start()
        else:
            self._successors.append(start)

    def proposed(self, seq: int) -> None:
        """Records the sequence number of the request's latest command."""
        self._release(seq)

    def applied(self, outcome: Outcome) -> None:
        """Records the command's outcome. The state machine may now drop it, so a successor must not refer to it."""
        self._seq = 0 if outcome.rejection is None or outcome.rejection.code in FINAL_CODES else None

    def ended(self, error: Exception | None) -> None:
        """Records the result of the request."""
        is_final = error is None or (isinstance(error, Rejected) and error.code in FINAL_CODES)
        seq = self.after if self._seq is None else 0  # only a command proves anything about the predecessor
        self._predecessor = None
        self._release(seq if is_final else None)

    def _release(self, seq: int | None) -> None:
        self._seq = seq
        successors = self._successors
        self._successors = None
        if successors:
            self._run(successors)


class RequestOrder:
    """The ordered requests of one worker."""

    def __init__(self) -> None:
        self._positions: OrderedDict[int, RequestPosition] = OrderedDict()
        self._due: deque[Callable[[], None]] = deque()
        self._unknown = RequestPosition(self._run, None)
        self._unknown.ended(LookupError())

    def add(self, number: int, after: int, start: Callable[[RequestPosition], None]) -> None:
        """Calls `start`, which must not raise, when the request's handler may start.

        `after` is 0 or its predecessor.
        """
        predecessor = self._positions.get(after, self._unknown) if after else None
        position = self._positions[number] = RequestPosition(self._run, predecessor)
        if len(self._positions) > MAX_REMEMBERED:
            self._positions.popitem(last=False)
        if predecessor is None:
            start(position)
        else:
            predecessor.when_proposed(lambda: start(position))

    def _run(self, starts: list[Callable[[], None]]) -> None:
        """Each handler releases the next one, so they run in a loop instead of recursively."""
        is_running = bool(self._due)
        self._due += starts
        while self._due and not is_running:
            self._due[0]()
            self._due.popleft()
