"""Compares names with chunks: which files lack copies, of all that are published or partial. In pages, for a person who
waits: each takes PAGE_S, and says where the next one goes on, even in the middle of a huge file.

What lacks a copy may only be on its way there. So members are told what they lack, fetch it, and are asked once more
before a file is named.

Who only wants to know of what `status` counts need not have everything looked at: each member knows which files it owes
copies of (cluster/repairer.py). If one does not say, all are looked at.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.cluster.repairer import Repairer
from raftmft.core.errors import RaftmftError
from raftmft.core.inspection import FileRow
from raftmft.core.manifest import ID_SIZE, Manifest
from raftmft.node.chunks.health import OK, Health, Inquiry, Placing, ReadIndex, WhoHolds, add_part, parts
from raftmft.node.state import ReplicatedState

OWED, LACKING = "repair.owed", "repair.lacking"
PAGE_S = 1.5
MAX_FILES = 4096
"""Files in one page."""
READ_AT_ONCE = 512
PATIENCE_S = 3.0
"""How long what is missing may take to arrive."""
LOOK_AGAIN_S = 0.2
ASK_LIMIT_S = 4.0
MAX_IDS = 1024
"""Ids in one message. What is behind them, the repairer of that member finds by itself."""


class Position(NamedTuple):
    """Everything up to Raft index `after` was looked at, and `part` parts of the file behind it; nothing that was
    published after `through` is.
    """

    after: int
    part: int
    through: int


class Found(NamedTuple):
    """A file that lacks copies, as far as it was looked at."""

    row: FileRow
    health: Health


class Page(NamedTuple):
    """`next` is None after the last page."""

    files: int
    chunks: int
    silent: set[str]
    found: list[Found]
    next: Position | None


class _Part(NamedTuple):
    version: int
    manifest: Manifest
    part: int


def _bad(healths: dict[_Part, Health]) -> dict[_Part, Health]:
    return {part: health for part, health in healths.items() if health.verdict != OK}


class Survey:
    """Looks, and answers for this member. `read_index` gives the content of an index chunk, wherever it lies."""

    def __init__(self, me: str, links: PeerLinks, state: ReplicatedState, repairer: Repairer,
                 placing: Callable[[], Placing], who_holds: WhoHolds, read_index: ReadIndex,
                 is_here: Callable[[bytes], bool], *, patience_s: float = PATIENCE_S) -> None:
        self._me, self._links, self._state, self._repairer = me, links, state, repairer
        self._placing, self._who_holds, self._read_index = placing, who_holds, read_index
        self._is_here, self._patience_s = is_here, patience_s
        links.handle(OWED, self._owed)
        links.handle(LACKING, self._told)

    def begin(self) -> Position:
        """Where a survey of all that is published now begins."""
        return Position(0, 0, self._state.applied)

    async def look(self, position: Position, *, owed: bool = False) -> Page:
        """The next page from there on; with `owed`, only files of which a member says that it lacks copies."""
        placing = self._placing()
        versions, until = await self._all_owed(placing) if owed else None, trio.current_time() + PAGE_S
        inquiry, healths, looked = Inquiry(placing, self._who_holds), dict[_Part, Health](), 0
        following: Position | None = None
        for part in self._parts(position, versions):
            if healths and (trio.current_time() >= until or looked >= MAX_FILES):
                following = Position(part.version - 1, part.part, position.through)
                break
            looked += part.part == 0
            healths[part] = Health()
            await add_part(part.manifest, part.part, healths[part], inquiry, self._read_index)
        await inquiry.flush()
        chunks, silent = inquiry.chunks, inquiry.silent
        healths = await self._after_repair(placing, _bad(healths), inquiry)
        found = [Found(row, health) for part, health in healths.items()
                 if (row := self._state.machine.inspection.published(part.version)) is not None]
        return Page(looked, chunks, silent, found, following)

    def _parts(self, position: Position, versions: list[int] | None) -> Iterator[_Part]:
        """What is to be looked at, in order."""
        after, first = position.after, position.part
        while True:
            if versions is None:
                page = self._state.manifests_since(after, READ_AT_ONCE)
            else:
                at = bisect_right(versions, after)
                if at == len(versions):
                    return
                after = versions[at]
                page = [found for found in self._state.manifests_since(after - 1, 1) if found[0] == after]
            for version, _, manifest in page:
                if version > position.through:
                    return
                for part in range(first, parts(manifest)):
                    yield _Part(version, manifest, part)
                first, after = 0, version
            if after > position.through or (versions is None and len(page) < READ_AT_ONCE):
                return

    async def _after_repair(self, placing: Placing, bad: dict[_Part, Health], inquiry: Inquiry) -> dict[_Part, Health]:
        """Members are told what they lack; what is still bad after a while is returned."""
        for member, ids in inquiry.wanted.items():
            await self._tell(member, ids[:MAX_IDS])
        until, pause_s = trio.current_time() + self._patience_s, LOOK_AGAIN_S
        while inquiry.wanted and trio.current_time() < until:
            await trio.sleep(pause_s)
            pause_s *= 2
            inquiry, bad = Inquiry(placing, self._who_holds), {part: Health() for part in bad}
            for part, health in bad.items():
                await add_part(part.manifest, part.part, health, inquiry, self._read_index)
            await inquiry.flush()
            bad = _bad(bad)
        return bad

    async def _tell(self, member: str, ids: list[bytes]) -> None:
        try:
            if member == self._me:
                await self._told(member, {"ids": ids})
            else:
                await self._links.request(member, LACKING, {"ids": ids}, timeout_s=ASK_LIMIT_S)
        except RaftmftError:
            pass  # it is busy, or of a version that finds out by itself

    async def _all_owed(self, placing: Placing) -> list[int] | None:
        """Raft indexes of the files that some member owes copies of; None if a member does not say."""
        answers: list[Any] = []

        async def ask(member: str) -> None:
            try:
                answers.append(await self._owed(member, {}) if member == self._me else
                               await self._links.request(member, OWED, timeout_s=ASK_LIMIT_S))
            except RaftmftError:
                answers.append(None)

        async with trio.open_nursery() as nursery:
            for member in placing.storing:
                nursery.start_soon(ask, member.id)
        if not all(isinstance(answer, list) and all(type(version) is int for version in answer) for answer in answers):
            return None
        return sorted({version for answer in answers for version in answer})

    async def _owed(self, _: str, __: dict[str, Any]) -> list[int] | None:
        with trio.move_on_after(self._patience_s):
            return await self._repairer.owed()
        return None

    async def _told(self, _: str, args: dict[str, Any]) -> dict[str, Any]:
        ids = args.get("ids")
        if not isinstance(ids, list) or len(ids) > MAX_IDS or not all(
                isinstance(chunk_id, bytes) and len(chunk_id) == ID_SIZE for chunk_id in ids):
            raise ValueError(f"ids must be at most {MAX_IDS} chunk ids")
        for chunk_id in ids:
            if not self._is_here(chunk_id):
                self._repairer.lacks(chunk_id)
        return {}

