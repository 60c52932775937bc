"""Keeps the result of an action, such as a decrypted file, within the space that its target has left.

The size of a result is unknown until it ends, and the state machine checks the quota only when the file is published.
`ResultGuard` therefore stops storing as soon as the result exceeds the free space, or is suspiciously large for its
input, and only counts the rest. The count decides what happens next:

- It passes a limit that waiting cannot help with, such as the whole quota: the event fails at once.
- It exceeds the free space: the event waits, and later attempts compare the recorded size before they store anything.
- It fits: the action runs a second time, and the result is stored.

These checks only avoid useless writing. The state machine still decides whether a file is published.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from functools import partial

from raftmft.core.fs.admission import VersionSource
from raftmft.core.fs.namespace import DIRECTORY, FILE
from raftmft.core.identity.access.fields import FOLDER, owner_of
from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import bytes_of
from raftmft.core.rules.actions.targets import FAIL, NUMBER, OVERWRITE
from raftmft.core.state import Refuse
from raftmft.immutable import immutable
from raftmft.node.egress.errors import Failed

MAX_UNMEASURED_BYTES = 16 << 20
MAX_UNMEASURED_EXPANSION = 20
"""A result above both this multiple of its input and MAX_UNMEASURED_BYTES is measured before it is stored."""

Volume = Callable[[], tuple[int, int]]
"""Returns the cluster's capacity and free space for files, in bytes. A capacity of 0 means that both are unknown."""


class Measured(Failed):
    """The result was only counted. It fits, so the action must run again to store it."""

    def __init__(self, size: int) -> None:
        super().__init__(f"the result has {size} bytes; the next attempt will store it")
        self.size = size


@immutable
class Limit:
    """The largest result that one constraint allows. `error` completes "the result for PATH ..."."""

    size: int
    error: str
    is_final: bool


class ResultGuard:
    """The limits for one result, as they are when the guard is created. `path` is "/USER/path" or "/:FOLDER/path"."""

    def __init__(
        self,
        path: str,
        limits: list[Limit],
        input_bytes: int,
        known_bytes: int,
        check_sender: Callable[[int], None] = lambda size: None,
    ) -> None:
        """Raises Failed if the size that an earlier run has measured, `known_bytes`, still does not fit."""
        self._check = partial(check_size, path, limits)
        self._check_sender = check_sender
        check_sender(known_bytes)
        self._check(known_bytes)
        unmeasured_bytes = max(MAX_UNMEASURED_BYTES, MAX_UNMEASURED_EXPANSION * input_bytes)
        self._max_stored = min([limit.size for limit in limits] + [known_bytes + unmeasured_bytes])

    async def admit(
        self, pieces: AsyncIterator[bytes], record_size: Callable[[int], Awaitable[None]]
    ) -> AsyncGenerator[bytes]:
        """Yields the pieces that may be stored, and ends normally only if that was all of them. Otherwise it raises
        Failed or Measured. Before it makes the event wait, it calls `record_size` with the size of the result.
        """
        size = 0
        async for piece in pieces:
            size += len(piece)
            self._check_sender(size)
            if size <= self._max_stored:
                yield piece
            else:
                self._check(size, only_final=True)
        if size > self._max_stored:
            await record_size(size)
            self._check(size)
            raise Measured(size)


def check_size(path: str, limits: list[Limit], size: int, *, only_final: bool = False) -> None:
    """Raises Failed if a result of this size exceeds a limit. Those that waiting cannot help with come first."""
    for limit in sorted(limits, key=lambda limit: (not limit.is_final, limit.size)):
        if size > limit.size and (limit.is_final or not only_final):
            needs = "" if limit.is_final else f"needs {size} bytes, but "
            raise Failed(f"the result for {path} {needs}{limit.error}", final=limit.is_final)


def disk_limits(volume: Volume) -> list[Limit]:
    """Returns the limits that the members' disks set."""
    capacity, free = volume()
    if not capacity:
        return []
    return [
        Limit(
            capacity,
            f"is larger than the cluster's capacity of {capacity} bytes; add disk space, then retry the event",
            is_final=True,
        ),
        Limit(free, f"the cluster's disks have {free} bytes left; free space or add members", is_final=False),
    ]


def check_sender(machine: Machine, source: VersionSource, path: str, size: int) -> None:
    """Raises Failed if the sender's limits forbid a result with this name and at least this size."""
    try:
        machine.file_actions.admission.check_unwrapped(source, bytes_of(path), size)
    except (Refuse, ValueError) as refusal:
        raise Failed(str(refusal), final=True) from None


def quota_limits(machine: Machine, path: str, exists: str, *, is_published: bool) -> list[Limit]:
    """Returns the limits that the target's quota sets. Raises Failed if no file at all can be published there now.

    A result that only feeds a later action is not charged, so it is limited by the whole quota and not by the rest.
    """
    kind, name = owner_of(path)
    try:
        if is_published:
            machine.catalog.require(kind, name)
    except Refuse as refusal:
        raise Failed(str(refusal)) from None
    terms = machine.catalog.show(kind, name) or {}
    quota = terms.get("quota_bytes", 0)
    max_files = terms.get("max_files", 0)
    whole = Limit(
        quota,
        f"is larger than the quota of {kind} {name} ({quota} bytes); raise the quota, then retry the event",
        is_final=True,
    )
    if not is_published:
        return [whole] if quota else []
    files, used_bytes = machine.catalog.stored(kind, name)
    if (freed_bytes := _freed_bytes(machine, path, exists)) is not None:
        files = files - 1
        used_bytes = used_bytes - freed_bytes
    if 0 < max_files <= files:
        raise Failed(f"the quota of {max_files} files of {kind} {name} is used up; remove files or raise the quota")
    free = max(0, quota - used_bytes)
    rest = Limit(
        free, f"the quota of {kind} {name} has {free} bytes left; remove files or raise the quota", is_final=False
    )
    return [whole, rest] if quota else []


def _freed_bytes(machine: Machine, path: str, exists: str) -> int | None:
    """Returns the size of the file that the result may replace, if any. Raises Failed if something is in the way."""
    kind, tree = owner_of(path)
    query = "SELECT id FROM folders WHERE name = ?" if kind == FOLDER else "SELECT home FROM users WHERE name = ?"
    [(inode,)] = machine.catalog.rows(query, tree)
    found_kind = DIRECTORY
    reached = "/" + path.split("/")[1]
    for name in path.split("/")[2:]:
        if found_kind != DIRECTORY:
            raise Failed(f"{reached} is not a directory")
        if (found := machine.namespace.lookup(inode, bytes_of(name))) is None:
            return None
        (inode, found_kind), reached = found, f"{reached}/{name}"
    [(size, names)] = machine.catalog.rows("SELECT size, nlink FROM inodes WHERE id = ?", inode)
    may_be_placeholder = found_kind == FILE and not size
    if may_be_placeholder or (exists == OVERWRITE and found_kind != DIRECTORY):
        return size if found_kind == FILE and names == 1 else None
    if exists != NUMBER:
        raise Failed(f"{path} exists; remove it, or set exists=overwrite or exists=number", final=exists == FAIL)
    return None
