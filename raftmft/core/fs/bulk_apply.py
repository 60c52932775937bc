"""Applies a *series* of consecutive uploads or downloads with a few statements for the whole series.

Every member applies every entry, so the cost of PutFile and OpenRead limits what more hosts can gain. In the common
case, they only add rows. A series makes all checks before it changes anything, so it needs no savepoint, and it writes
its rows together. It leaves every other case to the command's handler, including all refusals.

Both ways must give the same state and outcomes, because members divide the log into different batches and earlier
releases have only the handlers. tests/core/machine/test_bulk_apply.py compares them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol

from raftmft.core.fs.attributes import columns_of
from raftmft.core.fs.blocks import Opening
from raftmft.core.fs.commands import OpenRead, PutFile
from raftmft.core.fs.inline_uploads import check_length
from raftmft.core.fs.namespace import FILE, PERMISSION_BITS, Place
from raftmft.core.fs.opens import INSERT_OPEN, Opens
from raftmft.core.fs.publish import INSERT_FILE, check_file
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.permissions import Principal, Quota, charge, writer
from raftmft.core.identity.access.rights import ALL, WRITE
from raftmft.core.levels import RELEASE_0_5
from raftmft.core.state import State
from raftmft.core.wiring import Context


class Series(Protocol):
    """Applies commands of one type. Nothing else may use their tables between `admit` and `flush`."""

    def admit(self, command: Any) -> Any:
        """Checks a command, and returns what `add` needs. Returns None or raises Refuse if it needs its handler."""

    def add(self, command: Any, admitted: Any) -> dict[str, Any]:
        """Applies the command that was just admitted, and returns the value of its outcome.

        If it raises, it must have changed nothing but the audit records, which the caller discards.
        """

    def flush(self) -> None:
        """Writes the rows, and ends the series. Call it outside a savepoint."""


class NewOpens:
    """A Series of OpenRead by different sessions."""

    def __init__(self, state: State, opens: Opens) -> None:
        self._state, self._opens = state, opens
        self._rows: dict[int, tuple[Any, ...]] = {}

    def admit(self, command: OpenRead) -> tuple[dict[str, Any], Principal, str] | None:
        """See Series."""
        if command.session in self._rows:
            self.flush()  # so that the session's opens are counted
        self._opens.check_count(command.session)
        return self._opens.resolve(command.session, command.path)

    def add(self, command: OpenRead, admitted: tuple[dict[str, Any], Principal, str]) -> dict[str, Any]:
        """See Series."""
        value, principal, path = admitted
        self._rows[command.session] = self._opens.audit_open(principal, path, value)
        return {"open": self._state.index, **value}

    def flush(self) -> None:
        """See Series."""
        self._state.db.executemany(INSERT_OPEN, self._rows.values())
        self._rows = {}


class _Growth:
    """A tree's quota before the series, and what the series has added to the tree."""

    __slots__ = ("files", "quota", "size_bytes")

    def __init__(self, quota: Quota) -> None:
        self.quota, self.files, self.size_bytes = quota, 0, 0


class NewFiles:
    """A Series of PutFile that create files. `is_followed` returns whether rules or expectations may see uploads."""

    def __init__(self, context: Context, fs: FsDomain, is_followed: Callable[[], bool]) -> None:
        self._state, self._settings, _, self._audit = context
        self._namespace, self._uploads, self._partials = fs.namespace, fs.uploads, fs.partials
        self._is_followed = is_followed
        self._inodes: list[tuple[Any, ...]] = []
        self._names: dict[tuple[int, bytes], tuple[int, bytes, int, int]] = {}
        self._directories: dict[int, tuple[int, int]] = {}
        self._trees: dict[int, _Growth] = {}

    def admit(self, command: PutFile) -> tuple[Principal, Place] | None:
        """See Series."""
        state, namespace, target, size = self._state, self._namespace, command.target, command.manifest.size
        key = parent, name = target.parent, target.name
        if command.goes_on or target.file or key in self._names or (not self._names and self._is_followed()):
            return None
        may_have_rows = state.cache.may_have_rows
        if may_have_rows["policies"] and namespace.gate.policies.over(parent) is not None:
            return None
        principal = writer(state, command.session)
        check_length(command)
        self._uploads.check_content(command.manifest, self._settings.placement)
        check_file(command, principal)
        self._uploads.check_settled(parent, name)
        profile = namespace.profiles.of(principal.user)
        profile.check_size(size)
        if self._uploads.find(parent, name) is not None:
            return None
        place = namespace.place(profile.view, parent, name)
        if not place.rights & WRITE or (may_have_rows["partials"] and self._has_partial(principal, place, key)):
            return None
        if may_have_rows["attempts"] and self._settings.level >= RELEASE_0_5 and self._uploads.attempts.has_any(*key):
            return None
        growth = self._trees.get(place.tree)
        if growth is None:
            growth = self._trees[place.tree] = _Growth(namespace.quota(principal, place.tree))
        growth.quota.check(growth.size_bytes + size, growth.files + 1)
        return principal, place

    def _has_partial(self, principal: Principal, place: Place, key: tuple[int, bytes]) -> bool:
        if not place.label:
            return self._partials.get(principal.uid, *key) is not None
        return bool(self._state.db.execute("SELECT 1 FROM partials WHERE parent = ? AND name = ?", key).fetchone())

    def add(self, command: PutFile, admitted: tuple[Principal, Place]) -> dict[str, Any]:
        """See Series."""
        principal, place = admitted
        target, manifest, record = command.target, command.manifest, self._audit.record
        file, now, columns = self._state.index, self._state.now_s, columns_of(command.attrs)
        session, member, address, uid, user = principal[:5]
        record("open", user=user, path=target.path, target=target.label, member=member, address=address,
               session=session, size=0, outcome="ok, to write")
        record("publish", user=user, path=place.text, target=place.label, member=member, address=address,
               session=session, size=manifest.size, digest=command.digest)
        self._namespace.fresh.created(principal, file, target.name, place.rights)
        blocks = self._namespace.fresh.blocks
        if place.rights != ALL or blocks.may_exist or self._state.cache.may_have_rows["share_links"]:
            blocks.published(principal, Opening(file), (target.parent, target.name), file, manifest.size,
                             is_fresh=place.rights != ALL)
        self._inodes.append((
            file, FILE, columns.get("mode", target.mode & PERMISSION_BITS), place.tree, uid, columns.get("atime", now),
            columns.get("mtime", now), now, manifest.size, manifest.depth, manifest.ids, command.digest, file))
        self._names[target.parent, target.name] = (target.parent, target.name, file, FILE)
        self._directories[target.parent] = (now, target.parent)
        growth = self._trees[place.tree]
        growth.files += 1
        growth.size_bytes += manifest.size
        return {}

    def flush(self) -> None:
        """See Series."""
        if not self._trees:
            return
        db = self._state.db
        db.executemany(INSERT_FILE, self._inodes)
        db.executemany("INSERT INTO dentries VALUES (?,?,?,?)", self._names.values())
        db.executemany("UPDATE inodes SET mtime = ?1, ctime = ?1 WHERE id = ?2", self._directories.values())
        for tree, growth in self._trees.items():
            charge(self._state, tree, files=growth.files, file_bytes=growth.size_bytes)
        self._inodes, self._names, self._directories, self._trees = [], {}, {}, {}
