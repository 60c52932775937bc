"""The node's side of an indexing process (child.py)."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from raftmft.errors import RaftmftError
from raftmft.features.audit.reading import Fetch
from raftmft.features.transfers.database import Unusable
from raftmft.node.runtime import children


@asynccontextmanager
async def started(index: Path, state_path: str) -> AsyncIterator[children.Child]:
    """Starts a process for an index, and kills it at the end."""
    async with await children.spawn("indexing", "raftmft.features.transfers.child") as child:
        await child.send(str(index), state_path)
        yield child


async def catch_up(
    child: children.Child, fetch: Fetch, on_progress: Callable[[int], None], check_space: Callable[[], None]
) -> None:
    """Has the process index the log to its end. Raises one of `database.FAILURES`."""
    await child.send("catch up")
    while True:
        match await child.receive():
            case ["error", text, is_damage]:
                raise (Unusable if is_damage else RaftmftError)(text)
            case ["done", records, is_at_end]:
                on_progress(records)
                if is_at_end:
                    return
                check_space()
            case ["chunk", chunk_id]:
                check_space()
                await child.send(await _pack(fetch, chunk_id))


async def _pack(fetch: Fetch, chunk_id: bytes) -> bytes | None:
    try:
        return bytes(await fetch(chunk_id))
    except RaftmftError, OSError:
        return None
