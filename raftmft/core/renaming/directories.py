"""The directories that grants with {user} mount for a user.

They are renamed with the user, because the next holder of the name would otherwise get them. That includes
the directories of a group that the user has left.
"""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.fs.granted_directories import is_unused
from raftmft.core.fs.namespace import DIRECTORY, Namespace
from raftmft.core.identity.access.divisions import USER_PLACEHOLDER, subdirectory_of
from raftmft.core.identity.access.fields import GROUP, SUBDIRECTORY, USER
from raftmft.core.identity.access.views import Mount
from raftmft.core.names import check_path, path_text, text_of
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.gate import Protected
from raftmft.core.state import Refuse, State

MAX_OTHER_TEMPLATES = 1000
"""The most subdirectories of other groups that one entry looks up. The preview warns of what that leaves behind."""


class OwnDirectory(NamedTuple):
    """`inode` is 0 if the directory does not exist, and `is_taken` is true if its new name is in use."""

    location: str
    tree: int
    parent: int
    name: bytes
    new_name: bytes
    inode: int
    is_taken: bool

    @property
    def target(self) -> str:
        """The new name in the present location of its parent."""
        return f"{self.location.rpartition('/')[0]}/{text_of(self.new_name)}"


def own_directories(namespace: Namespace, old: str, new: str) -> list[OwnDirectory]:
    """Returns the user's directories, deepest first. Raises Refuse if one cannot get its new name."""
    catalog = namespace.profiles.catalog
    holders = [(USER, old), *((GROUP, group) for group in catalog.groups_of(old))]
    templates = {
        (grant["folder"], grant[SUBDIRECTORY])
        for holder in holders
        for grant in catalog.grants(*holder)
        if USER_PLACEHOLDER in grant.get(SUBDIRECTORY, "")
    }
    mounted = {one for template in sorted(templates) for one in of_template(namespace, *template, old, new)}
    others = catalog.rows(
        "SELECT DISTINCT folder, subdirectory FROM grants WHERE kind = ? AND instr(subdirectory, ?) "
        "ORDER BY 1, 2 LIMIT ?",
        GROUP,
        USER_PLACEHOLDER,
        MAX_OTHER_TEMPLATES,
    )
    left = {
        one
        for folder, template in others
        for one in of_template(namespace, folder, template, old, new)
        if one.inode and not one.is_taken
    }
    found = sorted(mounted | left, reverse=True)
    if len({place for one in found for place in (one.location, one.target)}) < 2 * len(found):
        raise Refuse(Code.CONFLICT, f"the subdirectories of {old} and {new} would overlap; choose another name")
    for one in found:
        if one.inode and one.is_taken:
            raise Refuse(
                Code.EXISTS,
                f"{one.location} cannot be renamed, because {one.target} exists; move that away "
                "with raftmft file move, or choose another name",
            )
    return found


def of_template(namespace: Namespace, folder: str, template: str, old: str, new: str) -> list[OwnDirectory]:
    """Returns a directory for each name of a grant's subdirectory that has the placeholder."""
    rows = namespace.profiles.catalog.rows
    before = subdirectory_of(template, old)
    after = subdirectory_of(template, new)
    check_path(after)
    ((tree,),) = rows("SELECT id FROM folders WHERE name = ?", folder)
    chain = namespace.mount_chain(Mount((), tree, tree, folder, before))
    found = []
    for depth, (parent, name, new_name) in enumerate(zip(chain, before, after, strict=False), 1):
        inode, kind = namespace.lookup(parent, name) or (0, DIRECTORY)
        if name != new_name and kind == DIRECTORY:
            existing = namespace.lookup(parent, new_name)
            is_taken = (existing and not (inode and _is_replaceable(namespace, *existing))) or rows(
                "SELECT 1 FROM held WHERE parent = ?1 AND name = ?2 UNION ALL "
                "SELECT 1 FROM partials WHERE parent = ?1 AND name = ?2",
                parent,
                new_name,
            )
            found.append(
                OwnDirectory(
                    f"/:{folder}{path_text(before[:depth])}", tree, parent, name, new_name, inode, bool(is_taken)
                )
            )
    return found


def _is_replaceable(namespace: Namespace, inode: int, kind: int) -> bool:
    """A former holder of the name leaves an empty directory behind, even one who has never logged in."""
    return kind == DIRECTORY and is_unused(namespace, inode) and not namespace.gate.latest_hold(inode)


def is_protected(namespace: Namespace, directory: OwnDirectory) -> bool:
    """Returns whether a legal hold or a write-once policy fixes the directory's name."""
    try:
        namespace.gate.check_directory(directory.inode)
    except Protected:
        return True
    return False


def rename_directory(state: State, namespace: Namespace, directory: OwnDirectory) -> None:
    """Renames a directory, also in the folder's history, so that no restore to an earlier time fills the old name."""
    _, tree, parent, name, new_name, inode, is_taken = directory
    if is_taken:
        return
    if unused := namespace.lookup(parent, new_name):
        namespace.drop_name(parent, new_name)
        state.db.execute("DELETE FROM inodes WHERE id = ?", (unused[0],))
    earlier = new_name[:200].decode(errors="ignore").encode() + b" (before %d)" % state.index
    for source, target in ((new_name, earlier), (name, new_name)):
        state.db.execute(
            "UPDATE past_names SET name = ? WHERE tree = ? AND parent = ? AND name = ?", (target, tree, parent, source)
        )
    if inode:
        state.db.execute("UPDATE dentries SET name = ? WHERE parent = ? AND name = ?", (new_name, parent, name))
        namespace.changed(parent)
