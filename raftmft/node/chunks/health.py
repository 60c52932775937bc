"""Checks whether content has all of its copies, by asking every member about its chunks in batches of MAX_IDS.

A chunk is healthy if every member that should store it does: its owners or, for an index chunk, every storing member.
This agrees with `status`, for which each member counts the chunks that it lacks. An owner with a full disk is not
required to have the chunk while another member stores it instead.

A batch can span many files. A file of 1 TiB takes 512 requests, or a few seconds. A chunk of zeros is checked once,
however often it occurs in the file.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field

from raftmft.cluster.walks import Walk
from raftmft.core.commands import MemberSpec
from raftmft.core.machine.state_machine import Machine
from raftmft.core.manifest import CHUNK_SIZE, Manifest, distinct_ids
from raftmft.core.members import placement
from raftmft.errors import RaftmftError
from raftmft.immutable import immutable
from raftmft.node.chunks.locator import MAX_IDS

WhoHolds = Callable[[Sequence[bytes], Sequence[str]], Awaitable[dict[str, list[bool] | None]]]
"""See ChunkLocator.who_holds."""
ReadIndex = Callable[[bytes], Awaitable[bytes | bytearray]]
"""Returns the content of an index chunk, from any member. It has nothing to do with Raft's read index."""
InBackup = Callable[[list[bytes]], Awaitable[set[bytes]]]
"""Returns those of the chunks that are in the backup which is being restored. Raises RaftmftError."""
OK = "ok"
RESTORING = "restoring"
DEGRADED = "degraded"
UNKNOWN = "unknown"
LOST = "lost"
VERDICTS = (OK, RESTORING, DEGRADED, UNKNOWN, LOST)
"""Ordered from best to worst."""


@immutable
class Placing:
    """The current placement: all members, the storing ones, the effective number of copies, and the full disks.

    `in_backup` is set while content is being restored from a backup.
    """

    members: Sequence[MemberSpec]
    storing: placement.Members
    replicas: int
    full: frozenset[str] = frozenset()
    in_backup: InBackup | None = None

    def owners(self, chunk_id: bytes, *, is_index: bool = False) -> tuple[str, ...]:
        """Returns the ids of the members that should store the chunk."""
        if is_index or self.replicas >= len(self.storing):
            return tuple([member.id for member in self.storing])
        return placement.owners(chunk_id, self.storing, self.replicas)


@dataclass(slots=True)
class ContentHealth:
    """The health of some content. `verdict` is one of:

    - "ok": every member that should store a chunk does.
    - "restoring": the missing copies are of chunks that are still being restored from a backup.
    - "degraded": some copies are missing.
    - "unknown": a chunk was not found, but a member that did not answer may have it.
    - "lost": no member has one of the chunks.

    `lacking` counts the distinct chunks that were found to lack copies, and `missing_on` contains the members that lack
    them. `silent` contains the members that did not answer.
    """

    verdict: str = OK
    lacking: int = 0
    missing_on: set[str] = field(default_factory=set)
    silent: set[str] = field(default_factory=set)

    def worsen(self, verdict: str) -> None:
        """Sets the verdict, unless the current one is worse."""
        self.verdict = max(self.verdict, verdict, key=VERDICTS.index)


class HealthQuery:
    """Checks the chunks of many files in shared batches. Their ContentHealth objects are complete after `flush`."""

    def __init__(self, placing: Placing, who_holds: WhoHolds) -> None:
        self._placing = placing
        self._who_holds = who_holds
        self._members = [member.id for member in placing.members]
        self._asked: list[tuple[ContentHealth, bytes, bool]] = []
        self.silent: set[str] = set()
        """The members that failed to answer. They are not asked again, because each request would have to time out."""
        self.wanted: dict[str, list[bytes]] = {}
        """For each member that answered, the chunks that it should store but lacks."""
        self.chunks = 0
        self._is_backup_silent = False

    async def add(self, health: ContentHealth, ids: Sequence[bytes], *, is_index: bool = False) -> None:
        """Queues distinct chunks. They are checked by the next `flush` at the latest."""
        for chunk_id in ids:
            self._asked.append((health, chunk_id, is_index))
            if len(self._asked) == MAX_IDS:
                await self.flush()

    async def flush(self) -> None:
        """Checks all queued chunks and updates their ContentHealth objects."""
        asked = self._asked
        self._asked = []
        if not asked:
            return
        ids = [chunk_id for _, chunk_id, _ in asked]
        held = await self._who_holds(ids, [member for member in self._members if member not in self.silent])
        self.silent |= {member for member, answer in held.items() if answer is None}
        answers = {member: answer for member, answer in held.items() if answer is not None}
        self.chunks += len(asked)
        restoring = await self.being_restored(ids)
        async for at, (health, chunk_id, is_index) in Walk().over(enumerate(asked)):
            health.silent |= self.silent
            holders = {member for member, answer in answers.items() if answer[at]}
            self._judge(health, chunk_id, is_index, holders, is_restoring=chunk_id in restoring)

    async def being_restored(self, ids: list[bytes]) -> set[bytes]:
        """Returns those of the chunks that a restore in progress can be expected to supply."""
        if self._placing.in_backup is None:
            return set()
        if not self._is_backup_silent:
            try:
                return await self._placing.in_backup(ids)
            except RaftmftError:
                self._is_backup_silent = True
        return set(ids)  # nothing is lost while the backup may return, and `status` reports its error

    def verdict_if_not_found(self) -> str:
        """Returns the verdict for a chunk that no member has reported."""
        return UNKNOWN if self.silent else LOST

    def _judge(
        self, health: ContentHealth, chunk_id: bytes, is_index: bool, holders: set[str], *, is_restoring: bool
    ) -> None:
        owners = self._placing.owners(chunk_id, is_index=is_index)
        lacking = [member for member in owners if member not in holders]
        if not lacking:
            return
        if self._placing.full.issuperset(lacking) and not is_index and len(holders) >= len(owners):
            return  # other members stand in for the owners whose disks are full
        health.lacking += 1
        health.missing_on.update(lacking)
        if is_restoring:
            health.worsen(RESTORING)
            return
        health.worsen(DEGRADED if holders else self.verdict_if_not_found())
        for member in lacking:
            if member not in self.silent:
                self.wanted.setdefault(member, []).append(chunk_id)


def content_totals(machine: Machine) -> tuple[int, int]:
    """Estimates (chunks, bytes) of all referenced content, for `status`. It is zero only if nothing is stored."""
    files, file_bytes = machine.namespace.all_chunk_totals()
    others, other_bytes = machine.browser.contents.totals_outside_quotas()
    size = file_bytes + other_bytes
    return files + others + size // CHUNK_SIZE, size


async def examine(manifest: Manifest, placing: Placing, who_holds: WhoHolds, read_index: ReadIndex) -> ContentHealth:
    """Checks every chunk of one file. Missing chunks are reported in the result rather than raised."""
    health = ContentHealth()
    query = HealthQuery(placing, who_holds)
    for part in range(parts(manifest)):
        await add_part(manifest, part, health, query, read_index)
    await query.flush()
    return health


def parts(manifest: Manifest) -> int:
    """Returns the number of parts in which a file is checked: one for the manifest, and one per index chunk."""
    return 1 + len(dict.fromkeys(manifest.index_ids()))


async def add_part(
    manifest: Manifest, part: int, health: ContentHealth, query: HealthQuery, read_index: ReadIndex
) -> None:
    """Adds the chunks of one part to the query. An unavailable index chunk makes the file lost or unknown."""
    index_ids = list(dict.fromkeys(manifest.index_ids()))
    if not part:
        await query.add(health, index_ids, is_index=True)
        await query.add(health, list(dict.fromkeys(manifest.data_ids())))
        return
    index_id = index_ids[part - 1]
    try:
        async for ids in _listed_ids(index_id, read_index):
            await query.add(health, ids)
    except RaftmftError:  # without the index chunk, the file's chunks are unknown
        await query.flush()
        is_restoring = index_id in await query.being_restored([index_id])
        health.worsen(RESTORING if is_restoring else query.verdict_if_not_found())


async def _listed_ids(index_id: bytes, read_index: ReadIndex) -> AsyncIterator[list[bytes]]:
    content = bytes(await read_index(index_id))
    if not content:
        raise RaftmftError("an index chunk is empty")
    for ids in distinct_ids(content, MAX_IDS):
        yield ids
