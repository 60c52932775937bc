"""Reads a part of a repository in each run, so that consecutive runs read all of it.

There are two rotations. The *essential* blobs of the new snapshot are those that a restore needs before it can start a
cluster: the state, the pieces of the lists, and the packs of the audit log. Each run reads them up to a budget, and the
next run continues there. The other rotation covers all packs. A pack's random name assigns it a moment in a repeating
period, so a single time records how far the reading has come, and it is valid for every member.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial

from raftmft.repository import damage
from raftmft.repository.cache import Cache
from raftmft.repository.packs import BlobLocation
from raftmft.repository.parallel import batches
from raftmft.repository.repository import Repository
from raftmft.repository.snapshots import Snapshot, read_snapshots, snapshot_ids
from raftmft.repository.storage.base import StorageError
from raftmft.repository.usage import Progress, no_progress, raise_if_request_failed

# How much of the essential blobs that it reuses a run reads. The bytes are counted as they are stored.
BUDGET_BYTES = 32 << 20
BUDGET_BLOBS = 2048

_LOOKUP_IDS = 256
_POSITION_DIGITS = 8


def read_essential(repository: Repository, new: Iterable[bytes], reused: Sequence[bytes], start: int) -> int:
    """Reads all usable copies of `new`, and of as many of `reused` as the budget allows, in a ring from `start`.

    Returns where the next run starts. Packs that fail become suspects of the repository's reader.
    """

    def copies(ids: list[bytes]) -> list[BlobLocation]:
        return repository.catalog.use(partial(Cache.places, ids=ids, only_usable=True))

    places = {place for ids in batches(new, _LOOKUP_IDS) for place in copies(ids)}
    start %= len(reused) or 1
    count = size = 0
    for ids in batches([*reused[start:], *reused[:start]][:BUDGET_BLOBS], _LOOKUP_IDS):
        by_id: dict[bytes, list[BlobLocation]] = {}
        for place in copies(ids):
            by_id.setdefault(place.id, []).append(place)
        for blob_id in ids:
            if size < BUDGET_BYTES:
                count += 1
                size += sum(place.length for place in by_id.get(blob_id, ()))
                places.update(by_id.get(blob_id, ()))
    for _, content in repository.reader.read_places(sorted(places)):
        if not isinstance(content, bytes):
            raise_if_request_failed(content)
    return start + count


@dataclass(slots=True)
class ShareReadResult:
    """What `read_share` has done. All that was due before `until_ms` has been read.

    `damaged` maps packs to their damage, and `unreadable` lists snapshots. `error` is the failure that ended it early.
    """

    until_ms: int
    read_bytes: int = 0
    damaged: dict[str, str] = field(default_factory=dict)
    unreadable: list[str] = field(default_factory=list)
    error: str = ""


def read_share(
    repository: Repository,
    since_ms: int,
    now_ms: int,
    period_ms: int,
    *,
    may_continue: Callable[[], bool] = lambda: True,
    progress: Progress = no_progress,
) -> ShareReadResult:
    """Reads the snapshots and usable packs that have become due since `since_ms`, the longest due first, and each once.

    It stops early, after at least one pack, if `may_continue` says so or the location fails.
    """
    # Beyond two periods, a backlog would only repeat the same packs.
    since_ms = min(now_ms, since_ms + max(0, (now_ms - since_ms) // period_ms - 1) * period_ms)

    def due_ms(random_digits: str) -> int:
        moment_ms = int(random_digits[:_POSITION_DIGITS], 16) * period_ms >> 4 * _POSITION_DIGITS
        return since_ms + (moment_ms - since_ms) % period_ms

    names = repository.catalog.use(
        lambda cache: cache.db.execute("SELECT name FROM listed WHERE number IN usable").fetchall()
    )
    due = sorted((name for (name,) in names if due_ms(name) < now_ms), key=due_ms)
    share = ShareReadResult(since_ms)
    try:
        snapshots = [name for name in snapshot_ids(repository) if due_ms(name.partition("-")[2]) < now_ms]
        share.unreadable = [
            name for name, found in read_snapshots(repository, snapshots) if not isinstance(found, Snapshot)
        ]
        for done, (pack, found) in enumerate(damage.examine(repository, due), 1):
            share.read_bytes += pack.size
            if found:
                share.damaged[pack.name] = found
            progress("verifying content", done, len(due))
            if done < len(due):
                share.until_ms = due_ms(due[done])
                if not may_continue():
                    return share
        share.until_ms = now_ms
    except StorageError as error:
        share.error = str(error)
    return share
