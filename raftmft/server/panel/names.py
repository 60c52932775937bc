"""Searches names for the pickers of the panel's forms. A caller finds only names that its role can see elsewhere."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Any

from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.fields import FOLDER, GROUP
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.core.identity.managers import Managers
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import ADMIN, MANAGER, ApiOperation, Call
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState

MAX_NAMES = 20
MAX_CANDIDATES = 2000
"""The number of matching group members that are checked for a manager in one search."""
KINDS = ("users", "groups", "folders", "places", "archives", "managers", "keepers")


class Names:
    """The route /panel/names."""

    def __init__(self, state: ReplicatedState, epoch: Epoch) -> None:
        self._state = state
        self._epoch = epoch

    def operations(self) -> list[ApiOperation]:
        """Returns the route."""
        return [
            ApiOperation(
                "GET",
                "/panel/names",
                "Search names",
                self._search,
                managers=True,
                query=(Field("of", "text", "", required=True, choices=KINDS), Field("contains", "text", "")),
            )
        ]

    async def _search(self, call: Call) -> Any:
        await self._epoch.barrier()
        kind = call.query["of"]
        text = composed(call.query.get("contains", ""))
        part = self._state.machine.managers.part_of(call.actor)
        if kind in ("managers", "keepers") and call.caller.role == ADMIN and part is None:
            names = matching(self._administrators(MANAGER if kind == "managers" else ADMIN), text)
        else:
            names = await read_view(
                self._state.machine.path,
                lambda view: list(
                    islice(
                        _of_all(view.catalog, kind, text) if part is None else _of_manager(view, kind, text, part),
                        MAX_NAMES + 1,
                    )
                ),
            )
        return {"names": names[:MAX_NAMES], "more": len(names) > MAX_NAMES}

    def _administrators(self, role: str) -> Iterator[str]:
        machine = self._state.machine
        yield from (one.name for one in machine.admins.list() if one.role == role)
        yield from (f"token:{one.name}" for one in machine.admin_tokens.list() if one.role == role)


def _of_all(catalog: Catalog, kind: str, text: str) -> Iterable[str]:
    match kind:
        case "users":
            return _users(catalog, text)
        case "groups" | "folders":
            return matching(catalog.names(GROUP if kind == "groups" else FOLDER), text)
        case "places" | "archives":
            name = text.removeprefix("/")
            folders = (f"/:{one}" for one in matching(catalog.names(FOLDER), name.removeprefix(":")))
            return chain(folders, (f"/{one}" for one in _users(catalog, name)) if kind == "places" else ())
        case "managers":  # Only an admin may list accounts and tokens. Others get those that groups already name.
            return matching(
                (
                    manager
                    for group in catalog.names(GROUP)
                    for manager in catalog.terms(GROUP, group).get("managers", ())
                ),
                text,
            )
    return ()


def _of_manager(view: ConfigView, kind: str, text: str, part: set[str]) -> Iterable[str]:
    if kind != "users":
        return matching(part if kind == "groups" else (), text)
    managers = Managers(view.context.state, view.context.settings, view.catalog)
    members = matching({name for group in part for name in view.catalog.members(group)}, text)
    return (name for name in members[:MAX_CANDIDATES] if managers.has(part, name))


def _users(catalog: Catalog, text: str) -> list[str]:
    return [
        name
        for (name,) in catalog.rows(
            "SELECT name FROM users WHERE instr(lower(name), lower(?1)) "
            "ORDER BY instr(lower(name), lower(?1)) > 1, name LIMIT ?2",
            text,
            MAX_NAMES + 1,
        )
    ]


def matching(names: Iterable[str], text: str) -> list[str]:
    """Returns the names that contain the text, those that begin with it first."""
    text = text.casefold()
    return sorted(
        {name for name in names if text in name.casefold()},
        key=lambda name: (not name.casefold().startswith(text), name),
    )
