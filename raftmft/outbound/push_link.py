"""The push process's link to its node (features/rules/actions/push.py): the order, the content and the saved progress.

The node first sends an order: a Task, and how to reach the server. The process then sends requests:

    alive           says that the server has accepted the login, and answers
    read            is answered with the next piece of the content, which is empty at the end
    rewind          restarts the content
    note TEXT       sets the progress that the node saves if this attempt fails
    checkpoint TEXT is a note that the node also tries to save now
    save TEXT       is answered once the progress is committed; otherwise the node kills the process
    not ahead       says that the server does not let the process write ahead
    collected TEXT  is the progress, without a scope, of a file that was written ahead and has disappeared
    done TEXT       is the last note: the file is delivered
    end TEXT FAULT  ends the order. TEXT is the error or "", and FAULT says what has failed.

After an error, the process has logged out and exits. Otherwise the node may send `ahead FILES`, with the names and
contents of temporary files to write beside the last target, and then another order for the same server and login.

An empty message in place of an order or an answer makes the process log out, send `end`, and exit.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack
from dataclasses import asdict, dataclass, field, replace
from enum import StrEnum
from typing import Any

from blake3 import blake3

from raftmft.child.link import ChildLink
from raftmft.core.names import text_of
from raftmft.immutable import immutable
from raftmft.text.display import clipped

ASK_PARTNER = "ask the partner"
"""Marks the error of an event that needs a decision. It is part of the stored format, and cannot be reworded."""
UNKNOWN_OUTCOME = f"the outcome is unknown; {ASK_PARTNER}, and retry the event, with --delivered if it has the file"
SKIP_BYTES = 4 << 20
READ_BACK_SHARE = 1 / 6
"""The share of the action's timeout after which the saved progress replaces reading back."""
FIRST_CHECKPOINT_BYTES = 1 << 20
CHECKPOINT_EVERY_S = 60
MAX_PATH_CHARACTERS = 60
MAX_FILES_AHEAD = 16
MAX_CLEANUP_S = 4.0
"""For removing the files that were written ahead, before the logout."""
EMPTY_DIGEST = blake3().hexdigest()


class Fault(StrEnum):
    """What an error means for further attempts, and for other files."""

    FILE = "file"
    CONFLICT = "conflict"  # the target has another file, which must not be replaced
    FINAL = "final"  # another attempt at this file cannot help
    SERVER = "server"  # no other file would be delivered either
    LOGIN = "login"  # the same, because the server has rejected the credentials


class PushError(Exception):
    """One line for the administrator. A `final` error is not retried."""

    fault = Fault.FILE

    def __init__(self, text: str, *, final: bool = False) -> None:
        super().__init__(text)
        self.final = final


class _Conflict(PushError):
    fault = Fault.CONFLICT


class ServerError(PushError):
    """The server cannot be used at all."""

    fault = Fault.SERVER


class CredentialsRefused(ServerError):
    """The server has rejected the credentials."""

    fault = Fault.LOGIN


@dataclass(frozen=True, repr=False)
class Task:
    """What to push, and where.

    `target` is a path in hex. `temporary` and `backup` are names in the target's directory; `temporary` is empty if the
    file is written under its real name. `progress` is the text that an earlier attempt saved, and applies only if it
    was saved with the same `scope`.
    """

    target: str
    temporary: str
    backup: str
    overwrite: bool
    scope: str
    progress: str
    timeout_s: float
    rename_pauses_s: Sequence[float] = field(default=(0.3, 1.5), kw_only=True)
    """A rename that fails without a specific status is repeated after these pauses: a scanner may lock the file."""
    is_reused: bool = field(default=False, kw_only=True)
    """Whether the session has served an earlier task. If so, an error that is not final leads to a new session."""
    next_target: str = field(default="", kw_only=True)
    """The target of the task that is likely to follow, or ""."""


class PushStage(StrEnum):
    """The stage that a push has reached."""

    NEW = "new"
    AHEAD = "ahead"  # no attempt has begun, but the temporary file may have been written (work_ahead.py)
    CREATING = "creating"  # the real name was free, and the request to create it may have been sent
    WRITING = "writing"  # the file was opened, and CLOSE was not sent or was refused
    CLOSING = "closing"  # all writes were acknowledged, and CLOSE and RENAME may have been sent
    DELIVERED = "delivered"


@immutable
class PushProgress:
    """The state of a push that later attempts need.

    The server acknowledged the first `offset` bytes, whose BLAKE3 hash is `digest`. `temporary` is the name that they
    were written to. That file has at most `max_size` bytes; a checkpoint has no such limit, because writing continues
    after it. `replaced` identifies the file that was at the target before, if there was one.

    By FTPS, the bytes were only sent. In a bucket, `temporary` is the id of the upload in parts.
    """

    stage: str = PushStage.NEW
    temporary: str = ""
    offset: int = 0
    digest: str = ""
    max_size: int | None = None
    replaced: str = ""


def reason_of(error: Exception) -> str:
    """Returns an error as one line of valid Unicode."""
    text = getattr(error, "strerror", "") or str(error) or type(error).__name__
    return clipped(text).encode(errors="backslashreplace").decode()


def progress_text(scope: str, progress: PushProgress) -> str:
    """Returns the text that the node saves."""
    return json.dumps([scope, asdict(progress)])


def parsed_progress(text: str) -> PushProgress:
    """Reverses `progress_text`, whatever the scope. An empty text is no progress."""
    return PushProgress(**json.loads(text)[1]) if text else PushProgress()


def serve(
    node: ChildLink,
    session: AsyncExitStack,
    deliver: Callable[[dict[str, Any]], Awaitable[None]],
    write_ahead: Callable[[str, bytes], None],
) -> None:
    """Delivers the node's orders until one fails or the node has no more, and closes the session."""

    async def deliver_all() -> None:
        async with session:
            while message := await asyncio.to_thread(node.receive):
                if message[0] == "ahead":
                    for name, content in message[1]:
                        write_ahead(name, content)
                else:
                    await deliver(message[0])
                    node.send("end", "", "")

    try:
        asyncio.run(deliver_all())
    except PushError as error:
        return node.send("end", reason_of(error), Fault.FINAL if error.final else error.fault)
    node.send("end", "", "")


def shown(path: bytes) -> str:
    """Returns a remote path for an error message."""
    return clipped(text_of(path), MAX_PATH_CHARACTERS)


def conflict(target: bytes, *, is_unreadable: bool = False) -> PushError:
    """Returns the error for a file at the target that must not be replaced."""
    state = "and cannot be read" if is_unreadable else "with different content"
    return _Conflict(f"{shown(target)} exists {state}; remove it, or set overwrite=yes")


def unconfirmed(target: bytes) -> PushError:
    """Returns the error for a file that the partner may have collected, so that sending it again needs a decision."""
    return PushError(
        f"{shown(target)} was sent completely but not confirmed, and has disappeared, so {UNKNOWN_OUTCOME}", final=True
    )


def vanished(backup: str) -> PushError:
    """Like `unconfirmed`, for a temporary file. `backup` is the name that the replaced file has now, or ""."""
    old_file = f" (the old file is {backup})" if backup else ""
    return PushError(
        f"the temporary file has disappeared{old_file}, so {UNKNOWN_OUTCOME}; set temporary=no if it collects at once",
        final=True,
    )


async def _ask(node: ChildLink, *request: str) -> bytes:
    node.send(*request)
    return _answer_in(await asyncio.to_thread(node.receive))


def _ask_blocking(node: ChildLink, *request: str) -> bytes:
    node.send(*request)
    return _answer_in(node.receive())


def _answer_in(message: list[Any]) -> bytes:
    if not message:
        raise PushError("the node has ended the attempt")
    return bytes(message[0])


class PushJournal:
    """The progress of this push across attempts and members."""

    def __init__(self, node: ChildLink, task: Task) -> None:
        self._node = node
        self._scope = task.scope
        self._next_checkpoint_s = 0.0
        try:
            scope, fields = json.loads(task.progress)
            self.progress = PushProgress(**fields) if scope == task.scope else PushProgress()
        except ValueError, TypeError:  # nothing was saved, or another kind of action saved it
            self.progress = PushProgress()

    async def has_delivered(self, source: PushSource) -> bool:
        """Whether an earlier attempt has delivered this content."""
        progress = self.progress
        return progress.stage == PushStage.DELIVERED and await source.begins_with(progress) and await source.at_end()

    def confirm_session(self) -> None:
        """Reports that the server answers. A reused session must not change anything before that."""
        self._node.send("alive")

    def note(self, progress: PushProgress) -> None:
        """Has the node save the progress if this attempt fails."""
        self._node.send("note", self._adopt(progress))

    def checkpoint_if_due(self, progress: PushProgress, sent_bytes: int) -> None:
        """From time to time, has the node try to save the progress now, so that another member can continue."""
        if sent_bytes >= FIRST_CHECKPOINT_BYTES and time.monotonic() >= self._next_checkpoint_s:
            self._next_checkpoint_s = time.monotonic() + CHECKPOINT_EVERY_S
            self._node.send("checkpoint", self._adopt(replace(progress, max_size=None)))

    async def save(self, progress: PushProgress) -> None:
        """Returns once the progress is committed, which costs one Raft entry."""
        await _ask(self._node, "save", self._adopt(progress))

    def save_blocking(self, progress: PushProgress) -> None:
        """Like `save`, for a callback of a blocking client."""
        _ask_blocking(self._node, "save", self._adopt(progress))

    def finish(self) -> None:
        """Reports that the file is delivered."""
        self._node.send("done", self._adopt(replace(self.progress, stage=PushStage.DELIVERED)))

    def _adopt(self, progress: PushProgress) -> str:
        self.progress = progress
        return progress_text(self._scope, progress)


class PushSource:
    """The content to push. Seeking backwards reads it again from its start."""

    def __init__(self, node: ChildLink) -> None:
        self._node = node
        self.position = 0
        self._hash = blake3()
        self._buffer = memoryview(b"")

    @property
    def digest(self) -> str:
        """The hash of all bytes before `position`."""
        return self._hash.hexdigest()

    async def at_end(self) -> bool:
        """Whether no bytes follow `position`."""
        if not self._buffer:
            self._buffer = memoryview(await _ask(self._node, "read"))
        return not self._buffer

    async def read(self, count: int) -> bytes:
        """Returns `count` bytes, or fewer at the end."""
        data = bytearray()
        while len(data) < count and not await self.at_end():
            missing = count - len(data)
            data += self._buffer[:missing]
            self._buffer = self._buffer[missing:]
        self._hash.update(data)
        self.position += len(data)
        return bytes(data)

    async def begins_with(self, progress: PushProgress) -> bool:
        """Moves to the progress's offset, and returns whether the progress was made with this content."""
        await self.seek(progress.offset)
        return self.digest == progress.digest

    async def seek(self, offset: int) -> None:
        """Moves to `offset`, or to the end if the content is shorter."""
        if offset < self.position:
            self._rewind()
        while self.position < offset and await self.read(min(SKIP_BYTES, offset - self.position)):
            pass

    def pieces_blocking(self) -> Iterator[bytes]:
        """Yields the content from its start, for a blocking client."""
        self._rewind()
        while piece := _ask_blocking(self._node, "read"):
            self._hash.update(piece)
            self.position += len(piece)
            yield piece

    def _rewind(self) -> None:
        self._node.send("rewind")
        self.position = 0
        self._hash = blake3()
        self._buffer = memoryview(b"")
