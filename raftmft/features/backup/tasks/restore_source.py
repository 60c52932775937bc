"""Reads one path of a snapshot, for a restore into the running cluster (features/backup/sources/).

The node calls `select` first. The other functions then use the state that it has loaded into the scratch directory.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import astuple, dataclass
from itertools import batched, islice
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.fields import USER, owner_of
from raftmft.core.identity.access.private_storage import STORAGE
from raftmft.core.identity.restored_trees import EMPTY, Lineage, lineage_of
from raftmft.core.levels import CURRENT
from raftmft.core.machine.old_state import raise_in_place
from raftmft.core.retention.commands import Provenance
from raftmft.core.retention.enforcement.policies import Policies
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.errors import RaftmftError
from raftmft.features.backup.tasks.renamed_directories import Rename, RenamedDirectories
from raftmft.features.backup.tasks.saved_account import read_account, root_path
from raftmft.features.backup.tasks.task import Task
from raftmft.features.backup.tasks.upkeep import retire_suspects
from raftmft.repository.errors import BlobUnavailable, NoSnapshot, ObjectDamaged
from raftmft.repository.snapshots import Snapshot, load_state, read_snapshot, select_snapshot, snapshot_ids
from raftmft.repository.trees import DIRECTORY, StateTrees, Tree, TreeEntry
from raftmft.text.display import clipped, counted

MAX_SEARCHED = 1000
"""The number of snapshots that are searched for a path. Only the changed blocks of each state are downloaded."""
HANDOVER_BYTES = 4 << 20
"""The size of the chunks that are passed to the node at a time."""
CHECKED_AT_ONCE = 100


@dataclass
class _Loaded:
    """A snapshot that contains the path."""

    snapshot: Snapshot
    trees: StateTrees
    catalog: Catalog
    policies: Policies
    path: str
    lineage: Lineage
    tree: Tree
    top: TreeEntry
    directories: RenamedDirectories

    def __post_init__(self) -> None:
        self.unsent = self.entries()

    def entries(self) -> Iterator[tuple[TreeEntry, Provenance]]:
        """Yields the entries at and below the path."""
        return self.trees.identified(self.tree, self.top, self.lineage.origin)


def select(
    task: Task,
    target: str,
    path: str,
    names: list[bytes],
    time_ms: int | None,
    snapshot: str,
    preferred: str,
    writer: str,
    renames: Sequence[Rename] = (),
) -> dict[str, Any] | str:
    """Loads the snapshot that a SnapshotSelection describes, and returns its description, or else why there is none.

    `names` are the names of `path` within its home or folder. For `writer`, see `retire_suspects`.
    The path has today's names, and `renames` says which ones a snapshot may have instead. The callback
    "allows_any" says whether a restore may return any of some entries.
    """
    task.repository.check_identity()
    try:
        loaded = _search(task, target, path, names, time_ms, snapshot, preferred, renames)
        is_empty = loaded.snapshot.id != preferred and not _has_files(task, loaded)
        last_with_files = None
        if is_empty:
            loaded.trees.close()
            last_with_files = _last_with_files(task, loaded.snapshot.id, path, names, renames, loaded.lineage.origin)
            loaded = _load(task, loaded.snapshot, [], path, names, renames) or loaded
    except NoSnapshot as error:
        return str(error)
    finally:
        retire_suspects(task, writer)
    task.shared[__name__] = loaded
    chosen = loaded.snapshot
    notes = []
    if chosen.missing:
        notes.append(f"this snapshot is incomplete: the cluster could not supply {counted(chosen.missing, 'chunk')}")
    return {
        "id": chosen.id,
        "time_ms": chosen.info.time_ms,
        "cluster_id": chosen.info.cluster_id,
        "origin": loaded.lineage.origin,
        "notes": notes,
        "is_empty": is_empty,
        "last_with_files": last_with_files,
    }


def account(task: Task) -> Any:
    """Returns the fields of the path's SavedAccount."""
    loaded: _Loaded = task.shared[__name__]
    saved = read_account(loaded.catalog, loaded.policies, *owner_of(loaded.path))
    if saved is None:
        raise RaftmftError(f"this user has another name in snapshot {loaded.snapshot.id}; choose another snapshot")
    return saved


def next_entries(task: Task, limit: int) -> Any:
    """Returns the fields of the next SavedEntry objects, and (uid, name, origin) of those makers that still existed."""
    loaded: _Loaded = task.shared[__name__]
    page = list(islice(loaded.unsent, limit))
    depth = len(loaded.top.path)
    makers = [
        (uid, name, lineage.origin)
        for uid in {entry.maker for entry, _ in page}
        for (name,) in loaded.catalog.rows("SELECT name FROM users WHERE uid = ?", uid)
        if (lineage := lineage_of(loaded.catalog, USER, name)) is not None
    ]
    current = loaded.directories.current
    return [
        (
            current(entry.path)[depth:],
            entry.kind,
            entry.mode,
            entry.mtime,
            entry.maker,
            entry.version,
            entry.digest,
            entry.target,
            entry.manifest.size,
            entry.manifest.depth,
            entry.manifest.ids,
            astuple(provenance),
        )
        for entry, provenance in page
    ], makers


def absent(task: Task, ids: list[bytes]) -> list[bytes]:
    """Returns the chunks that are in no pack. Unlike a backup run, a restore can also use retired packs."""
    found = {place.id for place in task.repository.catalog.use(lambda cache: cache.places(ids))}
    return [chunk_id for chunk_id in ids if chunk_id not in found]


def download(task: Task, ids: list[bytes], writer: str) -> list[tuple[bytes, str]]:
    """Passes the chunks to the callback "take" in pack order, and returns (id, error) for the unreadable ones."""
    errors: list[tuple[bytes, str]] = []
    chunks: list[tuple[bytes, bytes]] = []
    size = 0
    for chunk in task.repository.read_many(ids, lambda chunk_id, error: errors.append((chunk_id, str(error)))):
        chunks.append(chunk)
        size += len(chunk[1])
        if size >= HANDOVER_BYTES:
            task.ask("take", chunks)
            chunks = []
            size = 0
    if chunks:
        task.ask("take", chunks)
    retire_suspects(task, writer)
    return errors


def _search(
    task: Task,
    target: str,
    path: str,
    names: Sequence[bytes],
    time_ms: int | None,
    snapshot: str,
    preferred: str,
    renames: Sequence[Rename],
) -> _Loaded:
    """Raises NoSnapshot. A snapshot that cannot be read ends the search, because it may have had the path."""
    repository = task.repository
    ids = snapshot_ids(repository)
    if time_ms is None and not snapshot and preferred in ids:
        snapshot = preferred
    if snapshot or time_ms is not None or not ids:
        chosen = select_snapshot(repository, as_of_ms=time_ms, snapshot_id=snapshot or None, incomplete=True)
        if (loaded := _load(task, chosen, ids, path, names, renames)) is None:
            remedy = f"check the path, or choose another snapshot from raftmft backup list {target}"
            if other := _last_with_files(task, chosen.id, path, names, renames):
                remedy = f"the last one with files there is of {iso(other[1])}, so give --snapshot {other[0]}"
            raise NoSnapshot(f"{clipped(path)} is not in snapshot {chosen.id} of {iso(chosen.info.time_ms)}; {remedy}")
        return loaded
    searched = ids[::-1][:MAX_SEARCHED]
    for snapshot_id in searched:
        chosen = select_snapshot(repository, snapshot_id=snapshot_id, incomplete=True)
        loaded = _load(task, chosen, ids, path, names, renames)
        if loaded is not None and loaded.lineage.stage != EMPTY:  # a restore in progress has only a part of the tree
            return loaded
        if loaded is not None:
            loaded.trees.close()
    if len(searched) < len(ids):
        raise NoSnapshot(
            f"{clipped(path)} is not in the newest {len(searched)} snapshots of {target}; check the path, "
            "or select an older snapshot with --as-of TIME"
        )
    raise NoSnapshot(
        f"{clipped(path)} is in no snapshot of {target} ({len(ids)} searched); check the name and the target"
    )


def _has_files(task: Task, loaded: _Loaded) -> bool:
    """Returns whether a restore of the path could return a file or link. The planner checks a single file."""
    omitted = STORAGE if not loaded.top.path and not loaded.tree.is_folder else None
    files = (
        astuple(provenance)
        for entry, provenance in loaded.entries()
        if entry.kind != DIRECTORY and entry.path[:1] != omitted
    )
    pages = batched(files, CHECKED_AT_ONCE, strict=False)
    return loaded.top.kind != DIRECTORY or any(task.ask("allows_any", page) for page in pages)


def _last_with_files(
    task: Task, chosen: str, path: str, names: Sequence[bytes], renames: Sequence[Rename], origin: int | None = None
) -> tuple[str, int] | None:
    """Returns the id and time of the last snapshot with files at the path, preferably one before `chosen`.

    With `origin`, it ignores the files of another user or folder that had the same name.
    """
    newest_first = [other for other in reversed(snapshot_ids(task.repository)) if other != chosen]
    for other in sorted(newest_first, key=lambda other: other > chosen)[:MAX_SEARCHED]:
        try:
            snapshot = read_snapshot(task.repository, other)
            loaded = _load(task, snapshot, [], path, names, renames) if snapshot.info.files else None
        except RaftmftError:
            task.repository.check_identity()  # Skip an unreadable snapshot, but not an unreachable target.
            continue
        if loaded is not None:
            with closing(loaded.trees):
                if origin in (None, loaded.lineage.origin) and _has_files(task, loaded):
                    return other, snapshot.info.time_ms
    return None


def _load(
    task: Task, snapshot: Snapshot, ids: list[str], path: str, names: Sequence[bytes], renames: Sequence[Rename]
) -> _Loaded | None:
    """Replaces the loaded state with that of `snapshot`. Returns None if it does not contain the path."""
    if snapshot.info.level > CURRENT.newest:
        raise RaftmftError(
            f"snapshot {snapshot.id} was made by a newer version of raftmft; upgrade this cluster, or "
            "choose an earlier snapshot"
        )
    file = task.scratch / "state.db"
    try:
        load_state(task.repository, snapshot, file)
    except (BlobUnavailable, ObjectDamaged) as error:
        earlier = [other for other in ids if other < snapshot.id]
        remedy = f"; to use the previous one, give --snapshot {earlier[-1]}" if earlier else ""
        raise RaftmftError(f"snapshot {snapshot.id} cannot be read: {error}{remedy}") from None
    raise_in_place(file)
    with ExitStack() as cleanup:
        trees = StateTrees(file)
        cleanup.callback(trees.close)
        state = State(trees.db)
        owner = owner_of(path)
        settings = ClusterSettings(state)
        catalog = Catalog(state, settings)
        if owner[0] == USER:
            owner = next(
                (
                    (USER, name)
                    for name, origin, _ in renames
                    if (found := lineage_of(catalog, USER, name)) and found.origin == origin
                ),
                owner,
            )
        directories = RenamedDirectories(catalog, owner[1], () if owner[0] == USER else renames)
        saved = directories.saved(names)
        tree = trees.tree(root_path(*owner)[1:])
        lineage = lineage_of(catalog, *owner)
        if tree is None or lineage is None or saved is None or (top := trees.lookup(tree, saved)) is None:
            return None
        cleanup.pop_all()
        return _Loaded(snapshot, trees, catalog, Policies(state, settings), path, lineage, tree, top, directories)
