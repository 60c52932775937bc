"""The fetch process, which does all the talking to a partner's server for one run.

It performs one call of its node at a time (fetcher.py) and keeps no records. A call is [function, arguments...], and
the process answers with any number of the first four messages, and then one of the last two:

    ["progress", offset]    ["storing", None]    ["entries", batch]    ["claimed", suffix]
    ["return", value]       ["error", [class, step, text]]

Its other socket leads to a worker (wire/pull.py).
"""

from __future__ import annotations

import copy
import socket
import time
from collections.abc import Generator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from itertools import batched, takewhile
from typing import Any, cast

from blake3 import blake3

from raftmft.child.link import ChildLink
from raftmft.core.names import MAX_PATH_BYTES, numbered, text_of
from raftmft.core.pulls.files import RemoteFile
from raftmft.features.pulls.calls import ERRORS, SESSION_ENDED, TICK_S, Different, Fetched, Times
from raftmft.features.pulls.claims import new_claim
from raftmft.features.pulls.spool import Spool
from raftmft.outbound.remote import checks, whole_files
from raftmft.outbound.remote.base import (
    CannotResume,
    Changed,
    ChangedDuringRead,
    ConnectionStep,
    FileError,
    LoginRefused,
    NotFound,
    Pipeliner,
    Remote,
    RemoteEntry,
    RemoteError,
    Renamer,
    Resolver,
    Shareable,
    Touched,
)
from raftmft.outbound.remote.clients import connect
from raftmft.outbound.remote.comparer import listed_entry
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.outbound.remote.lanes import Lanes
from raftmft.wire import pull
from raftmft.wire.pull import Offer, PullFrameKind, Result

PROGRESS_EVERY_S = 0.25
ENTRIES_AT_ONCE = 500
FILES_AT_ONCE = 34
_OUTAGES = ("unavailable", "no space")
"""After these, a rescue would fail too, and a server is more likely to keep a file that was not read to its end."""


class StreamClosed(Exception):
    """The worker has closed its end."""


class Stream:
    """Frames on the socket to the worker. Methods raise StreamClosed."""

    def __init__(self, worker: socket.socket) -> None:
        self._socket = worker

    def send(self, kind: PullFrameKind, value: Any = None) -> None:
        """Sends a frame other than DATA."""
        self._send(pull.encode(kind, value))

    def send_data(self, data: memoryview) -> None:
        """Sends at most MAX_DATA_BYTES of content."""
        self._send(pull.HEAD.pack(PullFrameKind.DATA, len(data)) + data)

    def receive(self) -> tuple[PullFrameKind, Any]:
        """Returns the kind and the value of the next frame."""
        kind, length = pull.head_of(self._exactly(pull.HEAD.size))
        return kind, pull.decode(self._exactly(length))

    def has_input(self) -> bool:
        """Returns whether a frame, or the end of the stream, has arrived."""
        try:
            self._socket.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
        except OSError as error:
            return not isinstance(error, BlockingIOError)
        return True

    def _send(self, frame: bytes) -> None:
        try:
            self._socket.sendall(frame)
        except OSError:
            raise StreamClosed from None

    def _exactly(self, size: int) -> bytearray:
        data = bytearray()
        with suppress(OSError):
            while len(data) < size and (piece := self._socket.recv(size - len(data))):
                data += piece
        if len(data) < size:
            raise StreamClosed
        return data


@dataclass(slots=True)
class Reading:
    """One pass over a file. `length` is where it has got to, and `is_touched` says that the file's time has changed."""

    length: int = 0
    hash: blake3 = field(default_factory=blake3)
    is_touched: bool = False

    @property
    def digest(self) -> str:
        """The BLAKE3 of what was read."""
        return self.hash.hexdigest()


class Calls:
    """The functions that the node calls. Files and offers arrive as lists. All raise RemoteError."""

    _remote: Remote
    _lanes: Lanes

    def __init__(self, node: ChildLink, worker: Stream) -> None:
        self._node = node
        self._worker = worker
        self._reported_s = 0.0
        self._renames_by_copying = False
        """Such a rename is not atomic, so further claims would only cost a second download each."""
        self._spool = Spool()
        self._refusal: Result | None = None
        """The worker's result, if it has come before the end of the current file."""

    def connect(self, endpoint: dict[str, Any]) -> str | None:
        """Logs in, and returns the address that answered. This is the first call, and the next one after `check`."""
        passed: dict[ConnectionStep, str] = {}
        self._remote = connect(Endpoint(**endpoint), passed.__setitem__)
        self._lanes = Lanes(cast(Shareable, self._remote))
        return passed.get(ConnectionStep.CONNECT)

    def close(self) -> None:
        """Logs out."""
        self._remote.close()

    def check(self) -> None:
        """Shows that an idle process still answers."""

    def real_path(self, directory: bytes) -> bytes:
        """See Resolver."""
        return cast(Resolver, self._remote).real_path(directory)[:MAX_PATH_BYTES]

    def entries(self, directory: bytes) -> None:
        """Sends the entries of a directory in batches, also those before an error."""
        batch: list[RemoteEntry] = []
        try:
            for entry in self._remote.entries(directory):
                batch.append(entry)
                if len(batch) == ENTRIES_AT_ONCE:
                    self._node.send("entries", batch)
                    batch = []
        finally:
            if batch:
                self._node.send("entries", batch)

    def fetch(
        self, file: list[Any], offer: list[Any], known: list[str], times: str, spool: list[Any], next_path: bytes
    ) -> Fetched:
        """Passes a file to the worker, and has it published unless its digest is `known`."""
        if isinstance(self._remote, Pipeliner):
            self._remote.announce(next_path)
        try:
            return self._fetch(_on_server(RemoteFile(*file)), Offer(*offer), known, Times(times), spool)
        except CannotResume:  # the partial upload has been discarded
            return self._fetch(_on_server(RemoteFile(*file)), Offer(*offer), known, Times(times), spool)

    def fetch_all(self, files: list[list[Any]]) -> None:
        """See Fetcher."""

        def read(remote: Remote, item: list[Any]) -> tuple[Offer, bytes]:
            return Offer(*item[1]), _read_small(remote, RemoteFile(*item[0]))

        self._refusal = None
        with closing(self._lanes.map(read, files)) as results:
            for group in batched(takewhile(bool, results), FILES_AT_ONCE, strict=False):
                if self._end(PullFrameKind.FILES, group).reason:
                    return

    def spooled(self, number: int) -> bytes:
        """Returns a piece of the file that the last fetch has spooled, or b"" after its end."""
        return self._spool.piece(number)

    def digest(self, fields: list[Any]) -> str:
        """Returns the BLAKE3 of a file."""
        return self._read_steadily(_on_server(RemoteFile(*fields))).digest

    def remove(
        self, fields: list[Any], target: bytes | None, number: int, digest: str, may_claim: bool, must_compare: bool
    ) -> None:
        """See Fetcher."""
        file = RemoteFile(*fields)
        if target is not None and self._remote.stat(target) is not None:
            target = target.removesuffix(file.name) + numbered(file.name, number)
        if may_claim and not file.claim and (claimed := self._claim(file)):
            self._node.send("claimed", claimed.claim)
            with suppress(NotFound):  # the server may only have pretended to rename it
                self._remove_claimed(claimed, target, digest, must_compare=must_compare)
                return self._confirm_removal(file)
            self._node.send("claimed", b"")
        self._remove(_on_server(file), target, digest if must_compare else "")

    def remove_all(self, objects: list[list[Any]], number: int) -> list[bool | None]:
        """See Fetcher."""

        def remove(remote: Remote, item: list[Any]) -> bool:
            lane = copy.copy(self)
            lane._remote = remote
            lane.remove(item[0], item[1], number, digest="", may_claim=False, must_compare=False)
            return True

        return list(self._lanes.map(remove, objects))

    def _claim(self, file: RemoteFile) -> RemoteFile | None:
        """Returns the claimed file, or None if the server does not rename it."""
        if not isinstance(self._remote, Renamer) or self._renames_by_copying:
            return None
        claimed = file._replace(claim=new_claim(), ctime_ns=0)
        try:
            self._remote.set_aside(file.path, _on_server(claimed).path, _entry_of(file))
        except Changed:
            raise
        except FileError:
            return None
        return claimed

    def _remove_claimed(self, claimed: RemoteFile, target: bytes | None, digest: str, *, must_compare: bool) -> None:
        """Raises Changed if the claim has caught a newer file."""
        file = _on_server(claimed)
        try:
            self._remove(file, target, digest if must_compare else "")
        except Different:
            raise
        except Changed:
            # A server that keeps its files in a bucket renames by copying, which changes the time.
            found = listed_entry(self._remote, file.path)
            if found is None or found.size != file.size:
                raise
            try:
                self._remove(file._replace(mtime=found.mtime), target, digest)
            except Different:  # it has another key, so the record remains valid
                raise checks.changed(file.path) from None
            self._renames_by_copying = True

    def _remove(self, file: RemoteFile, target: bytes | None, digest: str) -> None:
        """With a `digest`, it reads the file first."""
        if digest:
            reading = self._read_steadily(file)
            if reading.digest != digest:
                raise Different(f"{checks.shown(file.path)} has other content")
            if target is None and reading.length < file.size and not self._remote.was_decoded:
                raise FileError(
                    f"the server sent {reading.length} of the {file.size} bytes that it lists; check the stored copy "
                    "and remove it there, or use --after move"
                )
        if target is None:
            self._remote.delete(file.path, _entry_of(file))
        else:
            self._remote.move(file.path, target, _entry_of(file))
        self._confirm_removal(file)

    def _confirm_removal(self, file: RemoteFile) -> None:
        """A server that only pretends would otherwise have the file taken again in every run."""
        with suppress(FileError):
            if self._remote.stat(file.path) is None:
                return
        left = listed_entry(self._remote, file.path)
        if left is None or (left.size, left.etag) != (file.size, file.etag):
            return
        if file.mtime in (None, left.mtime):
            raise FileError(f"the server has confirmed the removal of {text_of(file.path)}, but still has the file")
        if not file.etag:  # the time may always be the current one, so only the content can show a new file
            raise checks.changed(file.path)

    def _fetch(self, file: RemoteFile, offer: Offer, known: Sequence[str], times: Times, spool: list[Any]) -> Fetched:
        self._worker.send(PullFrameKind.OFFER, offer)
        kind, value = self._worker.receive()
        if kind == PullFrameKind.RESULT:
            return Fetched(*value)
        offset = value
        first = Reading(value)
        self._spool.close()
        self._spool = Spool() if offset else Spool(*spool)
        self._refusal = None
        try:
            if not self._send_content(file, first, is_hashed=not offset):
                return Fetched(*self._end(PullFrameKind.SUSPEND), was_opened=True)
            has_vanished = self._remote.has_vanished
            if offset:
                if first.is_touched:
                    raise CannotResume(f"the time of {checks.shown(file.path)} has changed")
                digest = self._hashed(file, Reading()).digest if known and not has_vanished else ""
                is_verified = False
            else:
                digest, is_verified = first.digest, not has_vanished and self._confirm(file, first, times)
        except RemoteError as error:
            is_wrong = isinstance(error, Changed | NotFound | CannotResume | whole_files.WrongLength)
            self._end(PullFrameKind.DISCARD if is_wrong else PullFrameKind.SUSPEND)
            raise
        same_as = digest if digest in known else ""
        result = self._end(PullFrameKind.WITHDRAW if same_as else PullFrameKind.PUBLISH)
        if not result.reason:
            self._spool.close()
        return Fetched(*result, True, is_verified, has_vanished, same_as, self._spool.is_whole)

    def _send_content(self, file: RemoteFile, reading: Reading, *, is_hashed: bool) -> bool:
        """Returns False if the worker has refused the file before its end, and it cannot be rescued."""
        with closing(self._read(file, reading)) as pieces:
            for piece in pieces:
                self._spool.write(piece)
                if self._refusal is None and self._worker.has_input():
                    self._refusal = self._end(PullFrameKind.SUSPEND)
                if self._refusal is None:
                    with suppress(StreamClosed):  # `_end` reports it
                        self._worker.send_data(piece)
                elif not self._spool.is_whole or self._refusal.reason in _OUTAGES:
                    return False
                if is_hashed:
                    reading.hash.update(piece)
        return True

    def _confirm(self, file: RemoteFile, first: Reading, times: Times) -> bool:
        """Reads a file again if its size or time casts doubt on the first reading, and raises FileError if they differ.

        Returns False if the server does not send the file twice. The first reading is then all there is.
        """
        is_in_doubt = times == Times.UNPROVEN or (first.is_touched and times == Times.REAL)
        if not is_in_doubt and (first.length >= file.size or self._remote.was_decoded):
            return True
        has_moved = times != Times.UNPROVEN or self._has_moving_time(file)
        if (second := self._read_again(file)) is None:
            return False
        if times == Times.UNPROVEN and (not has_moved or second.digest != first.digest):
            raise checks.changed(file.path)  # the time is real, and the file is still being written
        if is_in_doubt and second.digest != first.digest:
            raise ChangedDuringRead(str(checks.changed(file.path)))
        if second.length != first.length:
            raise whole_files.WrongLength(
                f"the server sent {first.length} bytes of {checks.shown(file.path)}, and "
                f"then {second.length}; check the network and the server's log"
            )
        return True

    def _read_steadily(self, file: RemoteFile) -> Reading:
        """Raises Changed if the file's time has changed during the reading, and a second one differs."""
        first = self._hashed(file, Reading())
        if first.is_touched and (second := self._read_again(file)) and second.digest != first.digest:
            raise checks.changed(file.path)
        return first

    def _read_again(self, file: RemoteFile) -> Reading | None:
        """Returns None if the server does not send the file twice."""
        second = Reading()
        try:
            return self._hashed(file, second)
        except FileError as error:
            if second.length or isinstance(error, Changed):
                raise
            return None

    def _has_moving_time(self, file: RemoteFile) -> bool:
        with suppress(FileError):
            if (before := listed_entry(self._remote, file.path)) is not None:
                time.sleep(TICK_S)
                return listed_entry(self._remote, file.path) != before
        return False

    def _hashed(self, file: RemoteFile, reading: Reading) -> Reading:
        for piece in self._read(file, reading):
            reading.hash.update(piece)
        return reading

    def _end(self, ending: PullFrameKind, value: Any = None) -> Result:
        if self._refusal is not None:
            return self._refusal
        self._node.send("storing", None)
        try:
            self._worker.send(ending, value)
            return Result(*self._worker.receive()[1])
        except StreamClosed:
            return Result("connection lost", SESSION_ENDED)

    def _read(self, file: RemoteFile, reading: Reading) -> Generator[memoryview]:
        """Yields the content from `reading.length` on, in pieces that fit into a frame, and reports the progress."""
        try:
            with closing(whole_files.read(self._remote, file.path, _entry_of(file), reading.length)) as pieces:
                for piece in pieces:
                    for start in range(0, len(piece), pull.MAX_DATA_BYTES):
                        yield (part := memoryview(piece)[start : start + pull.MAX_DATA_BYTES])
                        reading.length += len(part)
                        if time.monotonic() - self._reported_s >= PROGRESS_EVERY_S:
                            self._reported_s = time.monotonic()
                            self._node.send("progress", reading.length)
        except Touched:
            reading.is_touched = True


def _read_small(remote: Remote, file: RemoteFile) -> bytes:
    """Raises FileError unless the file is exactly as it was listed."""
    content = b""
    with closing(remote.read(file.path, _entry_of(file))) as pieces:
        while len(content) <= file.size and (piece := next(pieces, None)) is not None:
            content += piece
    if len(content) != file.size:
        raise checks.changed(file.path)
    return content


def _on_server(file: RemoteFile) -> RemoteFile:
    return file._replace(path=file.path + file.claim, claim=b"")


def _entry_of(file: RemoteFile) -> RemoteEntry:
    return RemoteEntry(file.name, False, file.size, file.mtime, file.etag, ctime_ns=file.ctime_ns)


def main(node: ChildLink) -> None:
    """Performs calls until the node closes the link."""
    functions = Calls(node, Stream(*node.sockets))
    while True:
        name, *arguments = node.receive()
        try:
            node.send("return", getattr(functions, name)(*arguments))
        except RemoteError as error:
            kind = next((one for one in (*ERRORS, LoginRefused) if isinstance(error, one)), RemoteError)
            node.send("error", [kind.__name__, error.step, str(error).encode(errors="replace").decode()])
        except StreamClosed:
            node.send("error", [RemoteError.__name__, ConnectionStep.TRANSFER, SESSION_ENDED])
