"""Applies the steps of `file remove` and `file move`. Each changes one file or directory.

A removed file goes to the trash, with or without a policy, and a row in `recalled` hides it there from users. A move
is such a removal together with a new file of the same content. Nothing that is bound to the old file therefore follows
it to the next partner: no version, link, handle or event.

The audit records have no client address, so they trigger no rules. Only a move that finishes an upload does
(unrenamed.py).
"""

from __future__ import annotations

from typing import Any

from raftmft.core.as2.messages import MessageStore
from raftmft.core.audit.kinds import HIDDEN, MOVED, REMOVED, Recall
from raftmft.core.command import Handlers
from raftmft.core.erasure.exclusions import Exclusions
from raftmft.core.expectations.records import Arrival
from raftmft.core.expectations.registry import Expectations
from raftmft.core.fs import origins
from raftmft.core.fs.admission import NO_QUOTA, Admission, Space, Version, VersionSource
from raftmft.core.fs.namespace import DIRECTORY, FILE
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.sessions import Sessions
from raftmft.core.inspection.scope import Case
from raftmft.core.manifest import EMPTY, Manifest
from raftmft.core.names import path_text
from raftmft.core.outcome import Code
from raftmft.core.recalls.commands import DirectoryRecall, FileRecall
from raftmft.core.recalls.queries import (
    AT_ONCE,
    CHANGED,
    RESTORABLE_DAYS,
    RecallLocation,
    RecallQueries,
)
from raftmft.core.recalls.unrenamed import UnrenamedUploads
from raftmft.core.retention.commands import RestorePut
from raftmft.core.retention.enforcement.gate import HELD, Protected
from raftmft.core.retention.enforcement.minimum_periods import NO_MINIMUM, MinimumPeriod, Reason
from raftmft.core.retention.restore.handlers import RestoreHandlers
from raftmft.core.retention.trash import TrashStore
from raftmft.core.rules.batches.store import BatchStore
from raftmft.core.rules.commands import EventRetry
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

AFTER_RECALL = MinimumPeriod(RESTORABLE_DAYS * 86_400_000, Reason.RECALLED)
MAX_REASON_CHARS = 256
SESSION_ENDED = "an administrator has removed an open file"


class Recalls:
    """Applies FileRecall and DirectoryRecall."""

    def __init__(
        self,
        context: Context,
        fs: FsDomain,
        trash: TrashStore,
        restores: RestoreHandlers,
        sessions: Sessions,
        rules: RulesDomain,
        batches: BatchStore,
        expectations: Expectations,
        unrenamed: UnrenamedUploads,
    ) -> None:
        self._state = context.state
        self._audit = context.audit
        self._trash = trash
        self._restores = restores
        self._namespace = fs.namespace
        self._gate = fs.namespace.gate
        self._uploads = fs.uploads
        self._sessions = sessions
        self._rules = rules
        self._batches = batches
        self._expectations = expectations
        self._unrenamed = unrenamed
        self._queries = RecallQueries(context.state, fs)
        self._exclusions = Exclusions(context.state, context.settings)
        self._rows = self._gate.policies.rows
        self._messages = MessageStore(context)
        self.handlers: Handlers = {FileRecall: self.recall, DirectoryRecall: self._recall_directory}

    def case_of(self, command: FileRecall) -> Case | None:
        """Returns the inspection that a move needs at its destination, if any. Raises Refuse."""
        return self._restores.screening.case_of(self._file(command))

    def _file(self, command: FileRecall) -> RestorePut:
        """Describes the file. Its version is omitted so that it is inspected again: it may be in a quarantine."""
        for mode, mtime, maker, digest, *content in self._rows(
            "SELECT mode, mtime, gid, digest, size, depth, ids FROM inodes WHERE id = ? AND version = ? AND "
            "version > 0",
            command.inode,
            command.version,
        ):
            return RestorePut(
                command.to_tree,
                command.to,
                command.path,
                FILE,
                mode,
                mtime,
                maker,
                Manifest(*content),
                digest,
                verdict=command.verdict,
                actor=command.actor,
            )
        raise Refuse(Code.CONFLICT, CHANGED)

    def recall(self, command: FileRecall) -> dict[str, Any]:
        """Applies FileRecall."""
        source = self._queries.locate(command.path)
        target = None
        if not command.inode:
            return self._recall_kept(command, source)
        if source.inode != command.inode:
            raise Refuse(Code.CONFLICT, CHANGED)
        file = self._file(command)
        self._gate.check(command.inode)
        self._uploads.check_settled(source.chain[-2], source.names[-1])
        if command.to:
            target = self._queries.target(source.text, command.to, command.to_tree, is_directory=False)
            if refusal := self._restores.screen(file):
                return {"refused": refusal}
        stopped = self._stop_deliveries(command)
        if stopped["again"]:
            return stopped
        # Ending an FTP upload in blocks can bring back the content that it was replacing.
        if not self._namespace.is_current(command.inode, command.version):
            raise Refuse(Code.CONFLICT, "it is still being uploaded; wait, or see raftmft sessions list")
        upload = self._unrenamed.finished_by(source.text, target.text) if target else None
        if target:
            self._gate.on_copy(command.version, self._state.index, is_moved=True)
        self._remove(command, source, file)
        created = self._create(target, file, is_same_tree=target.tree == source.tree) if target else 0
        if target is None:
            self._messages.recall(file.content or EMPTY, file.digest)
        self._record(command, MOVED if target else REMOVED, (file.content or EMPTY).size, file.digest)
        if target and upload:
            self._unrenamed.deliver(upload, target.text, created)
        return stopped

    def _recall_kept(self, command: FileRecall, source: RecallLocation) -> dict[str, Any]:
        content, digest = self._queries.kept(source, command.version)
        if source.kind == FILE:
            self._gate.check(source.inode)
        elif self._gate.latest_hold(source.chain[-1]):
            raise Protected(Code.PERMISSION, HELD, source.text)
        stopped = self._stop_deliveries(command)
        if not stopped["again"]:
            self._hide(command, [command.version, *self._same_content(source, content, digest)])
            self._messages.recall(content, digest)
            self._record(command, HIDDEN, content.size, digest)
        return stopped

    def _stop_deliveries(self, command: FileRecall) -> dict[str, Any]:
        """Ends a bounded number of the sessions and events that could still pass the content on."""
        readers = self._queries.readers(command.inode, command.version)
        writers = self._queries.writers(command.inode)
        for upload, _ in writers:
            self._uploads.abandon(upload)
        sessions = self._sessions.end_each(sorted({*readers, *(session for _, session in writers)}), SESSION_ENDED)
        events = [] if command.keep_events else self._stop_events(command)
        again = AT_ONCE in (len(readers), len(writers), len(events))
        events += [] if command.keep_events else self.leave_batches(command.version)
        return {"sessions": sessions, "why": SESSION_ENDED, "events": events, "again": again}

    def leave_batches(self, version: int) -> list[int]:
        """Takes a version out of the batches that have not started, and returns their events."""
        events = []
        for listed in self._queries.lists(version):
            if batch := self._batches.unstarted(listed.event):
                for entry in self._batches.entries(batch, "position = ?", listed.position):
                    self._batches.remove(batch, entry, "an administrator has removed it")
                    self._batches.add_gap(batch, entry.name, reason="was removed by an administrator")
                    events.append(batch.event)
        return events

    def _stop_events(self, command: FileRecall) -> list[int]:
        if self._queries.holds_events:
            what = f"an administrator has {MOVED if command.to else REMOVED} its file"
            return self._rules.holds.undo(what, command.inode, command.version, AT_ONCE)
        events = [number for number, _ in self._queries.stopped_events(command.inode, command.version)]
        self._rules.events.retry(EventRetry(tuple(events), drop=True, actor=command.actor))
        return events

    def _remove(self, command: FileRecall, source: RecallLocation, file: RestorePut) -> None:
        namespace = self._namespace
        inode = command.inode
        path = path_text(source.names)
        content = file.content or EMPTY
        versions = []
        if namespace.count_names(inode) == 1:
            versions = [one for (one,) in self._rows("SELECT version FROM kept WHERE file = +? AND file > 0", inode)]
        self._exclusions.add_inode(inode, path, is_erased=False)
        self.unlink(source, minimum=AFTER_RECALL)
        if self._gate.policies.skips_trash(source.tree, path):
            self._gate.protect_content(
                source.view.home, path, command.version, content, file.digest, file.mode, file.mtime, AFTER_RECALL
            )
        self._hide(command, [*versions, *self._same_content(source, content, file.digest)])

    def unlink(self, at: RecallLocation, *, minimum: MinimumPeriod = NO_MINIMUM, is_saved: bool = False) -> None:
        """Removes a name, so that neither its sender nor an expected file waits for it. See `Namespace.unlink`."""
        namespace = self._namespace
        if namespace.count_names(at.inode) == 1:
            namespace.fresh.blocks.taken(at.inode)
            namespace.fresh.forget(at.inode)
        self._expectations.collection.recalled(at.text)
        namespace.unlink(at.chain[-2], at.names[-1], at.inode, minimum=minimum, is_saved=is_saved)
        self._gate.hide(at.inode)  # also its overwritten copies, and those that its moves have left in other trees
        namespace.changed(at.chain[-2])

    def _same_content(self, at: RecallLocation, content: Manifest, digest: str) -> list[int]:
        """Returns the recent kept versions of a path that have this content. The file may have been sent twice."""
        return [
            version
            for (version,) in self._rows(
                "SELECT version FROM (SELECT * FROM kept WHERE tree = ? AND path = ? ORDER BY at DESC, version DESC "
                "LIMIT ?) WHERE size = ? AND (ids = ? OR digest = ?)",
                at.tree,
                path_text(at.names),
                AT_ONCE,
                content.size,
                content.ids,
                digest or None,
            )
        ]

    def _hide(self, command: FileRecall, versions: list[int]) -> None:
        for version in sorted(set(versions)):
            self._exclusions.add_kept(version, is_erased=False)
            self._gate.minimum_periods.begin([version], AFTER_RECALL)
            self._rows(
                "INSERT OR IGNORE INTO recalled VALUES (?,?,?)",
                version,
                clipped(command.actor),
                clipped(command.reason, MAX_REASON_CHARS),
            )

    def _create(self, target: RecallLocation, file: RestorePut, *, is_same_tree: bool) -> int:
        content = file.content or EMPTY
        name = target.names[-1]
        parent = self._trash.make_directories(target.view, target.names[:-1], file.maker)
        inode = Admission(self._state, self._namespace).store(
            Version(
                VersionSource(origins.RECALL),
                target.tree,
                name,
                content,
                file.digest,
                file.maker,
                file.mode,
                mtime=file.mtime,
                is_inspected=True,
            ),
            Space(NO_QUOTA, 0) if is_same_tree else None,
        )
        self._trash.put_name(parent, name, inode)
        ((sender,),) = self._rows("SELECT name FROM users WHERE uid = ?", file.maker) or [("",)]
        arrival = Arrival(target.text, sender, content.size, file.digest, inode, self._state.stamp_ms)
        for watch in list(self._expectations.store.selecting(target.text, sender)):
            if watch.terms.collect_s:
                self._expectations.collection.arrive(watch, arrival, is_delivered=True)
        return inode

    def _recall_directory(self, command: DirectoryRecall) -> dict[str, Any]:
        source = self._queries.locate(command.path)
        if (source.inode, source.kind) != (command.inode, DIRECTORY):
            raise Refuse(Code.CONFLICT, CHANGED)
        self._gate.check_directory(source.inode, only_holds=True)
        if command.to:
            target = self._queries.target(source.text, command.to, command.to_tree, is_directory=True)
            self._trash.make_directories(target.view, target.names, self._namespace.maker(source.inode))
        if is_removed := self.remove_directory(source):
            self._record(command, MOVED if command.to else REMOVED, None, None)
        return {"removed": is_removed}

    def remove_directory(self, at: RecallLocation) -> bool:
        """Removes a directory unless it is still needed. Returns whether it has."""
        if self._queries.is_needed(at):
            return False
        self._namespace.drop_name(at.chain[-2], at.names[-1])
        self._rows("DELETE FROM inodes WHERE id = ?", at.inode)
        self._namespace.changed(at.chain[-2])
        return True

    def _record(self, command: FileRecall | DirectoryRecall, what: str, size: int | None, digest: str | None) -> None:
        self._audit.record(
            "retention",
            user=clipped(command.actor) or None,
            path=command.path,
            target=command.to or None,
            size=size,
            digest=digest,
            outcome=Recall(what, clipped(command.reason, MAX_REASON_CHARS)).text,
        )
