"""Network lines between the members of a cluster, with a delay, a rate and byte counts, for TCP and gossip.

    with Lines(cluster) as lines:
        lines.set_round_trip(0.1, "n3")
        lines.set_rate(10e6 / 8, "n3")

Each member advertises PROXY_HOST, where a thread of this process listens on its peer and gossip ports. Clients use the
same addresses as before. Lines are full duplex and lose nothing. A limited line has one queue for all its connections,
so small messages wait behind content, and a full queue blocks the senders. TCP's slow start is not modelled.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import re
import socket
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

from raftmft.cli.common.client import Client
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.process_tree import descendants, open_files

NODE_HOST = "127.0.0.1"
PROXY_HOST = "127.0.0.2"
ANY = "*"
"""In place of a member: all others together."""
STRANGER = "?"
"""The sender of traffic that comes from none of the cluster's nodes."""

# With the defaults of loopback, the kernel would queue megabytes in front of a slow line.
SEGMENT_BYTES = 1448
BUFFER_BYTES = 128 << 10

BURST_S = 0.005
"""A connection occupies a limited line for this long at a time."""
BURSTS_IN_FLIGHT = 512


@dataclass
class _Direction:
    """One direction of the line between two members, or of a member's own line."""

    delay_s: float = 0.0
    bytes_per_s: float = 0.0
    busy_until: float = 0.0
    tcp_bytes: int = 0
    gossip_bytes: int = 0

    def enqueue(self, size: int, now: float) -> float:
        """Returns when the last of these bytes has left the queue."""
        self.busy_until = max(self.busy_until, now) + size / rate if (rate := self.bytes_per_s) else now
        return self.busy_until


class Lines:
    """Entering restarts the cluster behind the proxies, and leaving cuts the members off from each other.

    The cluster may be running or stopped. `start` starts all its nodes; the default uses `cluster.restart`, so enter
    within `released_commands` to keep running a release. The queue of a limited line holds `queue_s` of traffic.
    """

    def __init__(self, cluster: Cluster, start: Callable[[], object] | None = None, *, queue_s: float = 0.05) -> None:
        self._cluster = cluster
        self._queue_s = queue_s
        self._start = start or self._start_nodes
        self._directions: dict[tuple[str, str], _Direction] = defaultdict(_Direction)
        self._gossip: dict[str, socket.socket] = {}
        self._listeners: dict[str, socket.socket] = {}

    def set_round_trip(self, seconds: float, one: str | None = None, other: str | None = None) -> None:
        """Sets the round trip between all members, between `one` and the others, or between two."""
        for pair in itertools.permutations(self._listeners, 2):
            if {one, other} - {None} <= set(pair):
                self._directions[pair].delay_s = seconds / 2

    def set_rate(self, bytes_per_s: float, one: str, other: str = ANY) -> None:
        """Limits each direction of a member's own line, or of the line between two members. 0 removes the limit."""
        self._directions[one, other].bytes_per_s = self._directions[other, one].bytes_per_s = bytes_per_s

    def tcp_bytes(self, sender: str = ANY, receiver: str = ANY) -> int:
        """Returns the bytes that have been sent so far, including the overhead of TLS."""
        return self._directions[sender, receiver].tcp_bytes

    def gossip_bytes(self, sender: str = ANY, receiver: str = ANY) -> int:
        """Returns the bytes of the datagrams that have been sent so far."""
        return self._directions[sender, receiver].gossip_bytes

    def __enter__(self) -> Lines:
        self._cluster.stop()
        with ExitStack() as stack:
            for settings in sorted(self._cluster.folder.glob("n*/raftmft.toml")):
                self._redirect(settings, stack)
            stop = threading.Event()
            thread = threading.Thread(target=asyncio.run, args=[self._serve(stop)], name="lines")
            thread.start()
            stack.callback(thread.join)
            stack.callback(stop.set)
            # The first start announces the new addresses, over direct links that stay open until the second.
            self._start()
            wait_for("the new addresses", self._addresses_are_known, 180)
            self._cluster.stop()
            self._start()
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def _start_nodes(self) -> None:
        if self._cluster.about:
            self._cluster.restart(*self._cluster.names)
            self._cluster.settle()
        else:
            self._cluster.start()

    def _addresses_are_known(self) -> bool:
        clients = [Client(str(self._cluster.folder / name), None) for name in self._listeners]
        views = [str(client.get("/api/v1/members")) for client in clients]
        return all(PROXY_HOST in view and NODE_HOST not in view for view in views)

    def _redirect(self, settings: Path, stack: ExitStack) -> None:
        name = settings.parent.name
        text = settings.read_text()
        ports = {kind: int(port) for kind, port in re.findall(r"(?m)^(peer|gossip)_port = (\d+)", text)}
        listener = self._listeners[name] = stack.enter_context(_tcp_socket())
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind((PROXY_HOST, ports["peer"]))
        listener.listen(1024)
        gossip = self._gossip[name] = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        gossip.setblocking(False)
        gossip.bind((PROXY_HOST, ports["gossip"]))
        text = re.sub(r"(?m)^advertise = .*", f'advertise = "{PROXY_HOST}"', text)
        if not re.search(r"(?m)^certificate_names", text):
            text = f'certificate_names = ["{NODE_HOST}"]\n{text}'
        settings.write_text(text)

    def _path(self, sender: str, receiver: str) -> list[_Direction]:
        """Returns all that traffic passes through, beginning with the line between the two."""
        return [self._directions[ends] for ends in itertools.product((sender, ANY), (receiver, ANY))]

    async def _serve(self, stop: threading.Event) -> None:
        async with asyncio.TaskGroup() as tasks:
            servers = [
                tasks.create_task(serve(name))
                for name in self._listeners
                for serve in (self._accept, self._forward_gossip)
            ]
            await asyncio.to_thread(stop.wait)
            for server in servers:
                server.cancel()

    async def _forward_gossip(self, receiver: str) -> None:
        loop = asyncio.get_running_loop()
        own = self._gossip[receiver]
        senders = {gossip.getsockname()[1]: name for name, gossip in self._gossip.items()}

        def deliver(sender: str, data: bytes) -> None:
            with suppress(OSError):
                self._gossip.get(sender, own).sendto(data, (NODE_HOST, own.getsockname()[1]))

        while True:
            data, (_, port) = await loop.sock_recvfrom(own, 1 << 16)
            path = self._path(sender := senders.get(port, STRANGER), receiver)
            for direction in path:
                direction.gossip_bytes += len(data)
            sent_at = max(direction.enqueue(len(data), loop.time()) for direction in path)
            loop.call_at(sent_at + path[0].delay_s, deliver, sender, data)

    async def _accept(self, receiver: str) -> None:
        async with asyncio.TaskGroup() as tasks:
            while True:
                near, (_, port) = await asyncio.get_running_loop().sock_accept(self._listeners[receiver])
                tasks.create_task(self._connect(near, port, receiver))

    async def _connect(self, near: socket.socket, source_port: int, receiver: str) -> None:
        port = near.getsockname()[1]
        began = time.monotonic()
        with near, _tcp_socket() as far, suppress(OSError):
            sender = await asyncio.to_thread(self._owner_of, source_port, port)
            await _sleep_until(began + 2 * self._directions[sender, receiver].delay_s)  # TCP's handshake
            await asyncio.get_running_loop().sock_connect(far, (NODE_HOST, port))
            await _relay(near, far, self._path(sender, receiver), self._path(receiver, sender), self._queue_s)

    def _owner_of(self, source_port: int, port: int) -> str:
        """Returns the member whose node or worker has opened a connection. All use the same source address."""
        rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines() if f":{port:04X} " in line)
        sockets = {f"socket:[{row[9]}]" for row in rows if row[1].endswith(f":{source_port:04X}")}
        for processes_of in (lambda node: [node], descendants):
            for name in self._listeners:
                with suppress(OSError, ValueError):
                    for pid in processes_of(int((self._cluster.folder / name / "node.pid").read_text())):
                        with suppress(OSError):
                            if sockets.intersection(open_files(pid)):
                                return name
        return STRANGER


class ServerLine:
    """A line to a server on loopback, which is reached at `port` inside `with`."""

    def __init__(self, server_port: int, round_trip_s: float = 0.0, port: int = 0) -> None:
        self._server_port = server_port
        self._round_trip_s = round_trip_s
        self._listener = socket.create_server((NODE_HOST, port))
        self._listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._listener.setblocking(False)
        self.port: int = self._listener.getsockname()[1]
        self.accepted = 0
        self.open: dict[socket.socket, _Direction] = {}
        self._stop = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._serve()), name="line")

    def __enter__(self) -> ServerLine:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()
        self._listener.close()

    def close_connections(self) -> None:
        """Closes the present connections, as a server does when they are idle."""
        for near in list(self.open):
            near.shutdown(socket.SHUT_RDWR)

    def drop_connections(self) -> None:
        """Lets nothing more pass on the present connections, like a firewall that has forgotten them."""
        for direction in list(self.open.values()):
            direction.delay_s = math.inf

    async def _serve(self) -> None:
        accepting = asyncio.create_task(self._accept())
        await asyncio.to_thread(self._stop.wait)
        accepting.cancel()

    async def _accept(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            while True:
                near, _ = await asyncio.get_running_loop().sock_accept(self._listener)
                self.accepted += 1
                tasks.create_task(self._connect(near))

    async def _connect(self, near: socket.socket) -> None:
        both = self.open[near] = _Direction(self._round_trip_s / 2)
        with near, _tcp_socket() as far, suppress(OSError):
            await asyncio.sleep(self._round_trip_s)  # TCP's handshake
            await asyncio.get_running_loop().sock_connect(far, (NODE_HOST, self._server_port))
            await _relay(near, far, [both], [both], 0)
        del self.open[near]


async def _relay(
    near: socket.socket, far: socket.socket, there: list[_Direction], back: list[_Direction], queue_s: float
) -> None:
    async with asyncio.TaskGroup() as tasks:
        for source, sink, path in ((near, far, there), (far, near, back)):
            in_flight: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(BURSTS_IN_FLIGHT)
            reading = tasks.create_task(_read(source, path, in_flight, queue_s))
            tasks.create_task(_deliver(in_flight, sink, reading))


async def _read(
    source: socket.socket, path: list[_Direction], in_flight: asyncio.Queue[tuple[float, bytes]], queue_s: float
) -> None:
    loop = asyncio.get_running_loop()
    with suppress(OSError):
        while data := await loop.sock_recv(source, BUFFER_BYTES):
            while data:
                rates = [rate for direction in path if (rate := direction.bytes_per_s)]
                size = max(SEGMENT_BYTES, int(min(rates) * BURST_S)) if rates else len(data)
                burst, data = data[:size], data[size:]
                for direction in path:
                    direction.tcp_bytes += len(burst)
                sent_at = max(direction.enqueue(len(burst), loop.time()) for direction in path)
                await in_flight.put((sent_at + path[0].delay_s, burst))
                await asyncio.sleep(sent_at - queue_s - loop.time())
    await in_flight.put((loop.time() + path[0].delay_s, b""))


async def _deliver(in_flight: asyncio.Queue[tuple[float, bytes]], sink: socket.socket, reading: asyncio.Task) -> None:
    with suppress(OSError):
        while True:
            due, burst = await in_flight.get()
            await _sleep_until(due)
            if not burst:
                break
            await asyncio.get_running_loop().sock_sendall(sink, burst)
        sink.shutdown(socket.SHUT_WR)
    reading.cancel()


async def _sleep_until(due: float) -> None:
    if (left_s := due - time.monotonic()) > 0:
        await asyncio.sleep(left_s)


def _tcp_socket() -> socket.socket:
    opened = socket.socket()
    opened.setblocking(False)
    opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_BYTES)
    opened.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
    return opened
