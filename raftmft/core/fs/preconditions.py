"""Conditional changes of files, as HTTP's If-Match and If-None-Match request them. Requires feature level 11.

A precondition is checked in the same log entry that makes the change. Of several requests that expect the same state of
a path, exactly one therefore succeeds. Any other refusal takes precedence (RFC 9110, section 13.2.1), so a precondition
reveals nothing to a user who may not make the change.
"""

from __future__ import annotations

from collections.abc import Mapping

from raftmft.core.command import Handlers, TypedCommand, TypedHandlers
from raftmft.core.fs.commands import ConditionalPublish, ConditionalRemove, Precondition, Publish, Remove
from raftmft.core.fs.namespace import FILE, Namespace, Resolved, StatEntry
from raftmft.core.fs.uploads import Upload, Uploads
from raftmft.core.identity.access.permissions import writer
from raftmft.core.inspection.commands import ScreenedPublish
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse, State
from raftmft.core.values import PublishValue, RemoveValue

UNMET = "the precondition does not hold for the current version of the file"
"""The text of the rejection, whose code is CONFLICT. Callers recognize the rejection by this replicated text, so it
cannot be reworded.
"""


def check(condition: Precondition, entry: StatEntry | None) -> None:
    """Raises Refuse(CONFLICT) unless the condition holds for a published entry, or for a free name if that is None."""
    holds = not condition.must_exist if entry is None else condition.holds_for(entry["version"], entry["mtime"])
    if not holds:
        raise Refuse(Code.CONFLICT, UNMET)


class Preconditions:
    """Applies the conditional commands. `dispatch` is the machine's table of handlers, with all their wrappers."""

    def __init__(self, state: State, namespace: Namespace, uploads: Uploads, dispatch: TypedHandlers) -> None:
        self._state = state
        self._namespace = namespace
        self._uploads = uploads
        self._dispatch = dispatch
        self.handlers: Handlers = {ConditionalPublish: self._publish, ConditionalRemove: self._remove}

    def _publish(self, command: ConditionalPublish) -> PublishValue:
        principal = writer(self._state, command.session)
        upload = self._uploads.live(command.upload, principal.session)
        resolved = self._find(principal.user, command)
        if resolved is None or not _leads_to(resolved, upload):
            raise Refuse(Code.CONFLICT, UNMET)
        fields = (command.session, command.upload, command.manifest, command.placement, command.digest, command.attrs)
        inner = Publish(*fields) if command.verdict is None else ScreenedPublish(*fields, 0, False, command.verdict)
        return self._apply(inner, command.condition, resolved)

    def _remove(self, command: ConditionalRemove) -> RemoveValue:
        resolved = self._find(writer(self._state, command.session).user, command)
        return self._apply(Remove(command.session, command.path), command.condition, resolved)

    def _find(self, user: str, command: ConditionalPublish | ConditionalRemove) -> Resolved | None:
        try:
            return self._namespace.find(user, command.path)
        except Refuse:
            return None

    def _apply[V: Mapping[str, object]](
        self, command: TypedCommand[V], condition: Precondition, resolved: Resolved | None
    ) -> V:
        """Applies a command, and has it rolled back if the condition did not hold before."""
        row = (
            resolved
            and self._state.db.execute("SELECT version, mtime FROM inodes WHERE id = ?", (resolved.inode,)).fetchone()
        )
        value = self._dispatch[type(command)](command)
        if "refused" not in value:  # the verdict of an inspection must stay in the audit log
            check(condition, {"version": row[0], "mtime": row[1]} if row else None)
        return value


def _leads_to(resolved: Resolved, upload: Upload) -> bool:
    """Returns whether publishing the upload changes this path. An upload follows its file or directory in a rename."""
    if upload.file:
        return resolved.kind == FILE and resolved.inode == upload.file
    return (resolved.parent, resolved.name) == (upload.parent, upload.name)
