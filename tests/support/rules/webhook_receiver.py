"""An HTTP server on loopback that receives webhooks."""

from __future__ import annotations

import ssl
from typing import Any

import h11
import trio

from tests.support.rules.action_world import serve


async def receiver(
    nursery: trio.Nursery,
    head: str = "204 OK",
    endless: bytes = b"",
    tls: ssl.SSLContext | None = None,
    body: bytes = b"",
) -> tuple[str, list[Any]]:
    got: list[Any] = []

    async def handle(stream: Any) -> None:
        stream = trio.SSLStream(stream, tls, server_side=True) if tls else stream
        connection = h11.Connection(h11.SERVER)
        events = list[Any]()
        while not isinstance(event := connection.next_event(), h11.EndOfMessage):
            if event is h11.NEED_DATA:
                connection.receive_data(await stream.receive_some())
            else:
                events.append(event)
        got.append(
            (
                events[0].target.decode(),
                {k.decode(): v.decode() for k, v in events[0].headers},
                b"".join(event.data for event in events[1:]),
            )
        )
        await stream.send_all(f"HTTP/1.1 {head}\r\n\r\n".encode() + body)
        while endless:
            await stream.send_all(endless)

    return f"http{'s' * bool(tls)}://127.0.0.1:{await serve(nursery, handle)}", got
