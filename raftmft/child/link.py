"""The link between a node and one of its child processes.

It is a stream socket that carries messages in both directions. A message is a 32-bit length and a msgpack array, whose
meaning each kind of child defines. Orders and secrets arrive as messages, never as arguments or variables.

A child is a module with a function `main(link)`. It exits as soon as the node's end is closed, whatever it is doing,
and the node may kill it at any time. A child that is stuck with the interpreter lock cannot exit, so it also has a
*tether*: a pipe to which nothing is written, and whose closing by the node, or with the node, makes the kernel kill it.
"""

from __future__ import annotations

import fcntl
import os
import queue
import signal
import socket
import struct
import sys
import threading
import traceback
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, NoReturn

import msgpack

from raftmft.errors import RaftmftError

LENGTH = struct.Struct(">I")
TETHER_VARIABLE = "RAFTMFT_TETHER_FD"
ASK = "ask"
HEARTBEAT = "heartbeat"
"""A message that only shows that the child is not stuck. `Child.receive` skips it."""
_own: ChildLink | None = None


def encode(message: Any) -> bytes:
    """Returns a message with its length. Text may contain the surrogates of undecodable file names."""
    body = msgpack.packb(message, unicode_errors="surrogatepass")
    return LENGTH.pack(len(body)) + body


def decode(body: bytes | bytearray) -> Any:
    """Decodes a message without its length. Raises ValueError."""
    return msgpack.unpackb(body, unicode_errors="surrogatepass")


class ChildLink:
    """The child's end of the link. Any thread may use it. `sockets` are the others that the node has passed."""

    def __init__(self, node: socket.socket, sockets: Sequence[socket.socket] = ()) -> None:
        self.sockets = sockets
        self._node = node
        self._sending = threading.Lock()
        self._received: queue.SimpleQueue[list[Any]] = queue.SimpleQueue()
        self._answers: queue.SimpleQueue[list[Any]] = queue.SimpleQueue()
        self._asking = threading.Lock()
        for one in (node, *sockets):
            one.setblocking(True)
        threading.Thread(target=self._read, daemon=True).start()

    def send(self, *message: Any) -> None:
        """Sends a message to the node."""
        data = encode(message)
        with self._sending:
            try:
                self._node.sendall(data)
            except OSError:
                os._exit(0)

    def receive(self) -> list[Any]:
        """Waits for the node's next message."""
        return self._received.get()

    def ask(self, question: str, *values: Any) -> list[Any]:
        """Returns the node's answer and its error. Other threads may receive meanwhile."""
        with self._asking:
            self.send(ASK, question, *values)
            return self._answers.get()[1:]

    def _read(self) -> NoReturn:
        """Reads ahead, to notice the end at once. The node sends only calls and answers, which bounds the queue."""
        try:
            stream = self._node.makefile("rb")
            while len(head := stream.read(LENGTH.size)) == LENGTH.size:
                message = decode(stream.read(*LENGTH.unpack(head)))
                (self._answers if message[:1] == [ASK] else self._received).put(message)
        finally:
            os._exit(0)


def ask(question: str, *values: Any) -> Any:
    """Returns the node's answer to one of `Child.answers`. Raises RaftmftError."""
    assert _own is not None, "this is not a child process"
    answer, error = _own.ask(question, *values)
    if error:
        raise RaftmftError(error)
    return answer


def ignore_terminal_signals() -> None:
    """Ctrl-C and a hangup reach the node's whole process group, and the node handles them."""
    for number in (signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)


def _die_with(tether: int) -> None:
    """The parent-death signal would not do: it follows the thread that started a process, or the fork server."""
    fcntl.fcntl(tether, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(tether, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(tether, fcntl.F_SETFL, os.O_ASYNC | os.O_NONBLOCK)
    with suppress(BlockingIOError):
        os.read(tether, 1)  # returns only if it is closed already
        os._exit(0)


def run(main: Callable[[ChildLink], object], descriptors: Sequence[int] = ()) -> NoReturn:
    """Runs a child and ends its process, even if other threads remain.

    The `descriptors` of a fork are its tether, its link and its other sockets.
    """
    global _own
    status = 1
    try:
        ignore_terminal_signals()
        tether, *sockets = descriptors or (int(os.environ[TETHER_VARIABLE]), 0)
        _die_with(tether)
        node, *others = (socket.socket(fileno=descriptor) for descriptor in sockets)
        main(_own := ChildLink(node, others))
        status = 0
    except BaseException:
        traceback.print_exc()
        sys.stderr.flush()
    finally:
        os._exit(status)
