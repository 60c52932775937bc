"""Presents a tree of a snapshot to the planner and executor of `raftmft file restore`
(features/retention/file_restore/).
"""

from __future__ import annotations

import shlex
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial

from raftmft.core.command import Path
from raftmft.core.fs.namespace import FILE
from raftmft.core.identity.access.fields import USER, owner_of
from raftmft.core.identity.restored_trees import COMPLETE, lineage_of
from raftmft.core.machine.state_machine import Machine
from raftmft.core.manifest import Manifest
from raftmft.core.names import path_text
from raftmft.core.outcome import Code
from raftmft.core.retention.restore.entries import RestoreRequest, Wanted
from raftmft.features.backup.access import TargetAccess
from raftmft.features.backup.sources.chunks import ChunkImport
from raftmft.features.backup.sources.snapshot import (
    OpenSnapshot,
    SavedEntry,
    SnapshotSelection,
    names_in_tree,
    open_snapshot,
)
from raftmft.features.backup.tasks.saved_account import root_path
from raftmft.features.retention.file_restore.source import Supply
from raftmft.node.runtime.errors import Rejected
from raftmft.text.display import counted

PAGE = 1000
MAX_EXAMPLES = 10


@dataclass
class TreeSurvey:
    """The files of a tree in a snapshot. `examples` describes the first of those whose content is `unavailable`."""

    files: int = 0
    file_bytes: int = 0
    unavailable: int = 0
    examples: list[str] = field(default_factory=list)


class BackupSource:
    """The entries at and below one path of a snapshot. See `FileRestoreSource` in
    features/retention/file_restore/source.py.
    """

    def __init__(self, snapshot: OpenSnapshot, machine: Machine, chunks: ChunkImport, *, is_recursive: bool) -> None:
        self.snapshot = snapshot
        self._machine = machine
        self._chunks = chunks
        self._is_recursive = is_recursive
        self.name = f"backup {snapshot.target}, snapshot {snapshot.id}"
        self.time_ms = snapshot.time_ms
        self.notes: Sequence[str] = snapshot.notes
        self._checked_version = 0
        self._has_begun = False

    async def next_page(self) -> Sequence[Wanted]:
        """Returns the next entries. Raises Rejected if the cluster does not have the key of their content."""
        if self._has_begun and not self._is_recursive:
            return []
        self._has_begun = True
        entries, makers = await self.snapshot.next_entries(PAGE if self._is_recursive else 1)
        if self.snapshot.is_foreign:
            await self._check_key(entries)
        uids = {
            uid: present.tree
            for uid, name, origin in makers
            for holder in self._machine.users.names.holders(name)
            if (present := lineage_of(self._machine.catalog, USER, holder)) and present.origin == origin
        }
        return [
            Wanted(
                one.path,
                one.kind,
                one.mode,
                one.mtime,
                uids.get(one.maker, 0),
                one.content.size,
                one.digest,
                one.content if one.kind == FILE and not one.content.problem() else None,
                one.target,
                0 if self.snapshot.is_foreign else one.version,
                provenance=one.provenance,
            )
            for one in entries
        ]

    async def missing(self, files: Sequence[Wanted]) -> Mapping[Path, str]:
        """Returns one line for each file with a chunk that neither the cluster nor the target has."""
        return await self._chunks.missing(self.snapshot, _contents(files))

    def supplied(self, files: Sequence[Wanted]) -> AbstractAsyncContextManager[Supply]:
        """Brings the files' content into the cluster, and protects it from the sweep until the block ends."""
        return self._chunks.imported(self.snapshot, _contents(files))

    async def survey(self) -> TreeSurvey:
        """Reads all remaining pages, and counts their files."""
        survey = TreeSurvey()
        request = RestoreRequest(self.snapshot.path, None)
        self.notes = notes = list(self.notes)
        omitted = 0
        while page := await self.next_page():
            wanted = request.without_storage(page, self._machine.settings.level, notes)
            files = [one for one in wanted if one.kind == FILE and not self._machine.exclusions.find(one.provenance)]
            omitted += sum(one.kind == FILE for one in wanted) - len(files)
            survey.files += len(files)
            survey.file_bytes += sum(one.size for one in files)
            for path, problem in (await self.missing(files)).items():
                survey.unavailable += 1
                if len(survey.examples) < MAX_EXAMPLES:
                    survey.examples.append(f"{self.snapshot.path}{path_text(path)}: {problem}")
        if omitted:
            notes.append(f"this leaves out {counted(omitted, 'file')} that an administrator has erased or removed")
        return survey

    async def _check_key(self, entries: Sequence[SavedEntry]) -> None:
        """Refuses another cluster's snapshot before anything is changed.

        Keys are only ever added, so it is enough to try the most recent file. Each chunk is checked again when it is
        imported.
        """
        newest = max((one for one in entries if one.content.size), key=lambda one: one.version, default=None)
        if newest is None or newest.version <= self._checked_version:
            return
        self._checked_version = newest.version
        if not await self._chunks.has_key(self.snapshot, newest.content):
            raise Rejected(
                Code.CONFLICT,
                f"snapshot {self.snapshot.id} was made by another cluster, and this cluster "
                "does not have the key of its files; choose an earlier snapshot with "
                "--as-of, or get the files with raftmft backup extract",
            )


class BackupSources:
    """Opens sources. Each has a backup process of its own while it is open."""

    def __init__(self, machine: Machine, access: TargetAccess, chunks: ChunkImport) -> None:
        self._machine = machine
        self._chunks = chunks
        self._open_snapshot = partial(open_snapshot, access, machine)

    @asynccontextmanager
    async def open_tree(self, target: str, path: str, selection: SnapshotSelection) -> AsyncIterator[BackupSource]:
        """Opens everything at and below a path, which need not exist in the cluster."""
        async with self._open_snapshot(target, path, selection) as snapshot:
            yield BackupSource(snapshot, self._machine, self._chunks, is_recursive=True)

    @asynccontextmanager
    async def open(self, request: RestoreRequest) -> AsyncIterator[BackupSource]:
        """Opens the source of a file restore. Raises Rejected if its files would go to a different account."""
        names_in_tree(request.path)
        kind, name = owner_of(request.path)
        if not request.to and not self._machine.catalog.has(kind, name):
            if kind == USER and (new := self._machine.users.names.renamed_to(name)):
                raise Rejected(
                    Code.NOT_FOUND, f"the user {name} was renamed; begin the path with /{new}, also for older snapshots"
                )
            raise Rejected(Code.NOT_FOUND, _removed(kind, name, request.backup))
        present = lineage_of(self._machine.catalog, kind, name)
        is_recreating = present is not None and present.stage != COMPLETE
        selection = SnapshotSelection(request.time_ms, request.snapshot, request.snapshot if is_recreating else "")
        async with self._open_snapshot(request.backup, request.path, selection) as snapshot:
            if present is not None and not request.to and present.origin != snapshot.origin:
                raise Rejected(
                    Code.CONFLICT,
                    f"the {kind} {name} in snapshot {snapshot.id} is a different {kind} that "
                    "had the same name; to restore its files anyway, give their destination "
                    "with --to",
                )
            if request.is_recursive:
                snapshot.report_emptiness(file_restore_command(request.path, request.backup, request.to), selection)
            yield BackupSource(snapshot, self._machine, self._chunks, is_recursive=request.is_recursive)


def file_restore_command(path: str, target: str, to: str = "") -> str:
    """Returns the command line that restores a directory from a backup."""
    return shlex.join(["raftmft", "file", "restore", path, "--all", "--from", target, *(("--to", to) if to else ())])


def _contents(files: Sequence[Wanted]) -> dict[Path, Manifest]:
    return {one.path: one.content for one in files if one.content is not None}


def _removed(kind: str, name: str, target: str) -> str:
    command = f"user restore {name}" if kind == USER else f"file restore {root_path(kind, name)} --all"
    return (
        f"there is no {kind} {name}; to bring it back with all its files, run raftmft {command} --from {target}, "
        "or give another destination with --to"
    )
