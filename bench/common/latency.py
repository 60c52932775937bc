"""A proxy that adds latency to the links between the members of a dev cluster."""

from __future__ import annotations

import asyncio
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial

from tests.support.cluster.harness import Cluster

NODE_HOST, PROXY_HOST = "127.0.0.1", "127.0.0.2"
READ_BYTES = 1 << 20


class _GossipForwarder(asyncio.DatagramProtocol):
    def connection_made(self, transport: asyncio.DatagramTransport) -> None:
        self._transport = transport

    def datagram_received(self, data: bytes, _: object) -> None:
        self._transport.sendto(data, (NODE_HOST, self._transport.get_extra_info("sockname")[1]))


async def _forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay_s: float) -> None:
    def deliver(data: bytes) -> None:
        if not writer.is_closing():
            writer.write(data)

    loop = asyncio.get_running_loop()
    with suppress(OSError):
        while data := await reader.read(READ_BYTES):
            loop.call_later(delay_s, deliver, data)
    loop.call_later(delay_s, writer.close)


async def _connect(port: int, delay_s: float, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        node_reader, node_writer = await asyncio.open_connection(NODE_HOST, port, limit=READ_BYTES)
        await asyncio.gather(_forward(reader, node_writer, delay_s), _forward(node_reader, writer, delay_s))
    except (OSError, asyncio.CancelledError):
        writer.close()


async def _serve(ports: list[tuple[int, ...]], delay_s: float, stop: threading.Event) -> None:
    opened = []
    for peer, gossip in ports:
        opened.append(await asyncio.start_server(partial(_connect, peer, delay_s), PROXY_HOST, peer, limit=READ_BYTES))
        transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(_GossipForwarder, (PROXY_HOST, gossip))
        opened.append(transport)
    await asyncio.to_thread(stop.wait)
    for listener in opened:
        listener.close()


@contextmanager
def distant_members(cluster: Cluster, round_trip_s: float) -> Iterator[None]:
    """Makes each member of a stopped cluster advertise the proxy's address. Gossip is not delayed.

    The members learn the new addresses when they next start, and use them on all links from the start after that.
    """
    ports = []
    for name in cluster.names:
        ports.append(tuple(int(cluster.node(name)[kind].rpartition(":")[2]) for kind in ("peer", "gossip")))
        settings = cluster.folder / name / "raftmft.toml"
        settings.write_text(re.sub(r"(?m)^advertise = .*", f'advertise = "{PROXY_HOST}"', settings.read_text()))
    stop = threading.Event()
    thread = threading.Thread(target=asyncio.run, args=[_serve(ports, round_trip_s / 2, stop)])
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
