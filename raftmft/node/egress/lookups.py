"""Waits in the event loop for the lookups of outbound/resolver.py. A cancelled wait leaves its lookup running."""

from __future__ import annotations

from concurrent.futures import Future
from contextlib import suppress

import trio

from raftmft.outbound import resolver


async def current(host: str) -> list[str]:
    """Returns the host's addresses, if any, however long the resolver takes."""
    return list(await _result(resolver.shared.start(host, is_essential=True).answer) or ())


async def in_time(*hosts: str, is_essential: bool = False) -> list[str]:
    """Returns the addresses that are known after a limited wait, which may be those of an earlier answer."""
    addresses = []
    for lookup in [resolver.shared.start(host, is_essential=is_essential) for host in hosts]:
        await _result(lookup.begun)
        with trio.move_on_after(resolver.shared.left_s(lookup)):
            await _result(lookup.answer)
        addresses += resolver.shared.conclude(lookup)
    return addresses


async def _result[T](future: Future[T]) -> T:
    if not future.done():
        done = trio.Event()
        token = trio.lowlevel.current_trio_token()

        def wake(_: object) -> None:
            with suppress(trio.RunFinishedError):
                token.run_sync_soon(done.set)

        future.add_done_callback(wake)
        await done.wait()
    return future.result()
