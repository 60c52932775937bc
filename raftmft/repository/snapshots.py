"""Lists and reads snapshots, which drafts.py writes.

A snapshot is one small record that is written after everything that it needs. It contains three lists of ids: the
blocks of the state's SQLite file, the chunks that this state references, and those of them that the cluster could not
supply. Its id begins with its time, so a snapshot can be selected from the listing alone.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, fields
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any

from blake3 import blake3

from raftmft.immutable import immutable
from raftmft.repository import THIS_AFFECTS
from raftmft.repository.errors import NoSnapshot, ObjectDamaged
from raftmft.repository.idlists import IdList, read_list
from raftmft.repository.parallel import in_parallel
from raftmft.repository.records import SNAPSHOT, typed
from raftmft.repository.repository import Repository
from raftmft.repository.storage.base import ObjectMissing
from raftmft.text.display import clipped, counted

STATE_BLOCK_BYTES = 64 << 10
MAX_SUGGESTION_READS = 50
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)


@immutable
class SnapshotInfo:
    """What the cluster says about a snapshot. `index`, `term` and `level` are those of its state."""

    time_ms: int
    cluster: str
    cluster_id: str
    index: int
    term: int
    level: int
    users: int
    files: int
    file_bytes: int
    audit_records: int
    audit_head: str
    key_name: str


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A stored snapshot. It references `chunks` chunks, and it is *incomplete* if `missing` is not 0.

    The time in `id` and `info` is the state's time, which keeps snapshots in order, but stands still after a clock was
    ahead. `clock_ms` is what the cluster's clocks showed. `audit_list` is the part of `content_list` that names
    the packs of the audit log, if the writer has recorded it.

    `ancestors` is the history of the cluster (history.py). `host` has the name of the member that made the snapshot,
    and its settings that concern clients. Both are empty in snapshots of versions that do not record them.

    If `missing_list` has only chunks that the cluster had lost and that no current file needs, they are counted in
    `lost` instead of `missing`, and the snapshot is good. `lost_examples` names some versions or other items with them.

    A snapshot that only records an erasure `is_extra`. It displaces no other one in a prune.
    """

    id: str
    info: SnapshotInfo
    chunks: int
    missing: int
    state_bytes: int
    state_list: IdList = field(repr=False)
    content_list: IdList = field(repr=False)
    missing_list: IdList = field(repr=False)
    sealed_key: bytes = field(repr=False)
    clock_ms: int
    audit_list: IdList = field(default=IdList(), repr=False)
    ancestors: Mapping[str, int] = field(default_factory=dict, repr=False, compare=False)
    host: Mapping[str, str] = field(default_factory=dict, repr=False, compare=False)
    lost: int = 0
    lost_examples: tuple[str, ...] = ()
    is_extra: bool = False


FirstGood = Callable[[list[Snapshot]], Snapshot | None]
"""Returns the first of these complete snapshots that can be restored."""


def snapshot_ids(repository: Repository) -> list[str]:
    """Returns the ids of all snapshots, oldest first, without reading any of them."""
    return sorted(name for name in repository.records.names(SNAPSHOT) if _has_valid_time(name))


def time_of(snapshot_id: str) -> int:
    """Returns the time in a snapshot's id, in milliseconds since 1970. Raises ValueError."""
    return (datetime.fromisoformat(f"{snapshot_id[:15]}.{snapshot_id[15:19]}") - _EPOCH) // _MILLISECOND


def read_snapshot(repository: Repository, snapshot_id: str) -> Snapshot:
    """Reads the snapshot with this id from `snapshot_ids`. Raises ObjectMissing or ObjectDamaged."""
    return repository.records.read(SNAPSHOT, snapshot_id, partial(decode_snapshot, snapshot_id))


def read_snapshots(repository: Repository, ids: Iterable[str]) -> Iterator[tuple[str, Snapshot | ObjectDamaged]]:
    """Yields each id with its snapshot or its damage, in order. Snapshots that have been deleted are omitted."""

    def read(snapshot_id: str) -> tuple[str, Snapshot | ObjectDamaged | None]:
        try:
            return snapshot_id, read_snapshot(repository, snapshot_id)
        except ObjectDamaged as error:
            return snapshot_id, error
        except ObjectMissing:
            return snapshot_id, None

    return ((snapshot_id, found) for snapshot_id, found in in_parallel(read, ids) if found is not None)


def list_snapshots(repository: Repository, *, newest: int | None = None) -> tuple[list[Snapshot], list[str]]:
    """Returns the snapshots, oldest first, and one line for each unreadable one. `newest` limits how many are read."""
    ids = snapshot_ids(repository)
    wanted = ids if newest is None else ids[max(0, len(ids) - newest) :]
    found = [result for _, result in read_snapshots(repository, wanted)]
    return (
        [result for result in found if isinstance(result, Snapshot)],
        [str(result) for result in found if isinstance(result, ObjectDamaged)],
    )


def matching_id(repository: Repository, ids: list[str], given: str) -> str:
    """Returns the only id that begins with `given` or has it after its hyphen. Raises NoSnapshot."""
    matches = [name for name in ids if given and (name.startswith(given) or name.partition("-")[2] == given)]
    if len(matches) != 1:
        example = f", such as that of the newest one, {ids[-1]}" if ids else ""
        raise NoSnapshot(
            f"{clipped(given, 64)!r} matches {counted(len(matches), 'snapshot')} in {repository}; give "
            f"the complete id of a snapshot{example}"
        )
    return matches[0]


def select_snapshot(
    repository: Repository,
    *,
    as_of_ms: int | None = None,
    snapshot_id: str | None = None,
    incomplete: bool = False,
    first_good: FirstGood | None = None,
) -> Snapshot:
    """Returns the snapshot with this id, or else the newest one at or before `as_of_ms`.

    An id may be abbreviated to a unique prefix or to the part after its hyphen. Raises NoSnapshot if there is no such
    snapshot, or if it is damaged, or if it is incomplete and `incomplete` is not set. The message then names the
    previous good snapshot, but that is never chosen silently.
    """
    ids = snapshot_ids(repository)
    if not ids:
        raise NoSnapshot(f"{repository} contains no snapshots; create one with raftmft backup run")
    if snapshot_id is not None:
        matches = [matching_id(repository, ids, snapshot_id)]
    else:
        matches = ids if as_of_ms is None else [name for name in ids if time_of(name) <= as_of_ms]
        if not matches:
            raise NoSnapshot(f"{repository} has no snapshot from that time or earlier; the oldest one is {ids[0]}")
    chosen = latest_id(repository, matches)
    try:
        snapshot = read_snapshot(repository, chosen)
    except (ObjectDamaged, ObjectMissing) as error:
        problem = str(error)
    else:
        if incomplete or not snapshot.missing:
            return snapshot
        problem = f"snapshot {chosen} is incomplete: the cluster could not supply {counted(snapshot.missing, 'chunk')}"
    raise NoSnapshot(f"{problem}; {previous_good(repository, chosen, first_good)}")


def previous_good(repository: Repository, snapshot_id: str, first_good: FirstGood | None = None) -> str:
    """Returns the part of an error message that names the newest good snapshot before this one."""
    earlier = [name for name in snapshot_ids(repository) if name < snapshot_id][::-1][:MAX_SUGGESTION_READS]
    complete = [
        found for _, found in read_snapshots(repository, earlier) if isinstance(found, Snapshot) and not found.missing
    ]
    good = first_good(complete) if first_good else next(iter(complete), None)
    return f"the previous good snapshot is {good.id}" if good else "no good snapshot was found before it"


def load_state(repository: Repository, snapshot: Snapshot, path: Path) -> None:
    """Writes the snapshot's state to `path` with mode 0600, and syncs it. After an error, the file is removed.

    If the file exists, for example with the state of another snapshot, only the blocks that differ are downloaded.
    """
    try:
        with open(os.open(path, os.O_RDWR | os.O_CREAT, 0o600), "r+b") as file:
            existing = file.truncate(min(file.seek(0, os.SEEK_END), snapshot.state_bytes))
            position = 0
            for ids in read_list(repository, snapshot.state_list):
                offsets: dict[bytes, list[int]] = {}
                file.seek(position)
                for block_id in ids:
                    if position >= existing or blake3(file.read(STATE_BLOCK_BYTES)).digest() != block_id:
                        offsets.setdefault(block_id, []).append(position)
                    position += STATE_BLOCK_BYTES
                for block_id, block in repository.read_many(offsets):
                    for offset in offsets[block_id]:
                        file.seek(offset)
                        file.write(block)
            if file.seek(0, os.SEEK_END) != snapshot.state_bytes:
                raise ObjectDamaged(f"the state in snapshot {snapshot.id} has the wrong size; choose another snapshot")
            file.flush()
            os.fsync(file.fileno())
    except BaseException:
        path.unlink(missing_ok=True)
        raise


def contents_of(repository: Repository, snapshot: Snapshot) -> Iterator[list[bytes]]:
    """Yields the ids of the referenced chunks, possibly with repeats, in lists of bounded length."""
    return read_list(repository, snapshot.content_list)


def lost_ids(repository: Repository, snapshot: Snapshot) -> set[bytes]:
    """Returns the chunks that are counted in `lost`, which a restore must not expect."""
    return set(chain.from_iterable(read_list(repository, snapshot.missing_list))) if snapshot.lost else set()


def loss_text(snapshot: Snapshot) -> str:
    """Says what a good snapshot lacks, or returns "" if it lacks nothing."""
    if not snapshot.lost:
        return ""
    examples = f"; {THIS_AFFECTS} at least {', '.join(snapshot.lost_examples)}" if snapshot.lost_examples else ""
    return (
        f"the snapshot has all current files, but lacks {counted(snapshot.lost, 'chunk')} of other content that "
        f"the cluster had lost{examples}"
    )


def cluster_key_of(repository: Repository, snapshot: Snapshot) -> bytes:
    """Returns the cluster key as of the snapshot. The repository's keys must come from the passphrase."""
    return repository.keys.unseal(SNAPSHOT.prefix + snapshot.id, snapshot.sealed_key)


def rank_of(snapshot_id: str, found: Snapshot | ObjectDamaged) -> tuple[int, float, str]:
    """Returns a key that sorts snapshots by age. One that cannot be read is assumed to be the newest of its time.

    Times are equal while a cluster's clock stands still, which it does after a host's clock has been set back.
    """
    return time_of(snapshot_id), found.info.index if isinstance(found, Snapshot) else math.inf, snapshot_id


def latest_id(repository: Repository, ids: list[str]) -> str:
    """Returns the newest of these sorted ids."""
    stamp = ids[-1].partition("-")[0]
    tied = [name for name in ids if name.startswith(stamp)]
    if len(tied) == 1:
        return ids[-1]
    return max((rank_of(*result) for result in read_snapshots(repository, tied)), default=(0, 0, ids[-1]))[-1]


def new_id(time_ms: int) -> str:
    """Returns an id for a snapshot of this time."""
    return f"{_EPOCH + time_ms * _MILLISECOND:%Y%m%dT%H%M%S}{time_ms % 1000:03d}Z-{os.urandom(4).hex()}"


def _has_valid_time(snapshot_id: str) -> bool:
    try:
        time_of(snapshot_id)
    except ValueError:
        return False
    return True


def decode_snapshot(snapshot_id: str, value: Any) -> Snapshot:
    """Checks the value of a snapshot record. Unknown keys are ignored, so that later versions can add some."""
    details: dict[str, Any] = {
        each.name: typed(value["info"][each.name], int if each.type == "int" else str) for each in fields(SnapshotInfo)
    }
    lost = typed(value["missing"], int) if "lost" in value else 0
    return Snapshot(
        snapshot_id,
        SnapshotInfo(**details),
        typed(value["chunks"], int),
        typed(value["missing"], int) - lost,
        typed(value["state_bytes"], int),
        IdList.decode(value["state_list"]),
        IdList.decode(value["content_list"]),
        IdList.decode(value["missing_list"]),
        typed(value["sealed_key"], bytes),
        typed(value.get("clock_ms", time_of(snapshot_id)), int),
        IdList.decode(value.get("audit_list", IdList())),
        _map_of(value.get("ancestors", {}), int),
        _map_of(value.get("host", {}), str),
        lost,
        tuple(typed(text, str) for text in value.get("lost", ())),
        typed(value.get("extra", False), bool),
    )


def _map_of(value: Any, kind: type[Any]) -> dict[str, Any]:
    return {typed(key, str): typed(item, kind) for key, item in typed(value, dict).items()}
