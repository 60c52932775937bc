"""When a connection is woken for input, on a real TCP socket."""

from __future__ import annotations

import asyncio
import select
import socket

import pytest
import uvloop

from raftmft.protocols.ssh import receiving

REQUEST_BYTES = 200_000


class OneRequest(asyncio.Protocol):
    """Expects a request of REQUEST_BYTES, and leaves all input unprocessed."""

    def __init__(self, max_delay_s: float) -> None:
        self.unparsed = b""
        self.max_delay_s = max_delay_s

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.was_woken = asyncio.Event()
        transport.set_protocol(receiving.Receiver(transport, self, max_delay_s=self.max_delay_s))

    def process_input(self, data: memoryview) -> int:
        self.unparsed = bytes(data)
        self.was_woken.set()
        return REQUEST_BYTES - len(data)

    async def until_received(self, data: bytes) -> None:
        while self.unparsed != data:
            self.was_woken.clear()
            await asyncio.wait_for(self.was_woken.wait(), 60)


@pytest.mark.parametrize("is_completed", [True, False])
def test_input_waits_until_the_request_is_complete_or_the_delay_ends(is_completed: bool) -> None:
    protocol = OneRequest(3600 if is_completed else receiving.MAX_DELAY_S)

    async def main() -> None:
        with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
            accepted = server.accept()[0]
            transport, consumer = await asyncio.get_running_loop().connect_accepted_socket(lambda: protocol, accepted)
            client.sendall(b"a")
            await consumer.until_received(b"a")
            client.sendall(b"b")
            sent = b"ab"
            if is_completed:
                poll = select.poll()
                poll.register(accepted, select.POLLIN)
                assert not poll.poll(0)
                for more in (bytes(REQUEST_BYTES - 2), b"c"):
                    await asyncio.to_thread(client.sendall, more)
                    sent += more
                    await consumer.until_received(sent)
            await consumer.until_received(sent)
            transport.close()

    uvloop.run(main())
