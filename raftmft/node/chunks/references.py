"""Finds what references a chunk. There is no index from chunks to references, so all manifests are searched."""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from contextlib import suppress

import trio

from raftmft.core.fs.content_registry import Positioned, all_positions
from raftmft.core.machine.database import open_reader
from raftmft.core.sqlite_errors import log_sql_error
from raftmft.errors import RaftmftError
from raftmft.node.chunks.health import ReadIndex
from raftmft.node.chunks.reference_counts import ReferenceCounts
from raftmft.node.runtime.state import ReplicatedState

LIMIT_S = 20.0


async def files_of(
    ids: Sequence[bytes], state: ReplicatedState, read_index: ReadIndex, counts: ReferenceCounts | None = None
) -> dict[bytes, str]:
    """Describes one reference to each of the chunks, such as /USER/path, for as many as are found in LIMIT_S."""
    found: dict[bytes, Positioned] = {}
    with trio.move_on_after(LIMIT_S):
        if counts is not None:
            with suppress(RaftmftError, OSError):
                ids = await _follow_positions(ids, state, read_index, counts, found)
        index_ids: dict[bytes, Positioned] = {}
        if len(found) != len(ids):
            index_ids = await trio.to_thread.run_sync(_search, state.machine.path, ids, found, abandon_on_cancel=True)
        for index_id, where in index_ids.items():
            if len(found) == len(ids):
                break
            try:
                content = bytes(await read_index(index_id))
            except RaftmftError, OSError:
                continue
            found |= {chunk_id: where for chunk_id in ids if chunk_id not in found and chunk_id in content}
    browser = state.machine.browser
    # After a timeout, the thread may add to `found` until the end of its page.
    return {
        chunk_id: str(browser.label(reference))
        for chunk_id, where in found.copy().items()
        for reference in browser.contents.references(*where, limit=1)
    }


async def _follow_positions(
    ids: Sequence[bytes],
    state: ReplicatedState,
    read_index: ReadIndex,
    counts: ReferenceCounts,
    found: dict[bytes, Positioned],
) -> list[bytes]:
    """Returns the chunks that are referenced, and adds those that are at their hinted positions to `found`."""
    referenced = await counts.look_up(ids)
    for chunk_id, hint in referenced.items():
        for position, content in state.manifests_since(hint.position - 1, 1):
            if chunk_id in content.ids:
                found[chunk_id] = position, content
            for index_id in content.index_ids():
                if chunk_id not in found and chunk_id in await read_index(index_id):
                    found[chunk_id] = position, content
        await trio.lowlevel.checkpoint()
    return list(referenced)


def _search(path: str, ids: Sequence[bytes], found: dict[bytes, Positioned]) -> dict[bytes, Positioned]:
    """Adds the chunks that manifests list directly to `found`. Runs in a thread.

    Returns the index chunks, which list the remaining chunks, each with the position and manifest of one reference.
    """
    index_ids: dict[bytes, Positioned] = {}
    try:
        reader = open_reader(path)
    except (RaftmftError, sqlite3.Error) as error:
        log_sql_error(error, path)
        return {}  # a snapshot is replacing the state
    try:
        for page in all_positions(reader):
            trio.from_thread.check_cancelled()
            for position, content in page:
                for chunk_id in ids:
                    if chunk_id in content.ids:
                        found.setdefault(chunk_id, (position, content))
                if content.depth:
                    index_ids.update(dict.fromkeys(content.index_ids(), (position, content)))
    except sqlite3.Error as error:
        log_sql_error(error, path)
    finally:
        reader.close()
    return index_ids
