"""Finds what a snapshot must not return, by the record in a newer one (core/erasure/exclusions.py)."""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple

from raftmft.core import levels
from raftmft.core.erasure.exclusions import Exclusion, Exclusions, content_key
from raftmft.core.machine.database import discard
from raftmft.core.machine.old_state import raise_in_place
from raftmft.core.retention.commands import Provenance
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State
from raftmft.errors import ProgramTooOld, RaftmftError
from raftmft.repository.errors import ObjectDamaged
from raftmft.repository.history import is_related
from raftmft.repository.repository import Repository
from raftmft.repository.snapshots import Snapshot, load_state, rank_of, read_snapshots, snapshot_ids, time_of
from raftmft.repository.trees import DIRECTORY, FILE, KeptFile, StateTrees


class ExcludedEntry(NamedTuple):
    """A file, link or directory, or else a kept version, whose `inode` and `parent` are 0. `path` is /USER/path."""

    reason: Exclusion
    tree: int
    path: str
    kind: int
    version: int
    inode: int = 0
    parent: int = 0
    name: bytes = b""


def record_of(state: StateTrees) -> Exclusions:
    """Returns the record in a snapshot's state."""
    opened = State(state.db)
    return Exclusions(opened, ClusterSettings(opened))


def excluded_entries(state: StateTrees, record: Exclusions) -> Iterator[ExcludedEntry]:
    """Yields the excluded entries, each directory before its entries. Only the trees that may have some are read."""
    own = record_of(state)
    origins, versions = record.scope()
    moved = state.trees_with(versions)
    for tree in state.trees() + state.removed_trees():
        origin = own.origin_of(tree.id)
        if origin not in origins and tree.id not in moved:
            continue
        root = state.lookup(tree)
        for entry, provenance in state.identified(tree, root, origin) if root else ():
            if entry.path and (reason := record.find(provenance)):
                path = f"/{tree.label}{provenance.path}"
                parent = provenance.inodes[-2]
                yield ExcludedEntry(
                    reason, tree.id, path, entry.kind, entry.version, entry.inode, parent, entry.path[-1]
                )
        for kept in state.kept(tree):
            if reason := record.find(_provenance(kept, origin, kept.path)):
                yield ExcludedEntry(reason, tree.id, f"/{tree.label}{kept.path}", FILE, kept.version)


def excluded_event_files(state: StateTrees, record: Exclusions) -> Iterator[tuple[KeptFile, Exclusion]]:
    """Yields those of `StateTrees.event_files` that are excluded, each with the reason."""
    own = record_of(state)
    trees = {tree.label: tree.id for tree in state.trees()}
    for file in state.event_files():
        label, _, path = file.location[1:].partition("/")
        origin = own.origin_of(trees[label]) if label in trees else 0
        if reason := record.find(_provenance(file, origin, f"/{path}")):
            yield file, reason


def _provenance(file: KeptFile, origin: int, path: str) -> Provenance:
    content = content_key(file.digest, file.manifest)
    return Provenance(origin, path, file.time_ms, (), file.version, content, file.manifest.size, file.mtime)


def leave_out(scratch: Path, entries: list[ExcludedEntry]) -> None:
    """Deletes entries from a scratch copy of a state, which is then fit only for an extraction."""
    with closing(sqlite3.connect(scratch)) as db, db:
        for entry in reversed(entries):
            if not entry.inode:
                db.execute("DELETE FROM kept WHERE version = ?", (entry.version,))
            elif (
                entry.kind != DIRECTORY
                or not db.execute("SELECT 1 FROM dentries WHERE parent = ?", (entry.inode,)).fetchone()
            ):
                db.execute("DELETE FROM dentries WHERE parent = ? AND name = ?", (entry.parent, entry.name))


@contextmanager
def newer_state(repository: Repository, newer: Snapshot, older_state: Path) -> Iterator[Path]:
    """Yields a raised scratch copy of a snapshot's state. Only the blocks that `older_state` lacks are downloaded."""
    if newer.info.level > levels.CURRENT.newest:
        raise ProgramTooOld(levels.too_old(newer.info.level, levels.CURRENT.newest))
    copy = older_state.with_name("newer.db")
    try:
        shutil.copyfile(older_state, copy)
        load_state(repository, newer, copy)
        raise_in_place(copy)
        yield copy
    finally:
        discard(str(copy))


def newer_snapshots(repository: Repository, snapshot: Snapshot) -> list[tuple[str, Snapshot | ObjectDamaged]]:
    """Returns the snapshots after this one with their ids, newest first."""
    later = [name for name in snapshot_ids(repository) if time_of(name) >= time_of(snapshot.id) and name != snapshot.id]
    found = [one for one in read_snapshots(repository, later) if rank_of(*one) > rank_of(snapshot.id, snapshot)]
    return sorted(found, key=lambda one: rank_of(*one), reverse=True)


class Omissions(NamedTuple):
    """What an extraction leaves out. `unreadable` has the newer snapshots whose record could not be consulted."""

    entries: list[ExcludedEntry]
    event_files: list[KeptFile]
    unreadable: list[str]


def omissions(repository: Repository, snapshot: Snapshot, state: Path) -> Omissions:
    """Checks a snapshot's raised `state` against the newest readable record of its cluster, or else its own."""
    unreadable: list[str] = []

    def by_record_in(path: Path) -> Omissions:
        with closing(StateTrees(state)) as saved, closing(StateTrees(path)) as newest:
            record = record_of(newest)
            of_events = [file for file, _ in excluded_event_files(saved, record)]
            return Omissions(list(excluded_entries(saved, record)), of_events, unreadable)

    for name, newer in newer_snapshots(repository, snapshot):
        try:
            if not isinstance(newer, Snapshot):
                raise newer
            if is_related(newer, snapshot):
                with newer_state(repository, newer, state) as path:
                    return by_record_in(path)
        except RaftmftError, sqlite3.DatabaseError:
            repository.check_identity()
            unreadable.append(name)
    return by_record_in(state)
