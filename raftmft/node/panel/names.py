"""Searches names for the pickers of the panel's forms. A caller finds only names that its role can see elsewhere."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Any

from raftmft.core.identity.access.fields import FOLDER, GROUP
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.node.admin.api import ADMIN, MANAGER, Call, Operation
from raftmft.node.admin.fields import Field
from raftmft.node.epoch import Epoch
from raftmft.node.state import ReplicatedState

MAX_NAMES = 20
MAX_CANDIDATES = 2000
"""The number of matching group members that are checked for a manager in one search."""
KINDS = ("users", "groups", "folders", "places", "archives", "managers", "keepers")


class Names:
    """The route /panel/names."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._state, self._epoch = state, epoch

    def operations(self) -> list[Operation]:
        """Returns the route."""
        return [Operation("GET", "/panel/names", "Search names", self._search, managers=True, query=(
            Field("of", "text", "", required=True, choices=KINDS), Field("contains", "text", "")))]

    async def _search(self, call: Call) -> Any:
        await self._epoch.barrier()
        kind, text = call.query["of"], composed(call.query.get("contains", ""))
        part = self._state.machine.managers.part_of(call.actor)
        found = self._of_all(kind, text, call.caller.role) if part is None else self._of_manager(kind, text, part)
        names = list(islice(found, MAX_NAMES + 1))
        return {"names": names[:MAX_NAMES], "more": len(names) > MAX_NAMES}

    def _of_all(self, kind: str, text: str, role: str) -> Iterable[str]:
        catalog = self._state.machine.catalog
        match kind:
            case "users":
                return self._users(text)
            case "groups" | "folders":
                return _matching(catalog.names(GROUP if kind == "groups" else FOLDER), text)
            case "places" | "archives":
                name = text.removeprefix("/")
                folders = (f"/:{one}" for one in _matching(catalog.names(FOLDER), name.removeprefix(":")))
                return chain(folders, (f"/{one}" for one in self._users(name)) if kind == "places" else ())
        return _matching(self._administrators(MANAGER if kind == "managers" else ADMIN, role), text)

    def _of_manager(self, kind: str, text: str, part: set[str]) -> Iterable[str]:
        machine = self._state.machine
        if kind != "users":
            return _matching(part if kind == "groups" else (), text)
        members = _matching({name for group in part for name in machine.catalog.members(group)}, text)
        return (name for name in members[:MAX_CANDIDATES] if machine.managers.has(part, name))

    def _users(self, text: str) -> list[str]:
        return [name for name, in self._state.machine.catalog.rows(
            "SELECT name FROM users WHERE instr(lower(name), lower(?1)) "
            "ORDER BY instr(lower(name), lower(?1)) > 1, name LIMIT ?2", text, MAX_NAMES + 1)]

    def _administrators(self, wanted: str, role: str) -> Iterator[str]:
        """Only an admin may list accounts and tokens. Others get the managers that groups already name."""
        machine = self._state.machine
        if role == ADMIN:
            yield from (one.name for one in machine.admins.list() if one.role == wanted)
            yield from (f"token:{one.name}" for one in machine.admin_tokens.list() if one.role == wanted)
        elif wanted == MANAGER:
            for group in machine.catalog.names(GROUP):
                yield from machine.catalog.terms(GROUP, group).get("managers", ())


def _matching(names: Iterable[str], text: str) -> list[str]:
    """Returns the names that contain the text, those that begin with it first."""
    text = text.casefold()
    return sorted({name for name in names if text in name.casefold()},
                  key=lambda name: (not name.casefold().startswith(text), name))
