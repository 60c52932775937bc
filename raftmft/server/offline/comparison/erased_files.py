"""Repeats the lost cluster's erasures and recalls in a restored one (core/erasure/exclusions.py).

Unlike a revocation, this is not optional. Only a legal hold or write-once period of the restored state prevents it.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from itertools import batched
from pathlib import Path

from raftmft.core import commands as c
from raftmft.core.audit.log import AuditWriter
from raftmft.core.erasure.exclusions import Exclusion, Exclusions
from raftmft.core.names import path_text
from raftmft.core.recalls.commands import ERASED_FILE, RECALLED_FILE, UNFINISHED_FILE
from raftmft.core.recalls.queries import AT_ONCE, UNFINISHED_NAMES
from raftmft.core.retention.enforcement.gate import RetentionGate
from raftmft.core.retention.enforcement.policies import Policies
from raftmft.core.retention.prediction import check_kept, predict_protection
from raftmft.core.state import Refuse
from raftmft.node.config.impact import some_of
from raftmft.node.config.saved_state import ACTOR, SavedState
from raftmft.repository.excluded import ExcludedEntry, excluded_entries, excluded_event_files, record_of
from raftmft.repository.trees import DIRECTORY, StateTrees

REASON = "repeated after a restore of the cluster"
_ACTIONS = {Exclusion.ERASED: ("erased", "erase"), Exclusion.RECALLED: ("removed", "remove")}


@dataclass(slots=True)
class ErasedFiles:
    """The commands for the restored cluster's journal, and sentences on what they do and on what they cannot do."""

    commands: list[c.Command] = field(default_factory=list)
    done: list[str] = field(default_factory=list)
    left: list[str] = field(default_factory=list)


def compare(restored_path: Path, lost_path: Path) -> ErasedFiles:
    """Compares two raised states."""
    with closing(StateTrees(restored_path)) as restored, closing(StateTrees(lost_path)) as lost:
        record = record_of(lost)
        if not (rows := sorted(set(record.rows()) - set(record_of(restored).rows()))):
            return ErasedFiles()
        saved = SavedState(restored.db)
        hidden = saved.by_key("SELECT version, 1 FROM recalled")
        entries = [
            entry
            for entry in excluded_entries(restored, record)
            if entry.reason == Exclusion.ERASED or entry.inode or entry.version not in hidden
        ]
        of_events = [file for file, reason in excluded_event_files(restored, record) if reason == Exclusion.ERASED]
        unfinished = sorted(_erased_uploads(restored, saved, record))
        protected = _protected(saved, entries)
    result = ErasedFiles([c.ExclusionsAdopt(page) for page in batched(rows, AT_ONCE, strict=False)])
    # Uploads come first. Versions precede their files, and the entries of a directory precede it.
    result.commands += [c.RemovalRepeat(UNFINISHED_FILE, path, 0, 0, REASON, ACTOR) for path in unfinished]
    result.commands += [_command(entry) for entry in reversed(entries) if entry not in protected]
    result.commands += [
        c.RemovalRepeat(ERASED_FILE, file.location, 0, file.version, REASON, ACTOR) for file in of_events
    ]
    for reason, (participle, verb) in _ACTIONS.items():
        files = [entry for entry in entries if entry.reason == reason and entry.kind != DIRECTORY]
        if paths := {entry.path for entry in files if entry not in protected}:
            result.done.append(f"{participle.capitalize()} again before any client can log in: {some_of(paths)}.")
        if paths := {entry.path for entry in files if entry in protected}:
            result.left.append(
                f"Not {participle} again, because of a legal hold or write-once period in this snapshot: "
                f"{some_of(paths)}. End that protection, and run raftmft file {verb}."
            )
    return result


def _command(entry: ExcludedEntry) -> c.Command:
    what = ERASED_FILE if entry.reason == Exclusion.ERASED else RECALLED_FILE
    return c.RemovalRepeat(what, entry.path, entry.inode, entry.version, REASON, ACTOR)


def _gate_of(saved: SavedState) -> RetentionGate:
    return RetentionGate(saved.state, Policies(saved.state, saved.settings), AuditWriter(saved.state))


def _erased_uploads(restored: StateTrees, saved: SavedState, record: Exclusions) -> Iterator[str]:
    """Yields the erased paths to which the snapshot has an unfinished or uninspected upload."""
    trees = {tree.id: tree for tree in restored.trees()}
    gate = _gate_of(saved)
    own = record_of(restored)
    for number, parent, name in saved.rows(
        f"SELECT uid, id, name FROM ({UNFINISHED_NAMES}) JOIN inodes ON id = parent"
    ):
        if (tree := trees.get(number)) and (directory := restored.lookup(tree, gate.path_of(parent))):
            _, above = next(restored.identified(tree, directory, own.origin_of(tree.id)))
            upload = c.Provenance(above.origin, path_text((*directory.path, name)), above.time_ms, above.inodes)
            if record.find(upload) == Exclusion.ERASED:
                yield f"/{tree.label}{upload.path}"


def _protected(saved: SavedState, entries: list[ExcludedEntry]) -> set[ExcludedEntry]:
    gate = _gate_of(saved)
    found = set()
    for entry in entries:
        try:
            if entry.inode:
                predict_protection(gate, entry.tree, entry.inode, is_directory=entry.kind == DIRECTORY)
            else:
                check_kept(gate.policies, entry.version, saved.state.now_ms)
        except Refuse:
            found.add(entry)
    return found
