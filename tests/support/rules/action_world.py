"""One action without a cluster. All that it connects to is started by the test, on loopback."""

from __future__ import annotations

import ssl
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from typing import Any

import trio
import trustme

from raftmft.core.names import text_of
from raftmft.core.options import HOSTS_KEY, OPTIONS, SITE_NAME_KEY
from raftmft.features.rules.actions.base import PLACEHOLDERS, ActionJob
from raftmft.features.rules.actions.kinds import KINDS
from raftmft.node.host.settings import Settings

NAMES = (
    b"a\"b'c\\.csv",
    b"a\r\nBcc: x@example.org\n",
    b"{{user}}",
    b"=1+1",
    b"-rf",
    b"$(id) `id`; *",
    b"<&>?#%2f",
    b"\xff\xc3\xa4",
    b"=?utf-8?q?a=0ABcc:_x?=",
)
CA = trustme.CA()
CA_PEM = CA.cert_pem.bytes().decode()


def server_tls(name: str = "127.0.0.1") -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    CA.issue_cert(name).configure_cert(context)
    return context


def machine(allowed: str = "", *members: object) -> Any:
    return SimpleNamespace(
        options={HOSTS_KEY: OPTIONS[HOSTS_KEY].parse(allowed), SITE_NAME_KEY: "Files"},
        members=SimpleNamespace(list=lambda: members),
    )


def job(name: bytes = b"a.csv", data: bytes = b"content", allowed: str = "127.0.0.1", **settings: Any) -> ActionJob:
    async def content() -> AsyncGenerator[bytes]:
        yield data

    async def write(*_: object) -> None:
        raise AssertionError

    text = text_of(name)
    facts = {
        **dict.fromkeys(PLACEHOLDERS, ""),
        "event": "upload",
        "key": "k-7",
        "rule": "r",
        "user": "acme",
        "name": text,
        "path": f"/acme/{text}",
        "file": f"/acme/{text}",
        "size": len(data),
        "index": 7,
        "time": "2026-01-31T08:00:00.000Z",
    }
    return ActionJob("k-7", facts, machine(allowed), Settings("a", "a", **settings), content, write)


def checked(kind: str, **given: str) -> dict[str, Any]:
    options: dict[str, Any] = {**KINDS[kind].options, **given}
    KINDS[kind].check(options)
    return options


async def do(kind: str, work: ActionJob, **given: str) -> str | None:
    options = checked(kind, **given)
    perform = KINDS[kind].perform
    assert perform and KINDS[kind].describe(options, work.facts)
    with trio.fail_after(60):
        return await perform(options, work)


async def serve(nursery: trio.Nursery, handle: Callable[[Any], Awaitable[object]]) -> int:
    async def quietly(stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            await handle(stream)

    listeners = await nursery.start(partial(trio.serve_tcp, quietly, 0, host="127.0.0.1"))
    return listeners[0].socket.getsockname()[1]
