"""Resolves paths to inodes, answers the node's stat and list queries, and changes single inodes for the handlers.

A *tree* is a user's home or a shared folder. Its root is a directory inode without a name. An inode's `uid` column
identifies its tree, and its `gid` column identifies the user who created it. Its `version` is the Raft index at which
its content was published, or 0 for directories and links. A file can have several names (`nlink`). A file that is
removed while it is being read or overwritten remains with `nlink` 0 until the last such operation ends.

Paths are resolved in a user's view (identity/access/views.py), and cannot leave it. A directory above a mount point
does not have to exist. If it does not, it is VIRTUAL, and nothing can be created in it.

The target of a symbolic link is relative to the root of the view if it begins with a slash, and otherwise to the
directory that contains the link. ".." stops at the root, so no target can lead out of the view. A link in a shared
folder may have been created by another user, so it must resolve within the same mount. The rights that apply are those
of the resolved path. symlinks.py decides whether a link may lead there at all.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from raftmft.core.command import RELEASE_0_4, Path
from raftmft.core.fs.directory_limits import DirectoryLimits
from raftmft.core.fs.fresh_uploads import FreshUploads
from raftmft.core.fs.sent_names import SentNames
from raftmft.core.fs.symlinks import TOO_LONG, Blocked, Followed, Symlinks, leaves_folder
from raftmft.core.fs.tables import HELD_BYTES
from raftmft.core.fs.visitor_policy import VisitorPolicy
from raftmft.core.identity.access.fields import FOLDER
from raftmft.core.identity.access.permissions import Principal, Quota, charge, session_of, visitor_refused
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.identity.access.rights import LIST, MAKING, READ, need
from raftmft.core.identity.access.views import AccessRule, Mount, View
from raftmft.core.manifest import Manifest
from raftmft.core.names import check_path, path_text, text_of
from raftmft.core.outcome import NO_SUCH_FILE, Code, Rejection
from raftmft.core.retention.enforcement.gate import RetentionGate
from raftmft.core.retention.enforcement.minimum_periods import NO_MINIMUM, MinimumPeriod
from raftmft.core.retention.enforcement.removed_trees import RemovedTrees
from raftmft.core.state import Refuse, State
from raftmft.core.trees import location_of

DIRECTORY = 0
FILE = 1
LINK = 2
VIRTUAL = -1
S_IFDIR = 0o040000
S_IFREG = 0o100000
S_IFLNK = 0o120000
DIRECTORY_MODE = 0o755
FILE_MODE = 0o644
LINK_MODE = 0o777
PERMISSION_BITS = 0o7777
# From level 16, the stored mode of a file also has these flags, so that they follow it into its versions, the trash and
# backups. admission.py sets them, and clients never see them.
SERVER_TIME = 1 << 16
"""No client has set the file's mtime."""
OPEN_ENDED = 1 << 17
"""The file was uploaded through a protocol that does not state the end of an upload (finishing.py)."""
MAX_LIST_ENTRIES = 10_000
# Renames can nest directories deeper than any valid path. The beginning of such a path is cut off when it is shown.
MAX_TEXT_LEVELS = 2100
MAX_LINKS_FOLLOWED = 40
MAX_STEPS = 4096
"""The maximum number of names in one lookup, including those in link targets. This bounds the cost of a lookup."""
STEPS_PER_CHECK = 100
"""What the check of a ".." after a name in a link's target counts toward MAX_STEPS."""
_HELD = f"SELECT {HELD_BYTES.replace('@.', '')} FROM reservations WHERE upload = ? AND tree = ?"
_ENTRY = "i.id, i.kind, i.mode, i.uid, i.gid, i.atime, i.mtime, i.size, i.nlink, i.version, i.target"
_KINDS = {DIRECTORY: ("dir", S_IFDIR), FILE: ("file", S_IFREG), LINK: ("link", S_IFLNK)}
ROW = ("name", "size", "uid", "gid", "mode", "atime", "mtime", "nlink")
"""The fields that a client receives for each entry of a directory listing."""
ROW_COLUMNS = (
    f"d.name, i.size, :uid, :uid, (i.mode & {PERMISSION_BITS}) | CASE i.kind WHEN {FILE} THEN {S_IFREG} "
    f"WHEN {LINK} THEN {S_IFLNK} ELSE {S_IFDIR} END, i.atime, i.mtime, i.nlink"
)

Rows = list[tuple[Any, ...]]
StatEntry = dict[str, Any]
Entries = list[StatEntry]
Look = dict[str, Any]
Chain = list[int]
Viewer = str | View
"""A user's name, or a view."""


class Resolved(NamedTuple):
    """The result of resolving a path: the entry `name` in the directory `parent`.

    `path` has its symbolic links resolved. `chain` lists the directories from the root of the view down to and
    including `parent`. If nothing exists at the path, `inode` is 0 and `kind` is None. For the root, `name` is empty.
    `rule` is the access rule that applies.
    """

    path: Path
    chain: Chain
    parent: int
    name: bytes
    inode: int
    kind: int | None
    rule: AccessRule

    @property
    def rights(self) -> int:
        """The user's rights at this path."""
        is_virtual = self.inode == VIRTUAL or (self.parent == VIRTUAL and not self.inode)
        return self.rule.rights & LIST if is_virtual else self.rule.rights

    @property
    def tree(self) -> int:
        """The home or folder that contains this path, and whose quota applies."""
        return self.rule.mount.tree


class EntryLocation(NamedTuple):
    """The location of a directory entry in a user's view: its path (`text`) and its path in a shared folder (`label`)
    as the audit log records them, the user's rights there, and its tree.
    """

    text: str
    label: str | None
    rights: int
    tree: int


def entry_of(row: tuple[Any, ...], uid: int) -> StatEntry:
    """Converts the columns of _ENTRY to the dictionary that `stat` and `list` return.

    The mode includes the file type bits, and times are in seconds. The entry of a link also has "target". The viewing
    user, `uid`, is shown as the owner of everything, because rights come from grants and not from ownership.
    """
    inode, kind, mode, _, _, atime, mtime, size, nlink, version = row[:10]
    word, type_bits = _KINDS[kind]
    entry = {
        "id": inode,
        "kind": word,
        "size": size,
        "mode": (mode & PERMISSION_BITS) | type_bits,
        "uid": uid,
        "gid": uid,
        "atime": atime,
        "mtime": mtime,
        "nlink": nlink,
        "version": version,
    }
    if kind == LINK:
        entry["target"] = row[10]
    return entry


class Namespace:
    """Path resolution and inode changes for the handlers, and read-only queries for the node."""

    def __init__(
        self,
        state: State,
        profiles: Profiles,
        gate: RetentionGate,
        fresh: FreshUploads,
        directories: DirectoryLimits,
        symlinks: Symlinks,
        sent_names: SentNames,
    ) -> None:
        self._state = state
        self.profiles = profiles
        self.gate = gate
        self.removed_trees = RemovedTrees(state, self.gate)
        self.fresh = fresh
        self.directories = directories
        self.symlinks = symlinks
        self.sent_names = sent_names
        self.visitors = VisitorPolicy()
        self.releases = 0
        """Increases when a file's content is overwritten, an upload ends unpublished, or an inode or a partial upload
        is deleted. It is local to this process, and tells the node whether a frequent command may have left garbage.
        """

    @property
    def state(self) -> State:
        """The state that this namespace is a part of."""
        return self._state

    # --- queries for the node ------------------------------------------------------------------------------------
    def stat(self, user: str, path: Path, *, follow: bool = True) -> StatEntry | Rejection:
        """Returns the published entry at `path` in the user's view.

        If there is none, it returns the user's partial upload, with "partial": True, ID 0 and the checkpointed size.
        Without `follow`, a symbolic link at the end of the path is described itself.
        """
        return self._answer(lambda: self._stat(user, path, follow)[1] or _raise(not_found(path)))

    def look(self, user: Viewer, path: Path, *, follow: bool = True) -> Look | Rejection:
        """Like `stat`, but returns {"path": the resolved names, "entry": the entry}. The entry is None if the directory
        exists but the last name does not. A blocked link has no "target", because clients such as sshfs would follow
        it themselves.
        """

        def ask() -> Look:
            resolved, entry = self._stat(user, path, follow)
            if entry is not None and resolved.kind == LINK and self._is_blocked(user, path):
                del entry["target"]
            return {"path": list(resolved.path), "entry": entry}

        return self._answer(ask)

    def list(self, user: Viewer, path: Path, after: bytes | None = None, limit: int = 1000) -> Entries | Rejection:
        """Returns the published entries of a directory, each with its "name", in byte order after the name `after`."""

        def ask() -> Entries:
            rows, ruled = self._page(f"d.name, {_ENTRY}", view := self.view(user), path, after, limit)
            entries = [{**entry_of(row[1:], view.uid), "name": row[0]} for row in rows]
            return sorted(entries + ruled, key=lambda entry: entry["name"])[:limit]

        return self._answer(ask)

    def rows(self, user: str, path: Path, after: bytes | None, limit: int) -> Rows | Rejection:
        """Like `list`, but returns tuples of the fields in ROW. This is faster, because no Python runs per entry."""

        def ask() -> Rows:
            rows, ruled = self._page(ROW_COLUMNS, self.view(user), path, after, limit)
            return sorted(rows + [tuple(map(entry.get, ROW)) for entry in ruled])[:limit] if ruled else rows[:limit]

        return self._answer(ask)

    def ruled_entry(self, view: View, path: Path, directory_rights: int) -> StatEntry | None:
        """Returns the entry that a listing shows for a path that has its own rule or leads to one, or None."""
        is_shown = path in view.open_ways or (
            view.rules[path].rights if path in view.rules else directory_rights & LIST
        )
        entry = self._stat(view, path, False)[1] if is_shown else None
        return entry if entry and entry["id"] else None

    def dots(self, user: str, path: Path) -> Entries | Rejection:
        """Returns the entries "." and ".." of a directory. In the root, both describe the root."""

        def ask() -> Entries:
            resolved = self.find(view := self.view(user), path)
            return [
                {**self._entry(view, inode), "name": name}
                for name, inode in ((b".", resolved.inode), (b"..", resolved.parent))
            ]

        return self._answer(ask)

    def content(self, inode: int) -> tuple[int, Manifest, str] | None:
        """Returns (version, manifest, digest) of a file's published content, or None unless it is a named file."""
        row = self._state.db.execute(
            "SELECT version, size, depth, ids, digest FROM inodes WHERE id = ? AND kind = ? AND nlink > 0",
            (inode, FILE),
        ).fetchone()
        return None if row is None else (row[0], Manifest(*row[1:4]), row[4])

    def content_of_version(self, version: int) -> Manifest | None:
        """Returns the content that was published at a Raft index, or None if no file has it any more."""
        row = self._state.db.execute(
            "SELECT size, depth, ids FROM inodes WHERE version = ? AND version > 0", (version,)
        ).fetchone()
        return None if row is None else Manifest(*row)

    def is_current(self, inode: int, version: int) -> bool:
        """Returns whether the file still has this version, regardless of whether it has a name."""
        return (
            self._state.db.execute("SELECT 1 FROM inodes WHERE id = ? AND version = ?", (inode, version)).fetchone()
            is not None
        )

    def all_chunk_totals(self) -> tuple[int, int]:
        """Returns the number and the total bytes of the published files in the cluster."""
        return self.profiles.catalog.totals()

    def _answer[T](self, question: Callable[[], T]) -> T | Rejection:
        try:
            return question()
        except Refuse as refusal:
            return refusal.rejection

    def _is_blocked(self, user: Viewer, link: Path) -> bool:
        try:
            self.find(user, link)
        except Refuse as refusal:
            return isinstance(refusal, Blocked)
        return False

    def _stat(self, user: Viewer, path: Path, follow: bool) -> tuple[Resolved, StatEntry | None]:
        view = self.view(user)
        resolved = self.find(view, path, follow=follow)
        uid = view.uid
        _check_open(view, resolved.path)
        if resolved.inode:
            # A drop box hides other users' files. Users can stat their own, because clients check their uploads.
            is_seen = resolved.kind == DIRECTORY or resolved.rights & ~MAKING or self.maker(resolved.inode) == uid
            return resolved, self._entry(view, resolved.inode) if is_seen else None
        if not self._state.cache.may_have_rows["partials"]:
            return resolved, None
        partial = self._state.db.execute(
            "SELECT size, mode, touched_ms, version FROM partials WHERE uid=? AND parent=? AND name=?",
            (uid, resolved.parent, resolved.name),
        ).fetchone()
        if partial is None:
            return resolved, None
        size, mode, touched_ms, version = partial
        entry = entry_of((0, FILE, mode, uid, uid, touched_ms // 1000, touched_ms // 1000, size, 1, version), uid)
        return resolved, {**entry, "partial": True}

    def _page(self, columns: str, view: View, path: Path, after: bytes | None, limit: int) -> tuple[Rows, Entries]:
        """Returns one page of a directory in two parts: the rows under the directory's own access rule, and the entries
        that have another rule or lead to one.

        If the user has some rights in the directory but not the list right, it appears empty. An error would stop most
        clients, because they list a directory before they do anything else.
        """
        resolved, entry = self._stat(view, path, True)
        if resolved.kind != DIRECTORY:
            raise not_found(path) if resolved.kind is None or entry is None else not_a_directory(resolved.name)
        ways = view.ways.get(resolved.path, ())
        rows = (
            []
            if not resolved.rights & LIST
            else self._state.db.execute(
                f"SELECT {columns} FROM dentries d JOIN inodes i ON i.id = d.inode "
                "WHERE d.parent = :parent AND d.name > :after ORDER BY d.name LIMIT :limit",
                {
                    "uid": view.uid,
                    "parent": resolved.inode,
                    "after": after or b"",
                    "limit": max(0, min(limit, MAX_LIST_ENTRIES)) + len(ways),
                },
            ).fetchall()
        )
        ruled = [
            {**entry, "name": name}
            for name in ways
            if name > (after or b"") and (entry := self.ruled_entry(view, (*resolved.path, name), resolved.rights))
        ]
        return [row for row in rows if row[0] not in ways] if ways else rows, ruled

    def _entry(self, view: View, inode: int) -> StatEntry:
        if inode == VIRTUAL:
            return {**self._entry(view, view.home), "id": VIRTUAL, "mode": S_IFDIR | DIRECTORY_MODE}
        row = self._state.db.execute(f"SELECT {_ENTRY} FROM inodes i WHERE i.id = ?", (inode,)).fetchone()
        return entry_of(row, view.uid)

    # --- lookup, for handlers ------------------------------------------------------------------------------------
    def view(self, user: Viewer) -> View:
        """Returns the user's view. Raises Refuse(NO_USER) if the user does not exist."""
        return self.profiles.of(user).view if isinstance(user, str) else user

    def quota(self, principal: Principal, tree: int, without: Iterable[int] = (), *, for_draft: bool = False) -> Quota:
        """Returns the current limits and usage of `tree`, which is the user's home or a shared folder.

        The reservations of the uploads in `without` do not count. A home that has private storage, or is about to
        (`for_draft`), takes the limits that it lacks from the folder at the user's "/".
        """
        db = self._state.db
        usage = "file_bytes + partial_bytes, files, partial_bytes"
        if tree == principal.uid:
            limit, used, files, partial = db.execute(
                f"SELECT quota_bytes, {usage} FROM users WHERE uid = ?", (tree,)
            ).fetchone()
            profile = self.profiles.of(principal.user)
            terms = profile.own
            if (profile.view.hidden or for_draft) and (folder := profile.view.mounts[()].folder):
                shared = self.profiles.catalog.terms(FOLDER, folder)
                limit = limit or shared.get("quota_bytes", 0)
                terms = terms if terms.get("max_files") else shared
        else:
            name, used, files, partial = db.execute(
                f"SELECT name, {usage} FROM folders WHERE id = ?", (tree,)
            ).fetchone()
            terms = self.profiles.catalog.terms(FOLDER, name)
            limit = terms.get("quota_bytes", 0)
        max_files = terms.get("max_files", 0)
        reserved = 0
        is_current = bool(limit or max_files) and self.profiles.catalog.level >= RELEASE_0_4
        if is_current and self._state.cache.may_have_rows["reservations"]:
            (reserved,) = db.execute("SELECT held FROM reserved_trees WHERE tree = ?", (tree,)).fetchone() or (0,)
            reserved -= sum(held for upload in without for (held,) in db.execute(_HELD, (upload, tree)))
        return Quota(limit, max_files, used, files, partial, reserved, is_current)

    def quota_at(self, session: int, path: Path) -> tuple[Quota, bool] | Rejection:
        """Returns the quota that applies at a path, and whether the path is read-only for the session (statvfs)."""

        def ask() -> tuple[Quota, bool]:
            principal = session_of(self._state, session)
            if principal.is_visitor:
                raise visitor_refused()
            resolved, entry = self._stat(principal.user, path, True)
            if entry is None:
                raise not_found(path)
            return (
                self.quota(principal, resolved.tree),
                bool(principal.read_only or not resolved.rights & ~(LIST | READ)),
            )

        return self._answer(ask)

    def maker(self, inode: int) -> int:
        """Returns the uid of the user who created the inode."""
        return int(self._state.db.execute("SELECT gid FROM inodes WHERE id = ?", (inode,)).fetchone()[0])

    def permissions(self, inode: int) -> int:
        """Returns the permission bits of an inode."""
        (mode,) = self._state.db.execute("SELECT mode FROM inodes WHERE id = ?", (inode,)).fetchone()
        return int(mode) & PERMISSION_BITS

    def lookup(self, parent: int, name: bytes) -> tuple[int, int] | None:
        """Returns (inode, kind) of a published name, or None."""
        cache = self._state.cache
        key = (parent, name)
        if key in cache.directories:
            return cache.directories[key]
        row: tuple[int, int] | None = self._state.db.execute(
            "SELECT inode, kind FROM dentries WHERE parent = ? AND name = ?", key
        ).fetchone()
        if row is not None and row[1] == DIRECTORY:
            cache.keep(cache.directories, key, row)
        return row

    def find(self, user: Viewer, path: Path, *, follow: bool = True) -> Resolved:
        """Resolves a path. Symbolic links are followed, but one at the end of the path only with `follow`.

        The last name does not have to exist, and the caller must check the rights to it. Raises Refuse with BAD_NAME,
        NAME_TOO_LONG, NOT_FOUND, NOT_A_DIRECTORY, LOOP or PERMISSION.
        """
        check_path(path)
        view = self.view(user)
        chain = self.mount_chain(view.mounts[()])[-1:]
        bounds: set[Mount] = set()
        names: list[bytes] = []
        links = steps = 0
        todo = list(reversed(path))
        followed: list[Followed] = []  # the links whose destinations are still to be checked, innermost last
        has_descended = False
        while todo:
            while followed and followed[-1].rest == len(todo):
                self.symlinks.check(followed.pop(), view, tuple(names), is_directory=True)
            name = todo.pop()
            steps += 1
            if steps > MAX_STEPS:
                if followed:
                    raise Blocked(followed[0], TOO_LONG)
                raise Refuse(Code.LOOP, "the path leads through too many names")
            if name == b"..":  # occurs only in link targets
                if followed and has_descended:  # a detour would reveal whether a directory exists
                    self.symlinks.check(followed[-1], view, tuple(names), is_directory=False)
                    steps += STEPS_PER_CHECK
                has_descended = False
                if names:
                    names.pop()
                    chain.pop()
                continue
            inode, kind = self.lookup(chain[-1], name) or (0, None)
            if len(names) < view.depth:
                here = (*names, name)
                if here in view.mounts:
                    if links and here == view.hidden:
                        raise Refuse(Code.PERMISSION, "a symbolic link does not lead to sent or requested files")
                    inode = self.mount_chain(view.mounts[here])[-1]
                    kind = DIRECTORY
                elif here in view.above_mounts and kind != DIRECTORY:
                    inode = VIRTUAL
                    kind = DIRECTORY
            if todo or (kind == LINK and follow):
                _check_open(view, (*names[: view.depth], name))
            if kind == LINK and (todo or follow):
                bounds.add(mount := view.rule(names).mount)
                links += 1
                if links > MAX_LINKS_FOLLOWED:
                    raise Refuse(Code.LOOP, f"too many symbolic links: {text_of(name)} leads in a circle")
                target = self.target(inode)
                is_absolute = target.startswith(b"/")
                has_descended = False
                if self.symlinks.are_confined and (creator := self.maker(inode)) != mount.tree:  # not in its own home
                    location = mount.in_tree((*names, name))
                    followed.append(Followed(inode, creator, mount, location, is_absolute, len(todo)))
                if is_absolute:
                    names.clear()
                    del chain[1:]
                todo += [step for step in reversed(target.split(b"/")) if step not in (b"", b".")]
                continue
            if not todo:
                if links:
                    check_path((name,))  # a link target can contain an invalid name
                names.append(name)
                break
            if kind != DIRECTORY:
                for link in reversed(followed):
                    self.symlinks.check(link, view, (*names, name), is_directory=False)
                raise not_found(path) if kind is None else not_a_directory(name)
            has_descended = True
            names.append(name)
            chain.append(inode)
        else:  # the root, or a link target that ends with "..", is always a directory
            inode = chain.pop() if names else chain[0]
            kind = DIRECTORY
        while followed:
            self.symlinks.check(followed.pop(), view, tuple(names), is_directory=kind == DIRECTORY)
        rule = view.rule(names)
        if bounds and any(mount.folder and mount != rule.mount for mount in bounds):
            raise leaves_folder()
        return Resolved(tuple(names), chain, chain[-1], names[-1] if names else b"", inode, kind, rule)

    def mount_chain(self, mount: Mount) -> Chain:
        """Returns the directories from a tree's root down to the mounted one. A missing one is VIRTUAL."""
        chain = [mount.root]
        for name in mount.below:
            inode, kind = self.lookup(chain[-1], name) or (0, None)
            chain.append(inode if kind == DIRECTORY else VIRTUAL)
        return chain

    def target(self, link: int) -> bytes:
        """Returns the target of a symbolic link."""
        (target,) = self._state.db.execute("SELECT target FROM inodes WHERE id = ?", (link,)).fetchone()
        return bytes(target)

    def place(self, user: Viewer, directory: int, name: bytes) -> EntryLocation:
        """Returns the location of a directory entry in the user's view. If it is visible at several paths, the first
        path is returned with the combined rights of all of them.
        """
        view = self.view(user)
        names = [name]
        while directory != view.home and directory > 0:
            row = location_of(self._state, directory)
            if row is None or len(names) > MAX_TEXT_LEVELS:
                is_home = row is None or self.tree_of(directory) == view.uid
                names.append(b"...")
                directory = view.home if is_home else VIRTUAL
                break
            directory = row[0]
            names.append(row[1])
        inside = tuple(reversed(names))
        paths = view.paths(directory, inside)
        rights = 0
        for path in paths:
            rights |= view.rule(path).rights
        return EntryLocation(
            path_text(paths[0] if paths else inside),
            view.label(paths[0]) if paths else None,
            rights,
            view.uid if directory == view.home else directory,
        )

    def tree_of(self, inode: int) -> int:
        """Returns the home or folder that contains the inode."""
        return int(self._state.db.execute("SELECT uid FROM inodes WHERE id = ?", (inode,)).fetchone()[0])

    def where(self, inode: int, parent: int, name: bytes) -> tuple[int, bytes] | None:
        """Returns (parent, name) of an inode: the given pair if it refers to the inode, and otherwise the inode's first
        name. Returns None if it has no name.
        """
        row: tuple[int, bytes] | None = self._state.db.execute(
            "SELECT parent, name FROM dentries WHERE inode = ? ORDER BY parent = ? AND name = ? DESC, parent, name "
            "LIMIT 1",
            (inode, parent, name),
        ).fetchone()
        return row

    # --- changes of single inodes, for handlers -------------------------------------------------------------------
    def add_inode(self, kind: int, mode: int, tree: int, maker: int, target: bytes = b"", inode: int = 0) -> int:
        """Creates an inode without content or name. Returns its ID, which is `inode` or else the current Raft index."""
        state = self._state
        now = state.now_s
        inode = inode or state.index
        state.db.execute(
            "INSERT INTO inodes VALUES (?,?,?,?,?,?,?,?,?,0,x'','',0,1,?)",
            (inode, kind, mode & PERMISSION_BITS, tree, maker, now, now, now, len(target), target),
        )
        return inode

    def add_root(self, *, is_home: bool) -> int:
        """Creates the root of a new tree, and returns its ID. One log entry can create many trees, so the ID is the
        negated next uid instead of the Raft index.
        """
        uid = self._state.next_uid
        self._state.next_uid = self._state.next_uid + 1
        return self.add_inode(DIRECTORY, DIRECTORY_MODE, uid if is_home else -uid, uid, inode=-uid)

    def add_name(self, parent: int, name: bytes, inode: int, kind: int) -> None:
        """Adds a directory entry for an inode. The name must be free."""
        self.gate.history.naming(parent, name, 0)
        self._state.db.execute("INSERT INTO dentries VALUES (?,?,?,?)", (parent, name, inode, kind))
        if kind == FILE:
            self.gate.named(inode, parent, name)

    def drop_name(self, parent: int, name: bytes, finisher: int = 0) -> None:
        """Removes a directory entry but not its inode. Raises Protected. For `finisher`, see `RetentionGate.check`."""
        inode, kind = self.lookup(parent, name) or (0, None)
        if kind == DIRECTORY:
            self.gate.check_directory(inode)
        else:
            self.gate.check(inode, finisher=finisher)
        self.gate.history.naming(parent, name, inode)
        self._state.db.execute("DELETE FROM dentries WHERE parent=? AND name=?", (parent, name))

    def count_names(self, inode: int) -> int:
        """Returns the number of names (hard links) of an inode."""
        (nlink,) = self._state.db.execute("SELECT nlink FROM inodes WHERE id = ?", (inode,)).fetchone()
        return int(nlink)

    def unlink(
        self,
        parent: int,
        name: bytes,
        inode: int,
        *,
        finisher: int = 0,
        restorable: bool = False,
        minimum: MinimumPeriod = NO_MINIMUM,
        is_saved: bool = False,
    ) -> int:
        """Removes a name of a file or link, and returns its size. After its last name is removed, a file remains only
        while it is open.

        Raises Protected before anything changes. For `finisher`, see `RetentionGate.check`; for `restorable` and
        `is_saved`, see `RetentionGate.removed`; for `minimum`, see `RetentionGate.protect`.
        """
        db = self._state.db
        kind, size, nlink, tree = db.execute(
            "SELECT kind, size, nlink, uid FROM inodes WHERE id = ?", (inode,)
        ).fetchone()
        if finisher:
            self.gate.check(inode, finisher=finisher, discards=True)
        self.drop_name(parent, name, finisher)
        if kind == FILE and nlink <= 1:
            self.gate.removed(inode, parent, name, restorable=restorable, is_saved=is_saved)
            charge(self._state, tree, files=-1, file_bytes=-size)
        if kind == FILE and minimum.period_ms:
            self.gate.protect(inode, parent, name, minimum)
        if nlink > 1:
            db.execute("UPDATE inodes SET nlink = nlink - 1, ctime = ? WHERE id = ?", (self._state.now_s, inode))
            return int(size)
        # Version 0 removes the inode from the indexes of published files.
        db.execute("UPDATE inodes SET nlink = 0, version = 0, ctime = ? WHERE id = ?", (self._state.now_s, inode))
        self.forget_if_unused(inode)
        return int(size)

    def changed(self, directory: int) -> None:
        """Updates the mtime and ctime of a directory whose entries have changed."""
        now = self._state.now_s
        self._state.db.execute("UPDATE inodes SET mtime=?, ctime=? WHERE id=?", (now, now, directory))

    def forget_if_unused(self, inode: int) -> None:
        """Deletes an inode if it has no name and no open read or upload refers to it."""
        self.releases += self._state.db.execute(
            "DELETE FROM inodes WHERE id = ?1 AND nlink = 0 AND NOT EXISTS (SELECT 1 FROM opens WHERE inode = ?1) "
            "AND NOT EXISTS (SELECT 1 FROM uploads WHERE file = +?1 AND file > 0)",
            (inode,),
        ).rowcount


def not_found(path: Path) -> Refuse:
    """Returns the refusal for a path that does not exist."""
    return Refuse(Code.NOT_FOUND, f"{NO_SUCH_FILE}: {text_of(path[-1])}" if path else "no such directory")


def not_a_directory(name: bytes) -> Refuse:
    """Returns the refusal for a name that should be a directory but is not."""
    return Refuse(Code.NOT_A_DIRECTORY, f"{text_of(name)} is not a directory")


def _check_open(view: View, path: Path) -> None:
    """Raises Refuse if the user has no rights at the path or below it, so that not even its existence is revealed."""
    if not view.rule(path).rights and path not in view.open_ways and path != view.hidden:
        need(0, LIST)


def _raise(refusal: Refuse) -> Any:
    raise refusal
