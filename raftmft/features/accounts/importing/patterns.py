"""Translates SFTPGo's file_patterns into the `names` of a user.

In SFTPGo the entry for the nearest directory applies, alone. A name that matches an allowed pattern is accepted, and
if there are allowed patterns, every other name is refused, so the denied patterns have no effect. Older versions
checked the denied patterns first, as we do.

A user has one `names` for all directories, and it only limits the names that the user gives to files.
"""

from __future__ import annotations

import re

from raftmft.features.accounts.importing.findings import Account, Fields
from raftmft.features.accounts.importing.mounts import Area, closest
from raftmft.immutable import immutable
from raftmft.text.display import clipped

ALLOWED_FIRST_VERSION = 16
"""Dumps of an earlier version come from a server that checked denied patterns first."""
HIDE = 1
_NOT_ON_EXISTING_FILES = frozenset({"list", "write", "overwrite", "mkdir"})
"""Rights that reach no existing file with a refused name."""
_CLASS = re.compile(r"\[(\^?)((?:[0-9]-[0-9]|[a-z]-[a-z]|[0-9a-z_])+)\]")
_INEXPRESSIBLE = re.compile(r"[,;/\s\\\[]|^!|\.$|^$")
"""Characters that have a different meaning in `names`, which also matches names without their final dots."""


@immutable
class NameFilter:
    """Accepts a name that matches no denied pattern and, if there are allowed patterns, one of those."""

    allowed: tuple[str, ...] = ()
    denied: tuple[str, ...] = ()
    hides: bool = False

    def is_within(self, other: NameFilter) -> bool:
        """Whether the lists alone show that `other` accepts every name that this filter accepts."""
        is_allowed = not other.allowed or (bool(self.allowed) and set(self.allowed) <= set(other.allowed))
        return is_allowed and set(other.denied) <= set(self.denied)


def names_of(account: Account, entries: dict[str, Fields], areas: dict[str, Area], version: int) -> list[str]:
    """Returns the patterns for `names`, and disables the account if they would allow more than the entries did.

    `version` is that of the dump, or 0 if it has none.
    """
    if not entries:
        return []
    filters = {"/": NameFilter()} | {path: _filter(account, path, entry, version) for path, entry in entries.items()}
    in_use: dict[str, NameFilter] = {}
    for path in sorted({*filters, *areas}):
        area = areas[closest(path, areas)]
        name_filter = filters[closest(path, filters)]
        if area.rights - {"list"}:
            in_use[path] = name_filter
        _check_existing_files(account, area, name_filter)
    chosen = next(iter(in_use.values()), filters["/"])
    for path, name_filter in in_use.items():
        if not chosen.is_within(name_filter):
            account.hold("file_patterns", f"names cannot be limited for {clipped(path)} alone")
        elif not name_filter.is_within(chosen):
            account.remark(
                f"fewer names are allowed in {clipped(path)} than before, because one set of patterns "
                "applies to all directories; change it with raftmft user set --names"
            )
    if any(_INEXPRESSIBLE.search(_CLASS.sub("?", pattern)) for pattern in chosen.allowed + chosen.denied):
        account.hold("file_patterns", "a name pattern has a character that means something else here")
        return []
    return [*map(_translated, chosen.allowed), *(f"!{_translated(pattern)}" for pattern in chosen.denied)]


def _filter(account: Account, path: str, entry: Fields, version: int) -> NameFilter:
    allowed, denied = (tuple(map(str.lower, entry[key])) for key in ("allowed_patterns", "denied_patterns"))
    if allowed and denied and not 0 < version < ALLOWED_FIRST_VERSION:
        account.remark(f"denied_patterns for {clipped(path)} are left out: in SFTPGo, allowed_patterns override them")
        denied = ()
    if entry["deny_policy"] not in (0, HIDE):
        account.hold("deny_policy", f"the deny_policy of the file_patterns for {clipped(path)} is unknown")
    return NameFilter(() if "*" in allowed else allowed, denied, entry["deny_policy"] == HIDE)


def _check_existing_files(account: Account, area: Area, name_filter: NameFilter) -> None:
    if not (name_filter.allowed or name_filter.denied):
        return
    reaches_files = area.rights - _NOT_ON_EXISTING_FILES or (name_filter.hides and "list" in area.rights)
    if reaches_files and area.is_shared:
        account.hold(
            "file_patterns", "the patterns also prevented seeing, reading or changing files in a shared folder"
        )
    elif reaches_files or "mkdir" in area.rights:
        account.remark("its patterns limit only the names that it gives to files, not directories or existing files")


def _translated(pattern: str) -> str:
    """Converts one of Go's patterns. `names` ignores the case of A to Z only, so other letters get both cases."""
    if pattern in ("none", "never", "unlimited"):  # alone, these words would mean "no limit"
        return f"[{pattern[0]}]{pattern[1:]}"
    pattern = _CLASS.sub(lambda match: f"[{'!' if match[1] else ''}{match[2]}]", pattern)
    return "".join(
        letter
        if letter.isascii() or letter.upper() == letter or len(letter.upper()) > 1
        else f"[{letter}{letter.upper()}]"
        for letter in pattern
    )
