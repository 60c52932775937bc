"""The node's part of the panel's search box. A caller finds only what its role can list.

File names have no index, which would slow down every upload. A search by name therefore reads only the newest entries,
and a search by path only a range of one directory. Both report whether they have left any out. For older files, the
panel offers the search of the transfer history.
"""

from __future__ import annotations

import unicodedata
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, NamedTuple

from raftmft.core.fs.namespace import DIRECTORY, FILE
from raftmft.core.identity.access.fields import EMAIL, FOLDER, GROUP, USER
from raftmft.core.identity.account_names import AccountNames
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.identity.managers import Managers
from raftmft.core.identity.users import search_users
from raftmft.core.names import bytes_of, path_text
from raftmft.core.state import Refuse
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import OPERATOR, ROLES, VIEWER, ApiOperation, BadRequest, Call
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.server.panel.names import MAX_CANDIDATES, matching

MAX_HITS = 5
"""For each kind."""
MAX_SCANNED_ENTRIES = 200_000
MAX_LOCATED_ENTRIES = 100
"""The number of matching entries whose paths are looked up."""
MAX_TEXT_CHARS = 1024
_TABLES = {
    "rule": ("rules", OPERATOR),
    "job": ("pull_jobs", VIEWER),
    "connection": ("connections", OPERATOR),
    "expectation": ("expectations", VIEWER),
    "as2-partner": ("as2_partners", OPERATOR),
    "as2-identity": ("as2_identities", OPERATOR),
}
"""For each kind: its table and the role that may list it."""
_ENTRY_KINDS = {FILE: "file", DIRECTORY: "dir"}


class Hit(NamedTuple):
    """A result. The name of a file is its path. `aliases` are a user's display name and address."""

    kind: str
    name: str
    aliases: tuple[str, ...] = ()
    former_name: str = ""


class Search:
    """The route /panel/search."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._state = state
        self._epoch = epoch

    def operations(self) -> list[ApiOperation]:
        """Returns the route."""
        return [
            ApiOperation(
                "GET",
                "/panel/search",
                "Search users, files and configuration",
                self._search,
                managers=True,
                query=(Field("text", "text", "", required=True),),
            )
        ]

    async def _search(self, call: Call) -> Any:
        text = call.query["text"].strip()
        if not 0 < len(text) <= MAX_TEXT_CHARS:
            raise BadRequest(f"the search text must have 1 to {MAX_TEXT_CHARS:,} characters; enter a part of a name")
        await self._epoch.barrier()
        machine = self._state.machine
        part = machine.managers.part_of(call.actor)
        return await read_view(machine.path, lambda view: _search(view, text, call.caller.role, part))


def _search(view: ConfigView, text: str, role: str, part: set[str] | None) -> dict[str, Any]:
    name = composed(text)
    names: dict[str, Iterable[str]] = {"group": view.catalog.names(GROUP) if part is None else part}
    files: Iterable[Hit] = ()
    skips_files = False
    if part is None:
        names["folder"] = view.catalog.names(FOLDER)
        for kind, (table, needed) in _TABLES.items():
            if ROLES.index(role) >= ROLES.index(needed):
                # The names of built-in rules begin with a colon.
                names[kind] = [
                    one
                    for (one,) in view.rows(
                        f"SELECT name FROM {table} WHERE name NOT LIKE ':%' AND instr(lower(name), lower(?))", name
                    )
                ]
        files, skips_files = _by_path(view, text) if "/" in text else _by_name(view, text)
    sources = [
        _users(view, name, part),
        files,
        *([Hit(kind, one) for one in matching(each, name)[: MAX_HITS + 1]] for kind, each in names.items()),
    ]
    found = [list(islice(source, MAX_HITS + 1)) for source in sources]
    return {
        "hits": [hit._asdict() for hits in found for hit in hits[:MAX_HITS]],
        "more": any(len(hits) > MAX_HITS for hits in found),
        "skips_files": skips_files,
    }


def _users(view: ConfigView, text: str, part: set[str] | None) -> Iterator[Hit]:
    catalog = view.catalog
    state = view.context.state
    former = dict(AccountNames(state, catalog).search(text))
    found = {*search_users(view.db, contains=text), *former}
    if part is not None:
        found &= {name for group in part for name in catalog.members(group)}
    exact = [name for name in found if text in (name, former.get(name))]
    ordered = dict.fromkeys([*sorted(exact, key=text.__ne__), *matching(found, text), *sorted(found)])
    managers = Managers(state, view.context.settings, catalog)
    for name in islice(ordered, MAX_CANDIDATES):
        if managers.has(part, name):
            terms = catalog.terms(USER, name)
            aliases = tuple(terms[key] for key in ("display_name", EMAIL) if terms.get(key, name) not in ("", name))
            yield Hit("user", name, aliases, former.get(name, ""))


def _by_name(view: ConfigView, text: str) -> tuple[Iterable[Hit], bool]:
    """Returns the newest matching files and directories, and whether any were not searched."""
    skipped = view.rows("SELECT inode FROM dentries ORDER BY inode DESC LIMIT 1 OFFSET ?", MAX_SCANNED_ENTRIES)
    rows = _entries(view, "INDEXED BY dentries_by_inode WHERE inode > ?", [skipped[0][0] if skipped else 0], text)
    located = ((kind, view.fs.browser.location(parent, name)) for parent, name, kind in rows)
    return (Hit(_ENTRY_KINDS[kind], path) for kind, path in located if path), (
        bool(skipped) or len(rows) == MAX_LOCATED_ENTRIES
    )


def _by_path(view: ConfigView, text: str) -> tuple[Iterable[Hit], bool]:
    """Completes the last name of a path. If it does not begin with a tree, matches it with the end of each path."""
    above, _, last = text.removeprefix("/").rpartition("/")
    try:
        tree, tree_view, names = view.fs.browser.locate(above or last)
        directory = view.fs.namespace.find(tree_view, names)
        wanted = bytes_of(last)
    except Refuse, ValueError:
        hits, skips = _by_name(view, text.rstrip("/").rpartition("/")[2])
        return (hit for hit in hits if text.rstrip("/").casefold() in hit.name.casefold()), skips
    if directory.kind != DIRECTORY:
        return (), False
    if not above or not last:
        return [Hit("dir", (tree + path_text(names)).rstrip("/"))], False
    beyond = "SELECT name FROM dentries WHERE parent = ? AND name >= ? ORDER BY name LIMIT 1 OFFSET ?"
    is_large = bool(view.rows(beyond, directory.inode, b"", MAX_SCANNED_ENTRIES))
    first = wanted if is_large else b""
    end = view.rows(beyond, directory.inode, first, MAX_SCANNED_ENTRIES) if is_large else []
    rows = _entries(
        view,
        "WHERE parent = ? AND name >= ?" + " AND name < ?" * len(end),
        [directory.inode, first, *(name for (name,) in end)],
        wanted.decode(errors="surrogateescape"),
    )
    return [Hit(_ENTRY_KINDS[kind], tree + path_text((*names, name))) for _, name, kind in rows], is_large


def _entries(view: ConfigView, scope: str, values: list[Any], text: str) -> list[tuple[int, bytes, int]]:
    """Returns (parent, name, kind) of the entries that contain the text: exact matches first, and then the newest."""
    # SQLite ignores case only in ASCII, and macOS sends decomposed names.
    spellings = {
        unicodedata.normalize(form, one).encode(errors="surrogateescape").lower()
        for one in (text, text.lower(), text.upper(), text.title())
        for form in ("NFC", "NFD")
    }
    contains = " OR ".join(["instr(CAST(lower(name) AS BLOB), ?)"] * len(spellings))
    rows = view.rows(
        "SELECT parent, name, (SELECT kind FROM inodes WHERE id = inode) FROM (SELECT parent, name, "
        f"inode FROM dentries {scope} AND ({contains}) ORDER BY length(name) > ?, inode DESC LIMIT ?)",
        *values,
        *spellings,
        max(map(len, spellings)),
        MAX_LOCATED_ENTRIES,
    )
    return [row for row in rows if row[2] in _ENTRY_KINDS]
