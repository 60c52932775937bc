"""Narrows grants to what both the restored state and a newer one allow.

Removing a grant or a membership can widen access, because a grant also overrides others (core/identity/access/
views.py). `narrowed` therefore handles each list of grants by itself, and `corrections` then checks what a user can
actually reach.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from raftmft.core.command import Path
from raftmft.core.identity.access.divisions import subdirectory_of
from raftmft.core.identity.access.fields import SUBDIRECTORY, Fields, path_of
from raftmft.core.identity.access.rights import rights_of, rights_text
from raftmft.core.identity.access.views import AccessRule, Mount, View


class Grants(NamedTuple):
    """The grants of a user, and those of each of the user's groups."""

    own: list[Fields]
    groups: Mapping[str, list[Fields]]


def narrowed(old: list[Fields], new: list[Fields]) -> Iterator[tuple[Fields, Fields | None]]:
    """Yields each grant of `old` whose rights `new` reduces, with its replacement, or None if it was withdrawn."""
    if old == new:
        return
    rights = {_place(grant): rights_of(grant["rights"]) for grant in new}
    for grant in old:
        mount, path = _place(grant)
        above = (rights.get((mount, path[:length])) for length in range(len(path), -1, -1))
        had = rights_of(grant["rights"])
        has = next((found for found in above if found is not None), None)
        if had & ~(has or 0):
            yield grant, None if has is None else grant | {"rights": rights_text(had & has)}


def corrections(user: str, old: Grants, new: Grants, result: Grants) -> list[Fields]:
    """Returns the grants that the user needs in addition to `result`, to have no right that `old` or `new` denies."""
    limits = _view(user, old), _view(user, new)
    view = _view(user, result)
    added: list[Fields] = []
    for path in sorted({path for each in (*limits, view) for path in each.rules}, key=lambda path: (len(path), path)):
        mount, _, rights, _ = view.rule(path)
        allowed = rights
        for limit in limits:
            allowed &= limit.rule(path).rights if limit.rule(path).mount == mount else 0
        if mount.folder and allowed != rights:
            given = [*result.own, *(grant for grants in result.groups.values() for grant in grants)]
            grant = next(grant for grant in given if _mount(user, grant) == mount) | {
                "path": "/" + b"/".join(path[len(mount.at) :]).decode(),
                "rights": rights_text(allowed),
            }
            added.append(grant)
            result = result._replace(own=replaced(result.own, grant, grant))
            view = _view(user, result)
    return added


def replaced(grants: list[Fields], old: Fields, new: Fields | None) -> list[Fields]:
    """Returns the grants without the one at the path of `old`, and with `new`."""
    others = [grant for grant in grants if (grant["at"], grant["path"]) != (old["at"], old["path"])]
    return others if new is None else [*others, new]


def _place(grant: Fields) -> tuple[tuple[str, str, str], Path]:
    return (grant["folder"], grant["at"], grant.get(SUBDIRECTORY, "")), path_of(grant["path"])


def _mount(user: str, grant: Fields) -> Mount:
    return Mount(path_of(grant["at"]), 0, 0, grant["folder"], subdirectory_of(grant.get(SUBDIRECTORY, ""), user))


def _view(user: str, grants: Grants) -> View:
    holders = [((), grants.own), *(((name,), given) for name, given in sorted(grants.groups.items()))]
    return View(
        0,
        0,
        [
            AccessRule(
                _mount(user, grant), path_of(grant["at"]) + path_of(grant["path"]), rights_of(grant["rights"]), groups
            )
            for groups, given in holders
            for grant in given
        ],
    )
