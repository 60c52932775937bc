"""Read-only access for administrators to the files of all users and folders.

A path begins with its tree: "/USER" for a home or "/:FOLDER" for a shared folder. Each tree is shown on its own,
without the folders that are mounted in it.
"""

from __future__ import annotations

import json
from functools import lru_cache
from typing import Any

from raftmft.core.command import Path
from raftmft.core.fs import content_registry
from raftmft.core.fs.content_registry import ContentIndex, ContentReference
from raftmft.core.fs.namespace import DIRECTORY, Entries, Namespace, entry_of
from raftmft.core.fs.partials import EXPIRE_AFTER_MS
from raftmft.core.fs.resumable_store import unfinished_sql
from raftmft.core.identity.access.catalog import missing
from raftmft.core.identity.access.fields import FOLDER
from raftmft.core.identity.access.views import View
from raftmft.core.manifest import Manifest
from raftmft.core.names import bytes_of, path_text
from raftmft.core.ordering import order_by
from raftmft.core.outcome import Code, Rejection
from raftmft.core.state import Refuse, State
from raftmft.core.trees import name_and_root
from raftmft.immutable import immutable

MAX_SORTED = 100_000
"""The most entries of a directory that are sorted for one request."""
ORDERS = {"name": "lower(CAST(name AS TEXT))", "kind": "i.kind", "size": "size", "mtime": "mtime"}
_NO_TREE = ".removed"
"""Replaces the tree's name in the path of something that does not belong to any tree."""
_STRAY_BACKSLASH = Rejection(Code.INVALID, r"a backslash in a path is written \\, a byte that is no text \xNN")


@immutable
class FileRow:
    """A published file, or a user's partial upload (`file` is 0). `path` is relative to the tree, and is escaped as in
    the audit log.
    """

    user: str
    path: str
    file: int
    version: int
    mtime: int
    mode: int
    digest: str
    manifest: Manifest
    partial: bool


@immutable
class PartialRow:
    """A partial upload in a listing. `id` is the ID of the last upload that wrote to it, and `path` begins with the
    tree. `expires_ms` is None while that upload is in progress.
    """

    id: int
    uploader: str
    path: str
    size: int
    touched_ms: int
    expires_ms: int | None


@immutable
class Label:
    """Describes a reference to content for display: its current or former tree and path, and its kind (`what`)."""

    user: str
    path: str
    version: int
    what: str

    def __str__(self) -> str:
        return f"/{self.user}{self.path}" + ("" if self.what == "file" else f" ({self.what})")


_plain_view = lru_cache(256)(View)


def names_in(text: str) -> Path:
    """Returns the names of a path that is escaped as in the audit log. Raises Refuse if it is malformed."""
    try:
        return tuple(bytes_of(name) for name in text.split("/") if name)
    except ValueError:
        raise Refuse(Code.INVALID, _STRAY_BACKSLASH.text) from None


class FileBrowser:
    """Answers the queries of `raftmft file` and `raftmft check`."""

    def __init__(self, state: State, namespace: Namespace) -> None:
        self._state = state
        self._namespace = namespace
        self.contents = ContentIndex(state)

    def file(self, where: str) -> FileRow | Rejection:
        """Returns the file at "/USER/path", following symbolic links. The path is escaped as in the audit log."""
        user, _, text = where.removeprefix("/").partition("/")
        if not user or not text.strip("/"):
            return Rejection(Code.INVALID, "a path is /USER/path, like /acme/reports/may.csv")
        try:
            names = tuple(bytes_of(name) for name in text.split("/") if name)
        except ValueError:
            return _STRAY_BACKSLASH
        if isinstance(view := self._view(user), Rejection):
            return view
        looked = self._namespace.look(view, names)
        if isinstance(looked, Rejection):
            return looked
        path = tuple(looked["path"])
        entry = looked["entry"]
        if entry is None:
            return Rejection(Code.NOT_FOUND, f"{user} has no file {path_text(names)}")
        if entry["kind"] != "file":
            return Rejection(Code.IS_A_DIRECTORY, f"{path_text(names)} is a directory; give a file")
        if entry.get("partial"):
            size, depth, ids = self._partial(view, path)
            digest = ""
        else:
            size, depth, ids, digest = self._state.db.execute(
                "SELECT size, depth, ids, digest FROM inodes WHERE id = ?", (entry["id"],)
            ).fetchone()
        return FileRow(
            user,
            path_text(path),
            entry["id"],
            entry["version"],
            entry["mtime"],
            entry["mode"],
            digest,
            Manifest(size, depth, ids),
            bool(entry.get("partial")),
        )

    def folder(
        self, where: str, after: str, limit: int, *, contains: str = "", sort: str = "", offset: int = 0
    ) -> Entries | Rejection:
        """Lists the published entries of the directory "/USER/path" that sort after the name `after`. Both arguments
        are escaped as for `file`. `contains` selects entries by their name, and `sort` is a key of ORDERS.

        With `contains`, `sort` or `offset`, this can read the whole directory, so call it in a thread.
        """
        user, _, text = where.removeprefix("/").partition("/")
        if not user:
            return Rejection(Code.INVALID, "a folder is /USER or /USER/path; see raftmft user list")
        try:
            names = tuple(bytes_of(name) for name in text.split("/") if name)
            last = bytes_of(after)
        except ValueError:
            return _STRAY_BACKSLASH
        if isinstance(view := self._view(user), Rejection):
            return view
        by_name = self._namespace.list(view, names, last, limit)
        if isinstance(by_name, Rejection) or not (contains or sort or offset):
            return by_name
        db = self._state.db
        directory = self._namespace.find(view, names).inode
        selected = "parent = ? AND name > ? AND instr(lower(CAST(name AS TEXT)), lower(?))"
        values = (directory, last, contains)
        beyond_limit = f"SELECT 1 FROM dentries WHERE {selected} LIMIT 1 OFFSET {MAX_SORTED}"
        if sort and db.execute(beyond_limit, values).fetchone():
            return Rejection(Code.INVALID, f"more than {MAX_SORTED:,} entries cannot be sorted; search by name first")
        rows = db.execute(
            "SELECT name, i.id, i.kind, mode, uid, gid, atime, mtime, size, nlink, version, target FROM dentries d "
            f"JOIN inodes i ON i.id = d.inode WHERE {selected} {order_by(sort, ORDERS, 'name')} LIMIT ? OFFSET ?",
            (*values, limit, offset),
        )
        return [{**entry_of(row[1:], view.uid), "name": row[0]} for row in rows]

    def partials(self, where: str, after: int, limit: int) -> list[PartialRow] | Rejection:
        """Returns all users' partial uploads in and below the directory `where`, in ID order after the ID `after`."""
        try:
            tree, view, names = self.locate(where)
            resolved = self._namespace.find(view, names)
        except Refuse as refusal:
            return refusal.rejection
        if resolved.kind != DIRECTORY:
            code = Code.NOT_FOUND if resolved.kind is None else Code.NOT_A_DIRECTORY
            return Rejection(code, f"{tree} has no directory {path_text(names)}")
        # Few directories have partial uploads, so walking up from them is cheaper than walking down a large tree.
        unfinished = unfinished_sql(self._namespace.profiles.catalog.level)
        rows = self._state.db.execute(
            f"WITH RECURSIVE above (origin, directory) AS (SELECT DISTINCT parent, parent FROM {unfinished} UNION ALL "
            "SELECT origin, d.parent FROM above JOIN dentries d ON d.inode = directory WHERE directory != :top) "
            "SELECT p.begun, u.name, p.parent, p.name, p.size, p.touched_ms, p.upload "
            f"FROM {unfinished} p JOIN users u USING (uid) "
            "WHERE p.begun > :after AND p.parent IN (SELECT origin FROM above WHERE directory = :top) "
            "ORDER BY p.begun LIMIT :limit",
            {"top": resolved.inode, "after": after, "limit": limit},
        ).fetchall()
        return [
            PartialRow(
                begun,
                uploader,
                "/" + "".join(self._named(parent, name)),
                size,
                touched_ms,
                None if upload else touched_ms + EXPIRE_AFTER_MS,
            )
            for begun, uploader, parent, name, size, touched_ms, upload in rows
        ]

    def locate(self, where: str) -> tuple[str, View, Path]:
        """Splits a path into the name of its tree (such as "/:inbox"), a view of that tree, and the path within it.
        Raises Refuse if the tree does not exist or the path is malformed.
        """
        tree, _, text = where.removeprefix("/").partition("/")
        if isinstance(view := self._view(tree), Rejection):
            raise Refuse(view.code, f"{view.text}; a path begins with /USER or /:FOLDER")
        return f"/{tree}", view, names_in(text)

    def location(self, parent: int, name: bytes) -> str | None:
        """Returns the path of a directory entry, or None if it is nested too deeply to have one."""
        tree, path = self._place((parent, name))
        return None if tree == _NO_TREE or path.startswith("/.../") else f"/{tree}{path}"

    def uploads(self, after: int, limit: int) -> list[dict[str, Any]]:
        """Returns the uploads in progress, oldest first, starting after the ID `after`. "saved_bytes" is the size of
        the checkpoint, which only a resumable upload or an upload to a new name can have.
        """
        unfinished = unfinished_sql(self._namespace.profiles.catalog.level)
        rows = self._state.db.execute(
            "SELECT u.id, users.name, u.parent, u.name, u.file, u.session, "
            f"(SELECT size FROM {unfinished} WHERE upload = u.id AND upload > 0) "
            "FROM uploads u JOIN users USING (uid) WHERE u.id > ? ORDER BY u.id LIMIT ?",
            (after, limit),
        ).fetchall()
        found = []
        for number, user, parent, name, file, session, size in rows:
            parent, name = self._namespace.where(file, parent, name) or (parent, name)  # it may have been renamed
            found.append(
                {
                    "id": number,
                    "user": user,
                    "path": self._namespace.place(user, parent, name).text,
                    "session": session,
                    "saved_bytes": size,
                }
            )
        return found

    def kept_content(self, version: int) -> Manifest:
        """Returns the manifest of a previous version or a file in the trash. The version must exist."""
        return Manifest(
            *self._state.db.execute("SELECT size, depth, ids FROM kept WHERE version = ?", (version,)).fetchone()
        )

    def label(self, reference: ContentReference) -> Label:
        """Describes a reference that `contents` has just returned."""
        kind = reference.kind
        key = reference.key
        position = reference.position
        db = self._state.db
        if kind is content_registry.FILE:
            return Label(*self._place(self._namespace.where(key, 0, b"")), position, "file")
        if kind is content_registry.HELD:
            where = db.execute("SELECT parent, name FROM held WHERE id = ?", (key,)).fetchone()
            return Label(*self._place(where), position, f"held file {key}")
        if kind is content_registry.PARTIAL:
            where = db.execute(
                "SELECT parent, name FROM partials WHERE version = ? AND begun = ?", (position, key)
            ).fetchone()
            where = where or db.execute("SELECT parent, name FROM resumable WHERE id = ?", (key,)).fetchone()
            return Label(*self._place(where), position, "unfinished upload")
        if kind is content_registry.SOURCE:
            where = db.execute("SELECT parent, name FROM uploads WHERE id = ?", (key,)).fetchone()
            if where is None:
                (file,) = db.execute("SELECT file FROM ftp_replaced WHERE id = ?", (key,)).fetchone()
                return Label(*self._place(self._namespace.where(file, 0, b"")), position, "content being replaced")
            return Label(*self._place(where), position, f"source of upload {key}")
        if kind is content_registry.TOMBSTONE:
            where = db.execute("SELECT parent, name FROM tombstones WHERE version = ?", (position,)).fetchone()
            return Label(*self._place(where), position, "upload that a rule has just moved or deleted")
        if kind in (content_registry.VERSION, content_registry.TRASH):
            tree, path = db.execute(
                "SELECT coalesce(p.path, '/' || ?2), k.path FROM kept k LEFT JOIN policies p "
                "USING (tree) WHERE version = ?1",
                (key, _NO_TREE),
            ).fetchone()
            return Label(tree[1:], f"{path} (kept version {key})", key, kind.name)
        if kind in (content_registry.EVENT, content_registry.RESULT):
            if (row := db.execute("SELECT rule, facts FROM events WHERE id = ?", (key,)).fetchone()) is None:
                return Label(_NO_TREE, f"/{key}", position, "file of an event that has just been dropped")
            rule, facts = row
            tree, _, path = json.loads(facts).get("file", "").removeprefix("/").partition("/")
            event = f"event {key} of rule {rule}"
            return Label(tree, f"/{path}", position, event if kind is content_registry.EVENT else f"result of {event}")
        if kind is content_registry.AUDIT_PACK:
            first, last = db.execute("SELECT first, last FROM audit_packs WHERE version = ?", (key,)).fetchone()
            return Label(".audit", f"/{first}-{last}", position, "audit pack")
        if kind is content_registry.AS2_EVIDENCE:
            return Label(".as2", f"/{key or position}", position, f"AS2 message {key}" if key else "AS2 signatures")
        what = "removed file that is still open" if kind is content_registry.REMOVED else kind.name
        return Label(_NO_TREE, f"/{key}", position, what)

    def _place(self, where: tuple[int, bytes] | None) -> tuple[str, str]:
        """Like `_named`, but also accepts a directory that has been removed."""
        if where is None:
            return _NO_TREE, "/"
        if self._state.db.execute("SELECT 1 FROM inodes WHERE id = ?", where[:1]).fetchone() is None:
            return _NO_TREE, path_text(where[1:])
        return self._named(*where)

    def _view(self, tree: str) -> View | Rejection:
        if tree.startswith(":"):
            rows = self._namespace.profiles.catalog.rows("SELECT id, id FROM folders WHERE name = ?", tree[1:])
            return _plain_view(*rows[0]) if rows else Rejection(Code.NOT_FOUND, missing(FOLDER, tree[1:]))
        homes = self._state.cache.select("users", "SELECT uid, home FROM users WHERE name = ?", tree)
        return _plain_view(*homes[0]) if homes else Rejection(Code.NO_USER, "there is no such user")

    def _named(self, parent: int, name: bytes) -> tuple[str, str]:
        """Returns the name of the tree that contains a directory entry, and the entry's path in that tree."""
        tree = self._namespace.tree_of(parent)
        called, root = name_and_root(self._state, tree)
        return called if tree > 0 else f":{called}", self._namespace.place(View(tree, root), parent, name).text

    def _partial(self, view: View, path: tuple[bytes, ...]) -> tuple[int, int, bytes]:
        row: tuple[int, int, bytes] = self._state.db.execute(
            "SELECT size, depth, ids FROM partials WHERE uid = ? AND parent = ? AND name = ?",
            (view.uid, self._namespace.find(view, path).parent, path[-1]),
        ).fetchone()
        return row
