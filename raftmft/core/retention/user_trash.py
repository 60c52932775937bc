"""Shows users their own trash and previous versions, and lets them restore those. Requires feature level 11.

Kept content is shown at the path that its file has now, or had last, so a move or a rename is no deletion. A user must
have the rights to list and to read both there and at the content's own path, and must have had them when the content
left that path. A default trash also needs the right to write, because nobody has decided that a mere recipient may get
a file that was withdrawn. It does not matter who deleted it. Users do not see the trash of private storage, because
nothing can be put back there, nor what an administrator has removed, nor what a rule has taken from another sender.

From level 15, the trash of a directory that is named after its user never passes on to the next holder of the name. A
user does not see what was deleted there before the account existed. If another account has had the name, the user does
not see older content either, even if it is deleted only later.

A restore is an ordinary upload that takes its content from CopyKept instead of from the client. Rights, quotas, name
and size limits, legal holds, inspection and rules therefore apply as to any other upload, except for the rules that
have already delivered the file (rules/corrections/repeats.py).
"""

from __future__ import annotations

import heapq
from bisect import bisect_left
from collections.abc import Callable, Iterator
from itertools import islice
from typing import NamedTuple

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import RELEASE_0_6, Handlers, Path
from raftmft.core.fs.commands import CopyKept
from raftmft.core.fs.namespace import DIRECTORY, FILE, PERMISSION_BITS, SERVER_TIME, Namespace
from raftmft.core.fs.uploads import Uploads
from raftmft.core.identity.access.past_views import PastViews
from raftmft.core.identity.access.permissions import reader, writer
from raftmft.core.identity.access.rights import DELETE, LIST, MKDIR, READ, WRITE, need
from raftmft.core.identity.access.views import Mount, View
from raftmft.core.manifest import Manifest
from raftmft.core.names import MAX_PATH_BYTES, bytes_of, path_text
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.policies import RESTORABLE_MS
from raftmft.core.retention.kept_items import KeptContent, KeptItem, Position, RetentionTerms
from raftmft.core.retention.tables import FIRST_SYNTHETIC_VERSION
from raftmft.core.retention.trash import recall_of
from raftmft.core.state import Refuse, State
from raftmft.core.values import NoValue

MAX_SCANNED = 250
"""Limits the rows that one query of the trash examines. In a shared folder, most of them may be invisible."""
MAX_PAGE_ITEMS = 100
MAX_LISTED_VERSIONS = 200
_START: Position = (1 << 62, 0)
_TRASH = (
    "SELECT gone_ms, version FROM kept WHERE tree = ? AND file = 0 AND (gone_ms, version) < (?, ?) "
    "{} ORDER BY gone_ms DESC, version DESC LIMIT ?"
)
_UNPROTECTED = _TRASH.format("AND NOT EXISTS (SELECT 1 FROM protected_trash p WHERE p.version = kept.version)")
_PROTECTED = (
    "SELECT deleted_ms, p.version FROM protected_trash p JOIN kept USING (version) WHERE "
    "p.tree = ? AND (deleted_ms, p.version) < (?, ?) ORDER BY deleted_ms DESC, p.version DESC LIMIT ?"
)
_VERSIONS = """WITH at_path AS (
        SELECT at, version, file, {inode} AS owner FROM kept WHERE tree = ?1 AND path = ?2 AND +file = 0
        ORDER BY at DESC LIMIT ?4)
    SELECT at, version, file FROM at_path
    UNION SELECT at, version, file FROM kept WHERE file = ?3 AND file > 0
    UNION SELECT * FROM (SELECT at, version, file FROM kept WHERE {inode} > 0 AND
        {inode} = iif(?3, ?3, (SELECT owner FROM at_path ORDER BY at DESC LIMIT 1)) ORDER BY at DESC LIMIT ?4)
    ORDER BY 1 DESC, 2 DESC LIMIT ?4"""
"""Selects the trash of the path ?2, and the rows of the file ?3 that is there, or else of the last one that was."""
_IS_PROTECTED = "SELECT 1 FROM protected_trash WHERE version = ?"
_IS_BACK = f"""SELECT 1 FROM kept k JOIN inodes i USING (size, ids) WHERE k.version = ? AND i.id = ? AND
    i.kind = {FILE} AND (i.mtime = k.mtime OR i.mode & k.mode & {SERVER_TIME})"""
_KEPT_AGAIN = """SELECT later.version FROM kept k JOIN kept later ON later.version = (
        SELECT version FROM kept WHERE inode = k.inode AND at > k.at ORDER BY at LIMIT 1)
    WHERE k.version = ? AND k.inode > 0 AND later.tree != k.tree AND later.ids = k.ids"""
_LAST_OF_FILE = """SELECT version FROM kept WHERE inode = ? AND at > ? AND version NOT IN (SELECT version FROM recalled)
    ORDER BY at DESC, version DESC LIMIT 1"""
_TO_READ = LIST | READ


class _Kept(NamedTuple):
    """A row of `kept`. `inode` is the file that it belongs to, or 0 if that is unknown."""

    version: int
    tree: int
    text: str
    at: int
    file: int
    inode: int
    only_for: int | None


class _Viewer(NamedTuple):
    """The user of one query. `past` caches earlier views by the index at which they ended."""

    name: str
    view: View
    past: dict[int, View]


class UserTrash:
    """Answers the queries of a session, which raise Refuse, and applies CopyKept. `tenure` is that of AccountNames."""

    def __init__(
        self,
        state: State,
        namespace: Namespace,
        uploads: Uploads,
        audit: AuditWriter,
        tenure: Callable[[str], tuple[int, int]],
    ) -> None:
        self._state = state
        self._namespace = namespace
        self._uploads = uploads
        self._audit = audit
        self._policies = namespace.gate.policies
        self._rows = self._policies.rows
        self._tenure = tenure
        self._past_views = PastViews(namespace.profiles)
        self.handlers: Handlers = {CopyKept: self._copy}

    def trash(self, session: int, after: Position | None, limit: int) -> tuple[list[KeptItem], Position | None]:
        """Returns trash, newest first, and the position from which to continue, or None at the end.

        The page may be empty although more follows. A file that is back at its path is omitted.
        """
        return self._page(self._viewer(session), after, limit)

    def has_trash(self, user: str) -> bool:
        """Returns whether deleted files can appear in the user's trash, or some may still be in it."""
        if self._rows("SELECT 1 FROM users WHERE name = ? AND read_only", user):
            return False  # the user could restore nothing
        view = self._namespace.view(user)
        policies = [
            (policy, rule.rights)
            for rule in view.rules.values()
            if rule.rights & _TO_READ == _TO_READ and (policy := self._policies.get(rule.mount.tree))
        ]
        if any(policy.trash_ms and self._is_open(policy.tree, rights) for policy, rights in policies):
            return True
        has_content = any(policy.kept_files for policy, _ in policies)
        return has_content and bool(self._page(_Viewer(user, view, {}), None, 1)[0])

    def terms(self, session: int, path: Path) -> RetentionTerms:
        """Returns what is kept at a path. Mounts below it do not count, because a deletion never enters them."""
        who = reader(self._state, session)
        view = self._namespace.view(who.user)
        resolved = self._namespace.find(view, path)
        mount = resolved.rule.mount
        if not resolved.rights or (policy := self._policies.get(mount.tree)) is None:
            return RetentionTerms()
        may_end_early = bool(policy.limit_bytes) or policy.has_default_trash
        if view.is_private(resolved.path):
            is_kept = not self._policies.skips_trash(mount.tree, path_text(resolved.path))
            return RetentionTerms(policy.trash_ms // 1000, may_end_early) if is_kept else RetentionTerms()
        below = [
            rule
            for rule in view.rules.values()
            if rule.mount == mount and rule.rights & DELETE and rule.path[: len(resolved.path)] == resolved.path
        ]
        is_open = self._is_open(mount.tree, resolved.rights)
        needed = LIST | READ | WRITE | (MKDIR if resolved.kind == DIRECTORY else 0)
        has_rights = not who.read_only and all(rule.rights & needed == needed for rule in (resolved.rule, *below))
        return RetentionTerms(
            policy.trash_ms // 1000,
            has_size_limit=may_end_early,
            can_restore=has_rights and bool(policy.trash_ms),
            has_versions=bool(policy.versions or (is_open and (policy.trash_ms or policy.kept_files))),
        )

    def _page(self, viewer: _Viewer, after: Position | None, limit: int) -> tuple[list[KeptItem], Position | None]:
        view = viewer.view
        trees = sorted(tree for tree in {mount.tree for mount in view.mounts.values()} if self._policies.get(tree))
        rows = heapq.merge(*(self._trash_of(tree, after or _START) for tree in trees), reverse=True)
        items: list[KeptItem] = []
        for count, (gone_ms, version) in enumerate(islice(rows, MAX_SCANNED), 1):
            path, has_successor = self._place(viewer, version)
            if path is not None and not self._is_duplicate(view, path, version):
                items.append(self._item(view, version, path, has_successor))
            if count == MAX_SCANNED or len(items) >= min(limit, MAX_PAGE_ITEMS):
                return items, (gone_ms, version)
        return items, None

    def versions(self, session: int, path: Path) -> list[KeptItem]:
        """Returns what a file contained before, newest first. That includes deleted files that had the same path."""
        viewer = self._viewer(session)
        view = viewer.view
        resolved = self._namespace.find(view, path)
        need(resolved.rights, _TO_READ)
        mount = resolved.rule.mount
        inside = path_text(mount.in_tree(resolved.path))
        items = []
        for _, version, file in self._rows(
            _VERSIONS.format(inode="inode" if self._policies.is_level_16 else "file"),
            mount.tree,
            inside,
            resolved.inode,
            MAX_LISTED_VERSIONS,
        ):
            place, has_successor = self._place(viewer, version)
            if place is None or (not file and self._is_duplicate(view, place, version)):
                continue
            if place == resolved.path or 0 < resolved.inode == self._entry_at(view, place)[0]:
                items.append(self._item(view, version, resolved.path, has_successor))
        return items

    def find(self, session: int, version: int) -> KeptContent:
        """Returns kept content. The refusal is the same whether it does not exist or the user may not see it."""
        viewer = self._viewer(session)
        for mode, mtime, digest, *content in self._rows(
            "SELECT mode, mtime, digest, size, depth, ids FROM kept WHERE version = ?", version
        ):
            if (path := self._place(viewer, version)[0]) is not None:
                client_mtime = None if mode & SERVER_TIME else mtime
                return KeptContent(path, Manifest(*content), digest, mode & PERMISSION_BITS, client_mtime)
        raise Refuse(Code.NOT_FOUND, "there is no such file in the trash, and no such version")

    # --- apply ---------------------------------------------------------------------------------------------------
    def _copy(self, command: CopyKept) -> NoValue:
        who = writer(self._state, command.session)
        upload = self._uploads.live(command.upload, who.session)
        kept = self.find(command.session, command.version)
        if kept.content != command.content:
            raise Refuse(Code.CONFLICT, "the kept version has changed meanwhile; try again")
        self._uploads.add_source(upload.id, 0, self._state.index, kept.content)
        self._namespace.gate.on_copy(command.version, -upload.id)
        self._audit.record(
            "copy",
            user=who.user,
            path=path_text(kept.path),
            member=who.member,
            address=who.address,
            target=self._namespace.place(who.user, upload.parent, upload.name).text,
            session=who.session,
            size=kept.content.size,
            digest=kept.digest,
            outcome=f"ok, to restore version {command.version}",
        )
        return {}

    # --- helpers -------------------------------------------------------------------------------------------------
    def _viewer(self, session: int) -> _Viewer:
        user = reader(self._state, session).user
        return _Viewer(user, self._namespace.view(user), {})

    def _trash_of(self, tree: int, after: Position) -> Iterator[Position]:
        """Yields a tree's trash, newest first."""
        if not self._policies.is_level_13:
            return self._in_pages(_TRASH.format(""), tree, after)
        # Protected trash has a `gone_ms` in the future. Beginning at the latest other one avoids reading all of it.
        ((latest_ms,),) = self._rows(
            "SELECT clock_ms + ? * EXISTS (SELECT 1 FROM expiry_grace WHERE tree = ?) FROM retention",
            RESTORABLE_MS,
            tree,
        )
        return heapq.merge(
            self._in_pages(_UNPROTECTED, tree, min(after, (latest_ms + 1, 0))),
            self._in_pages(_PROTECTED, tree, after),
            reverse=True,
        )

    def _in_pages(self, query: str, tree: int, after: Position) -> Iterator[Position]:
        """Yields the rows of a query. It reads few rows at a time, because a view can have many trees."""
        count = 8
        while rows := self._rows(query, tree, *after, count):
            yield from rows
            after = rows[-1]
            count = 2 * count

    def _place(self, viewer: _Viewer, version: int) -> tuple[Path | None, bool]:
        """Returns the path at which the user sees kept content, or None, and whether its file went on to exist."""
        view = viewer.view
        kept = self._kept(version)
        path = self._visible(view, kept)
        if path is None:
            return None, False
        successor = self._successor(kept)
        if successor is not None:
            path = self._visible(view, successor)
        if path is not None and (until := self._past_views.next_change(kept.at)):
            if until not in viewer.past:
                viewer.past[until] = self._past_views.view_at(viewer.name, kept.at)
            if not _readable_paths(viewer.past[until], kept):
                path = None
        return path, successor is not None

    def _kept(self, version: int) -> _Kept:
        facts = "iif(file, file, inode), only_for" if self._policies.is_level_16 else "file, NULL"
        (row,) = self._rows(f"SELECT version, tree, path, at, file, {facts} FROM kept WHERE version = ?", version)
        return _Kept(*row)

    def _successor(self, kept: _Kept) -> _Kept | None:
        """Returns the row with the place where its file is now, or else the file's last row if that is another one."""
        if not kept.inode:
            return None
        living = "SELECT uid FROM inodes WHERE id = ? AND nlink"
        for (tree,) in [(kept.tree,)] if kept.file else self._rows(living, kept.inode):
            return kept._replace(tree=tree, text=path_text(self._namespace.gate.path_of(kept.inode)))
        return next((self._kept(version) for (version,) in self._rows(_LAST_OF_FILE, kept.inode, kept.at)), None)

    def _kept_again(self, version: int) -> list[int]:
        """Returns the row, if any, under which another tree keeps the content that a move has left behind."""
        return [again for (again,) in self._rows(_KEPT_AGAIN, version)] if self._policies.is_level_16 else []

    def _visible(self, view: View, kept: _Kept) -> Path | None:
        """Returns the first path in the view at which the user's present rights show a row, or None."""
        if kept.only_for not in (None, view.uid):
            return None
        for path in _readable_paths(view, kept):
            rule = view.rule(path)
            is_open = kept.file or self._is_open(kept.tree, rule.rights) or self._rows(_IS_PROTECTED, kept.version)
            if is_open and not self._is_of_former_holder(view, rule.mount, kept.version):
                copies = (kept.version, *self._kept_again(kept.version))
                return None if any(recall_of(self._namespace, copy) for copy in copies) else path
        return None

    def _is_open(self, tree: int, rights: int) -> bool:
        """Returns whether a reader with these rights sees more of a tree than its versions and its protected trash."""
        if rights & WRITE or not self._policies.is_level_16:
            return True
        policy = self._policies.get(tree)
        return policy is not None and not policy.has_default_trash

    def _is_of_former_holder(self, view: View, mount: Mount, version: int) -> bool:
        if not mount.below or self._namespace.profiles.catalog.level < RELEASE_0_6:
            return False
        ((user, removed_at),) = self._rows(
            "SELECT name, at FROM users, kept WHERE uid = ? AND version = ?", view.uid, version
        )
        if not any(user.encode() in name for name in mount.below):
            return False
        written_at = version if 0 < version < FIRST_SYNTHETIC_VERSION else removed_at
        added_at, succeeded_at = self._tenure(user)
        return bool(removed_at < added_at or written_at < succeeded_at)

    def _entry_at(self, view: View, path: Path, *, follow: bool = False) -> tuple[int, int | None]:
        """Returns the inode and the kind of what is at a path, or (0, None)."""
        try:
            resolved = self._namespace.find(view, path, follow=follow)
        except Refuse:
            return 0, None
        return resolved.inode, resolved.kind

    def _is_duplicate(self, view: View, path: Path, version: int) -> bool:
        """Returns whether the file at the path, or a row in the tree to which it was moved, has the same content."""
        return bool(self._rows(_IS_BACK, version, self._entry_at(view, path)[0]) or self._kept_again(version))

    def _deleted_directory(self, view: View, path: Path) -> Path:
        def is_missing(length: int) -> bool:
            return self._entry_at(view, path[:length], follow=True)[1] != DIRECTORY

        length = bisect_left(range(len(path)), True, lo=1, key=is_missing)
        return path[:length] if length < len(path) else ()

    def _item(self, view: View, version: int, path: Path, has_successor: bool) -> KeptItem:
        ((size, mtime, time_ms),) = self._rows("SELECT size, mtime, time_ms FROM kept WHERE version = ?", version)
        expires_ms, _ = self._namespace.gate.minimum_periods.earliest_purge(version)
        inode, kind = self._entry_at(view, path)
        is_replaced = has_successor or kind == FILE
        directory = () if inode else self._deleted_directory(view, path)
        return KeptItem(version, path, size, mtime, time_ms, expires_ms, bool(inode), is_replaced, directory)


def _readable_paths(view: View, kept: _Kept) -> list[Path]:
    """Returns the paths of a row in the view at which the user may list and read."""
    root = next((mount.root for mount in view.mounts.values() if mount.tree == kept.tree), None)
    raw = bytes_of(kept.text)
    if root is None or len(raw) > MAX_PATH_BYTES:  # the beginning of a longer path was cut off
        return []
    return [
        path
        for path in view.paths(root, tuple(raw.split(b"/")[1:]))
        if not view.is_private(path) and view.rule(path).rights & _TO_READ == _TO_READ and path not in view.mounts
    ]
