"""Tracks the content that this node's clients are using, which must be kept even though no file references it.

This includes a version that was opened for reading and then replaced or deleted, the version that an upload continues,
and the chunks that an upload has stored but not yet published. Before a member deletes chunks that the replicated state
does not reference, it asks every member with live sessions about them (sweep.py). This module answers that request.

A worker receives content only from its node, and reports each chunk to the node before any member stores it. The node
therefore knows what its clients use without asking the workers. It overestimates slightly: chunks that an upload has
overwritten count until the upload ends, or is published and continues. The exception is a worker that answers opens
itself, which is asked for them before each answer (node/services/local_opens.py).

An upload that has ended on this node *lingers*: it counts until the replicated state no longer lists it. The node may
have given up on its publish command, which could still be committed. That is impossible once the upload is gone from
the state. For the same reason, a restarted node answers no requests until it has a new boot epoch.

The state never lists a staged upload, whose number is negative. It lingers only if the outcome of its publish command
is unknown, and then until the state no longer lists its session.
"""

from __future__ import annotations

import math
import sys
from array import array
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

import trio

from raftmft.cluster.walks import Walk
from raftmft.core.manifest import EMPTY, ID_SIZE, Manifest
from raftmft.errors import RaftmftError
from raftmft.node.chunks.health import ReadIndex

OPERATION = "chunks.in_use"
MAX_KEYS = 8192
"""The maximum number of keys in one request."""
KEY_SIZE = 8
DOUBT_S = 3600.0
"""How long the node's own content stays in use after a commit with an unknown outcome."""
KEYS_PER_STEP = 128
"""Comparing this many keys is one unit of work in a walk."""
_WORDS = ID_SIZE // KEY_SIZE
Consult = Callable[[set[int]], Awaitable[set[int]]]
"""Returns those of the keys that are in use, or may be. Raises RaftmftError."""


def key_of(chunk_id: bytes) -> int:
    """Returns the prefix of a chunk id that requests use as its key. Collisions are harmless and extremely rare."""
    return int.from_bytes(chunk_id[:KEY_SIZE], "little")


def keys_of(ids: bytes) -> list[int]:
    """Returns the keys of concatenated chunk ids."""
    if not ids:
        return []
    words = array("Q", ids)
    if sys.byteorder != "little":
        words.byteswap()
    return list(words[::_WORDS])


@dataclass(slots=True, eq=False)
class Used:
    """What one upload uses: the contents that it builds on, and the keys of its stored or deduplicated chunks."""

    contents: list[Manifest]
    stored: array[int] = field(default_factory=lambda: array("Q"))
    is_over: bool = False
    may_be_published: Callable[[], bool] | None = None
    """Set while the outcome of a staged upload's publish command is unknown."""


class InUse:
    """The content that is in use on this node.

    `is_live(upload)` returns whether the state lists the upload. `is_current(file, version)` returns whether the state
    references that version, which then needs no protection. `read_index` returns the content of an index chunk.
    """

    def __init__(
        self,
        is_live: Callable[[int], bool],
        is_current: Callable[[int, int], bool],
        read_index: ReadIndex,
    ) -> None:
        self._is_live = is_live
        self._is_current = is_current
        self._read_index = read_index
        self._uploads: dict[int, Used] = {}
        self._own_content: dict[Used, float] = {}  # the value is the time until which the content counts
        self._reads: dict[int, dict[int, tuple[int, int, Manifest]]] = {}
        """The file, version and content of each open read, by its session and its number."""
        self._consulted: list[Consult] = []
        self._open_requests: dict[trio.Event, None] = {}  # ordered, so that simulations are reproducible
        self.collect_opens: Callable[[], Awaitable[None]] | None = None
        """Reports the opens that workers have answered themselves through `opened`, or raises RaftmftError."""

    def ask(self) -> Callable[[], None]:
        """Registers a worker's request that may return content. Queries wait until that content is recorded as in use.

        Returns a function that must be called exactly once, when the request has been answered.
        """

        def answered() -> None:
            del self._open_requests[done]
            done.set()

        done = trio.Event()
        self._open_requests[done] = None
        return answered

    @contextmanager
    def asking(self) -> Iterator[None]:
        """Like `ask`, for the duration of a block."""
        answered = self.ask()
        try:
            yield
        finally:
            answered()

    # --- uploads ---------------------------------------------------------------------------------
    def begun(self, upload: int, content: Manifest = EMPTY) -> None:
        """Records a new upload that continues from `content`."""
        self._uploads[upload] = Used([content] if content.size else [])

    def inherits(self, upload: int, content: Manifest) -> None:
        """Records that the upload also uses chunks of `content`."""
        if (used := self._uploads.get(upload)) is not None:
            used.contents.append(content)

    def stores(self, upload: int, chunk_id: bytes) -> None:
        """Records that the upload is about to store this chunk, or to rely on existing copies of it."""
        if (used := self._uploads.get(upload)) is not None:
            used.stored.append(key_of(chunk_id))

    def stored(self, upload: int) -> int:
        """Returns the number of chunks recorded for the upload so far, for a later call to `goes_on`."""
        used = self._uploads.get(upload)
        return 0 if used is None else len(used.stored)

    def goes_on(self, upload: int, content: Manifest, stored: int) -> None:
        """Records that the upload was published as `content` and continues from it.

        `stored` is the number of chunks recorded before the publish was requested. Those chunks stay in use only if
        they are part of `content`.
        """
        if (used := self._uploads.get(upload)) is not None:
            used.contents = [content]
            del used.stored[:stored]

    def proposed(self, staged: int, has_session: Callable[[], bool]) -> None:
        """Records that a staged upload may be published for as long as the state lists its session.

        Raises RaftmftError if the upload has ended, because its chunk may have been deleted.
        """
        if (used := self._uploads.get(staged)) is None:
            raise RaftmftError("the upload has ended")
        used.may_be_published = has_session

    def decided(self, staged: int) -> None:
        """Records that the publish command of a staged upload was applied or rejected."""
        if (used := self._uploads.get(staged)) is not None:
            used.may_be_published = None

    def ended(self, upload: int) -> None:
        """Records that the worker has ended the upload."""
        if (used := self._uploads.get(upload)) is not None:
            used.is_over = True
            is_staged = upload < 0
            if is_staged and used.may_be_published is None:
                del self._uploads[upload]

    # --- the node's own content (contents.py) ----------------------------------------------------
    @contextmanager
    def making(self) -> Iterator[Used]:
        """Yields a Used object. The chunks that are added to it are in use until the block ends."""
        used = Used([])
        self._own_content[used] = math.inf
        try:
            yield used
        finally:
            if self._own_content.get(used) == math.inf:
                del self._own_content[used]

    def doubt(self, used: Used) -> None:
        """Keeps the content in use for DOUBT_S, because a command that references it may still be committed."""
        self._own_content[used] = trio.current_time() + DOUBT_S

    @contextmanager
    def consulting(self, consult: Consult) -> Iterator[None]:
        """Passes queries on to `consult` until the block ends. It is for more chunks than memory can list."""
        self._consulted.append(consult)
        try:
            yield
        finally:
            self._consulted.remove(consult)

    # --- reads -----------------------------------------------------------------------------------
    def opened(self, session: int, number: int, file: int, version: int, content: Manifest) -> None:
        """Records that a session has opened this version for reading."""
        if content.size:
            self._reads.setdefault(session, {})[number] = file, version, content

    def closed(self, session: int, number: int) -> None:
        """Records that the session has closed the file."""
        self._reads.get(session, {}).pop(number, None)

    def over(self, session: int) -> None:
        """Records that the session has no files open for reading."""
        self._reads.pop(session, None)

    # --- queries ------------------------------------------------------------------------------------------------------
    async def among(self, keys: set[int]) -> set[int]:
        """Returns the keys whose chunks are in use, or may be.

        The caller must have passed a read barrier, so that this node has applied everything that is committed. Raises
        RaftmftError if a worker does not report its opens.
        """
        if self.collect_opens is not None:
            await self.collect_opens()
        # An open that has found its version in the state may not have been recorded by `opened` yet.
        for request in list(self._open_requests):
            await request.wait()
        self._forget_finished_uploads()
        found: set[int] = set()
        for consult in list(self._consulted):
            found |= await consult(keys)
        contents: dict[Manifest, None] = {}
        self._own_content = {used: until for used, until in self._own_content.items() if until > trio.current_time()}
        # Everything is copied before the first yield, because content moves between reads, uploads and their chunks.
        stored = array("Q")
        for used in [*self._uploads.values(), *self._own_content]:
            stored += used.stored
            contents.update(dict.fromkeys(used.contents))
        for opened in list(self._reads.values()):
            for file, version, content in opened.values():
                if not self._is_current(file, version):
                    contents[content] = None
        walk = Walk()
        async for start in walk.over(range(0, len(stored), KEYS_PER_STEP)):
            found |= keys.intersection(stored[start : start + KEYS_PER_STEP])
        async for content in walk.over(contents):
            found |= keys.intersection(keys_of(content.ids))
            for index_id in dict.fromkeys(content.index_ids()):
                try:
                    found |= keys.intersection(keys_of(bytes(await self._read_index(index_id))))
                except RaftmftError, OSError:
                    return keys  # the unreadable index chunk may list any of them
        return found

    def _forget_finished_uploads(self) -> None:
        """Forgets the uploads that have ended on this node and can no longer be published."""
        for upload, used in list(self._uploads.items()):
            if used.is_over:
                lingers = used.may_be_published() if used.may_be_published else self._is_live(upload)
                if not lingers:
                    del self._uploads[upload]


def pack_keys(keys: list[int]) -> bytes:
    """Encodes keys for a request or a response."""
    return b"".join(key.to_bytes(KEY_SIZE, "little") for key in keys)


def unpack_keys(value: object) -> set[int]:
    """Decodes the keys of a request or a response. Raises ValueError if they are malformed."""
    if not isinstance(value, bytes) or len(value) % KEY_SIZE or len(value) > MAX_KEYS * KEY_SIZE:
        raise ValueError(f"keys must be at most {MAX_KEYS} times {KEY_SIZE} bytes")
    return {int.from_bytes(value[at : at + KEY_SIZE], "little") for at in range(0, len(value), KEY_SIZE)}
