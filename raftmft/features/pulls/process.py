"""The fetch process, which does all the talking to a partner's server for one run.

It performs one call of its node at a time (fetcher.py) and decides nothing. A call is [function, arguments...], and the
process answers with any number of the first three messages, and then one of the last two:

    ["progress", offset]    ["storing", None]    ["entries", batch]
    ["return", value]       ["error", [class, step, text]]

Its other socket leads to a worker (wire/pull.py).
"""

from __future__ import annotations

import socket
import time
from collections.abc import Generator
from contextlib import closing, suppress
from itertools import islice
from typing import Any

from blake3 import blake3

from raftmft.child.link import Link
from raftmft.core.names import numbered, text_of
from raftmft.core.pulls.files import RemoteFile
from raftmft.outbound.remote import whole_files
from raftmft.outbound.remote.base import CannotResume, Changed, Entry, FileError, NotFound, Remote, RemoteError, Step
from raftmft.outbound.remote.clients import connect
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.wire import pull
from raftmft.wire.pull import Kind, Offer, Result

PROGRESS_EVERY_S = 0.25
ENTRIES_AT_ONCE = 500


class StreamClosed(Exception):
    """The worker has closed its end."""


class Stream:
    """Frames on the socket to the worker. Methods raise StreamClosed."""

    def __init__(self, worker: socket.socket) -> None:
        self._socket = worker

    def send(self, kind: Kind, value: Any = None) -> None:
        """Sends a frame other than DATA."""
        self._send(pull.encode(kind, value))

    def send_data(self, data: memoryview) -> None:
        """Sends at most MAX_DATA_BYTES of content."""
        self._send(pull.HEAD.pack(Kind.DATA, len(data)) + data)

    def receive(self) -> tuple[Kind, Any]:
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


class Calls:
    """The functions that the node calls. Files and offers arrive as lists. All raise RemoteError."""

    _remote: Remote

    def __init__(self, node: Link, worker: Stream) -> None:
        self._node, self._worker, self._reported_s = node, worker, 0.0

    def connect(self, endpoint: dict[str, Any]) -> str | None:
        """Logs in, and returns the address that answered. This is the first call, and the next one after `check`."""
        passed: dict[Step, str] = {}
        self._remote = connect(Endpoint(**endpoint), passed.__setitem__)
        return passed.get(Step.CONNECT)

    def close(self) -> None:
        """Logs out."""
        self._remote.close()

    def check(self) -> None:
        """Shows that an idle process still answers."""

    def entries(self, directory: bytes) -> None:
        """Sends the entries of a directory in batches."""
        entries = iter(self._remote.entries(directory))
        while batch := list(islice(entries, ENTRIES_AT_ONCE)):
            self._node.send("entries", batch)

    def fetch(self, file: list[Any], offer: list[Any]) -> tuple[Result, int]:
        """Passes a file to the worker. Returns the worker's result, and the offset at which the file was resumed."""
        try:
            return self._fetch(RemoteFile(*file), Offer(*offer))
        except CannotResume:  # the partial upload has been discarded
            return self._fetch(RemoteFile(*file), Offer(*offer))

    def digest(self, file: list[Any]) -> str:
        """Returns the BLAKE3 of a file."""
        digest = blake3()
        for piece in self._read(RemoteFile(*file), 0):
            digest.update(piece)
        return digest.hexdigest()

    def remove(self, fields: list[Any], target: bytes | None, number: int) -> None:
        """Deletes a file, or moves it to `target`. If another file is there, the name gets the `number`."""
        file = RemoteFile(*fields)
        expected = _entry_of(file)
        if target is None:
            self._remote.delete(file.path, expected)
        else:
            self._move(file, target, number)
        # A server that only pretends would otherwise have the file taken again in every run.
        if (left := self._remote.stat(file.path)) is not None and left[1:] == expected[1:]:
            raise FileError(f"the server has confirmed the removal of {text_of(file.path)}, but still has the file")

    def _move(self, file: RemoteFile, target: bytes, number: int) -> None:
        if self._remote.stat(target) is not None:
            target = target.removesuffix(file.name) + numbered(file.name, number)
        self._remote.move(file.path, target, _entry_of(file))

    def _fetch(self, file: RemoteFile, offer: Offer) -> tuple[Result, int]:
        self._worker.send(Kind.OFFER, offer)
        kind, value = self._worker.receive()
        if kind == Kind.RESULT:
            return Result(*value), 0
        offset, ending = value, Kind.PUBLISH
        length = offset
        try:
            with closing(self._read(file, offset)) as pieces:
                for piece in pieces:
                    if self._worker.has_input():  # it has refused the file
                        ending = Kind.SUSPEND
                        break
                    self._worker.send_data(piece)
                    length += len(piece)
            if ending == Kind.PUBLISH and length < file.size:
                whole_files.confirm_length(file.path, length, lambda: sum(map(len, self._read(file, 0))))
        except RemoteError as error:
            is_wrong = isinstance(error, Changed | NotFound | CannotResume | whole_files.WrongLength)
            self._end(Kind.DISCARD if is_wrong else Kind.SUSPEND)
            raise
        return self._end(ending), offset

    def _end(self, ending: Kind) -> Result:
        self._node.send("storing", None)
        self._worker.send(ending)
        return Result(*self._worker.receive()[1])

    def _read(self, file: RemoteFile, offset: int) -> Generator[memoryview, None, None]:
        """Yields the content from an offset in pieces that fit into a frame, and reports the progress."""
        with closing(whole_files.read(self._remote, file.path, _entry_of(file), offset)) as pieces:
            for piece in pieces:
                for start in range(0, len(piece), pull.MAX_DATA_BYTES):
                    yield (part := memoryview(piece)[start : start + pull.MAX_DATA_BYTES])
                    offset += len(part)
                    if time.monotonic() - self._reported_s >= PROGRESS_EVERY_S:
                        self._reported_s = time.monotonic()
                        self._node.send("progress", offset)


def _entry_of(file: RemoteFile) -> Entry:
    return Entry(file.name, False, file.size, file.mtime, file.etag)


def main(node: Link) -> None:
    """Performs calls until the node closes the link."""
    functions = Calls(node, Stream(*node.sockets))
    while True:
        name, *arguments = node.receive()
        try:
            node.send("return", getattr(functions, name)(*arguments))
        except RemoteError as error:
            kind = next((one for one in (NotFound, Changed, FileError) if isinstance(error, one)), RemoteError)
            node.send("error", [kind.__name__, error.step, str(error).encode(errors="replace").decode()])
        except StreamClosed:
            node.send("error", [RemoteError.__name__, Step.TRANSFER, "the session of the job was ended"])
