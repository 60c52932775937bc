"""Applies the steps of `file erase`. Requires feature level 16.

A step deletes every reference to one content (fs/content_registry.py) that is not a copy under another name. Only the
evidence of AS2 messages stays, because it has its own legal period. It is withheld from exports instead.

To erase a path, apply PathErase, then FileErase for each row of `kept` and for the file, each until "again" is False.
features/recalls/erasure.py finds these steps, and `erase` in tests/support/core/recalls_world.py runs them all.
"""

from __future__ import annotations

from typing import Any

from raftmft.core.as2.messages import MessageStore
from raftmft.core.audit.kinds import DROPPED_BY, ERASED, ERASED_VERSION, Recall
from raftmft.core.command import Handlers
from raftmft.core.erasure.exclusions import Exclusions
from raftmft.core.erasure.marker import ErasureMarker
from raftmft.core.fs.namespace import DIRECTORY
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.sessions import Sessions
from raftmft.core.inspection.verdicts import Inspection
from raftmft.core.manifest import Manifest
from raftmft.core.names import path_text
from raftmft.core.outcome import Code
from raftmft.core.recalls.commands import ERASED_FILE, RECALLED_FILE, FileErase, FileRecall, PathErase, RemovalRepeat
from raftmft.core.recalls.handlers import MAX_REASON_CHARS, Recalls
from raftmft.core.recalls.queries import AT_ONCE, CHANGED, NAMELESS_UPLOADS, RecallLocation, RecallQueries
from raftmft.core.retention.enforcement.gate import HELD, Protected
from raftmft.core.retention.prediction import check_kept
from raftmft.core.retention.trash import TrashStore
from raftmft.core.rules import holds
from raftmft.core.rules.commands import EventFilesSweep, EventRetry
from raftmft.core.rules.events import Events
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

SESSION_ENDED = "an administrator has erased an open file"
MAX_REPEATED_STEPS = 100_000


class Erasures:
    """Applies FileErase, PathErase and RemovalRepeat."""

    def __init__(
        self,
        context: Context,
        fs: FsDomain,
        trash: TrashStore,
        recalls: Recalls,
        sessions: Sessions,
        events: Events,
        verdicts: Inspection,
        marker: ErasureMarker,
    ) -> None:
        self._state = context.state
        self._audit = context.audit
        self._fs = fs
        self._trash = trash
        self._recalls = recalls
        self._sessions = sessions
        self._events = events
        self._verdicts = verdicts
        self._marker = marker
        self._gate = fs.namespace.gate
        self._rows = self._gate.policies.rows
        self._queries = RecallQueries(context.state, fs)
        self._exclusions = Exclusions(context.state, context.settings)
        self._messages = MessageStore(context)
        self.handlers: Handlers = {
            FileErase: self._erase_file,
            PathErase: self._erase_path,
            RemovalRepeat: self._repeat,
        }

    def _repeat(self, command: RemovalRepeat) -> dict[str, Any]:
        file = (command.path, command.inode, command.version)
        by = (command.reason, command.actor)
        for _ in range(MAX_REPEATED_STEPS):
            if command.what == ERASED_FILE:
                value = self._erase_file(FileErase(*file, *by))
            elif command.what == RECALLED_FILE:
                value = self._recalls.recall(FileRecall(*file, reason=command.reason, actor=command.actor))
            else:  # The adopted record has the time of the erasure. A new row would also exclude later uploads.
                value = self._erase_path(PathErase(command.path, 0, *by), excludes=False)
            if not value.get("again"):
                break
        return {}

    def _erase_file(self, command: FileErase) -> dict[str, Any]:
        if not command.inode:
            return self._erase_kept(command)
        at = self._queries.locate(command.path)
        namespace = self._fs.namespace
        if at.inode != command.inode or not namespace.is_current(command.inode, command.version):
            raise Refuse(Code.CONFLICT, CHANGED)
        if at.kind == DIRECTORY:
            self._gate.check_directory(at.inode, only_holds=True)
            self._exclusions.add_inode(at.inode, path_text(at.names), is_erased=True)
            if is_removed := self._recalls.remove_directory(at):
                self._record(command)
            return {"removed": is_removed}
        self._gate.check(at.inode)
        released = self._release(command, at.inode, [])
        if not released["again"]:
            self._exclusions.add_inode(at.inode, path_text(at.names), is_erased=True)
            _, content, digest = namespace.content(at.inode) or (0, None, "")
            self._recalls.unlink(at, is_saved=True)
            self._record(command, content, digest)
        return released

    def _erase_kept(self, command: FileErase) -> dict[str, Any]:
        """A row that has been purged since the preview may still have events."""
        policies = self._gate.policies
        rows = self._rows(
            "SELECT tree, p.path || k.path, digest, size, depth, ids FROM kept k JOIN policies p USING (tree) "
            "WHERE version = ?",
            command.version,
        )
        for _, path, *_ in rows:
            if path != command.path:
                raise Refuse(Code.CONFLICT, CHANGED)
            check_kept(policies, command.version, self._state.now_ms)
        released = self._release(command, 0, [])
        for tree, _, digest, *manifest in () if released["again"] else rows:
            content = Manifest(*manifest)
            self._exclusions.add_kept(command.version, is_erased=True)
            policies.delete_kept(tree, command.version, content.size)
            self._record(command, content, digest, ERASED_VERSION)
        return released

    def _erase_path(self, command: PathErase, *, excludes: bool = True) -> dict[str, Any]:
        at = self._queries.locate_with_removed(self._trash, command.path)
        if self._gate.latest_hold(at.chain[-1]):
            raise Protected(Code.PERMISSION, HELD, at.text)
        released = self._release(command, 0, self._drop_unfinished(command, at) if at.parent else [])
        if not released["again"]:
            if excludes:
                self._exclusions.add_erased_path(at.tree, path_text(at.names))
            self._record(command)
        return released

    def _drop_unfinished(self, command: PathErase, at: RecallLocation) -> list[tuple[int, int]]:
        """Deletes what is bound to a name instead of a file. Returns (upload, session) for its uploads in progress."""
        where = (at.parent, at.names[-1])
        if pending := self._verdicts.pending.at(*where):
            self._messages.recall(Manifest(pending.size, pending.depth, pending.ids), pending.digest)
            self._verdicts.drop(pending, f"{DROPPED_BY}{command.actor}")
        self._fs.partials.drop_all(parent=at.parent, name=at.names[-1])
        for table in ("resumable", "tombstones"):
            self._rows(f"DELETE FROM {table} WHERE parent = ? AND name = ?", *where)
        return self._rows(
            f"SELECT id, session FROM {NAMELESS_UPLOADS} AND parent = ? AND name = ? ORDER BY id LIMIT ?",
            *where,
            AT_ONCE,
        )

    def _release(self, command: FileErase | PathErase, file: int, writers: list[tuple[int, int]]) -> dict[str, Any]:
        """Ends a bounded number of the uploads, downloads and events that use a version, or any content of a file."""
        version = command.version or -1
        self._marker.mark()
        self._rows("DELETE FROM ftp_replaced WHERE version = ? OR file = ?", version, file)
        self._rows("DELETE FROM tombstones WHERE version = ?", version)
        writers += self._queries.writers(file, version)
        for upload, _ in writers:
            self._fs.uploads.abandon(upload)
        readers = self._queries.readers(file, version)
        sessions = self._sessions.end_each(sorted({*readers, *(session for _, session in writers)}), SESSION_ENDED)
        opens = self._fs.opens.end_left(file, version, AT_ONCE)
        events = [number for number, _ in holds.of_file(self._state.db, file, version, AT_ONCE, with_held=True)]
        self._events.retry(EventRetry(tuple(events), drop=True, actor=command.actor))
        batches = self._recalls.leave_batches(version)
        # The lists of dropped events must be gone before the members look for unreferenced content.
        if leftover := self._events.files.leftover():
            self._events.files.sweep(EventFilesSweep(leftover))
        again = bool(leftover) or max(len(writers), len(readers), opens, len(events), len(batches)) >= AT_ONCE
        return {"sessions": sessions, "why": SESSION_ENDED, "events": events + batches, "again": again}

    def _record(
        self, command: FileErase | PathErase, content: Manifest | None = None, digest: str = "", what: str = ERASED
    ) -> None:
        if content is not None:
            self._messages.recall(content, digest)
        self._audit.record(
            "retention",
            user=clipped(command.actor) or None,
            path=command.path,
            size=None if content is None else content.size,
            digest=digest or None,
            outcome=Recall(what, clipped(command.reason, MAX_REASON_CHARS)).text,
        )
