"""Decides what an import does with one entry, and applies it.

An import replaces only the very version that an import has put at the same path (records.py), and does not bring back
what was deleted in the cluster unless the source has changed since. It follows no symbolic link, needs no rights and
triggers no rules. Quotas, legal holds, write-once periods and inspection apply. A directory keeps its mtime when the
import adds to it, so the entries of a tree can arrive in any order.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.audit.kinds import IMPORT
from raftmft.core.command import RELEASE_0_5, Handlers
from raftmft.core.erasure.exclusions import EXCLUDED, Exclusions
from raftmft.core.fs import origins
from raftmft.core.fs.admission import Admission, Space, Version, VersionSource, check_space
from raftmft.core.fs.attributes import MAX_TIME_S
from raftmft.core.fs.inline_uploads import MAX_INLINE_BYTES
from raftmft.core.fs.namespace import DIRECTORY, FILE, LINK, PERMISSION_BITS
from raftmft.core.fs.publish import MAX_DIGEST_CHARS
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.permissions import Quota
from raftmft.core.identity.access.private_storage import STORAGE
from raftmft.core.identity.access.views import View
from raftmft.core.imports.commands import ImportEntry, ImportStart
from raftmft.core.imports.records import ImportedEntryRecord, ImportRecords, identity
from raftmft.core.imports.stamps import CLUSTER, Stamp
from raftmft.core.inspection.scope import Case
from raftmft.core.inspection.verdicts import uninspected
from raftmft.core.manifest import ENCRYPTION_BYTES, MAX_FILE_SIZE, Manifest
from raftmft.core.names import MAX_PATH_BYTES, check_path, path_text, text_of
from raftmft.core.outcome import Code
from raftmft.core.retention.commands import RestorePut
from raftmft.core.retention.prediction import predict_protection
from raftmft.core.retention.restore.handlers import BUSY, MAX_TEXT_CHARS, is_busy
from raftmft.core.retention.restore.screening import NO_LINK, Screening
from raftmft.core.retention.trash import FIRST_DIRECTORY, TrashStore
from raftmft.core.rules.registry import RuleRegistry
from raftmft.core.rules.triggers import INSPECT
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

# The results. SUPERSEDED means that the entry was imported before, and then deleted or replaced in the cluster.
NEW = "new"
CHANGED = "changed"
UNCHANGED = "unchanged"
SUPERSEDED = "superseded"
NEEDS_DIGEST = "needs_digest"

MAX_STAMP_CHARS = 64
CONFLICT = "the cluster has another {} here, which an import does not replace; to import this one, remove that first"
WORDS = {DIRECTORY: "directory", FILE: "file", LINK: "link"}


class ImportEntryPlan(NamedTuple):
    """What an entry needs. `is_written` is true if its content must be created or replaced.

    `parent` is the deepest directory of the path that exists, and `missing` the number of directories below that which
    do not. `inode` is what the import may change, or 0.
    """

    result: str
    tree_name: str
    root: int
    parent: int
    missing: int
    record: ImportedEntryRecord | None
    inode: int = 0
    is_written: bool = False
    replaced_bytes: int = 0


class Imports:
    """Applies ImportStart and ImportEntry. The methods for decisions change nothing, so the node can use them."""

    def __init__(self, context: Context, fs: FsDomain, trash_store: TrashStore, registry: RuleRegistry) -> None:
        self._state, self._settings, _, self._audit = context
        self._fs = fs
        self._namespace = fs.namespace
        self._gate = fs.namespace.gate
        self._trash_store = trash_store
        self._registry = registry
        self._admission = Admission(self._state, fs.namespace)
        self._screening = Screening(self._state, registry)
        self._exclusions = Exclusions(self._state, self._settings)
        self.records = ImportRecords(self._state)
        self.handlers: Handlers = {ImportStart: self._start, ImportEntry: self._import}

    # --- decisions -----------------------------------------------------------------------------------------------
    def preview(self, entry: ImportEntry) -> ImportEntryPlan:
        """Returns what the entry would do now. Raises Refuse if it would be refused, except by an inspector."""
        plan = self.plan(entry)
        if plan.inode and plan.result == CHANGED and entry.kind != DIRECTORY:
            predict_protection(self._gate, entry.tree, plan.inode)
        if plan.is_written:
            self._check_writable(entry, plan)
        return plan

    def case_of(self, entry: ImportEntry) -> Case | None:
        """Returns the inspection rules that must accept the entry, or None. It counts as an upload by a home's user."""
        if not self._registry.has(INSPECT):
            return None
        location = self.tree(entry.tree)[0] + path_text(entry.path)
        return self._screening.case_of(
            RestorePut(
                entry.tree,
                location,
                location,
                entry.kind,
                entry.mode,
                entry.mtime,
                max(entry.tree, 0),
                entry.manifest if entry.has_content else Manifest(entry.size),
                entry.digest,
            )
        )

    def quota(self, tree: int) -> Quota:
        """Returns the limits and usage of a home or folder. Raises Refuse if it does not exist."""
        self.tree(tree)
        return self._admission.quota(tree)

    def tree(self, tree: int) -> tuple[str, int]:
        """Returns the name and the root of a home or folder."""
        row: tuple[str, int] | None = self._state.db.execute(
            "SELECT '/' || name, home FROM users WHERE uid = ?"
            if tree > 0
            else "SELECT '/:' || name, id FROM folders WHERE id = ?",
            (tree,),
        ).fetchone()
        if row is None:
            raise Refuse(Code.NO_USER, "the user or folder was removed during the import")
        return row

    def plan(self, entry: ImportEntry) -> ImportEntryPlan:
        """Compares an entry with its record and with what is at its path. Raises Refuse for a conflict."""
        _check_shape(entry)
        tree_name, root = self.tree(entry.tree)
        if entry.path[:1] == STORAGE:
            self._namespace.profiles.check_not_private(tree_name + path_text(STORAGE))
        parent = root
        inode = root
        kind = DIRECTORY
        missing = 0
        for depth, name in enumerate(entry.path):
            if kind != DIRECTORY:
                raise Refuse(
                    Code.NOT_A_DIRECTORY, f"{text_of(entry.path[depth - 1])} is not a directory in the cluster"
                )
            parent = inode
            inode, kind = self._namespace.lookup(inode, name) or (0, DIRECTORY)
            if not inode:
                missing = len(entry.path) - depth - 1
                break
        record = self.records.get(entry.tree, entry.path)
        place = (tree_name, root, parent, missing, record)
        lacks_digest = entry.kind == FILE and not entry.digest
        was_imported = record is not None and (record.stamp == entry.stamp or record.identity == identity_of(entry))
        if not inode:
            if record is None or entry.restores or not (was_imported or lacks_digest):
                if entry.kind != FILE or not self._is_excluded(entry):
                    return ImportEntryPlan(NEW, *place, is_written=True)
                if lacks_digest:
                    return ImportEntryPlan(NEEDS_DIGEST, *place)
                raise Refuse(Code.CONFLICT, f"{EXCLUDED}; delete it at the source too")
            return ImportEntryPlan(SUPERSEDED if was_imported else NEEDS_DIGEST, *place)

        version, size, digest, target, mode, mtime, names = self._state.db.execute(
            "SELECT version, size, digest, target, mode, mtime, nlink FROM inodes WHERE id = ?", (inode,)
        ).fetchone()
        has_attributes = (mode & PERMISSION_BITS, mtime) == (entry.mode, entry.mtime)
        is_touched = (
            self._settings.level >= RELEASE_0_5
            and record is not None
            and record.inode == inode
            and not self.records.is_untouched(record)
        )
        if kind == entry.kind == DIRECTORY:
            if is_touched:
                return ImportEntryPlan(SUPERSEDED, *place)
            return ImportEntryPlan(NEW if record is None else UNCHANGED if has_attributes else CHANGED, *place, inode)
        is_own = record is not None and record[:2] == (inode, version) and names == 1 and not is_touched
        if was_imported and not is_own:
            return ImportEntryPlan(SUPERSEDED, *place)
        if lacks_digest and ((kind == FILE and size == entry.size) or (record is not None and not is_own)):
            return ImportEntryPlan(NEEDS_DIGEST, *place)
        is_same = kind == entry.kind and (
            target == entry.target if kind == LINK else not lacks_digest and digest == entry.digest
        )
        if is_own and is_same:
            return ImportEntryPlan(UNCHANGED if has_attributes else CHANGED, *place, inode)
        if is_own and kind == entry.kind:
            return ImportEntryPlan(CHANGED, *place, inode, is_written=True, replaced_bytes=size)
        if is_same:
            return ImportEntryPlan(SUPERSEDED, *place)
        raise Refuse(Code.CONFLICT, CONFLICT.format(WORDS[kind]))

    def _is_excluded(self, entry: ImportEntry) -> bool:
        return self._exclusions.has_file(entry.tree, path_text(entry.path), entry.mtime, entry.digest)

    def describe(self, entry: ImportEntry, plan: ImportEntryPlan) -> dict[str, str]:
        """Returns the `result` of a plan before it is applied and, from feature level 14, the `detail` of a change."""
        if plan.result != CHANGED or self._settings.level < RELEASE_0_5:
            return {"result": plan.result}
        target, mode = self._state.db.execute("SELECT target, mode FROM inodes WHERE id = ?", (plan.inode,)).fetchone()
        mode &= PERMISSION_BITS
        changes = [f"mode {mode:o} to {entry.mode:o}"] * (mode != entry.mode)
        if plan.is_written:
            changes.append(
                f"target {clipped(text_of(target))} to {clipped(text_of(entry.target))}" if target else "content"
            )
        return {"result": CHANGED, "detail": ", ".join(changes) or "time"}

    def check_idle(self, plan: ImportEntryPlan, name: bytes) -> None:
        """Raises Refuse if an unfinished upload has the name of the path's first missing entry, or of its last."""
        state = self._state
        if is_busy(state, plan.parent, name, plan.inode):
            raise Refuse(Code.CONFLICT, BUSY)
        if (
            state.cache.may_have_rows["partials"]
            and state.db.execute("SELECT 1 FROM partials WHERE parent = ? AND name = ?", (plan.parent, name)).fetchone()
        ):
            raise Refuse(Code.CONFLICT, "an interrupted upload has this name; see raftmft file unfinished")

    def _check_writable(self, entry: ImportEntry, plan: ImportEntryPlan) -> None:
        self.check_idle(plan, entry.path[-1 - plan.missing])
        self._namespace.directories.check(entry.tree, plan.missing + (entry.kind != FILE and not plan.inode))
        if entry.kind == FILE:
            quota = self._admission.quota(entry.tree)
            check_space(Space(quota, entry.size, not plan.inode, replaced=plan.replaced_bytes), origins.IMPORT)
        elif entry.kind == LINK:
            self._namespace.symlinks.check_creation()
            if self.case_of(entry) is not None:
                raise Refuse(Code.CONFLICT, NO_LINK)

    # --- apply ---------------------------------------------------------------------------------------------------
    def _start(self, command: ImportStart) -> dict[str, Any]:
        _, view, _ = self._fs.browser.locate(command.path)
        self.records.keep(view.uid)
        self._audit.admin(clipped(f"file import {command.source} {command.path}", MAX_TEXT_CHARS), actor=command.actor)
        return {}

    def _import(self, entry: ImportEntry) -> dict[str, Any]:
        plan = self.plan(entry)
        outcome = ""
        if plan.result == NEEDS_DIGEST or (plan.is_written and entry.kind == FILE and not entry.has_content):
            raise Refuse(Code.CONFLICT, "it has changed in the cluster during the import; run the command again")
        value = self.describe(entry, plan)
        inode, version = plan.record[:2] if plan.record else (0, 0)
        if plan.is_written:
            self._check_writable(entry, plan)
            is_accepted, outcome = self._screen(entry)
            if not is_accepted:
                self.audit(entry, plan, outcome)
                return {"refused": outcome}
            inode = self._write(entry, plan)
            version = self._state.index if entry.kind == FILE else 0
        elif plan.inode:
            inode = plan.inode
            version = version if entry.kind == FILE else 0
            if plan.result != UNCHANGED:
                self._set_attributes(entry, inode)
        self.records.put(
            entry.tree, entry.path, ImportedEntryRecord(inode, version, self._stamp(entry, plan), identity_of(entry))
        )
        if plan.result in (NEW, CHANGED):
            verb = "updated" if not plan.is_written else "replaced" if plan.inode else "created"
            self.audit(entry, plan, f"{WORDS[entry.kind]} {verb}{outcome and ', '}{outcome}")
        return value

    def _stamp(self, entry: ImportEntry, plan: ImportEntryPlan) -> str:
        """Returns the stamp for an entry's record. An entry belongs to the source that has written it."""
        if plan.is_written or self._settings.level < RELEASE_0_5:
            return entry.stamp
        stamp = Stamp.parse(entry.stamp)
        record = plan.record
        if record is not None and plan.inode in (0, record.inode):
            source = Stamp.parse(record.stamp).source or stamp.source
        else:  # a directory also exists already if the import has created it for an entry that arrived first
            source = stamp.source if plan.inode >= FIRST_DIRECTORY else CLUSTER
        return Stamp(stamp.version, source, entry.mode).text

    def _screen(self, entry: ImportEntry) -> tuple[bool, str]:
        """Returns whether inspection accepts the entry, and the verdict as text. Raises Refuse if one is missing."""
        if (case := self.case_of(entry)) is None:
            return True, ""
        if entry.verdict.rule:
            word = "not inspected" if entry.verdict.is_doubt else "refused"
            return False, clipped(f"{word} by {entry.verdict.text}", 512)
        if case.without(entry.verdict.passed).rules:
            raise uninspected()
        return True, f"accepted by {', '.join(rule.name for rule in case.rules)}"

    def _write(self, entry: ImportEntry, plan: ImportEntryPlan) -> int:
        """Creates the entry or replaces its content, and returns its inode."""
        state = self._state
        namespace = self._namespace
        manifest = entry.manifest
        name = entry.path[-1]
        if entry.kind == FILE:
            self._fs.uploads.check_content(
                manifest, self._settings.placement if entry.placement is None else entry.placement
            )
            self._admission.store(version_of(entry, plan))
            if plan.inode:
                return plan.inode
        elif plan.inode:
            namespace.unlink(plan.parent, name, plan.inode)
        parent = self._make_parents(entry, plan) if plan.missing else plan.parent
        if entry.kind != FILE:
            namespace.add_inode(entry.kind, entry.mode, entry.tree, max(entry.tree, 0), entry.target)
            state.db.execute(
                "UPDATE inodes SET atime = ?, mtime = ? WHERE id = ?", (entry.atime, entry.mtime, state.index)
            )
        namespace.add_name(parent, name, state.index, entry.kind)
        if entry.kind == LINK:
            namespace.symlinks.add(state.index, is_old=True)
        return int(state.index)

    def _make_parents(self, entry: ImportEntry, plan: ImportEntryPlan) -> int:
        db = self._state.db
        (mtime,) = db.execute("SELECT mtime FROM inodes WHERE id = ?", (plan.parent,)).fetchone()
        parent = self._trash_store.make_directories(View(entry.tree, plan.root), entry.path[:-1], max(entry.tree, 0))
        db.execute("UPDATE inodes SET mtime = ? WHERE id = ?", (mtime, plan.parent))
        return parent

    def _set_attributes(self, entry: ImportEntry, inode: int) -> None:
        if entry.kind != DIRECTORY:
            self._gate.check(inode)
        self._gate.history.changing(inode)
        self._state.db.execute(
            "UPDATE inodes SET mode = ?, atime = ?, mtime = ?, ctime = ? WHERE id = ?",
            (entry.mode, entry.atime, entry.mtime, self._state.now_s, inode),
        )

    def audit(self, entry: ImportEntry, plan: ImportEntryPlan, outcome: str) -> None:
        """Writes the audit record of an entry."""
        self._audit.record(
            IMPORT,
            user=clipped(entry.actor) or None,
            path=plan.tree_name + path_text(entry.path),
            target=text_of(entry.target) or None,
            size=entry.size if entry.kind == FILE else None,
            digest=entry.digest,
            outcome=outcome,
        )


def version_of(entry: ImportEntry, plan: ImportEntryPlan) -> Version:
    """Returns the version that a file's entry writes, once inspection has accepted it."""
    return Version(
        VersionSource(origins.IMPORT),
        entry.tree,
        entry.path[-1],
        entry.manifest,
        entry.digest,
        max(entry.tree, 0),
        entry.mode,
        entry.atime,
        entry.mtime,
        plan.inode,
        plan.replaced_bytes,
        is_inspected=True,
    )


def identity_of(entry: ImportEntry) -> bytes:
    """Returns the `identity` for an entry's record."""
    return identity(entry.kind, entry.mtime, entry.digest, entry.target)


def _check_shape(entry: ImportEntry) -> None:
    """Raises Refuse for an entry that no client could have created."""
    check_path(entry.path)
    if entry.size > MAX_FILE_SIZE:
        raise Refuse(Code.INVALID, f"a file has at most {MAX_FILE_SIZE} bytes")
    size = entry.size
    target = entry.target
    manifest = entry.manifest
    if not entry.has_content:
        has_its_content = manifest == Manifest(0) and not entry.stored
    elif entry.placement is None:
        has_its_content = manifest.size == size <= MAX_INLINE_BYTES and len(entry.stored) in (
            size,
            size + ENCRYPTION_BYTES,
        )
    else:
        has_its_content = manifest.size == size and manifest.depth <= 1 and not entry.stored
    is_sound = (
        entry.kind in WORDS
        and has_its_content
        and 0 <= entry.mode <= PERMISSION_BITS
        and size >= 0
        and (entry.kind == FILE or not (size or entry.digest or entry.has_content))
        and bool(target) == (entry.kind == LINK)
        and b"\0" not in target
        and len(target) <= MAX_PATH_BYTES
        and 0 <= entry.atime < MAX_TIME_S
        and 0 <= entry.mtime < MAX_TIME_S
        and len(entry.digest) <= MAX_DIGEST_CHARS
        and len(entry.stamp) <= MAX_STAMP_CHARS
    )
    if not is_sound:
        raise Refuse(Code.INVALID, "the entry to import is malformed")
