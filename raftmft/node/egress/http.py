"""One HTTP request to an address that rules may reach, directly or through a proxy.

Redirects are not followed, proxy environment variables are ignored, and nothing is decompressed.
"""

from __future__ import annotations

import re
import socket
import time
from collections.abc import AsyncIterable, Callable, Mapping
from contextlib import ExitStack, suppress
from dataclasses import replace
from datetime import UTC
from email.utils import parsedate_to_datetime
from http.client import responses
from urllib.parse import SplitResult, quote, urlsplit

import h11
import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.errors import ConfigError
from raftmft.immutable import immutable
from raftmft.node.egress import allowed_addresses, keep_alive, proxies
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.outbound.proxy import Proxy, ProxyError, parse
from raftmft.text.addresses import host_of

MAX_BODY_BYTES = 4096
MAX_RECEIVED_BYTES = 256 << 10
MAX_DISCARD_S = 0.05
MAX_RETRY_AFTER_S = 86_400
_PORTS = {"http": 80, "https": 443}
_PLAIN_REASON = re.compile(r"[A-Za-z'-]{1,16}(,? [A-Za-z'-]{1,16}){0,7}")


@immutable
class Answer:
    """An HTTP response. Header names are in lower case, and `body` may be only the beginning of the body."""

    status: int
    headers: Mapping[str, str]
    body: bytes
    reason: str = ""
    forwarder: str = ""
    """Names the proxy that has forwarded the request without a tunnel, and may have answered it itself."""

    @property
    def may_be_from_proxy(self) -> bool:
        """A proxy adds Via to the responses that it passes on. Squid also adds it to its own errors."""
        return bool(self.forwarder) and (
            "via" not in self.headers
            or "x-squid-error" in self.headers
            or "error=" in self.headers.get("proxy-status", "")
        )

    @property
    def status_text(self) -> str:
        """Such as "HTTP 200 OK". A reason that is not just a few words is replaced by the standard one."""
        reason = self.reason if _PLAIN_REASON.fullmatch(self.reason) else responses.get(self.status, "")
        return f"HTTP {self.status} {reason}".strip()

    @property
    def retry_after_s(self) -> float:
        """The delay that Retry-After asks for, at most MAX_RETRY_AFTER_S; 0 if the header is missing or invalid."""
        return min(self.asked_delay_s, MAX_RETRY_AFTER_S)

    @property
    def asked_delay_s(self) -> float:
        """Like `retry_after_s`, without a limit."""
        text = self.headers.get("retry-after", "")
        if re.fullmatch(r"[0-9]+", text):
            return float(text)
        if (retry_at := _timestamp(text)) is None:
            return 0
        now = _timestamp(self.headers.get("date", "")) or time.time()  # the server's clock may differ from ours
        return max(retry_at - now, 0)


def _timestamp(http_date: str) -> float | None:
    try:
        moment = parsedate_to_datetime(http_date)
        return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
    except ValueError, OverflowError:
        return None


def check_url(url: str) -> SplitResult:
    """Validates an HTTP or HTTPS URL and returns its parts. Raises ValueError."""
    with suppress(ValueError, ConfigError):
        parts = urlsplit(url)
        if (
            parts.scheme in _PORTS
            and host_of(parts.hostname or "")
            and parts.port != 0
            and "@" not in parts.netloc
            and not re.search(r"[\x00-\x1f#\\]", url)
        ):
            return parts
    raise ValueError("url must look like https://HOST[:PORT]/path, with no password or placeholder before the path")


def header_text(text: str) -> str:
    """Percent-encodes a text so that it is a valid header value."""
    return quote(text, safe="/:@")


async def request(
    machine: Machine | None,
    settings: Settings,
    method: str,
    url: str,
    headers: Mapping[str, str],
    body: bytes | AsyncIterable[bytes],
    *,
    ca: str = "",
    most_bytes: int = MAX_BODY_BYTES,
    proxy: Proxy | None = None,
    may_forward: bool = False,
    is_repeatable: bool = False,
    connected: Callable[[], None] = lambda: None,
) -> Answer:
    """Sends the request and returns the answer, whatever its status, with up to `most_bytes` of its body.

    A body in pieces is sent chunked unless `headers` has a Content-Length. Raises Failed, also if the proxy refuses the
    tunnel or the credentials; its message never contains the path or query. The caller limits the time by cancelling.
    `proxy` replaces the host's proxy and its exceptions. The request is tunneled, so that a proxy's page is never taken
    for the answer. With `may_forward`, an HTTP proxy forwards a request without TLS instead, which more of them allow.

    A request that `is_repeatable` shares connections, and is sent again on a new one if a reused one breaks.
    `connected` is called before the request is sent.
    """
    parts = check_url(url)
    host = parts.hostname or ""
    port = parts.port or _PORTS[parts.scheme]
    has_tls = parts.scheme == "https"
    try:
        route = await (
            proxies.route_through(proxy, machine, settings, host, port)
            if proxy
            else proxies.route(machine, settings, host, port)
        )
    except Failed as failure:
        failure.is_local = True
        raise
    proxy = parse(route.proxy)
    forwarder = proxy if may_forward and proxy and not proxy.is_socks and not has_tls else None
    peer = f"{parts.netloc} (through {proxy})" if proxy else parts.netloc
    sent = {"host": parts.netloc, "user-agent": "raftmft"} | ({} if is_repeatable else {"connection": "close"})
    sent |= {name.lower(): value for name, value in headers.items()}
    if isinstance(body, bytes):
        sent["content-length"] = str(len(body))
    elif "content-length" not in sent:
        sent["transfer-encoding"] = "chunked"
    target = quote((parts.path or "/") + (parts.query and "?" + parts.query), safe="%/:?@!$&'()*+,;=[]")
    if forwarder:
        target = f"http://{parts.netloc}{target}"
        sent |= forwarder.headers
    try:
        head = h11.Request(method=method, target=target, headers=list(sent.items()))
    except h11.LocalProtocolError, UnicodeError:
        raise Failed(
            "a header contains characters that HTTP does not allow; correct it with raftmft rule set", final=True
        ) from None
    context = await trio.to_thread.run_sync(allowed_addresses.tls_context, ca) if has_tls else None
    key = (parts.scheme, host, port, ca, route.proxy, frozenset(route.addresses))
    try:
        answer = None
        if is_repeatable and (link := keep_alive.take(key)):
            connected()
            with suppress(trio.BrokenResourceError, h11.RemoteProtocolError):  # the server may just have closed it
                answer = await _exchange(link, head, body, most_bytes, keeps=True)
        if answer is None:
            plain = await _connect(route.addresses, host, port, proxy)
            link = keep_alive.PooledConnection(key, plain, plain)
            with ExitStack() as on_failure:
                on_failure.enter_context(plain.socket)
                if proxy and not forwarder:
                    await proxies.open_tunnel(plain, proxy, host, port)
                if context:
                    link.stream = secure = trio.SSLStream(plain, context, server_hostname=host, https_compatible=True)
                    await secure.do_handshake()
                on_failure.pop_all()
            connected()
            answer = await _exchange(link, head, body, most_bytes, keeps=is_repeatable)
    except ProxyError as error:
        raise Failed(str(error), retry_after_s=Answer(0, error.headers, b"").retry_after_s, unavailable=True) from None
    except trio.BrokenResourceError as error:
        raise allowed_addresses.failure_of(peer, error) from None
    except h11.RemoteProtocolError:
        raise Failed(
            f"{peer} sent an incomplete or invalid HTTP response; check the url and the receiver's log",
            unavailable=True,
        ) from None
    if forwarder and answer.status == 407:
        raise Failed(
            str(forwarder.refusal(answer.status, parts.netloc)), retry_after_s=answer.retry_after_s, is_local=True
        )
    return replace(answer, forwarder=str(forwarder or ""))


async def _exchange(
    link: keep_alive.PooledConnection,
    head: h11.Request,
    body: bytes | AsyncIterable[bytes],
    most_bytes: int,
    *,
    keeps: bool,
) -> Answer:
    stream = link.stream
    connection = h11.Connection(h11.CLIENT)
    with ExitStack() as closing:
        closing.enter_context(link.plain.socket)
        await stream.send_all(connection.send(head))
        if isinstance(body, bytes):
            await stream.send_all(connection.send(h11.Data(body)))
        else:
            async for piece in body:
                if piece:  # an empty chunk would end the body
                    await stream.send_all(connection.send(h11.Data(piece)))
        if end := connection.send(h11.EndOfMessage()):
            await stream.send_all(end)
        answer = await _answer(stream, connection, most_bytes)
        if keeps and await _is_reusable(link, connection):
            closing.pop_all()
            keep_alive.keep(link)
        return answer


async def _is_reusable(link: keep_alive.PooledConnection, connection: h11.Connection) -> bool:
    """Discards the rest of the response, if it is short and arrives promptly."""
    received = 0
    with trio.move_on_after(MAX_DISCARD_S), suppress(trio.BrokenResourceError, h11.RemoteProtocolError, OSError):
        while (connection.our_state, connection.their_state) == (h11.DONE, h11.SEND_BODY) and received < MAX_BODY_BYTES:
            if connection.next_event() is h11.NEED_DATA:
                # Some servers send the body only once the head is acknowledged.
                link.plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
                data = bytes(await link.stream.receive_some())
                received += len(data)
                connection.receive_data(data)
    return connection.our_state is connection.their_state is h11.DONE and not any(connection.trailing_data)


async def _connect(addresses: list[str], host: str, port: int, proxy: Proxy | None) -> trio.SocketStream:
    if proxy is None:
        return await allowed_addresses.dial(host, port, addresses)
    try:
        return await allowed_addresses.dial(proxy.host, proxy.port, addresses)
    except Failed as failure:
        raise Failed(f"the proxy {failure}", unavailable=True) from None  # These messages begin with the address.


async def _answer(stream: trio.abc.Stream, connection: h11.Connection, most_bytes: int) -> Answer:
    status = 0
    headers = dict[str, str]()
    body = b""
    received = 0
    reason = ""
    while not status or len(body) < most_bytes:
        event = connection.next_event()
        if event is h11.NEED_DATA and received < MAX_RECEIVED_BYTES + most_bytes:
            data = bytes(await stream.receive_some())
            received += len(data)
            connection.receive_data(data)
        elif isinstance(event, h11.Response):
            status = event.status_code
            headers = {k.decode(): v.decode("latin-1") for k, v in event.headers}
            reason = event.reason.decode("latin-1")
        elif isinstance(event, h11.Data):
            body += event.data
        elif isinstance(event, h11.EndOfMessage):
            break
        elif not isinstance(event, h11.InformationalResponse):
            raise h11.RemoteProtocolError("the response is incomplete")
    return Answer(status, headers, body[:most_bytes], reason)
