"""Wraps the handlers that change names, so that none of them can bypass inspection.

The wrappers also let the uploader of a pending file rename it, remove it and set its attributes, as clients do after
CLOSE.
"""

from __future__ import annotations

from raftmft.core.audit.kinds import ATTRIBUTES_SET_WHILE_HELD, RENAMED_WHILE_HELD
from raftmft.core.command import Handlers, TypedHandlers, Verdict
from raftmft.core.fs.attributes import check_attrs, columns_of, mode_after
from raftmft.core.fs.commands import Link, Remove, Rename, Rmdir, SetStat, Symlink
from raftmft.core.fs.moves import Moves
from raftmft.core.fs.namespace import DIRECTORY, FILE, Namespace, Resolved
from raftmft.core.fs.uploads import Uploads
from raftmft.core.identity.access.permissions import Principal, writer
from raftmft.core.identity.access.rights import ATTRIBUTES, DELETE, WRITE, need
from raftmft.core.inspection.commands import ScreenedRename
from raftmft.core.inspection.pending import PendingFile
from raftmft.core.inspection.scope import Case
from raftmft.core.inspection.verdicts import Inspection, uninspected
from raftmft.core.names import path_text, text_of
from raftmft.core.outcome import EXISTS_SUFFIX, Code
from raftmft.core.state import Refuse, State
from raftmft.core.values import InspectedValue, NoValue, RemoveValue

_NO_LINK = "files of this name are inspected, and a link cannot be; upload or rename the file"
_HOLDS = "a file in the directory waits for its inspection; try again later"


class Guards:
    """Applies ScreenedRename, and guards the other commands that change a name."""

    def __init__(self, state: State, namespace: Namespace, uploads: Uploads, inspection: Inspection) -> None:
        self._state = state
        self._namespace = namespace
        self._uploads = uploads
        self._inspection = inspection
        self._scope = inspection.scope
        self._held = inspection.pending
        self._moves = Moves(state, namespace)
        self.handlers: Handlers = {ScreenedRename: self._inspected}

    def wrap(self, inner: TypedHandlers) -> Handlers:
        """Wraps the handlers that change names. ScreenedRename calls the inner handler of Rename too."""
        self._inner = inner
        return {
            Rename: self._rename,
            Link: self._link,
            Symlink: self._symlink,
            SetStat: self._setstat,
            Remove: self._remove,
            Rmdir: self._rmdir,
        }

    def case_of_rename(self, command: Rename) -> Case | None:
        """Returns the case of a rename that was rejected as UNINSPECTED, or None if it cannot be resolved."""
        try:
            return self._scope.of_move(*self._ends(command))
        except Refuse:
            return None

    def _inspected(self, command: ScreenedRename) -> InspectedValue:
        return self._rename(Rename(command.session, command.source, command.target, command.replace), command)

    def _rename(self, command: Rename, screened: ScreenedRename | None = None) -> InspectedValue:
        if not (command.source and command.target) or (not self._scope.is_on and self._held.is_empty()):
            return self._inner[Rename](command)
        principal, source, target = self._ends(command)
        if (row := self._held.own(principal.user, command.source, follow=False)) is not None and source.kind is None:
            return self._rename_pending(
                row, principal, source._replace(inode=row.id, kind=FILE), target, command.replace
            )
        self._moves.check(principal, source, target, replace=command.replace)
        for resolved in (source, target):
            self._uploads.check_settled(resolved.parent, resolved.name)
        leaving = self._scope.below(source.inode) if source.kind == DIRECTORY and source.rule != target.rule else []
        if any(map(self._held.at, [target.inode, *(one[0] for one in leaving if one[2] == DIRECTORY)])):
            raise Refuse(Code.CONFLICT, _HOLDS)
        case = self._scope.of_move(principal, source, target)
        if case.rules:
            if source.kind != FILE:
                raise Refuse(
                    Code.CONFLICT,
                    "files are inspected there; move them one by one" if source.kind == DIRECTORY else _NO_LINK,
                )
            verdict = screened.verdict if screened is not None and screened.version == case.version else Verdict()
            if verdict.rule:
                return {"refused": self._inspection.refuse(principal, case, verdict)}
            if case.without(verdict.passed).rules:
                raise uninspected()
            self._inspection.accept(principal, case, verdict)
        return self._inner[Rename](command)

    def _rename_pending(
        self, row: PendingFile, principal: Principal, source: Resolved, target: Resolved, replace: bool
    ) -> InspectedValue:
        self._moves.check(principal, source, target, replace=replace)
        if replace and (target.parent, target.name) == (row.parent, row.name):
            return {}
        if target.kind is not None and not replace:
            raise Refuse(Code.EXISTS, text_of(target.name) + EXISTS_SUFFIX)
        self._uploads.check_not_pending(target.parent, target.name)
        self._uploads.check_queues(principal, target.parent, target.name, None)
        if source.rule != target.rule:
            self._moves.carry(principal, source, target)
        self._inspection.record(
            principal, self._inspection.case_of_pending(row), RENAMED_WHILE_HELD, path_text(target.path)
        )
        self._state.db.execute(
            "UPDATE held SET parent = ?, name = ? WHERE id = ?", (target.parent, target.name, row.id)
        )
        self._held.record_uploader(row.id, principal.user, target.parent, target.name)
        self._namespace.fresh.renamed(principal, row.id, row.name, target.parent, target.name)
        self._inspection.check_release(row.id)
        self._inspection.on_renamed((row.parent, row.name), (target.parent, target.name))
        return {}

    def _link(self, command: Link) -> NoValue:
        value = self._inner[Link](command)
        if self._scope.is_on and self._scope.of_move(*self._ends(command)).rules:
            raise Refuse(Code.CONFLICT, _NO_LINK)
        return value

    def _symlink(self, command: Symlink) -> NoValue:
        value = self._inner[Symlink](command)
        if self._scope.is_on:
            principal = writer(self._state, command.session)
            if self._scope.of_symlink(principal, self._namespace.find(principal.user, command.path, follow=False)):
                raise Refuse(Code.CONFLICT, _NO_LINK)
        return value

    def _setstat(self, command: SetStat) -> NoValue:
        if command.file or (own := self._own(command, follow=command.follow)) is None:
            return self._inner[SetStat](command)
        (principal, row, resolved), columns = own, columns_of(command.attrs)
        if not resolved.rights & ATTRIBUTES:  # as in fs/name_changes.py
            need(
                resolved.rights,
                ATTRIBUTES if command.attrs.mtime is None and not self._namespace.fresh.is_on else WRITE,
            )
            columns.pop("mode", None)
        check_attrs(command.attrs, uid=principal.uid, gid=principal.uid)
        if command.attrs.size not in (None, row.size):
            raise Refuse(Code.INVALID, "a size is changed by opening the file to write")
        columns["mode"] = mode_after(row.mode, columns)
        self._held.set(row.id, ctime=self._state.now_s, **columns)
        self._inspection.record(principal, self._inspection.case_of_pending(row), ATTRIBUTES_SET_WHILE_HELD)
        return {}

    def _remove(self, command: Remove) -> RemoveValue:
        if (own := self._own(command, follow=False)) is not None:
            principal, row, resolved = own
            if not self._namespace.fresh.may_remove(principal.uid, row.id, row.name, resolved.rights):
                need(resolved.rights, DELETE)
            self._inspection.withdraw(row.id)
            if resolved.kind is None:
                return {"uploads": []}
        return self._inner[Remove](command)

    def _rmdir(self, command: Rmdir) -> NoValue:
        if not self._held.is_empty():
            resolved = self._namespace.find(writer(self._state, command.session).user, command.path, follow=False)
            if resolved.rights & DELETE and self._held.at(resolved.inode):
                raise Refuse(Code.CONFLICT, _HOLDS)
        return self._inner[Rmdir](command)

    def _own(self, command: SetStat | Remove, *, follow: bool) -> tuple[Principal, PendingFile, Resolved] | None:
        if self._held.is_empty():
            return None
        principal = writer(self._state, command.session)
        row = self._held.own(principal.user, command.path, follow=follow)
        return (
            None if row is None else (principal, row, self._namespace.find(principal.user, command.path, follow=follow))
        )

    def _ends(self, command: Rename | Link) -> tuple[Principal, Resolved, Resolved]:
        principal = writer(self._state, command.session)
        source, target = (
            self._namespace.find(principal.user, path, follow=False) for path in (command.source, command.target)
        )
        return principal, source, target
