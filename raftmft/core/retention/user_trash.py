"""Shows users their own trash and previous versions, and lets them restore those. Requires feature level 11.

A user sees kept content only if its path is in the user's present view, with the rights to list and to read. It does
not matter who deleted it, or which rights the user had at that time. A previous version must be visible both at the
path that it had and at the current path of its file. Users do not see the trash of private storage, because nothing can
be put back there, nor what an administrator has removed.

From level 15, the trash of a directory that is named after its user never passes on to the next holder of the name. A
user does not see what was deleted there before the account existed. If another account has had the name, the user does
not see older content either, even if it is deleted only later.

A restore is an ordinary upload that takes its content from CopyKept instead of from the client. Rights, quotas, name
and size limits, legal holds, inspection and rules therefore apply as to any other upload, except for the rules that
have already delivered the file (rules/corrections/repeats.py).
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator
from itertools import islice

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import RELEASE_0_6, Handlers, Path
from raftmft.core.fs.commands import CopyKept
from raftmft.core.fs.namespace import DIRECTORY, FILE, PERMISSION_BITS, SERVER_TIME, Namespace
from raftmft.core.fs.uploads import Uploads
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

MAX_SCANNED = 1000
"""Limits the rows that one query of the trash examines. In a shared folder, most of them may be invisible."""
MAX_PAGE_ITEMS = 100
MAX_LISTED_VERSIONS = 200
_START: Position = (1 << 62, 0)
_TRASH = (
    "SELECT gone_ms, version, tree, path FROM kept WHERE tree = ? AND file = 0 AND (gone_ms, version) < (?, ?) "
    "{} ORDER BY gone_ms DESC, version DESC LIMIT ?"
)
_UNPROTECTED = _TRASH.format("AND NOT EXISTS (SELECT 1 FROM protected_trash p WHERE p.version = kept.version)")
_PROTECTED = (
    "SELECT deleted_ms, p.version, p.tree, path FROM protected_trash p JOIN kept USING (version) WHERE "
    "p.tree = ? AND (deleted_ms, p.version) < (?, ?) ORDER BY deleted_ms DESC, p.version DESC LIMIT ?"
)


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
        self.handlers: Handlers = {CopyKept: self._copy}

    def trash(self, session: int, after: Position | None, limit: int) -> tuple[list[KeptItem], Position | None]:
        """Returns trash, newest first, and the position from which to continue, or None at the end.

        The page may be empty although more follows. A file that is back at its path is omitted.
        """
        return self._page(self._view(session), after, limit)

    def has_trash(self, user: str) -> bool:
        """Returns whether deleted files can appear in the user's trash, or some may still be in it."""
        view = self._namespace.view(user)
        trees = {rule.mount.tree for rule in view.rules.values() if rule.rights & (LIST | READ) == LIST | READ}
        policies = [policy for tree in trees if (policy := self._policies.get(tree))]
        if any(policy.trash_ms for policy in policies):
            return True
        return any(policy.kept_files for policy in policies) and any(self._page(view, None, 1))

    def terms(self, session: int, path: Path) -> RetentionTerms:
        """Returns what is kept at a path. Mounts below it do not count, because a deletion never enters them."""
        who = reader(self._state, session)
        view = self._namespace.view(who.user)
        resolved = self._namespace.find(view, path)
        mount = resolved.rule.mount
        if not resolved.rights or (policy := self._policies.get(mount.tree)) is None:
            return RetentionTerms()
        if view.is_private(resolved.path):
            is_kept = not self._policies.skips_trash(mount.tree, path_text(resolved.path))
            return RetentionTerms(policy.trash_ms // 1000, bool(policy.limit_bytes)) if is_kept else RetentionTerms()
        below = [
            rule
            for rule in view.rules.values()
            if rule.mount == mount and rule.rights & DELETE and rule.path[: len(resolved.path)] == resolved.path
        ]
        needed = LIST | READ | WRITE | (MKDIR if resolved.kind == DIRECTORY else 0)
        has_rights = not who.read_only and all(rule.rights & needed == needed for rule in (resolved.rule, *below))
        return RetentionTerms(
            policy.trash_ms // 1000,
            has_size_limit=bool(policy.limit_bytes),
            can_restore=has_rights and bool(policy.trash_ms),
            has_versions=bool(policy.trash_ms or policy.kept_files),
        )

    def _page(self, view: View, after: Position | None, limit: int) -> tuple[list[KeptItem], Position | None]:
        trees = sorted(tree for tree in {mount.tree for mount in view.mounts.values()} if self._policies.get(tree))
        rows = heapq.merge(*(self._trash_of(tree, after or _START) for tree in trees), reverse=True)
        items: list[KeptItem] = []
        for count, (gone_ms, version, tree, text) in enumerate(islice(rows, MAX_SCANNED), 1):
            path = self._visible(view, tree, text, version)
            if path is not None and not recall_of(self._namespace, version) and not self._is_back(view, path, version):
                items.append(self._item(view, version, path))
            if count == MAX_SCANNED or len(items) >= min(limit, MAX_PAGE_ITEMS):
                return items, (gone_ms, version)
        return items, None

    def versions(self, session: int, path: Path) -> list[KeptItem]:
        """Returns what a file contained before, newest first. That includes deleted files that had the same path."""
        view = self._view(session)
        resolved = self._namespace.find(view, path)
        need(resolved.rights, LIST | READ)
        mount = resolved.rule.mount
        inside = path_text(mount.in_tree(resolved.path))
        rows = self._rows(
            "SELECT at, version, tree, path FROM (SELECT * FROM kept WHERE tree = ?1 AND path = ?2 AND +file = 0 "
            "ORDER BY at DESC LIMIT ?4) UNION SELECT at, version, tree, path FROM kept WHERE file = ?3 AND file > 0 "
            "ORDER BY 1 DESC, 2 DESC LIMIT ?4",
            mount.tree,
            inside,
            resolved.inode,
            MAX_LISTED_VERSIONS,
        )
        return [
            self._item(view, version, resolved.path)
            for _, version, tree, text in rows
            if self._visible(view, tree, text, version) is not None and not recall_of(self._namespace, version)
        ]

    def find(self, session: int, version: int) -> KeptContent:
        """Returns kept content. The refusal is the same whether it does not exist or the user may not see it."""
        view = self._view(session)
        for tree, text, file, mode, mtime, digest, *content in self._rows(
            "SELECT tree, path, file, mode, mtime, digest, size, depth, ids FROM kept WHERE version = ?", version
        ):
            path = self._visible(view, tree, text, version)
            if path is not None and file:
                path = self._visible(view, tree, path_text(self._namespace.gate.path_of(file)), version)
            if path is not None and not recall_of(self._namespace, version):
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
    def _view(self, session: int) -> View:
        return self._namespace.view(reader(self._state, session).user)

    def _trash_of(self, tree: int, after: Position) -> Iterator[tuple[int, int, int, str]]:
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

    def _in_pages(self, query: str, tree: int, after: Position) -> Iterator[tuple[int, int, int, str]]:
        """Yields the rows of a query. It reads few rows at a time, because a view can have many trees."""
        count = 8
        while rows := self._rows(query, tree, *after, count):
            yield from rows
            after = rows[-1][:2]
            count = 2 * count

    def _visible(self, view: View, tree: int, text: str, version: int) -> Path | None:
        """Returns the first path in the view at which the user may list and read kept content, or None."""
        root = next((mount.root for mount in view.mounts.values() if mount.tree == tree), None)
        raw = bytes_of(text)
        if root is None or len(raw) > MAX_PATH_BYTES:  # the beginning of a longer path was cut off
            return None
        return next(
            (
                path
                for path in view.paths(root, tuple(raw.split(b"/")[1:]))
                if not view.is_private(path)
                and view.rule(path).rights & (LIST | READ) == LIST | READ
                and path not in view.mounts
                and not self._is_of_former_holder(view, view.rule(path).mount, version)
            ),
            None,
        )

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

    def _inode_at(self, view: View, path: Path) -> int:
        try:
            return self._namespace.find(view, path, follow=False).inode
        except Refuse:
            return 0

    def _is_back(self, view: View, path: Path, version: int) -> bool:
        return bool(
            self._rows(
                "SELECT 1 FROM kept k JOIN inodes i USING (size, ids) WHERE k.version = ? AND "
                f"i.id = ? AND i.kind = ? AND (i.mtime = k.mtime OR i.mode & k.mode & {SERVER_TIME})",
                version,
                self._inode_at(view, path),
                FILE,
            )
        )

    def _item(self, view: View, version: int, path: Path) -> KeptItem:
        ((tree, file, size, mtime, time_ms, gone_ms, gone_at_ms),) = self._rows(
            "SELECT tree, file, size, mtime, time_ms, gone_ms, stamp_ms + gone_ms - clock_ms FROM kept, retention "
            "WHERE version = ?",
            version,
        )
        policy = self._policies.get(tree)
        expires_ms = None if file or policy is None else gone_at_ms + policy.kept_ms(gone_ms)
        if expires_ms is not None and self._policies.is_level_13:
            for (period_ms,) in self._rows(
                "SELECT until_ms - deleted_ms FROM protected_trash WHERE version = ?", version
            ):
                expires_ms = max(gone_at_ms, expires_ms - period_ms)
        return KeptItem(version, path, size, mtime, time_ms, expires_ms, bool(self._inode_at(view, path)))
