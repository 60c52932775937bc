"""A client for one RESPMOD of ICAP (RFC 3507): the file is shown to the server as a download.

Only 204, or the very same content sent back, accepts. The answer is read while the file is sent, since a server may
answer early, or send the file back as it comes.
"""

from __future__ import annotations

import re
from contextlib import aclosing, suppress
from urllib.parse import SplitResult, quote

import trio
from blake3 import blake3

from raftmft.node.actions import http, reach
from raftmft.node.actions.base import Failed, Job, Options

PORTS = {"http": 1344, "https": 11344}
MAX_HEAD_BYTES = 64 << 10
_FINDINGS = ("x-infection-found", "x-virus-id", "x-violations-found")
_BLOCKED = "the scanner blocks it"


def check_url(url: str) -> SplitResult:
    """Its parts, with "http" for "icap". ValueError."""
    with suppress(ValueError):
        if re.fullmatch(r"icaps?://[!-z]+", url):
            return http.check_url("http" + url.removeprefix("icap"))
    raise ValueError("url is like icap://HOST[:PORT]/SERVICE, or icaps:// for TLS")


async def objection(options: Options, job: Job) -> str:
    """What the server has against the file; "" if nothing. Failed if it does not say."""
    parts = check_url(options["url"])
    context = await trio.to_thread.run_sync(reach.tls_context, options["ca"]) if parts.scheme == "https" else None
    plain = await reach.connect(job.machine, job.settings, parts.hostname or "", parts.port or PORTS[parts.scheme])
    exchange = _Exchange(plain if context is None else trio.SSLStream(
        plain, context, server_hostname=parts.hostname, https_compatible=True), job)
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(exchange.send, parts)
            found = await exchange.answer()
            nursery.cancel_scope.cancel()
    except ExceptionGroup as group:
        if isinstance(error := group.exceptions[0], ValueError | trio.BrokenResourceError):
            raise Failed(f"{parts.netloc}: {reach.reason(error)}") from None
        raise error from None
    finally:
        plain.socket.close()
    return found


class _Exchange:
    """Raises ValueError for an answer that is no verdict."""

    def __init__(self, stream: trio.abc.Stream, job: Job) -> None:
        self._stream, self._job = stream, job
        self._sent, self._unread = blake3(), bytearray()

    async def send(self, url: SplitResult) -> None:
        facts = self._job.facts
        request = f"GET /{quote(facts['name'], safe='')} HTTP/1.1\r\nHost: raftmft\r\n\r\n"
        both = (f"{request}HTTP/1.1 200 OK\r\nContent-Type: application/octet-stream\r\n"
                f"Content-Length: {facts['size']}\r\n\r\n")
        with suppress(trio.BrokenResourceError):  # the answer may say why
            await self._stream.send_all((
                f"RESPMOD {url._replace(scheme='icap').geturl()} ICAP/1.0\r\nHost: {url.netloc}\r\nAllow: 204\r\n"
                f"Connection: close\r\nEncapsulated: req-hdr=0, res-hdr={len(request)}, res-body={len(both)}\r\n\r\n"
                f"{both}").encode())
            async with aclosing(self._job.content()) as content:
                async for piece in content:
                    self._sent.update(piece)
                    await self._stream.send_all(b"%x\r\n%b\r\n" % (len(piece), piece))
            await self._stream.send_all(b"0\r\n\r\n")

    async def answer(self) -> str:
        first, *lines = re.split(r"\r\n(?![ \t])", await self._until(b"\r\n\r\n"))
        headers = {name.lower(): " ".join(value.split()) for name, _, value in (line.partition(":") for line in lines)}
        if not (status := re.match(r"ICAP/1\.0 (\d{3})\b", first)):
            raise ValueError("its answer is not ICAP; check the url")
        for finding in filter(None, map(headers.get, _FINDINGS)):
            return threat[1] if (threat := re.search(r"Threat=([^;]+)", finding)) else finding
        if status[1] == "204":
            return ""
        inside = headers.get("encapsulated", "")
        if status[1] != "200" or "res-hdr" not in inside:
            raise ValueError(f"it answered {status[1]} and gave no verdict; check the service's name and its log")
        if "req-hdr" in inside:
            await self._until(b"\r\n\r\n")
        if not re.match(r"HTTP/1\.[01] 200\b", await self._until(b"\r\n\r\n")):
            return _BLOCKED
        is_same = await self._is_echo() if "res-body" in inside else not self._job.facts["size"]
        return "" if is_same else _BLOCKED

    async def _is_echo(self) -> bool:
        back, left = blake3(), self._job.facts["size"]
        while length := int((await self._until(b"\r\n")).partition(";")[0], 16):
            if not 0 < length <= left:
                return False
            left -= length
            while length:
                if not self._unread:
                    await self._receive()
                back.update(piece := self._unread[:length])
                del self._unread[:length]
                length -= len(piece)
            await self._until(b"\r\n")
        return not left and back.digest() == self._sent.digest()

    async def _until(self, end: bytes) -> str:
        while end not in self._unread:
            if len(self._unread) > MAX_HEAD_BYTES:
                raise ValueError("its answer is not ICAP; check the url")
            await self._receive()
        text, _, self._unread = self._unread.partition(end)
        return text.decode("latin-1")

    async def _receive(self) -> None:
        if not (data := await self._stream.receive_some()):
            raise ValueError("it hung up before its verdict; see its log")
        self._unread += data
