"""Applies the commands of a restore to a point in time. Each changes one entry, and none follows a symbolic link.

Like FileRestore, they need no rights and trigger no rules, but holds, write-once periods and quotas apply.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.audit.kinds import ACCEPTED, NOT_INSPECTED_BY, REFUSED_BY, REMOVED_BY_RESTORE, RESTORED
from raftmft.core.command import Handlers, Path
from raftmft.core.erasure.exclusions import EXCLUDED, Exclusions
from raftmft.core.fs import origins
from raftmft.core.fs.admission import Admission, Space, Version, VersionSource
from raftmft.core.fs.attributes import MAX_TIME_S
from raftmft.core.fs.namespace import DIRECTORY, FILE, LINK, PERMISSION_BITS, not_a_directory
from raftmft.core.fs.publish import MAX_DIGEST_CHARS
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.views import View
from raftmft.core.inspection.verdicts import uninspected
from raftmft.core.manifest import EMPTY, Manifest
from raftmft.core.names import MAX_PATH_BYTES, check_path, path_text
from raftmft.core.outcome import Code
from raftmft.core.retention.commands import CheckedRestorePut, RestorePut, RestoreRecord, RestoreRemove
from raftmft.core.retention.restore.screening import NO_LINK, Screening
from raftmft.core.retention.trash import TrashStore
from raftmft.core.rules.registry import RuleRegistry
from raftmft.core.rules.triggers import INSPECT
from raftmft.core.state import Refuse, State
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

CHANGED = "it has changed since the restore was planned; run the command again"
NOT_KEPT = "its content at that time is not kept; restore it from a backup with --from NAME"
BUSY = "an upload to it is in progress or awaits inspection; wait for its end, or see raftmft sessions list"
WOULD_BE_LOST = "this would destroy content that cannot be recovered afterward; add --overwrite to allow that"
MAX_TEXT_CHARS = 3 * MAX_PATH_BYTES


class _Slot(NamedTuple):
    """A path in a tree, and what is there. `missing` is the number of directories above it that do not exist."""

    view: View
    names: Path
    parent: int
    inode: int
    kind: int | None
    missing: int


def is_busy(state: State, parent: int, name: bytes, inode: int) -> bool:
    """Returns whether an upload or a pending file is bound to a name or to its inode, or is in that directory."""
    return (
        state.db.execute(
            "SELECT 1 FROM uploads WHERE file = 0 AND parent = ?1 AND name = ?2 UNION ALL "
            "SELECT 1 FROM uploads WHERE file = 0 AND parent = ?3 UNION ALL "
            "SELECT 1 FROM uploads WHERE file = +?3 AND file > 0 UNION ALL "
            "SELECT 1 FROM held WHERE parent = ?1 AND name = ?2 UNION ALL SELECT 1 FROM held WHERE parent = ?3",
            (parent, name, inode),
        ).fetchone()
        is not None
    )


def has_partials(state: State, parent: int, name: bytes, inode: int) -> bool:
    """Like `is_busy`, for the interrupted uploads that can be resumed."""
    return (
        state.db.execute(
            "SELECT 1 FROM partials WHERE (parent = ?1 AND name = ?2) OR parent = ?3 UNION ALL SELECT 1 FROM resumable "
            "WHERE ((parent = ?1 AND name = ?2) OR parent = ?3) AND NOT is_complete LIMIT 1",
            (parent, name, inode),
        ).fetchone()
        is not None
    )


class RestoreHandlers:
    """Applies RestoreRecord, RestorePut and RestoreRemove."""

    def __init__(self, context: Context, fs: FsDomain, trash_store: TrashStore, registry: RuleRegistry) -> None:
        self._state = state = context.state
        self._fs = fs
        self._namespace = fs.namespace
        self._gate = fs.namespace.gate
        self._trash_store = trash_store
        self._audit = context.audit
        self._exclusions = Exclusions(state, context.settings)
        self._admission = Admission(state, fs.namespace)
        self.screening = Screening(state, registry)
        self.handlers: Handlers = {
            RestoreRecord: self._record,
            RestorePut: self._put,
            CheckedRestorePut: self._put,
            RestoreRemove: self._remove,
        }

    def _record(self, command: RestoreRecord) -> dict[str, Any]:
        for tree in command.pin[:2]:
            self._gate.history.pin(tree)
        for tree in command.unpin[:2]:
            self._gate.history.unpin(tree)
        self._audit.admin(f"file restore {clipped(command.text, MAX_TEXT_CHARS)}", actor=command.actor)
        return {}

    def _put(self, command: RestorePut) -> dict[str, Any]:
        _check_shape(command)
        slot = self._slot(command.path, command.tree)
        check_path(slot.names)
        if slot.kind == DIRECTORY == command.kind:
            self._set_attributes(slot.inode, command)
        else:
            self._check_unchanged(slot, command.inode, command.inode_version)
            if command.is_attributes_only:
                self._gate.check(slot.inode)
                self._set_attributes(slot.inode, command)
            elif isinstance(command, CheckedRestorePut) and self._exclusions.find(command.provenance):
                raise Refuse(Code.CONFLICT, EXCLUDED)
            elif refusal := self.screen(command):
                return {"refused": refusal}
            else:
                self._create(slot, command)
        what = "attributes restored" if command.is_attributes_only else RESTORED
        self._audit.record(
            "retention",
            user=clipped(command.actor) or None,
            path=command.origin,
            target=command.path,
            size=command.content.size if command.content else None,
            digest=command.digest,
            outcome=f"{what} {clipped(command.source)}",
        )
        return {}

    def _remove(self, command: RestoreRemove) -> dict[str, Any]:
        slot = self._slot(command.path, command.tree)
        namespace = self._namespace
        size = None
        if not slot.inode:
            return {}
        if not slot.names:
            raise Refuse(Code.BUSY, "a home or folder cannot be removed by a restore")
        self._check_unchanged(slot, command.inode, command.inode_version)
        if slot.kind == DIRECTORY:
            if self._state.db.execute("SELECT 1 FROM dentries WHERE parent = ? LIMIT 1", (slot.inode,)).fetchone():
                raise Refuse(Code.NOT_EMPTY, "the directory is not empty; run the command again")
            self._fs.partials.drop_all(parent=slot.inode)
            namespace.drop_name(slot.parent, slot.names[-1])
            self._state.db.execute("DELETE FROM inodes WHERE id = ?", (slot.inode,))
        else:
            policy = self._gate.policies.get(command.tree)
            if not command.may_destroy and not (policy and policy.trash_period_s):
                raise Refuse(Code.CONFLICT, WOULD_BE_LOST)
            size = namespace.unlink(slot.parent, slot.names[-1], slot.inode)
        namespace.changed(slot.parent)
        self._audit.record(
            "retention",
            user=clipped(command.actor) or None,
            path=command.path,
            size=size,
            outcome=f"{REMOVED_BY_RESTORE} {clipped(command.source)}",
        )
        return {}

    def _slot(self, path: str, tree: int) -> _Slot:
        tree_name, view, names = self._fs.browser.locate(path)
        self._namespace.profiles.check_not_private(tree_name + path_text(names))
        if view.uid != tree:
            raise Refuse(Code.CONFLICT, CHANGED)
        parent = 0
        inode = view.home
        kind = DIRECTORY
        for depth, name in enumerate(names):
            if kind != DIRECTORY:
                raise not_a_directory(names[depth - 1])
            if (found := self._namespace.lookup(inode, name)) is None:
                missing = len(names) - depth - 1
                return _Slot(view, names, 0 if missing else inode, 0, None, missing)
            parent = inode
            inode, kind = found
        return _Slot(view, names, parent, inode, kind, 0)

    def _check_unchanged(self, slot: _Slot, inode: int, version: int) -> None:
        if slot.inode != inode or (inode and not self._namespace.is_current(inode, version)):
            raise Refuse(Code.CONFLICT, CHANGED)
        if slot.parent and is_busy(self._state, slot.parent, slot.names[-1], inode):
            raise Refuse(Code.CONFLICT, BUSY)

    def _set_attributes(self, inode: int, command: RestorePut) -> None:
        self._gate.history.changing(inode)
        self._state.db.execute(
            "UPDATE inodes SET mode = ?, mtime = CASE kind WHEN ? THEN mtime ELSE ? END, ctime = ? WHERE id = ?",
            (command.mode & PERMISSION_BITS, DIRECTORY, command.mtime, self._state.now_s, inode),
        )

    def screen(self, command: RestorePut) -> str:
        """Audits the verdict, and returns the reason if it is negative. Raises Refuse if a verdict is missing."""
        if (case := self.screening.case_of(command)) is None:
            return ""
        if command.kind == LINK:
            raise Refuse(Code.CONFLICT, NO_LINK)
        verdict = command.verdict
        refusal = ""
        if verdict.rule:
            refusal = clipped(f"{NOT_INSPECTED_BY if verdict.is_doubt else REFUSED_BY}{verdict.text}", 512)
        elif case.without(verdict.passed).rules:
            raise uninspected()
        self._audit.record(
            INSPECT,
            user=clipped(command.actor) or None,
            path=command.path,
            size=case.content.size,
            digest=command.digest,
            outcome=refusal or f"{ACCEPTED} by {', '.join(rule.name for rule in case.rules)}",
        )
        return refusal

    def _create(self, slot: _Slot, command: RestorePut) -> None:
        state = self._state
        namespace = self._namespace
        tree = command.tree
        content = command.content or EMPTY
        if slot.kind == DIRECTORY:
            raise Refuse(Code.IS_A_DIRECTORY, CHANGED)
        self._check_content(content, command)
        if content.size:
            self._gate.on_copy(command.reference, state.index)
        before = self._admission.quota(tree)
        directories = namespace.directories.count(tree)
        if slot.inode:
            policy = self._gate.policies.get(tree)
            if not command.may_destroy and not (policy and policy.trash_ms):
                raise Refuse(Code.CONFLICT, WOULD_BE_LOST)
            namespace.unlink(slot.parent, slot.names[-1], slot.inode)
        more_names = slot.missing + (command.kind != FILE)
        if namespace.directories.count(tree) + more_names > directories:
            namespace.directories.check(tree, more_names)
        parent = self._trash_store.make_directories(slot.view, slot.names[:-1], command.maker)
        if command.kind == FILE:
            # Only the net growth counts, so a tree that exceeds its quota can still get smaller files back.
            self._fs.partials.drop_all(parent=parent, name=slot.names[-1])
            now = self._admission.quota(tree)
            growth = Space(before, now.used_bytes + content.size - before.used_bytes, now.files + 1 - before.files)
            inode = self._admission.store(
                Version(
                    VersionSource(origins.RESTORE),
                    tree,
                    slot.names[-1],
                    content,
                    command.digest,
                    command.maker,
                    command.mode,
                    mtime=command.mtime,
                    is_inspected=True,
                ),
                growth,
            )
        else:
            inode = namespace.add_inode(command.kind, command.mode, tree, command.maker, command.target)
            state.db.execute("UPDATE inodes SET mtime = ? WHERE id = ?", (command.mtime, inode))
        self._trash_store.put_name(parent, slot.names[-1], inode, command.kind)
        if command.kind == LINK:
            namespace.symlinks.add(inode)

    def _check_content(self, content: Manifest, command: RestorePut) -> None:
        """Raises Refuse unless the chunks are safe from the sweep: referenced by the state, or newly stored."""
        if not content.size:
            return
        if not command.reference:
            self._fs.uploads.check_content(content, command.placement)
        elif (content.size, content.depth, content.ids) not in self._state.db.execute(
            "SELECT size, depth, ids FROM kept WHERE version = ?1 UNION ALL "
            "SELECT size, depth, ids FROM inodes WHERE version = ?1 AND version > 0",
            (command.reference,),
        ).fetchall():
            raise Refuse(Code.NOT_FOUND, NOT_KEPT)


def _check_shape(command: RestorePut) -> None:
    """Raises Refuse(INVALID) for an entry that no client could have created. A backup is not trusted."""
    content = command.content
    target = command.target
    is_sound = (
        command.kind in (DIRECTORY, FILE, LINK)
        and command.path.startswith("/")
        and command.origin.startswith("/")
        and (content is not None) == (command.kind == FILE and not command.is_attributes_only)
        and (content is None or (content.problem() is None and content.depth <= 1))
        and bool(target) == (command.kind == LINK)
        and b"\0" not in target
        and len(target) <= MAX_PATH_BYTES
        and 0 <= command.mtime < MAX_TIME_S
        and command.mode >= 0
        and len(command.digest) <= MAX_DIGEST_CHARS
        and bool(command.inode or not command.is_attributes_only)
    )
    if not is_sound:
        raise Refuse(Code.INVALID, "the entry to restore is malformed")
