"""A client for one RESPMOD of ICAP (RFC 3507): the file is shown to the server as a download.

The response is read while the file is sent, because a server may answer early or return the file as it arrives.
scan_results.py decides what the response means.
"""

from __future__ import annotations

import re
from contextlib import aclosing, suppress
from urllib.parse import SplitResult, quote

import trio
from blake3 import blake3

from raftmft.features.rules.actions import scan_results
from raftmft.features.rules.actions.base import ActionJob, Options
from raftmft.features.rules.actions.scan_results import Body, Head, Outcome, ScanResult
from raftmft.node.egress import allowed_addresses, http

PORTS = {"http": 1344, "https": 11344}
MAX_HEAD_BYTES = 64 << 10
MAX_PAGE_BYTES = 16 << 10
PAGE_WAIT_S = 5.0


def check_url(url: str) -> SplitResult:
    """Validates an ICAP URL and returns its parts, with "icap" replaced by "http". Raises ValueError."""
    with suppress(ValueError):
        if re.fullmatch(r"icaps?://[!-z]+", url):
            return http.check_url("http" + url.removeprefix("icap"))
    raise ValueError("url must look like icap://HOST[:PORT]/SERVICE, or icaps://... for TLS")


async def scan(options: Options, job: ActionJob) -> ScanResult:
    """Sends the file to the scanner. Raises Failed if there is no complete response."""
    parts = check_url(options["url"])
    context = (
        await trio.to_thread.run_sync(allowed_addresses.tls_context, options["ca"]) if parts.scheme == "https" else None
    )
    plain = await allowed_addresses.connect(
        job.machine, job.settings, parts.hostname or "", parts.port or PORTS[parts.scheme]
    )
    exchange = _Exchange(
        plain
        if context is None
        else trio.SSLStream(plain, context, server_hostname=parts.hostname, https_compatible=True),
        job,
    )
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(exchange.send, parts)
            result = await exchange.answer()
            nursery.cancel_scope.cancel()
    except ExceptionGroup as group:
        if isinstance(error := group.exceptions[0], ValueError | trio.BrokenResourceError):
            raise allowed_addresses.failure_of(parts.netloc, error) from None
        raise error from None
    finally:
        plain.socket.close()
    if result.outcome is Outcome.CLEAN and exchange.sent_bytes < job.facts["size"]:
        return ScanResult(Outcome.CLEAN, "the scanner answered before it had the whole file")
    return result


class _Exchange:
    """One request and its response. Raises ValueError if the response is incomplete or is not ICAP."""

    def __init__(self, stream: trio.abc.Stream, job: ActionJob) -> None:
        self._stream = stream
        self._job = job
        self._sent = blake3()
        self.sent_bytes = 0
        self._unread = bytearray()
        self._page = bytearray()

    async def send(self, url: SplitResult) -> None:
        facts = self._job.facts
        request = f"GET /{quote(facts['name'], safe='')} HTTP/1.1\r\nHost: raftmft\r\n\r\n"
        both = (
            f"{request}HTTP/1.1 200 OK\r\nContent-Type: application/octet-stream\r\n"
            f"Content-Length: {facts['size']}\r\n\r\n"
        )
        with suppress(trio.BrokenResourceError):  # the answer may say why
            await self._stream.send_all(
                (
                    f"RESPMOD {url._replace(scheme='icap').geturl()} ICAP/1.0\r\nHost: {url.netloc}\r\nAllow: 204\r\n"
                    "Connection: close\r\n"
                    f"Encapsulated: req-hdr=0, res-hdr={len(request)}, res-body={len(both)}\r\n\r\n{both}"
                ).encode()
            )
            async with aclosing(self._job.content()) as content:
                async for piece in content:
                    self._sent.update(piece)
                    self.sent_bytes += len(piece)
                    await self._stream.send_all(b"%x\r\n%b\r\n" % (len(piece), piece))
            await self._stream.send_all(b"0\r\n\r\n")

    async def answer(self) -> ScanResult:
        icap = Head.parse(await self._until(b"\r\n\r\n"), "ICAP")
        if result := scan_results.from_headers(icap):
            return result
        sections = " ".join(icap.values("encapsulated"))
        if icap.status != 200 or "res-hdr" not in sections:
            return scan_results.from_status(icap)
        if "req-hdr" in sections:
            await self._until(b"\r\n\r\n")
        inner = Head.parse(await self._until(b"\r\n\r\n"), "HTTP")
        if result := scan_results.from_headers(inner):
            return result
        body = Body.TRUNCATED if self._job.facts["size"] else Body.SAME
        if "res-body" in sections and inner.status == 200:
            body = await self._compare_body()
        elif "res-body" in sections and inner.status in scan_results.BLOCKING_STATUS:
            with trio.move_on_after(PAGE_WAIT_S), suppress(ValueError, trio.BrokenResourceError):
                await self._read_body(0)  # the status suffices if the page never comes
        page = self._page.decode(errors="replace")
        page = re.sub(rf"(?<!\w){re.escape(self._job.facts['name'])}(?!\w)", " ", page)  # it may be errors.csv
        return scan_results.from_page(icap, inner, body, page)

    async def _compare_body(self) -> Body:
        file_bytes = self._job.facts["size"]
        size, digest = await self._read_body(file_bytes)
        if size >= file_bytes:
            return Body.SAME if size == file_bytes and digest == self._sent.digest() else Body.REPLACED
        start = blake3()
        remaining = size
        async with aclosing(self._job.content()) as content:
            while remaining > 0 and (piece := await anext(content, None)) is not None:
                start.update(piece[:remaining])
                remaining -= len(piece)
        return Body.TRUNCATED if digest == start.digest() else Body.REPLACED

    async def _read_body(self, expected_bytes: int) -> tuple[int, bytes]:
        """Returns the size and digest of a chunked body, and keeps its beginning as the page. It stops early once the
        body is longer than both `expected_bytes` and MAX_PAGE_BYTES.
        """
        digest = blake3()
        size = 0
        while remaining := int((await self._until(b"\r\n")).partition(";")[0], 16):
            if remaining < 0:
                raise ValueError("the response is not ICAP; check the url")
            while remaining:
                if not self._unread:
                    await self._receive()
                piece = self._unread[:remaining]
                del self._unread[:remaining]
                digest.update(piece)
                self._page += piece[: MAX_PAGE_BYTES - len(self._page)]
                size += len(piece)
                remaining -= len(piece)
                if size > max(expected_bytes, MAX_PAGE_BYTES):
                    return size, digest.digest()
            await self._until(b"\r\n")
        return size, digest.digest()

    async def _until(self, end: bytes) -> str:
        while end not in self._unread:
            if len(self._unread) > MAX_HEAD_BYTES:
                raise ValueError("the response is not ICAP; check the url")
            await self._receive()
        text, _, self._unread = self._unread.partition(end)
        return text.decode("latin-1")

    async def _receive(self) -> None:
        if not (data := await self._stream.receive_some()):
            raise ValueError("the scanner closed the connection before it sent a verdict; see its log")
        self._unread += data
