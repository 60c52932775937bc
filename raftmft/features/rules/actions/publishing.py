"""What the actions that write a new file share: their options, and a sink whose content is published on success."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import trio

from raftmft.features.rules.actions.base import ActionJob, Invalid, Options, about
from raftmft.features.rules.actions.files import TARGET_INPUTS, TARGET_OPTIONS, check_target, target_of
from raftmft.features.rules.actions.forms import Input
from raftmft.node.egress.errors import Failed
from raftmft.node.egress.running import Sink
from raftmft.text.amounts import size_of

RESULT_OPTIONS = {**TARGET_OPTIONS, "limit": "10GiB", "name": ""}
"""The options besides `to`."""
RESULT_INPUTS = {
    **TARGET_INPUTS,
    "limit": Input("Maximum size", "The action fails if its result is larger.", is_advanced=True),
    "name": Input(
        "Name of the result",
        "Unlike a target, a name keeps a private result private.",
        has_placeholders=True,
        is_advanced=True,
    ),
}


def check_result(options: Options) -> None:
    """Checks `to` and RESULT_OPTIONS. Raises ValueError."""
    if "/" in options.get("name", ""):
        raise Invalid("name must not contain a slash; use to= for a path", "name")
    check_target(options)
    with about("limit"):
        if not size_of(options["limit"]):
            raise ValueError("limit must be the maximum size of the result, like 10GiB")


@asynccontextmanager
async def publishing(options: Options, job: ActionJob) -> AsyncIterator[Sink]:
    """Yields a sink for the result, which is published only if the block ends without an exception."""
    target = target_of(options["to"], job.facts)
    remaining_bytes = size_of(options["limit"])
    send, receive = trio.open_memory_channel[bytes](0)

    async def sink(piece: bytes) -> None:
        nonlocal remaining_bytes
        remaining_bytes -= len(piece)
        if remaining_bytes < 0:
            raise Failed(f"the result is larger than {options['limit']}; if that is expected, raise limit=", final=True)
        await send.send(piece)

    async with task_group() as tasks:
        tasks.start_soon(job.write, target, receive)
        yield sink
        send.close()


def discarding(job: ActionJob) -> ActionJob:
    """Returns a job whose result is discarded, for the test of an action."""

    async def discard(_path: str, pieces: AsyncIterator[bytes]) -> None:
        async for _piece in pieces:
            pass

    return replace(job, write=discard)


@asynccontextmanager
async def task_group() -> AsyncIterator[trio.Nursery]:
    """A nursery that raises its first exception instead of a group."""
    try:
        async with trio.open_nursery() as nursery:
            yield nursery
    except ExceptionGroup as group:
        raise group.exceptions[0] from None
