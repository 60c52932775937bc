"""The node's end of the pipes to an indexing process (child.py)."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import trio

from raftmft.errors import RaftmftError
from raftmft.features.audit.reading import Fetch
from raftmft.features.transfers.database import Unusable
from raftmft.interpreter import python_command

MAX_EXIT_S = 5.0


@asynccontextmanager
async def started(index: Path, state_path: str) -> AsyncIterator[trio.Process]:
    """Starts a process for an index, and kills it at the end."""
    process = await trio.lowlevel.open_process(
        python_command("-m", "raftmft.features.transfers.child", str(index), state_path),
        stdin=subprocess.PIPE, stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))})
    assert process.stdio is not None
    try:
        yield process
    finally:
        process.kill()
        with trio.move_on_after(MAX_EXIT_S, shield=True):
            await process.stdio.aclose()
            await process.wait()


async def catch_up(process: trio.Process, fetch: Fetch, on_progress: Callable[[int], None],
                   check_space: Callable[[], None]) -> None:
    """Has the process index the log to its end. Raises one of `database.FAILURES`, or trio.BrokenResourceError."""
    assert process.stdio is not None
    await process.stdio.send_all(b"\n")
    received = b""
    while True:
        while b"\n" not in received:
            if not (data := await process.stdio.receive_some()):
                raise RaftmftError("the indexing process has ended unexpectedly")
            received += data
        line, _, received = received.partition(b"\n")
        message: dict[str, Any] = json.loads(line)
        if "error" in message:
            raise (Unusable if message["is_damage"] else RaftmftError)(message["error"])
        if "done" in message:
            on_progress(message["done"])
        if message.get("is_at_end"):
            return
        check_space()
        if "chunk" in message:
            await process.stdio.send_all(await _pack_message(fetch, bytes.fromhex(message["chunk"])))


async def _pack_message(fetch: Fetch, chunk_id: bytes) -> bytes:
    try:
        data = await fetch(chunk_id)
    except (RaftmftError, OSError):
        return b"-1\n"
    return b"%d\n%b" % (len(data), bytes(data))
