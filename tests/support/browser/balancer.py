"""A TCP load balancer in front of the nodes' HTTPS ports, as a site would have. A browser knows only its address."""

from __future__ import annotations

import math
import socket
import threading
from collections import Counter
from contextlib import suppress
from urllib.parse import urlsplit


class Balancer:
    """Sends each connection to the first node that accepts it, and counts the bytes that clients send to each node.

    It can stall what clients send, so that a test acts at a known point of an upload.
    """

    def __init__(self, urls: dict[str, str]) -> None:
        self._nodes = {name: (urlsplit(url).hostname, urlsplit(url).port) for name, url in urls.items()}
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"https://127.0.0.1:{self._listener.getsockname()[1]}"
        self.sent: Counter[str] = Counter()
        self.is_stalled = False
        self._limit = math.inf
        self._changed = threading.Condition()

    def __enter__(self) -> Balancer:
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stall_after(math.inf)
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def stall_after(self, more_bytes: float) -> None:
        """Forwards this many more bytes. After that, a connection stalls when it has more to send than a request."""
        with self._changed:
            self._limit = self.sent.total() + more_bytes
            self.is_stalled = False
            self._changed.notify_all()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client:
            for name, address in self._nodes.items():
                with suppress(ConnectionRefusedError), socket.create_connection(address) as node:
                    answers = threading.Thread(target=self._forward, args=(node, client, None), daemon=True)
                    answers.start()
                    self._forward(client, node, name)
                    answers.join()
                    return

    def _forward(self, source: socket.socket, target: socket.socket, node: str | None) -> None:
        buffer = memoryview(bytearray(1 << 20))
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while size := source.recv_into(buffer):
                if node is not None:
                    self._admit(node, size)
                target.sendall(buffer[:size])
        for end in (source, target):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def _admit(self, node: str, size: int) -> None:
        with self._changed:
            while size > 8192 and self.sent.total() >= self._limit:
                self.is_stalled = True
                self._changed.wait()
            self.sent[node] += size
