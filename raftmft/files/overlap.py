"""Lets the operations of one channel overlap, with the results that they would have one at a time.

Each such operation runs in its own task and has a `Turn`. DESIGN.md, "Overlapping operations", explains the rules. An
operation only ever waits for earlier ones, and never while it holds a lock or a slot, so there is no deadlock.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar
from enum import IntEnum, auto
from typing import NamedTuple

from raftmft.core.fs.commands import UploadTarget
from raftmft.core.outcome import OUT_OF_ORDER
from raftmft.errors import NoQuorum, OutcomeUnknown, RaftmftError
from raftmft.files.errors import Refused, SessionOver
from raftmft.files.node_link import NodeLink
from raftmft.files.paths import Path
from raftmft.wire.worker import names, uploads
from raftmft.wire.worker.message import WorkerRequest

# These limit the paths with operations in progress, except that each channel may always have one. A path has one
# request at the node, so half of the smallest lane that they use (wire/worker/lanes.py) remains for other clients.
MAX_LOGIN_FILES = 64
MAX_WORKER_FILES = 128

NOT_ATTEMPTED = "no quorum: an earlier request timed out, so this one was not attempted; try again later"


class AccessKind(IntEnum):
    """What an operation does."""

    LOOK = auto()
    """Looks up a path, or opens or closes a download."""
    READ = auto()
    """Reads a published version, which never changes."""
    CREATE = auto()
    """Opens an upload that starts empty."""
    WRITE = auto()
    """Uses an open upload."""
    RESERVE = auto()
    """The same in a tree with a quota, where an earlier commit may free space."""
    COMMIT = auto()
    """Publishes an upload and closes it."""
    NAME = auto()
    """Changes a name or its attributes with one command."""
    OTHER = auto()


_UPLOADING = frozenset({AccessKind.CREATE, AccessKind.WRITE, AccessKind.RESERVE, AccessKind.COMMIT})
MAY_FOLLOW: dict[AccessKind, frozenset[AccessKind]] = {
    AccessKind.LOOK: frozenset({AccessKind.LOOK}),
    AccessKind.READ: _UPLOADING | {AccessKind.LOOK, AccessKind.NAME},
    AccessKind.CREATE: _UPLOADING,
    AccessKind.WRITE: _UPLOADING,
    AccessKind.RESERVE: _UPLOADING - {AccessKind.COMMIT},
    AccessKind.COMMIT: _UPLOADING | {AccessKind.LOOK},
    AccessKind.NAME: frozenset({AccessKind.NAME}),
    AccessKind.OTHER: frozenset(),
}
"""For each kind, the earlier operations that may still be in progress when it starts."""
_LOCKED = frozenset({uploads.PutFile, uploads.PublishStaged})
"""Their sender holds a lock that earlier operations may need, so it waits for its turn and repeats them by itself."""
_CHANGES = _LOCKED | {
    uploads.BeginUpload,
    uploads.Publish,
    names.MakeDirectory,
    names.RemoveDirectory,
    names.Remove,
    names.Rename,
    names.SetAttrs,
    names.Symlink,
    names.HardLink,
    uploads.PublishInline,
}
"""The requests that complete their operation if they succeed. The node keeps their order (node/runtime/ordering.py)."""
_PREPARATIONS = frozenset({uploads.PrepareUpload, uploads.NoteOverwrite, uploads.StagingLimit})
"""The requests that do not wait for earlier operations. An open is repeated if `Turn.confirm` fails."""


class Access(NamedTuple):
    """What an operation touches. `target` is what a COMMIT publishes, if that is known.

    Without `may_wait`, the operation overlaps others only if it needs no waiting itself.
    """

    kind: AccessKind
    path: Path
    may_wait: bool = True
    target: UploadTarget | None = None


class Allowance:
    """Counts the paths with overlapping operations in a login or a worker."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.used = 0


_CURRENT: ContextVar[Turn | None] = ContextVar("raftmft_turn", default=None)
_NUMBERS = itertools.count(1)
_ENDING: set[asyncio.Task[None]] = set()


def current_turn() -> Turn | None:
    """Returns the turn of the running task. The background tasks that an operation starts have none."""
    turn = _CURRENT.get()
    return turn if turn is not None and turn.task is asyncio.current_task() else None


async def request_in_turn[Reply](link: NodeLink, message: WorkerRequest[Reply], operation_id: str) -> Reply:
    """Like `link.request`, and keeps the order of the running operation if it overlaps others."""
    turn = current_turn()
    return await (link.request(message, operation_id) if turn is None else turn.request(link, message, operation_id))


def may_be_same_file(one: UploadTarget, other: UploadTarget) -> bool:
    """Returns whether two uploads have the same name or overwrite the same file, however their paths were spelled."""
    return (one.name == other.name and one.parent == other.parent) or 0 < one.file == other.file


class Overlap:
    """The operations of one channel that are in progress, oldest first."""

    def __init__(self, login: Allowance, worker: Allowance) -> None:
        self._login = login
        self._worker = worker
        self.turns: list[Turn] = []
        self._kinds: Counter[AccessKind] = Counter()
        self._latest: dict[Path, Turn] = {}

    def allows(self, access: Access) -> bool:
        """Returns whether an operation of this kind may start now."""
        return self._kinds.keys() <= MAY_FOLLOW[access.kind]

    def is_busy(self, path: Path) -> bool:
        """Returns whether an operation on this path is in progress."""
        return path in self._latest

    def has_capacity(self, path: Path) -> bool:
        """Returns whether the limits allow another turn."""
        login = self._login
        worker = self._worker
        return not self.turns or path in self._latest or (login.used < login.limit and worker.used < worker.limit)

    def add(self, access: Access) -> Turn:
        """Returns the turn of the next operation, which must be run within `async with turn`."""
        previous = self._latest.get(access.path)
        if previous is None:
            self._login.used += 1
            self._worker.used += 1
        turn = self._latest[access.path] = Turn(self, access, previous)
        self.turns.append(turn)
        self._kinds[access.kind] += 1
        return turn

    def remove(self, turn: Turn) -> None:
        """Forgets an operation that has ended."""
        kind, path = turn.access[:2]
        self.turns.remove(turn)
        self._kinds[kind] -= 1
        if not self._kinds[kind]:
            del self._kinds[kind]
        if self._latest.get(path) is turn:
            del self._latest[path]
            self._login.used -= 1
            self._worker.used -= 1
        self.advance()

    def next_to_send(self) -> Turn | None:
        """Returns the oldest operation that does not have its change at the node."""
        for turn in self.turns:
            if not turn.sent_as:
                return turn
        return None

    def advance(self) -> None:
        """Wakes the only operation that may have become able to continue."""
        if (turn := self.next_to_send()) is not None:
            turn.may_continue.set()

    def connection_lost(self) -> None:
        """Lets only the oldest operation send further changes, so that none is made without those before it."""
        for turn in self.turns[1:]:
            turn.is_dropped = True

    def expire(self) -> None:
        """Fails the further requests of all operations, because they have already waited for a missing quorum."""
        for turn in self.turns:
            turn.is_expired = True


class Turn:
    """The position of one operation. Entering it waits for the previous one on the same path, or raises SessionOver."""

    def __init__(self, overlap: Overlap, access: Access, previous: Turn | None) -> None:
        self._overlap = overlap
        self.access = access
        self._previous = previous
        self.task: asyncio.Task[object] | None = None
        self.sent_as = 0
        """The number of its change while that is at the node."""
        self.is_displaced = False
        """Whether its change was refused as out of order. It is repeated once, when all earlier ones have ended."""
        self.is_dropped = self.is_expired = self._has_sent = self._has_ended = False
        self.may_continue = asyncio.Event()
        self._ended = asyncio.Event()
        self._unconfirmed: list[Turn] = []

    async def __aenter__(self) -> None:
        self.task = asyncio.current_task()
        _CURRENT.set(self)
        try:
            if self._previous is not None:
                await self._previous._ended.wait()
            self.check_connection()
        except BaseException:
            await self.__aexit__()
            raise
        if self.access.kind is AccessKind.CREATE:
            self._unconfirmed = self._earlier()

    async def __aexit__(self, *_: object) -> None:
        self.task = None
        self._previous = None
        self._unconfirmed = []
        self._has_ended = True
        self._ended.set()
        self._overlap.remove(self)

    async def until_next(self) -> None:
        """Waits until this operation may send its change. Raises SessionOver."""
        while not self._is_next():
            await self._wait()
        self.check_connection()

    async def attempt(self, change: Callable[[], Awaitable[bool]]) -> bool:
        """Calls a function that sends one of _LOCKED in its turn. Returns its result, or False if it is dropped."""
        with suppress(SessionOver):
            await self.until_next()
            if await change():
                return True
            if self.is_displaced:
                await self.until_next()
                return await change()
        return False

    async def after_commits(self) -> None:
        """Waits until all earlier commits have ended."""
        await _until_ended([turn for turn in self._earlier() if turn.access.kind is AccessKind.COMMIT])

    async def confirm(self, target: UploadTarget) -> bool:
        """Returns whether an open would have been bound to `target` after the earlier operations too.

        If not, those that matter have ended, and the open must be checked again. Earlier opens have ended in any case.
        """
        earlier = self._unconfirmed
        self._unconfirmed = []
        await _until_ended([turn for turn in earlier if turn.access.kind is AccessKind.CREATE])
        changes = [turn for turn in earlier if turn._has_sent or turn.access.kind is AccessKind.COMMIT]
        conflicts = [
            turn for turn in changes if (other := turn.access.target) is None or may_be_same_file(other, target)
        ]
        await _until_ended(conflicts)
        return not conflicts

    async def request[Reply](self, link: NodeLink, message: WorkerRequest[Reply], operation_id: str) -> Reply:
        """Sends a request when the earlier operations allow it, and returns its reply. Raises like the link."""
        try:
            if type(message) in _CHANGES:
                return await self._change(link, message, operation_id)
            if self.access.kind is not AccessKind.LOOK and type(message) not in _PREPARATIONS:
                while self._overlap.turns[0] is not self:
                    await self._wait()
            if self.is_expired and type(message) is uploads.EndUpload:
                _send_unawaited(link, message, operation_id)  # the node must still release the upload
            self._check_quorum()
            return await link.request(message, operation_id)
        except NoQuorum, OutcomeUnknown:
            if not self.is_expired:
                self._overlap.expire()
            raise

    async def _change[Reply](self, link: NodeLink, message: WorkerRequest[Reply], operation_id: str) -> Reply:
        is_locked = type(message) in _LOCKED
        if is_locked and not self._is_next():
            self.is_displaced = True
            raise Refused(OUT_OF_ORDER.code, OUT_OF_ORDER.text)
        await self.until_next()
        self._check_quorum()
        turns = self._overlap.turns
        after = 0 if turns[0] is self else turns[turns.index(self) - 1].sent_as
        self.sent_as = next(_NUMBERS)
        self._has_sent = True
        self._overlap.advance()
        try:
            return await link.request(message, operation_id, (self.sent_as, after))
        except Refused as refusal:
            if refusal.code != OUT_OF_ORDER.code or not after:
                raise
            self.is_displaced = True
            if is_locked:
                raise
        finally:
            self.sent_as = 0
        return await self._change(link, message, operation_id)

    def _is_next(self) -> bool:
        return (self._overlap.turns[0] if self.is_displaced else self._overlap.next_to_send()) is self

    def _earlier(self) -> list[Turn]:
        return self._overlap.turns[: self._overlap.turns.index(self)]

    async def _wait(self) -> None:
        self.may_continue.clear()
        await self.may_continue.wait()

    def check_connection(self) -> None:
        """Raises SessionOver if the operation must make no further change."""
        if self.is_dropped:
            raise SessionOver("the session ended")

    def _check_quorum(self) -> None:
        if self.is_expired:
            raise NoQuorum(NOT_ATTEMPTED)


async def _until_ended(turns: list[Turn]) -> None:
    for turn in reversed(turns):  # the latest usually ends last
        if not turn._has_ended:
            await turn._ended.wait()


def _send_unawaited[Reply](link: NodeLink, message: WorkerRequest[Reply], operation_id: str) -> None:
    async def send() -> None:
        with suppress(RaftmftError):
            await link.request(message, operation_id)

    task = asyncio.get_running_loop().create_task(send())
    _ENDING.add(task)
    task.add_done_callback(_ENDING.discard)
