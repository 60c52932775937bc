"""Encodes and decodes JSON whose size grows with the number of partners, without blocking the event loop.

A thread alone does not help, because one call of the `json` module keeps the GIL until it runs Python code.
"""

from __future__ import annotations

import gc
import json
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from inspect import isawaitable
from typing import Any

import trio
from starlette.responses import Response

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.node.host.allocator import trim_heap

MAX_BYTES_AT_ONCE = 256 << 10
_NEVER = (1 << 31) - 1
_USUAL = gc.get_threshold()[2]
_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))


async def listing[T](
    key: str, items: Iterable[T], describe: Callable[[T], Any], others: dict[str, Any] | None = None
) -> Response:
    """Returns {**others, key: [descriptions]}. `describe` may be asynchronous.

    Log entries are applied between the items, so it must return None for an item that has been removed.
    """
    body = bytearray(_ENCODER.encode({**(others or {}), key: []}).removesuffix("]}").encode())
    separator = ""
    async for item in Walk().over(items, QUERY_COST):
        if isawaitable(description := describe(item)):
            description = await description
        if description is not None:
            body += (separator + _ENCODER.encode(description)).encode()
            separator = ","
    body += b"]}"
    return Response(bytes(body), media_type="application/json")


async def large_response(value: dict[str, Any]) -> Response:
    """Returns a value as JSON, and empties it. Nothing may change the value meanwhile."""

    def encode() -> bytes:
        body = bytearray()
        for piece in _ENCODER.iterencode(value):
            body += piece.encode()
        release(value)
        trim_heap()
        return bytes(body)

    return Response(await trio.to_thread.run_sync(encode), media_type="application/json")


def release(document: dict[str, Any]) -> None:
    """Empties a document one section at a time, because freeing objects also keeps the GIL. Call it in a thread."""
    while document:
        document.popitem()


async def decoded(data: bytes) -> Any:
    """Like `json.loads`."""
    if len(data) <= MAX_BYTES_AT_ONCE:
        return json.loads(data)
    return await trio.to_thread.run_sync(lambda: json.loads(data, object_hook=lambda fields: fields))


@contextmanager
def without_full_collections() -> Iterator[None]:
    """Postpones full garbage collections, each of which would stop all threads to traverse a large document.

    If such blocks overlap, the first to end resumes them, so a series of requests cannot prevent collections.
    """
    gc.set_threshold(*gc.get_threshold()[:2], _NEVER)
    try:
        yield
    finally:
        resume_full_collections()


def resume_full_collections() -> None:
    """Ends the effect of `without_full_collections`, for a request that continues without its document."""
    gc.set_threshold(*gc.get_threshold()[:2], _USUAL)
