"""Decides where a symbolic link may lead. Requires feature level 13.

A link is resolved in the view of whoever follows it, who may have more rights than its creator. Its meaning also
changes when it, a parent or another link is moved. `Namespace.find` therefore asks this module each time it follows a
link, and a link is *blocked* unless its destination meets both conditions:

1. It is inside the granted subdirectory that contains the link, if there is one. This applies whoever created the link,
   because the subdirectory's users can rename it and its parents.
2. The creator (the inode's `gid`) can reach it now. Either the link and the destination are under one grant that lets
   the creator read, or the creator has every right there that the follower has.

A link is followed with all of the follower's rights or not at all, and the second condition must be met everywhere
below a directory. Reduced rights would not last: clients and share links resolve a path once and then use the result.

A creator who has lost all access to the tree has no current rights to compare. So that the links of a former colleague
keep working, the table `symlinks` records a *scope* for each link: the directory that its creator could reach through
the grant that allowed the link. The link then works while it and its destination are in that scope. Links from before
level 13 get their rows from a single scan in bounded steps. The table also lets blocked_symlinks.py find all links.
"""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.command import RELEASE_0_4, Path
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.identity.access.rights import READ
from raftmft.core.identity.access.views import AccessRule, Mount, View
from raftmft.core.names import MAX_PATH_BYTES, text_of
from raftmft.core.option_store import Options
from raftmft.core.options import OFF, SYMLINKS_KEY
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.gate import RetentionGate
from raftmft.core.state import Refuse, State

INODES_AT_ONCE = 50_000
"""One step of the scan reads at most this many inodes."""
NAMES_AT_ONCE = 2000
"""One step of the scan reads about this many names in the paths of links."""
_SCANNED = 1 << 62

LEAVES_SUBDIRECTORY = "leaves-subdirectory"
LEAVES_MOUNT = "leaves-mount"
BEYOND_CREATOR = "beyond-creator"
TOO_LONG = "too-long"
REASONS = {
    LEAVES_SUBDIRECTORY: "leads out of a granted subdirectory",
    LEAVES_MOUNT: "leads out of its home or mounted folder",
    BEYOND_CREATOR: "leads beyond its creator's rights",
    TOO_LONG: "leads through too many names",
}


class Followed(NamedTuple):
    """A link whose target is being resolved. `path` is its location in the tree of `mount`, and `rest` is the number of
    names that remain to be resolved after its target.
    """

    inode: int
    creator: int
    mount: Mount
    path: Path
    is_absolute: bool
    rest: int


class Blocked(Refuse):
    """The refusal to follow a link. `reason` is a key of REASONS."""

    def __init__(self, link: Followed, reason: str) -> None:
        # An absolute target may work for its creator, who sees the folder at another path.
        advice = "give it a relative target" if link.is_absolute and reason == LEAVES_MOUNT else "remove or replace it"
        super().__init__(
            Code.PERMISSION,
            f"the symbolic link {text_of(link.path[-1])} {REASONS[reason]}, so it is not followed; {advice}",
        )
        self.inode = link.inode
        self.reason = reason


class Symlinks:
    """Checks the links that a lookup follows, and records their scopes."""

    def __init__(self, state: State, profiles: Profiles, options: Options, gate: RetentionGate) -> None:
        self._state = state
        self._profiles = profiles
        self._options = options
        self._gate = gate

    @property
    def are_confined(self) -> bool:
        """Whether the feature level allows the checks of this module."""
        return self._profiles.catalog.level >= RELEASE_0_4

    # --- following -----------------------------------------------------------------------------------------------
    def check(self, link: Followed, follower: View, path: Path, *, is_directory: bool) -> None:
        """Raises Refuse unless the link may lead to `path`, which is in the follower's view and has no links."""
        mount = link.mount
        is_own = link.creator == follower.uid
        division = self._profiles.division(mount.folder)
        if follower.rule(path).mount != mount:
            if is_own:  # the lookup still fails if it ends there
                return
            if link.is_absolute and mount.folder and not division.is_divided:
                raise leaves_folder()  # its target stays readable, because it may name a file of the client
            raise Blocked(link, LEAVES_MOUNT)
        destination = mount.in_tree(path)
        if not _contains(division.subdirectory_around(link.path[:-1]), destination):
            raise Blocked(link, LEAVES_SUBDIRECTORY)
        if not (is_own or self._creator_reaches(link, follower, destination, is_directory)):
            raise Blocked(link, BEYOND_CREATOR)

    def _creator_reaches(self, link: Followed, follower: View, destination: Path, is_directory: bool) -> bool:
        mount = link.mount
        creator = self._view_of(link.creator)
        if creator is None or not _has_access(creator, mount):
            scope = self._recorded_scope(link)
            return scope is not None and _contains(scope, link.path) and _contains(scope, destination)
        grants = {rule for rule in _rules_at(creator, mount, link.path) if rule.rights & READ}
        places = {destination}
        if is_directory:
            places.update(_grants_below(creator, mount, destination), _grants_below(follower, mount, destination))
        for place in places:
            rules = _rules_at(creator, mount, place)
            lacking = follower.rule(mount.at + place[len(mount.below) :]).rights & ~_rights(rules)
            if lacking and grants.isdisjoint(rules):
                return False
        return True

    def _view_of(self, uid: int) -> View | None:
        row = self._state.db.execute("SELECT name FROM users WHERE uid = ?", (uid,)).fetchone()
        return None if row is None else self._profiles.of(row[0]).view

    def _recorded_scope(self, link: Followed) -> Path | None:
        row = self._state.db.execute("SELECT scope FROM symlinks WHERE inode = ?", (link.inode,)).fetchone()
        if row is None:  # the scan has not reached it yet
            return self._scope(link.creator, link.mount, link.path, is_old=True)
        return None if row[0] is None else tuple(name for name in row[0].split(b"/") if name)

    # --- creating ------------------------------------------------------------------------------------------------
    def check_creation(self) -> None:
        """Raises Refuse(PERMISSION) if users may not create symbolic links."""
        if self._options.get(SYMLINKS_KEY) == OFF:
            raise Refuse(Code.PERMISSION, f"creating symbolic links is disabled ({SYMLINKS_KEY}); copy the file")

    def add(self, link: int, *, is_old: bool = False) -> None:
        """Records a link that was just created or restored, and has a name. An imported link counts as old."""
        if self.are_confined:
            self._record(link, self._gate.path_of(link), is_old=is_old)

    def tree_of(self, link: int) -> Mount:
        """Returns the home or folder that contains a link, mounted whole at the root."""
        return Mount(
            (),
            *self._state.db.execute(
                "SELECT i.uid, coalesce(home, i.uid), coalesce(f.name, '') FROM inodes i LEFT JOIN users u ON "
                "u.uid = i.uid LEFT JOIN folders f ON f.id = i.uid WHERE i.id = ?",
                (link,),
            ).fetchone(),
        )

    def _record(self, link: int, path: Path, *, is_old: bool) -> None:
        db = self._state.db
        (creator,) = db.execute("SELECT gid FROM inodes WHERE id = ?", (link,)).fetchone()
        is_cut_off = len(b"/".join(path)) >= MAX_PATH_BYTES
        scope = None if is_cut_off else self._scope(creator, self.tree_of(link), path, is_old=is_old)
        db.execute("INSERT OR IGNORE INTO symlinks VALUES (?,?)", (link, None if scope is None else b"/".join(scope)))

    def _scope(self, uid: int, tree: Mount, path: Path, *, is_old: bool) -> Path | None:
        """Returns the scope for a link at `path`, or None if it gets none. An old link is from before level 13."""
        creator = self._view_of(uid)
        directory = path[:-1]
        if creator is None or (is_old and not _has_access(creator, tree)):
            # The grant is no longer known, so assume the smallest one that is plausible.
            division = self._profiles.division(tree.folder)
            if not tree.folder or (is_old and not division.is_divided):
                return ()
            return division.subdirectory_around(directory) or directory
        for rule in _rules_at(creator, tree, path):
            for scope in (rule.mount.in_tree(rule.path), directory):
                if rule.rights & READ and not any(
                    rule.rights & ~_rights(_rules_at(creator, tree, place))
                    for place in [scope, *_grants_below(creator, tree, scope)]
                ):
                    return scope
        return None

    # --- links from before level 13 ------------------------------------------------------------------------------
    @property
    def is_scanning(self) -> bool:
        """Whether some links may not be recorded yet."""
        return self.are_confined and self._scanned_until() != _SCANNED

    def scan(self) -> bool:
        """Records the links among the next inodes. Returns whether more inodes are left."""
        if not self.is_scanning:
            return False
        db = self._state.db
        after = self._scanned_until()
        names = 0
        (last,) = db.execute(
            "SELECT id FROM inodes WHERE id > ? ORDER BY id LIMIT 1 OFFSET ?", (after, INODES_AT_ONCE)
        ).fetchone() or (_SCANNED,)
        for (link,) in db.execute(
            "SELECT id FROM inodes WHERE id > ? AND id <= ? AND kind = 2 AND nlink > 0 ORDER BY id LIMIT ?",
            (after, last, NAMES_AT_ONCE),
        ).fetchall():
            path = self._gate.path_of(link)
            self._record(link, path, is_old=True)
            names += 1 + len(path)
            if names >= NAMES_AT_ONCE:
                last = link
                break
        db.execute("UPDATE symlink_scan SET inode = ?", (last,))
        return bool(last != _SCANNED)

    def _scanned_until(self) -> int:
        return int(self._state.db.execute("SELECT inode FROM symlink_scan").fetchone()[0])


def leaves_folder() -> Refuse:
    """Returns the refusal for a link that leads out of the mount of a shared folder."""
    return Refuse(Code.PERMISSION, "a link in a shared folder does not lead out of it")


def _contains(directory: Path, path: Path) -> bool:
    return path[: len(directory)] == directory


def _has_access(view: View, tree: Mount) -> bool:
    """Returns whether the view has a grant for the tree, even one without rights, or mounts it as its home."""
    return any(mount.root == tree.root for mount in view.mounts.values())


def _rules_at(view: View, tree: Mount, place: Path) -> list[AccessRule]:
    """Returns the rule for a path of the tree, once for each mount through which the view shows that path."""
    return [view.rule(path) for path in view.paths(tree.root, place)]


def _rights(rules: list[AccessRule]) -> int:
    rights = 0
    for rule in rules:
        rights |= rule.rights
    return rights


def _grants_below(view: View, tree: Mount, directory: Path) -> list[Path]:
    """Returns the paths of the tree, at or below a directory, where a rule of the view begins or a mount hides it."""
    places = (
        mount.in_tree(path)
        for path, rule in view.rules.items()
        for mount in {rule.mount, view.rule(path[:-1]).mount}
        if mount.root == tree.root
    )
    return [place for place in places if _contains(directory, place)]
