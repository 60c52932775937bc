"""Finds the content that lacks copies, and everything that references it (core/fs/content_registry.py).

The result comes in pages, because a person is waiting. Each page takes PAGE_S and says where the next one continues,
even in the middle of a huge file. A missing copy may only be in transit, so members are notified of what they lack and
are asked again before the content is reported.

To explain what `status` counts, it is enough to check the positions for which a member owes copies
(cluster/repairer.py). If a member does not report those positions, all content is checked.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping
from itertools import groupby
from operator import itemgetter
from typing import NamedTuple

import trio

from raftmft.cluster.links import PeerLinks
from raftmft.cluster.repairer import Repairer
from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.fs.browser import Label
from raftmft.core.fs.content_registry import ContentReference
from raftmft.core.manifest import Manifest
from raftmft.errors import RaftmftError
from raftmft.node.chunks.health import OK, ContentHealth, HealthQuery, Placing, ReadIndex, WhoHolds, add_part, parts
from raftmft.node.chunks.locator import ids_in
from raftmft.node.runtime.asking import MemberRequest
from raftmft.node.runtime.state import ReplicatedState

OWED = "repair.owed"
LACKING = "repair.lacking"
PAGE_S = 1.5
MAX_FILES = 4096
"""The maximum number of files in one page."""
MAX_REFERENCES = 100
"""The maximum number of references that are reported for the same content."""
READ_AT_ONCE = 512
PATIENCE_S = 3.0
"""How long to wait for missing copies to arrive."""
LOOK_AGAIN_S = 0.2
ASK_LIMIT_S = 4.0
MAX_IDS = 1024
"""The maximum number of ids in one message. The member's repairer finds the rest on its own."""


class SurveyPosition(NamedTuple):
    """Everything up to position `after` has been checked, and `part` parts of the content at the next position.
    Positions above `through` are not checked.
    """

    after: int
    part: int
    through: int


class SurveyFinding(NamedTuple):
    """A reference to content that lacks copies, as far as it was checked."""

    reference: ContentReference
    label: Label
    health: ContentHealth


class SurveyPage(NamedTuple):
    """`next` is None after the last page."""

    files: int
    chunks: int
    silent: set[str]
    found: list[SurveyFinding]
    next: SurveyPosition | None


class _Part(NamedTuple):
    version: int
    manifest: Manifest
    part: int
    number: int
    """The part's index among the parts of all manifests at this position."""


def _unhealthy(healths: dict[_Part, ContentHealth]) -> dict[_Part, ContentHealth]:
    return {part: health for part, health in healths.items() if health.verdict != OK}


class ContentSurvey:
    """Runs surveys, and answers other members' requests. `read_index` reads an index chunk from any member."""

    def __init__(
        self,
        me: str,
        links: PeerLinks,
        state: ReplicatedState,
        repairer: Repairer,
        placing: Callable[[], Placing],
        who_holds: WhoHolds,
        read_index: ReadIndex,
        is_here: Callable[[bytes], bool],
        *,
        patience_s: float = PATIENCE_S,
        page_s: float = PAGE_S,
    ) -> None:
        self._me = me
        self._links = links
        self._state = state
        self._repairer = repairer
        self.page_s = page_s
        self._placing = placing
        self._who_holds = who_holds
        self._read_index = read_index
        self._is_here = is_here
        self._patience_s = patience_s
        self._owed_request = MemberRequest(me, links, OWED, self._answer_owed)
        links.handle(LACKING, self._answer_lacking)

    def begin(self) -> SurveyPosition:
        """Returns the starting position for a survey of everything that is currently published."""
        return SurveyPosition(after=0, part=0, through=self._state.applied)

    async def look(self, position: SurveyPosition, *, owed: bool = False) -> SurveyPage:
        """Returns the page at `position`. With `owed`, checks only files for which a member reports missing copies."""
        placing = self._placing()
        versions = await self._all_owed(placing) if owed else None
        until = trio.current_time() + self.page_s
        query = HealthQuery(placing, self._who_holds)
        healths = dict[_Part, ContentHealth]()
        files = 0
        following: SurveyPosition | None = None
        walk = Walk()
        async for part in walk.over(self._parts(position, versions), cost=1 if versions is None else QUERY_COST):
            if part is None:
                continue
            if healths and (trio.current_time() >= until or files >= MAX_FILES):
                following = SurveyPosition(after=part.version - 1, part=part.number, through=position.through)
                break
            if part.part == 0:
                files += 1
            healths[part] = ContentHealth()
            await add_part(part.manifest, part.part, healths[part], query, self._read_index)
        await query.flush()
        chunks = query.chunks
        silent = query.silent
        healths = await self._after_repair(placing, _unhealthy(healths), query)
        browser = self._state.machine.browser
        found: list[SurveyFinding] = []
        async for bad, health in walk.over(healths.items(), cost=MAX_REFERENCES):
            found += [
                SurveyFinding(reference, browser.label(reference), health)
                for reference in browser.contents.references(bad.version, bad.manifest, MAX_REFERENCES)
            ]
        return SurveyPage(files, chunks, silent, found, following)

    def _parts(self, position: SurveyPosition, versions: list[int] | None) -> Iterator[_Part | None]:
        """Yields the parts to be checked, in order, and None for each of `versions` that is no longer referenced."""
        after = position.after
        while True:
            if versions is None:
                page = self._state.manifests_since(after, READ_AT_ONCE)
            else:
                at = bisect_right(versions, after)
                if at == len(versions):
                    return
                after = versions[at]
                following = self._state.manifests_since(after - 1, 1)
                page = [(version, manifest) for version, manifest in following if version == after]
                if not page:
                    yield None
            for version, found in groupby(page, itemgetter(0)):
                if version > position.through:
                    return
                every = [(manifest, part) for _, manifest in found for part in range(parts(manifest))]
                skipped = position.part if version == position.after + 1 else 0
                for number, (manifest, part) in enumerate(every[skipped:], skipped):
                    yield _Part(version, manifest, part, number)
                after = version
            if after > position.through or (versions is None and not page):
                return

    async def _after_repair(
        self, placing: Placing, bad: dict[_Part, ContentHealth], query: HealthQuery
    ) -> dict[_Part, ContentHealth]:
        """Notifies members of what they lack, waits, and returns the content that is still unhealthy."""
        for member, ids in query.wanted.items():
            await self._notify(member, ids[:MAX_IDS])
        until = trio.current_time() + self._patience_s
        pause_s = LOOK_AGAIN_S
        while query.wanted and trio.current_time() < until:
            await trio.sleep(pause_s)
            pause_s *= 2
            query = HealthQuery(placing, self._who_holds)
            bad = {part: ContentHealth() for part in bad}
            async for part, health in Walk().over(bad.items()):
                await add_part(part.manifest, part.part, health, query, self._read_index)
            await query.flush()
            bad = _unhealthy(bad)
        return bad

    async def _notify(self, member: str, ids: list[bytes]) -> None:
        try:
            if member == self._me:
                await self._answer_lacking(member, {"ids": ids})
            else:
                await self._links.request(member, LACKING, {"ids": ids}, timeout_s=ASK_LIMIT_S)
        except RaftmftError:
            pass  # the member is busy, and its repairer finds the chunks later

    async def _all_owed(self, placing: Placing) -> list[int] | None:
        """Returns the positions for which any member owes copies, or None if a member does not report them."""
        members = [member.id for member in placing.storing]
        answers = (await self._owed_request.ask_all(members, {}, ASK_LIMIT_S)).values()
        if not all(isinstance(answer, list) and all(type(version) is int for version in answer) for answer in answers):
            return None
        return sorted({version for answer in answers for version in answer})

    async def _answer_owed(self, _: str, __: object) -> list[int] | None:
        with trio.move_on_after(self._patience_s):
            return await self._repairer.owed()
        return None

    async def _answer_lacking(self, _: str, args: Mapping[str, object]) -> dict[str, object]:
        ids = ids_in(args, MAX_IDS)
        async for chunk_id in Walk().over(ids):
            if not self._is_here(chunk_id):
                self._repairer.lacks(chunk_id)
        return {}
