"""Looks up homes, folders and directories through the row cache."""

from __future__ import annotations

from raftmft.core.state import State


def root_of(state: State, name: str, *, is_folder: bool) -> int:
    """Returns the root directory of a folder or of a user's home, or 0 if it does not exist."""
    if is_folder:
        rows = state.cache.select("folders", "SELECT id FROM folders WHERE name = ?", name)
    else:
        rows = state.cache.select("users", "SELECT home FROM users WHERE name = ?", name)
    return int(rows[0][0]) if rows else 0


def name_and_root(state: State, tree: int) -> tuple[str, int]:
    """Returns the name of an existing folder or of a home's user, and the tree's root directory."""
    if tree > 0:
        ((name, root),) = state.cache.select("users", "SELECT name, home FROM users WHERE uid = ?", tree)
    else:
        ((name, root),) = state.cache.select("folders", "SELECT name, id FROM folders WHERE id = ?", tree)
    return name, root


def location_of(state: State, inode: int) -> tuple[int, bytes] | None:
    """Returns the (parent, name) of an inode's first name, or None if it is a root or has no name."""
    cache = state.cache
    if inode in cache.locations:
        return cache.locations[inode]
    query = "SELECT parent, name, kind FROM dentries WHERE inode = ? ORDER BY parent, name LIMIT 1"
    if (row := state.db.execute(query, (inode,)).fetchone()) is None:
        return None
    parent, name, kind = row
    if kind == 0:  # the cache follows only the names of directories
        cache.keep(cache.locations, inode, (parent, name))
    return parent, name
