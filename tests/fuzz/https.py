"""The requests of an HTTPS connection, as they are after decryption: heads, paths, queries, bodies and JSON."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Sequence
from dataclasses import dataclass

from raftmft.protocols.host import AcceptedClient
from raftmft.protocols.https.http.connection import HttpConnection
from raftmft.protocols.https.http.limits import HttpTimings
from raftmft.protocols.https.http.messages import json_response
from raftmft.protocols.https.http.routing import HttpRoute, HttpRouter
from raftmft.protocols.tls import ConnectionLost
from tests.fuzz.target import Target, cut


@dataclass
class Form:
    name: str = ""
    count: int | None = None


class Stream:
    """Stands in for TlsStream: it delivers the pieces, and then ends."""

    is_lost = is_bulk = has_backlog = False

    def __init__(self, pieces):
        self.pieces = [piece for piece in pieces if piece]
        self.sent = bytearray()

    async def receive_into(self, buffer, deadline):
        if not self.pieces:
            raise ConnectionLost
        piece = self.pieces.pop(0)
        size = min(len(piece), len(buffer))
        buffer[:size] = piece[:size]
        self.pieces[:0] = [piece[size:]] if size < len(piece) else []
        return size

    def try_receive_into(self, buffer):
        return 0

    def write(self, data):
        self.sent += data

    def abort(self):
        pass

    async def _nothing(self, *_):
        pass

    handshake = drain = wait_until_acknowledged = close = _nothing


async def _requests_in(pieces):
    """What the handlers were given."""
    seen = []

    async def file(request):
        assert request.rest.startswith(b"/") and not {b".", b".."} & set(request.rest.split(b"/"))
        assert b"\0" not in request.rest and request.rest.count(b"/") <= max(1, request.path.count("/") - 1)
        seen.append((request.method, request.rest, request.query, request.cookie("a"), await request.read_all()))
        return json_response({}, headers={"location": request.origin})

    async def form(request):
        seen.append(await request.json(Form))
        return json_response({})

    router = HttpRouter(
        [
            HttpRoute("GET", "/files{path}", file),
            HttpRoute("PUT", "/files{path}", file),
            HttpRoute("POST", "/s/{token}/form", form),
        ]
    )
    stream = Stream(pieces)
    await HttpConnection(
        stream,
        AcceptedClient("192.0.2.1:1", 1, 10),
        lambda request: router.handler_of(request)(request),
        HttpTimings(),
        lambda: None,
    ).serve(stream.handshake)
    assert b"HTTP/1.1 500" not in stream.sent
    return seen


@functools.cache
def _loop():
    return asyncio.new_event_loop()


def run_requests(data: bytes) -> None:
    whole, in_pieces = (
        _loop().run_until_complete(_requests_in(pieces))
        for pieces in ([data], cut(data, [1, 17, len(data) // 2, len(data) - 3]))
    )
    assert whole == in_pieces, "other requests when they arrive in pieces"


def request_seeds() -> Sequence[bytes]:
    get = b"GET /files/a%20b/%2e.x?x=%ff&y=a+b HTTP/1.1\r\nHost: [::1]:8443\r\nCookie: b=1; a=2\r\n\r\n"
    return [
        get,
        get * 2,
        b"HEAD https://h/files/\xc3\xa4 HTTP/1.0\n\n",
        b"PUT /files/a HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\nabc" + get,
        b"PUT /files/a HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n3;x\r\nabc\r\n0\r\nT: 1\r\n\r\n" + get,
        b'POST /s/t0/form HTTP/1.1\r\nHost: h\r\nContent-Length: 29\r\n\r\n{"name": "\\u00e4", "count":1}',
    ]


TARGETS = [Target("https", "the requests of an HTTPS connection", run_requests, request_seeds)]
