"""Wraps the handlers for a sender's final steps, to answer them from tombstones and to clean up after a refusal.

A refused upload must not leave anything behind that its sender cannot see or remove. A temporary file is therefore
removed when its final rename is refused, and a partial upload is deleted when it exceeds a quota or the size limit.
"""

from __future__ import annotations

import re
from contextlib import suppress
from functools import partial
from typing import Any

from raftmft.core.audit.kinds import FINAL_RENAME_REFUSED, FOR_CHECKSUM, NO_EFFECT
from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import Handlers, Path, TypedHandlers
from raftmft.core.fs.attributes import check_attrs, columns_of
from raftmft.core.fs.commands import BeginUpload, Checkpoint, Publish, Remove, Rename, SetStat
from raftmft.core.fs.name_changes import NameChanges
from raftmft.core.fs.namespace import FILE, SERVER_TIME, Namespace, Resolved, not_found
from raftmft.core.fs.opens import Opens
from raftmft.core.fs.uploads import Uploads
from raftmft.core.identity.access.permissions import Principal, reader, writer
from raftmft.core.identity.access.rights import DELETE, OVERWRITE, RENAME
from raftmft.core.inspection.commands import ScreenedPublish, ScreenedRename
from raftmft.core.inspection.verdicts import Inspection
from raftmft.core.names import path_text
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.gate import Protected
from raftmft.core.rules.actions.commands import OpenChecksum
from raftmft.core.rules.actions.tombstones import Tombstone, Tombstones
from raftmft.core.rules.blocks import BlockEvents
from raftmft.core.rules.events import Events
from raftmft.core.state import Refuse, State
from raftmft.core.values import BeginValue, InspectedValue, NoValue, OpenValue, PublishValue, RemoveValue
from raftmft.text.display import clipped

_FINAL = (Code.EXISTS, Code.PERMISSION, Code.IS_A_DIRECTORY)
"""The refusals of a rename that a sender cannot resolve without additional rights."""


class Senders:
    """Applies OpenChecksum, and shows senders the tombstones of their uploads."""

    def __init__(
        self,
        state: State,
        namespace: Namespace,
        name_changes: NameChanges,
        tombstones: Tombstones,
        uploads: Uploads,
        opens: Opens,
        events: Events,
        block_events: BlockEvents,
        inspection: Inspection,
        audit: AuditWriter,
    ) -> None:
        self._state = state
        self._namespace = namespace
        self._name_changes = name_changes
        self._fresh = namespace.fresh
        self._tombstones = tombstones
        self._uploads = uploads
        self._opens = opens
        self._inspection = inspection
        self._audit = audit
        self._events = events
        self._block_events = block_events
        self.handlers: Handlers = {OpenChecksum: self._open_checksum}

    def wrap(self, inner: TypedHandlers) -> Handlers:
        """Wraps the handlers that a sender uses. The wrappers change nothing below feature level 6."""
        self._inner = inner
        return {
            BeginUpload: self._begin,
            SetStat: self._setstat,
            Remove: self._remove,
            Rename: self._rename,
            ScreenedRename: self._rename,
            Checkpoint: self._store,
            Publish: self._store,
            ScreenedPublish: self._store,
        }

    def may_checksum(self, user: str, path: Path, now_ms: int) -> bool:
        """Returns whether OpenChecksum can succeed for a path. The node asks this after an open was refused."""
        with suppress(Refuse):
            resolved = self._namespace.find(user, path)
            if self._fresh.is_sender(self._namespace.view(user).uid, resolved.inode, resolved.rights):
                return True
        return self._tombstones.at(user, path, now_ms) is not None

    def is_redundant(self, command: SetStat, now_ms: int) -> bool:
        """Returns whether a SetStat would certainly succeed and change nothing, so that the node need not propose it.

        This is never true for a tombstone or a pending file, which have attributes of their own.
        """
        try:
            principal = writer(self._state, command.session)
            return (
                self._name_changes.is_redundant(principal, command, now_ms)
                and self._tombstone_to_set(principal, command) is None
                and self._inspection.pending.own(principal.user, command.path, follow=command.follow) is None
            )
        except Refuse:
            return False

    # --- tombstones ------------------------------------------------------------------------------------------------
    def _open_checksum(self, command: OpenChecksum) -> OpenValue:
        principal = reader(self._state, command.session)
        resolved = self._namespace.find(principal.user, command.path)
        if self._fresh.is_sender(principal.uid, resolved.inode, resolved.rights):
            value = self._opens.describe(principal, resolved.inode)
        elif (found := self._tombstone(principal, command.path)) is not None:
            tombstone = found[0]
            value = {
                "file": tombstone.file,
                "version": tombstone.version,
                "size": tombstone.size,
                "depth": tombstone.depth,
                "ids": tombstone.ids,
                "digest": tombstone.digest,
                "attrs": tombstone.entry,
            }
        else:
            raise not_found(command.path)
        return self._opens.pin(principal, path_text(resolved.path), value, FOR_CHECKSUM) | {"checksum_only": True}

    def _begin(self, command: BeginUpload) -> BeginValue:
        """Adds "taken_size" to the value if the upload could be an attempt to resume a tombstone. Such an upload would
        create a file that lacks its beginning.
        """
        value = self._inner[BeginUpload](command)
        if not (command.truncate or value["file"] or value["partial"] or self._tombstones.is_empty()):
            found = self._tombstone(writer(self._state, command.session), command.path)
            if found is not None and found[0].size:
                return value | {"taken_size": found[0].size}
        return value

    def _setstat(self, command: SetStat) -> NoValue:
        if self._tombstones.is_empty():
            return self._inner[SetStat](command)
        principal = writer(self._state, command.session)
        if (tombstone := self._tombstone_to_set(principal, command)) is None:
            return self._inner[SetStat](command)
        check_attrs(command.attrs, uid=principal.uid, gid=principal.uid)
        if command.attrs.size not in (None, tombstone.size):
            raise Refuse(Code.INVALID, "a size is changed by opening the file to write")
        columns = columns_of(command.attrs)
        self._tombstones.set(tombstone, columns)
        self._set_times(principal, tombstone, columns)
        self._record("setstat", principal, tombstone.parent, tombstone.name, "ok, after a rule took the file")
        return {}

    def _tombstone_to_set(self, principal: Principal, command: SetStat) -> Tombstone | None:
        if command.file:
            return self._tombstones.of_file(principal.uid, command.file)
        found = self._tombstone(principal, command.path)
        return found[0] if found is not None and self._is_vacant(found[1]) else None

    def _set_times(self, principal: Principal, tombstone: Tombstone, columns: dict[str, Any]) -> None:
        """Gives the moved file the times that it would have if the sender had set them before the rule ran."""
        with suppress(Protected):
            self._namespace.gate.check(tombstone.file, finisher=principal.uid)
            self._namespace.gate.history.changing(tombstone.file)
            self._state.db.execute(
                "UPDATE inodes SET atime = coalesce(?1, atime), mtime = coalesce(?2, mtime), "
                "mode = iif(?2 IS NULL, mode, mode & ?5) WHERE id = ?3 AND version = ?4",
                (columns.get("atime"), columns.get("mtime"), tombstone.file, tombstone.version, ~SERVER_TIME),
            )

    def _remove(self, command: Remove) -> RemoveValue:
        """Lets the removal of a tombstone succeed. A client that uploads the same name again sees the tombstone, and
        removes it before its final rename.
        """
        if self._tombstones.is_empty():
            return self._inner[Remove](command)
        principal = writer(self._state, command.session)
        if (found := self._tombstone(principal, command.path)) is None:
            return self._inner[Remove](command)
        tombstone = found[0]
        self._tombstones.drop(tombstone)
        try:
            return self._inner[Remove](command)
        except Refuse as refusal:
            if refusal.rejection.code != Code.NOT_FOUND:
                raise
        self._record("remove", principal, tombstone.parent, tombstone.name, f"{NO_EFFECT}: a rule had taken the file")
        return {"uploads": []}

    def _tombstone(self, principal: Principal, path: Path) -> tuple[Tombstone, Resolved] | None:
        return self._tombstones.at(principal.user, path, self._state.stamp_ms)

    def _is_vacant(self, resolved: Resolved) -> bool:
        return resolved.kind is None and self._inspection.pending.at(resolved.parent, resolved.name) is None

    # --- refusals ------------------------------------------------------------------------------------------------
    def _store(self, command: Checkpoint | Publish | ScreenedPublish) -> NoValue | PublishValue:
        try:
            return self._inner[type(command)](command)
        except Refuse as refusal:
            if self._fresh.is_on and refusal.rejection.code in (Code.QUOTA, Code.LIMIT):
                refusal.cleanup = partial(self._uploads.discard, command.session, command.upload)
            raise

    def _rename(self, command: Rename | ScreenedRename) -> InspectedValue:
        if not self._fresh.is_on:
            return self._inner[type(command)](command)
        placeholder = self._placeholder(command)
        try:
            value = self._inner[type(command)](command)
        except Refuse as refusal:
            if refusal.rejection.code in _FINAL:
                refusal.cleanup = partial(self._after_refusal, command, refusal.rejection.code, str(refusal))
            raise
        principal = writer(self._state, command.session)
        if "refused" in value:
            self._after_inspection(principal, command, value["refused"])
            return value
        if (found := self._tombstone(principal, command.source)) is not None:
            self._tombstones.drop(found[0])
        if placeholder and self._namespace.content(placeholder) is None:
            self._events.withdraw(placeholder)
        return value

    def _placeholder(self, command: Rename | ScreenedRename) -> int:
        """Returns the sender's fresh, empty file that the rename would replace, or 0. Some clients reserve the final
        name with such a file.
        """
        if not command.replace or not self._state.cache.may_have_rows["fresh"]:
            return 0
        with suppress(Refuse):
            principal = writer(self._state, command.session)
            target = self._namespace.find(principal.user, command.target, follow=False)
            if self._fresh.may_replace(principal.uid, target.inode, target.rights):
                return target.inode
        return 0

    def _after_inspection(self, principal: Principal, command: Rename | ScreenedRename, why: str) -> None:
        """Removes the sender's file after inspection has refused its rename, if that rename was the end of the upload.
        That is the case if the name is temporary, or if the sender lacks the rename right.
        """
        source = self._namespace.find(principal.user, command.source, follow=False)
        self._fresh.blocks.rename_refused(principal, source.inode)
        if self._fresh.is_sender(principal.uid, source.inode, source.rights) and (
            self._fresh.is_temporary(source.name) or not source.rights & RENAME
        ):
            with suppress(Protected):
                self._discard(principal, source, why)

    def _after_refusal(self, command: Rename | ScreenedRename, code: Code, why: str) -> None:
        """Removes the sender's temporary file after its final rename was refused.

        The file remains if the sender may delete it, or may delete or overwrite the target, because clients then clean
        up or retry themselves. This exception does not apply if retention protects the target.
        """
        principal = writer(self._state, command.session)
        source = self._namespace.find(principal.user, command.source, follow=False)
        target = self._namespace.find(principal.user, command.target, follow=False)
        held = self._inspection.pending.own(principal.user, command.source, follow=False)
        file = source.inode or (held.id if held is not None else 0)
        is_final = source.rule == target.rule and not self._fresh.is_temporary(target.name)
        if is_final:
            self._fresh.blocks.rename_refused(principal, source.inode)
        if self._block_events.is_in_the_way(command.session, command.target, self._state.stamp_ms):
            return  # the node repeats the rename when a rule has taken the target
        is_unlisted = (
            not source.rights & RENAME
            and _is_derived(source.name, target.name)
            and self._fresh.may_rename(principal.uid, file, target.name, source.rights)
        )
        if not is_final or not (is_unlisted or self._fresh.may_remove(principal.uid, file, source.name, source.rights)):
            return
        can_replace = code == Code.EXISTS and target.rights & (DELETE | OVERWRITE)
        if (can_replace or source.rights & DELETE) and not self._is_protected(target):
            return
        if source.kind == FILE:
            self._discard(principal, source, why)
        elif held is not None:
            self._inspection.drop(held, clipped(f"dropped, since its final rename was refused: {why}"))

    def _is_protected(self, resolved: Resolved) -> bool:
        try:
            self._namespace.gate.check(resolved.inode)
        except Protected:
            return True
        return False

    def _discard(self, principal: Principal, source: Resolved, why: str) -> None:
        """Removes and audits a file whose final rename was refused. Raises Protected, before anything changes, if
        retention protects the file; a write-once period does so unless the name is temporary.
        """
        finisher = principal.uid if self._fresh.is_temporary(source.name) else 0
        sent = self._fresh.blocks.of_file(source.inode)
        size = self._namespace.unlink(source.parent, source.name, source.inode, finisher=finisher)
        self._namespace.gate.hide(source.inode)
        self._fresh.blocks.removed(principal, sent)
        self._namespace.changed(source.parent)
        self._record("remove", principal, source.parent, source.name, clipped(f"{FINAL_RENAME_REFUSED}: {why}"), size)

    def _record(
        self, kind: str, principal: Principal, parent: int, name: bytes, outcome: str, size: int | None = None
    ) -> None:
        place = self._namespace.place(principal.user, parent, name)
        self._audit.record(
            kind,
            user=principal.user,
            path=place.text,
            target=place.label,
            member=principal.member,
            address=principal.address,
            session=principal.session,
            size=size,
            outcome=outcome,
        )


def _is_derived(source: bytes, target: bytes) -> bool:
    """Returns whether `source` is `target` with a prefix or suffix, like "tmp_a.csv" for "a.csv". Such a name is
    treated as temporary even though no pattern lists it.
    """
    return source != target and bool(re.search(rb"(?<![A-Za-z0-9])%b(?![A-Za-z0-9])" % re.escape(target), source))
