"""Names lead to inodes, inodes to content: lookup, and what the node reads for stat and list.

A *tree* is a user's home or a shared folder; its root is a directory inode that no name leads to. An inode's `uid` is
its tree, and its `gid` the user who made it. Paths are of a user's view (access/views.py), and cannot leave it. A
directory on the way to a mount need not exist: then it is VIRTUAL, and nothing can be made in it. An inode's
`version` is the Raft index at which its content was published (0 for directories and links). A file may have several
names (`nlink`); one that was removed while opened or being overwritten stays with nlink 0 until the last of those ends.

A symbolic link's target starts at the home if it begins with a slash, else at the directory that the link stands in;
".." stops at the home. So nothing that a target may say leads out of the view. A link in a folder may have been made by
somebody else, so it must lead to the same mount. Rights are those of the path without links.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar

from raftmft.core.command import Path
from raftmft.core.fs.directory_limits import DirectoryLimits
from raftmft.core.fs.fresh_uploads import FreshUploads
from raftmft.core.identity.access.fields import FOLDER
from raftmft.core.identity.access.permissions import Principal, Quota, charge, session_of
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.identity.access.rights import LIST, MAKING, READ, need
from raftmft.core.identity.access.views import Mount, Rule, View
from raftmft.core.manifest import Manifest
from raftmft.core.names import check_path, path_text, text_of
from raftmft.core.outcome import Code, Rejection
from raftmft.core.retention.enforcement.gate import RetentionGate
from raftmft.core.state import Refuse, State

DIRECTORY, FILE, LINK = 0, 1, 2
VIRTUAL = -1
S_IFDIR, S_IFREG, S_IFLNK = 0o040000, 0o100000, 0o120000
DIRECTORY_MODE, FILE_MODE, LINK_MODE = 0o755, 0o644, 0o777
PERMISSION_BITS = 0o7777
MAX_LIST_ENTRIES = 10_000
# Renames can nest directories deeper than any path can name; the text of such a path is cut at its beginning.
MAX_TEXT_LEVELS = 2100
MAX_LINKS_FOLLOWED = 40
MAX_STEPS = 4096
"""Names that one path may lead through, those of links' targets included: a lookup's cost has a bound."""
_ENTRY = "i.id, i.kind, i.mode, i.uid, i.gid, i.atime, i.mtime, i.size, i.nlink, i.version, i.target"
_KINDS = {DIRECTORY: ("dir", S_IFDIR), FILE: ("file", S_IFREG), LINK: ("link", S_IFLNK)}
ROW = ("name", "size", "uid", "gid", "mode", "atime", "mtime", "nlink")
"""What a client is told of each name in a directory."""
_ROW = (f"d.name, i.size, :uid, :uid, i.mode | CASE i.kind WHEN {FILE} THEN {S_IFREG} WHEN {LINK} THEN {S_IFLNK} "
        f"ELSE {S_IFDIR} END, i.atime, i.mtime, i.nlink")

Rows = list[tuple[Any, ...]]
Entry = dict[str, Any]
Entries = list[Entry]
Look = dict[str, Any]
Chain = list[int]
Viewer = str | View
"""A user's name, or what somebody sees."""
_T = TypeVar("_T")


class Resolved(NamedTuple):
    """Where a path leads once links are followed: `name` in the directory `parent`, whose ancestors from the home on,
    itself included, are `chain`; `inode` is 0 and `kind` None if nothing is there. The home itself has no name.
    """

    path: Path
    chain: Chain
    parent: int
    name: bytes
    inode: int
    kind: int | None
    rule: Rule

    @property
    def rights(self) -> int:
        """What may be done here."""
        is_virtual = self.inode == VIRTUAL or (self.parent == VIRTUAL and not self.inode)
        return self.rule.rights & LIST if is_virtual else self.rule.rights

    @property
    def tree(self) -> int:
        """Whose quota counts here."""
        return self.rule.mount.tree


class Place(NamedTuple):
    """Where a user sees a name that was found by its directory's inode: as the audit log has it (`text`, `label`), and
    with which rights.
    """

    text: str
    label: str | None
    rights: int
    tree: int


def entry_of(row: tuple[Any, ...], uid: int) -> Entry:
    """The map that stat and list give, from the columns of _ENTRY. Mode has its type bits; times are seconds. A link's
    has its "target", too. Everything is shown as of the user who looks, `uid`: rights do not come from owners here.
    """
    inode, kind, mode, _, _, atime, mtime, size, nlink, version = row[:10]
    word, type_bits = _KINDS[kind]
    entry = {"id": inode, "kind": word, "size": size, "mode": mode | type_bits, "uid": uid, "gid": uid,
             "atime": atime, "mtime": mtime, "nlink": nlink, "version": version}
    if kind == LINK:
        entry["target"] = row[10]
    return entry


class Namespace:
    """Lookup for the handlers, and the read side."""

    def __init__(self, state: State, profiles: Profiles, gate: RetentionGate, fresh: FreshUploads,
                 directories: DirectoryLimits) -> None:
        self._state, self.profiles, self.gate, self.fresh = state, profiles, gate, fresh
        self.directories = directories

    # --- read side -----------------------------------------------------------------------------------------------
    def stat(self, user: str, path: Path, *, follow: bool = True) -> Entry | Rejection:
        """The published entry at `path` of the user's home; if none is, the user's partial ("partial": True, id 0)
        with its checkpointed size. Without `follow`, a link at the path's end is told of itself.
        """
        return self._answer(lambda: self._stat(user, path, follow)[1] or _raise(not_found(path)))

    def look(self, user: Viewer, path: Path, *, follow: bool = True) -> Look | Rejection:
        """As stat, with the names that links led to: {"path": [names], "entry": the entry, or None if its directory
        is there and it is not}.
        """
        def ask() -> Look:
            spot, entry = self._stat(user, path, follow)
            return {"path": list(spot.path), "entry": entry}
        return self._answer(ask)

    def list(self, user: Viewer, path: Path, after: bytes | None = None, limit: int = 1000) -> Entries | Rejection:
        """Published entries of a directory, each with "name", by name bytes, after the name `after`."""
        def ask() -> Entries:
            rows, ruled = self._page(f"d.name, {_ENTRY}", view := self.view(user), path, after, limit)
            entries = [{**entry_of(row[1:], view.uid), "name": row[0]} for row in rows]
            return sorted(entries + ruled, key=lambda entry: entry["name"])[:limit]
        return self._answer(ask)

    def rows(self, user: str, path: Path, after: bytes | None, limit: int) -> Rows | Rejection:
        """As `list`, with only the values that ROW names: no Python runs for each name."""
        def ask() -> Rows:
            rows, ruled = self._page(_ROW, self.view(user), path, after, limit)
            return sorted(rows + [tuple(map(entry.get, ROW)) for entry in ruled])[:limit] if ruled else rows[:limit]
        return self._answer(ask)

    def dots(self, user: str, path: Path) -> Entries | Rejection:
        """The entries that "." and ".." stand for in a directory: its own and, but for the home, its parent's."""
        def ask() -> Entries:
            spot = self.find(view := self.view(user), path)
            return [{**self._entry(view, inode), "name": name}
                    for name, inode in ((b".", spot.inode), (b"..", spot.parent))]
        return self._answer(ask)

    def content(self, inode: int) -> tuple[int, Manifest, str] | None:
        """(version, manifest, digest) of a file as it is published now; None once no name leads to it."""
        row = self._state.db.execute("SELECT version, size, depth, ids, digest FROM inodes WHERE id = ? AND kind = ? "
                                     "AND nlink > 0", (inode, FILE)).fetchone()
        return None if row is None else (row[0], Manifest(*row[1:4]), row[4])

    def is_current(self, inode: int, version: int) -> bool:
        """Whether a file, with a name or without, still has this version."""
        return self._state.db.execute(
            "SELECT 1 FROM inodes WHERE id = ? AND version = ?", (inode, version)).fetchone() is not None

    def all_chunk_totals(self) -> tuple[int, int]:
        """(files, bytes) published in the whole cluster."""
        return self.profiles.catalog.totals()

    def _answer(self, question: Callable[[], _T]) -> _T | Rejection:
        try:
            return question()
        except Refuse as refusal:
            return refusal.rejection

    def _stat(self, user: Viewer, path: Path, follow: bool) -> tuple[Resolved, Entry | None]:
        view = self.view(user)
        spot, uid = self.find(view, path, follow=follow), view.uid
        _check_open(view, spot.path)
        if spot.inode:
            # In a drop box nobody is told of others' files. Clients do look at their own after an upload.
            is_seen = spot.kind == DIRECTORY or spot.rights & ~MAKING or self.maker(spot.inode) == uid
            return spot, self._entry(view, spot.inode) if is_seen else None
        partial = self._state.db.execute(
            "SELECT size, mode, touched_ms, version FROM partials WHERE uid=? AND parent=? AND name=?",
            (uid, spot.parent, spot.name)).fetchone()
        if partial is None:
            return spot, None
        size, mode, touched_ms, version = partial
        entry = entry_of((0, FILE, mode, uid, uid, touched_ms // 1000, touched_ms // 1000, size, 1, version), uid)
        return spot, {**entry, "partial": True}

    def _page(self, columns: str, view: View, path: Path, after: bytes | None, limit: int) -> tuple[Rows, Entries]:
        """The names under the directory's own rule, and those that have or lead to another. Without the right to list,
        a directory in which something may be done looks empty: most clients list before they do anything.
        """
        spot, entry = self._stat(view, path, True)
        if spot.kind != DIRECTORY:
            raise not_found(path) if spot.kind is None or entry is None else not_a_directory(spot.name)
        ways = view.ways.get(spot.path, ())
        rows = [] if not spot.rights & LIST else self._state.db.execute(
            f"SELECT {columns} FROM dentries d JOIN inodes i ON i.id = d.inode "
            "WHERE d.parent = :parent AND d.name > :after ORDER BY d.name LIMIT :limit",
            {"uid": view.uid, "parent": spot.inode, "after": after or b"",
             "limit": max(0, min(limit, MAX_LIST_ENTRIES)) + len(ways)}).fetchall()
        ruled = []
        for name in ways:
            below = (*spot.path, name)
            is_shown = below in view.open_ways or (view.rules[below].rights if below in view.rules
                                                   else spot.rights & LIST)
            if name > (after or b"") and is_shown and (entry := self._stat(view, below, False)[1]) and entry["id"]:
                ruled.append({**entry, "name": name})
        return [row for row in rows if row[0] not in ways] if ways else rows, ruled

    def _entry(self, view: View, inode: int) -> Entry:
        if inode == VIRTUAL:
            return {**self._entry(view, view.home), "id": VIRTUAL, "mode": S_IFDIR | DIRECTORY_MODE}
        row = self._state.db.execute(f"SELECT {_ENTRY} FROM inodes i WHERE i.id = ?", (inode,)).fetchone()
        return entry_of(row, view.uid)

    # --- lookup, for handlers ------------------------------------------------------------------------------------
    def view(self, user: Viewer) -> View:
        """Raises Refuse(NO_USER)."""
        return self.profiles.of(user).view if isinstance(user, str) else user

    def room(self, who: Principal, tree: int) -> Quota:
        """Of the user's home or of a folder, as it is now."""
        db = self._state.db
        if tree == who.uid:
            quota, *used = db.execute("SELECT quota_bytes, file_bytes + partial_bytes, files FROM users WHERE uid = ?",
                                      (tree,)).fetchone()
            return Quota(quota, self.profiles.of(who.user).own.get("max_files", 0), *used)
        name, *used = db.execute("SELECT name, file_bytes + partial_bytes, files FROM folders WHERE id = ?",
                                 (tree,)).fetchone()
        terms = self.profiles.catalog.terms(FOLDER, name)
        return Quota(terms.get("quota_bytes", 0), terms.get("max_files", 0), *used)

    def room_at(self, session: int, path: Path) -> tuple[Quota, bool] | Rejection:
        """For statvfs: the room where a path leads, and whether nothing may be changed there."""
        def ask() -> tuple[Quota, bool]:
            who = session_of(self._state, session)
            spot, entry = self._stat(who.user, path, True)
            if entry is None:
                raise not_found(path)
            return self.room(who, spot.tree), bool(who.read_only or not spot.rights & ~(LIST | READ))
        return self._answer(ask)

    def maker(self, inode: int) -> int:
        """The uid of the user who made it."""
        return int(self._state.db.execute("SELECT gid FROM inodes WHERE id = ?", (inode,)).fetchone()[0])

    def lookup(self, parent: int, name: bytes) -> tuple[int, int] | None:
        """(inode, kind) of a published name, or None."""
        row: tuple[int, int] | None = self._state.db.execute(
            "SELECT inode, kind FROM dentries WHERE parent = ? AND name = ?", (parent, name)).fetchone()
        return row

    def find(self, user: Viewer, path: Path, *, follow: bool = True) -> Resolved:
        """Where `path` leads. Links on the way are followed; one at the end only if `follow`.

        Raises Refuse (BAD_NAME, NAME_TOO_LONG, NOT_FOUND, NOT_A_DIRECTORY, LOOP, PERMISSION); what stands last may be
        missing. The rights there are for the caller to look at.
        """
        check_path(path)
        view = self.view(user)
        chain = self.mount_chain(view.mounts[()])[-1:]
        bounds: set[Mount] = set()
        names: list[bytes] = []
        links = steps = 0
        todo = list(reversed(path))
        while todo:
            name = todo.pop()
            steps += 1
            if steps > MAX_STEPS:
                raise Refuse(Code.LOOP, "the path leads through too many names")
            if name == b"..":  # only targets have it
                if names:
                    names.pop()
                    chain.pop()
                continue
            inode, kind = self.lookup(chain[-1], name) or (0, None)
            if len(names) < view.depth:
                here = (*names, name)
                if here in view.mounts:
                    inode, kind = self.mount_chain(view.mounts[here])[-1], DIRECTORY
                elif here in view.above_mounts and kind != DIRECTORY:
                    inode, kind = VIRTUAL, DIRECTORY
            if todo or (kind == LINK and follow):
                _check_open(view, (*names[: view.depth], name))
            if kind == LINK and (todo or follow):
                bounds.add(view.rule(names).mount)
                links += 1
                if links > MAX_LINKS_FOLLOWED:
                    raise Refuse(Code.LOOP, f"too many symbolic links: {text_of(name)} leads in a circle")
                target = self.target(inode)
                if target.startswith(b"/"):
                    names.clear()
                    del chain[1:]
                todo += [step for step in reversed(target.split(b"/")) if step not in (b"", b".")]
                continue
            if not todo:
                if links:
                    check_path((name,))  # a target may hold a name that could not be made
                names.append(name)
                break
            if kind is None:
                raise not_found(path)
            if kind != DIRECTORY:
                raise not_a_directory(name)
            names.append(name)
            chain.append(inode)
        else:  # the root, or a target that ends by "..": always a directory
            inode, kind = chain.pop() if names else chain[0], DIRECTORY
        rule = view.rule(names)
        if any(mount.folder and mount != rule.mount for mount in bounds):
            raise Refuse(Code.PERMISSION, "a link in a shared folder does not lead out of it")
        return Resolved(tuple(names), chain, chain[-1], names[-1] if names else b"", inode, kind, rule)

    def mount_chain(self, mount: Mount) -> Chain:
        """Returns the directories from a tree's root down to the mounted one. A missing one is VIRTUAL."""
        chain = [mount.root]
        for name in mount.below:
            inode, kind = self.lookup(chain[-1], name) or (0, None)
            chain.append(inode if kind == DIRECTORY else VIRTUAL)
        return chain

    def target(self, link: int) -> bytes:
        """Where a symbolic link points."""
        (target,) = self._state.db.execute("SELECT target FROM inodes WHERE id = ?", (link,)).fetchone()
        return bytes(target)

    def place(self, user: Viewer, directory: int, name: bytes) -> Place:
        """Of a name in a directory. Where a user sees it at several paths, their rights add up."""
        view, names = self.view(user), [name]
        while directory != view.home and directory > 0:
            row = self._state.db.execute("SELECT parent, name FROM dentries WHERE inode = ?", (directory,)).fetchone()
            if row is None or len(names) > MAX_TEXT_LEVELS:
                is_home = row is None or self.tree_of(directory) == view.uid
                names.append(b"...")
                directory = view.home if is_home else VIRTUAL
                break
            directory = row[0]
            names.append(row[1])
        inside = tuple(reversed(names))
        paths, rights = view.paths(directory, inside), 0
        for path in paths:
            rights |= view.rule(path).rights
        return Place(path_text(paths[0] if paths else inside), view.label(paths[0]) if paths else None, rights,
                     view.uid if directory == view.home else directory)

    def tree_of(self, inode: int) -> int:
        """The home or folder that it is in."""
        return int(self._state.db.execute("SELECT uid FROM inodes WHERE id = ?", (inode,)).fetchone()[0])

    def where(self, inode: int, parent: int, name: bytes) -> tuple[int, bytes] | None:
        """(parent, name) of a published inode: those given if they lead to it, else the first of its names."""
        row: tuple[int, bytes] | None = self._state.db.execute(
            "SELECT parent, name FROM dentries WHERE inode = ? ORDER BY parent = ? AND name = ? DESC, parent, name "
            "LIMIT 1", (inode, parent, name)).fetchone()
        return row

    # --- changes of single inodes, for handlers -------------------------------------------------------------------
    def add_inode(self, kind: int, mode: int, tree: int, maker: int, target: bytes = b"", inode: int = 0) -> int:
        """A new inode without content whose id is the entry's Raft index, or `inode`. No name leads to it yet."""
        state = self._state
        now, inode = state.now_s, inode or state.index
        state.db.execute("INSERT INTO inodes VALUES (?,?,?,?,?,?,?,?,?,0,x'','',0,1,?)",
                         (inode, kind, mode & PERMISSION_BITS, tree, maker, now, now, now, len(target), target))
        return inode

    def add_root(self, *, is_home: bool) -> int:
        """A new empty tree, of which one entry may make many: the inode is minus the next uid."""
        uid, self._state.next_uid = self._state.next_uid, self._state.next_uid + 1
        return self.add_inode(DIRECTORY, DIRECTORY_MODE, uid if is_home else -uid, uid, inode=-uid)

    def remove_tree(self, root: int) -> None:
        """With all in it. Takes about 4 us for each name. Raises Protected."""
        self.gate.removing_tree(root)
        db, tree = self._state.db, self.tree_of(root)
        inodes = db.execute("WITH RECURSIVE tree(id) AS (SELECT ? UNION ALL SELECT d.inode FROM tree JOIN dentries d "
                            "ON d.parent = tree.id) SELECT id FROM tree", (root,)).fetchall()
        for table, column in (("inodes", "id"), ("dentries", "parent"), ("partials", "parent")):
            db.executemany(f"DELETE FROM {table} WHERE {column} = ?", inodes)
        self.directories.forget(tree)

    def add_name(self, parent: int, name: bytes, inode: int, kind: int) -> None:
        """Has a free name lead to an inode."""
        self._state.db.execute("INSERT INTO dentries VALUES (?,?,?,?)", (parent, name, inode, kind))
        if kind == FILE:
            self.gate.named(inode, parent, name)

    def drop_name(self, parent: int, name: bytes, finisher: int = 0) -> None:
        """Removes a name; what it led to stays. Raises Protected; `finisher` is as for Keeping.check."""
        inode, kind = self.lookup(parent, name) or (0, None)
        if kind == DIRECTORY:
            self.gate.check_directory(inode)
        else:
            self.gate.check(inode, finisher=finisher)
        self._state.db.execute("DELETE FROM dentries WHERE parent=? AND name=?", (parent, name))

    def count_names(self, inode: int) -> int:
        """How many names lead to an inode."""
        (nlink,) = self._state.db.execute("SELECT nlink FROM inodes WHERE id = ?", (inode,)).fetchone()
        return int(nlink)

    def unlink(self, parent: int, name: bytes, inode: int, *, finisher: int = 0, restorable: bool = False) -> int:
        """Takes a name of a file or link away; without its last one a file stays only while it is open. Gives its size.
        Raises Protected before anything changes; `finisher` is as for Keeping.check, `restorable` for Keeping.removed.
        """
        db = self._state.db
        kind, size, nlink, tree = db.execute("SELECT kind, size, nlink, uid FROM inodes WHERE id = ?",
                                             (inode,)).fetchone()
        if finisher:
            self.gate.check(inode, finisher=finisher, discards=True)
        self.drop_name(parent, name, finisher)
        if nlink > 1:
            db.execute("UPDATE inodes SET nlink = nlink - 1, ctime = ? WHERE id = ?", (self._state.now_s, inode))
            return int(size)
        if kind == FILE:
            self.gate.removed(inode, parent, name, restorable=restorable)
            charge(self._state, tree, files=-1, file_bytes=-size)
        # version 0: what no name leads to needs no catching up with.
        db.execute("UPDATE inodes SET nlink = 0, version = 0, ctime = ? WHERE id = ?", (self._state.now_s, inode))
        self.forget_if_unused(inode)
        return int(size)

    def changed(self, directory: int) -> None:
        """A directory's names changed now."""
        now = self._state.now_s
        self._state.db.execute("UPDATE inodes SET mtime=?, ctime=? WHERE id=?", (now, now, directory))

    def forget_if_unused(self, inode: int) -> None:
        """Removes an inode without a name once no open and no upload refers to it."""
        self._state.db.execute(
            "DELETE FROM inodes WHERE id = ?1 AND nlink = 0 AND NOT EXISTS (SELECT 1 FROM opens WHERE inode = ?1) "
            "AND NOT EXISTS (SELECT 1 FROM uploads WHERE file = ?1 AND file > 0)", (inode,))


def not_found(path: Path) -> Refuse:
    """The refusal of a path that leads nowhere."""
    return Refuse(Code.NOT_FOUND, f"no such file or directory: {text_of(path[-1])}" if path else "no such directory")


def not_a_directory(name: bytes) -> Refuse:
    """The refusal of a name that must be a directory's and is not."""
    return Refuse(Code.NOT_A_DIRECTORY, f"{text_of(name)} is not a directory")


def _check_open(view: View, path: Path) -> None:
    """Where a user has no right and no way to one, it is not even told what exists."""
    if not view.rule(path).rights and path not in view.open_ways:
        need(0, LIST)


def _raise(refusal: Refuse) -> Any:
    raise refusal
