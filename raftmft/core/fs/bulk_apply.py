"""Applies a *series* of consecutive uploads or downloads with a few statements for the whole series.

Every member applies every entry, so the cost of PutFile and OpenRead limits what more hosts can gain. In the common
case, they only add rows. A series makes all checks before it changes anything, so it needs no savepoint, and it writes
its rows together. It leaves every other case to the command's handler, including all refusals.

Both ways must give the same state and outcomes, because members divide the log into different batches and earlier
releases have only the handlers. tests/core/machine/test_bulk_apply.py compares them.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from raftmft.core.audit.kinds import TO_WRITE
from raftmft.core.fs import origins
from raftmft.core.fs.admission import Batch, Space, Version, VersionSource
from raftmft.core.fs.blocks import Opening
from raftmft.core.fs.commands import OpenRead, PutFile
from raftmft.core.fs.inline_uploads import check_length
from raftmft.core.fs.namespace import EntryLocation
from raftmft.core.fs.opens import INSERT_OPEN, Opens
from raftmft.core.fs.publish import check_file, version_of
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.permissions import Principal, writer
from raftmft.core.identity.access.rights import ALL
from raftmft.core.levels import RELEASE_0_5
from raftmft.core.state import State
from raftmft.core.values import OpenValue, PublishValue, VersionValue
from raftmft.core.wiring import Context


class Series(Protocol):
    """Applies commands of one type. Nothing else may use their tables between `admit` and `flush`."""

    def admit(self, command: Any) -> Any:
        """Checks a command, and returns what `add` needs. Returns None or raises Refuse if it needs its handler."""

    def add(self, command: Any, admitted: Any) -> Any:
        """Applies the command that was just admitted, and returns the value of its outcome.

        If it raises, it must have changed nothing but the audit records, which the caller discards.
        """

    def flush(self) -> None:
        """Writes the rows, and ends the series. Call it outside a savepoint."""


class NewOpens:
    """A Series of OpenRead by different sessions."""

    def __init__(self, state: State, opens: Opens) -> None:
        self._state = state
        self._opens = opens
        self._rows: dict[int, tuple[Any, ...]] = {}

    def admit(self, command: OpenRead) -> tuple[VersionValue, Principal, str] | None:
        """See Series."""
        if command.session in self._rows:
            self.flush()  # so that the session's opens are counted
        self._opens.check_count(command.session)
        return self._opens.resolve(command.session, command.path)

    def add(self, command: OpenRead, admitted: tuple[VersionValue, Principal, str]) -> OpenValue:
        """See Series."""
        value, principal, path = admitted
        self._rows[command.session] = self._opens.audit_open(principal, path, value)
        return {"open": self._state.index, **value}

    def flush(self) -> None:
        """See Series."""
        self._state.db.executemany(INSERT_OPEN, self._rows.values())
        self._rows = {}


class NewFiles:
    """A Series of PutFile that create files. `is_followed` returns whether rules or expectations may see uploads."""

    def __init__(self, context: Context, fs: FsDomain, is_followed: Callable[[], bool]) -> None:
        self._state, self._settings, _, self._audit = context
        self._namespace = fs.namespace
        self._uploads = fs.uploads
        self._partials = fs.partials
        self._is_followed = is_followed
        self._batch = Batch(self._state, fs.namespace)
        self._directories: dict[int, tuple[int, int]] = {}
        """The time in milliseconds and the ID of each directory that has got a file."""

    def admit(self, command: PutFile) -> tuple[Principal, EntryLocation, Version, Space] | None:
        """See Series."""
        state = self._state
        namespace = self._namespace
        target = command.target
        names = self._batch.names
        key = parent, name = target.parent, target.name
        if command.goes_on or target.file or key in names or (not names and self._is_followed()):
            return None
        may_have_rows = state.cache.may_have_rows
        principal = writer(state, command.session)
        check_length(command)
        self._uploads.check_content(command.manifest, self._settings.placement)
        check_file(command, principal)
        self._uploads.check_settled(parent, name)
        if self._uploads.find(parent, name) is not None:
            return None
        place = namespace.place(principal.user, parent, name)
        if not place.rights or (may_have_rows["partials"] and self._has_partial(principal, place, key)):
            return None
        if may_have_rows["attempts"] and self._settings.level >= RELEASE_0_5 and self._uploads.attempts.has_any(*key):
            return None
        version = version_of(
            command, principal, VersionSource(origins.UPLOAD, principal.user, state.index), place, target
        )
        space = self._batch.admit(version, partial(namespace.quota, principal))
        return (principal, place, version, space) if space else None

    def _has_partial(self, principal: Principal, place: EntryLocation, key: tuple[int, bytes]) -> bool:
        if not place.label:
            return self._partials.get(principal.uid, *key) is not None
        return bool(self._state.db.execute("SELECT 1 FROM partials WHERE parent = ? AND name = ?", key).fetchone())

    def add(self, command: PutFile, admitted: tuple[Principal, EntryLocation, Version, Space]) -> PublishValue:
        """See Series."""
        principal, place, version, space = admitted
        target = command.target
        manifest = command.manifest
        record = self._audit.record
        file = self._state.index
        session, member, address, _, user = principal[:5]
        record(
            "open",
            user=user,
            path=target.path,
            target=target.label,
            member=member,
            address=address,
            session=session,
            size=0,
            outcome=TO_WRITE,
        )
        record(
            "publish",
            user=user,
            path=place.text,
            target=place.label,
            member=member,
            address=address,
            session=session,
            size=manifest.size,
            digest=command.digest,
        )
        self._namespace.fresh.created(principal, file, target.name, place.rights)
        blocks = self._namespace.fresh.blocks
        if place.rights != ALL or blocks.may_exist or self._state.cache.may_have_rows["share_links"]:
            blocks.published(
                principal,
                Opening(file),
                (target.parent, target.name),
                file,
                manifest.size,
                is_fresh=place.rights != ALL,
            )
        self._batch.add(target.parent, version, space)
        self._directories[target.parent] = (self._state.now_ms, target.parent)
        return {}

    def flush(self) -> None:
        """See Series."""
        if self._directories:
            self._batch.flush()
            self._state.db.executemany(
                "UPDATE inodes SET mtime = ?1 / 1000, ctime = ?1 / 1000 WHERE id = ?2", self._directories.values()
            )
            self._directories = {}
