"""One HTTP request to where rules may reach. No redirect is followed, no proxy asked, and nothing decompressed."""

from __future__ import annotations

import re
from collections.abc import AsyncIterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from urllib.parse import SplitResult, quote, urlsplit

import h11
import trio

from raftmft.core.addresses import host_of
from raftmft.core.errors import ConfigError
from raftmft.core.machine import Machine
from raftmft.node.actions import reach
from raftmft.node.actions.base import Failed
from raftmft.node.host.settings import Settings

MAX_BODY_BYTES = 4096
MAX_RECEIVED_BYTES = 256 << 10
_PORTS = {"http": 80, "https": 443}


@dataclass(frozen=True, slots=True)
class Answer:
    """Names of headers are in small letters; `body` is only the beginning."""

    status: int
    headers: Mapping[str, str]
    body: bytes


def check_url(url: str) -> SplitResult:
    """Its parts. ValueError."""
    with suppress(ValueError, ConfigError):
        parts = urlsplit(url)
        if (parts.scheme in _PORTS and host_of(parts.hostname or "") and parts.port != 0 and "@" not in parts.netloc
                and not re.search(r"[\x00-\x1f#\\]", url)):
            return parts
    raise ValueError("url is like https://HOST[:PORT]/path, with no password or placeholder before the path")


def header_text(text: str) -> str:
    """Any text as a header's value: percent-encoded."""
    return quote(text, safe="/:@")


async def request(machine: Machine, settings: Settings, method: str, url: str, headers: Mapping[str, str],
                  body: bytes | AsyncIterable[bytes], *, ca: str = "", most_bytes: int = MAX_BODY_BYTES) -> Answer:
    """The answer, whatever its status, with `most_bytes` of its body. A body in pieces is sent chunked unless `headers`
    has a Content-Length. Failed, which never names path or query. The caller limits the time, by cancelling.
    """
    parts = check_url(url)
    host = parts.hostname or ""
    sent = {"host": parts.netloc, "user-agent": "raftmft", "connection": "close"}
    sent |= {name.lower(): value for name, value in headers.items()}
    if isinstance(body, bytes):
        sent["content-length"] = str(len(body))
    elif "content-length" not in sent:
        sent["transfer-encoding"] = "chunked"
    target = quote((parts.path or "/") + (parts.query and "?" + parts.query), safe="%/:?@!$&'()*+,;=[]")
    try:
        head = h11.Request(method=method, target=target, headers=list(sent.items()))
    except (h11.LocalProtocolError, UnicodeError):
        raise Failed("a header holds what HTTP does not allow; set the rule anew", final=True) from None
    context = await trio.to_thread.run_sync(reach.tls_context, ca) if parts.scheme == "https" else None
    plain = await reach.connect(machine, settings, host, parts.port or _PORTS[parts.scheme])
    stream: trio.abc.Stream = plain
    connection = h11.Connection(h11.CLIENT)
    try:
        if context:
            stream = trio.SSLStream(plain, context, server_hostname=host, https_compatible=True)
        await stream.send_all(connection.send(head))
        if isinstance(body, bytes):
            await stream.send_all(connection.send(h11.Data(body)))
        else:
            async for piece in body:
                if piece:  # an empty chunk would end the body
                    await stream.send_all(connection.send(h11.Data(piece)))
        if end := connection.send(h11.EndOfMessage()):
            await stream.send_all(end)
        return await _answer(stream, connection, most_bytes)
    except trio.BrokenResourceError as error:
        raise Failed(f"{parts.netloc}: {reach.reason(error)}") from None
    except h11.RemoteProtocolError:
        raise Failed(f"{parts.netloc} gave no whole answer in HTTP; check the url and the receiver's log") from None
    finally:
        plain.socket.close()


async def _answer(stream: trio.abc.Stream, connection: h11.Connection, most_bytes: int) -> Answer:
    status, headers, body, received = 0, dict[str, str](), b"", 0
    while not status or len(body) < most_bytes:
        event = connection.next_event()
        if event is h11.NEED_DATA and received < MAX_RECEIVED_BYTES + most_bytes:
            data = bytes(await stream.receive_some())
            received += len(data)
            connection.receive_data(data)
        elif isinstance(event, h11.Response):
            status, headers = event.status_code, {k.decode(): v.decode("latin-1") for k, v in event.headers}
        elif isinstance(event, h11.Data):
            body += event.data
        elif isinstance(event, h11.EndOfMessage):
            break
        elif not isinstance(event, h11.InformationalResponse):
            raise h11.RemoteProtocolError("no end")
    return Answer(status, headers, body[:most_bytes])
