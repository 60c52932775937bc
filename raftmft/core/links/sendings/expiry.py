"""Deletes sendings and drafts, in bounded steps that the leader proposes (features/share_links/expiry.py).

A sending is examined at its `delete_ms`. Once its deletion is decided, `deleting` has the reason, and it can no longer
be changed or sent. `delete_ms` is then 0, or the time of the next attempt while retention protects the files.

Received files are deleted only at their owner's request. Triggers (links/tables.py) make a request due when its link
ends or it loses a file after that, and a protected sending when a hold is released.
"""

from __future__ import annotations

import json
from typing import Any, NamedTuple

from raftmft.core.audit.kinds import SENDING_REMOVED
from raftmft.core.command import RELEASE_0_5, Handlers, Path
from raftmft.core.fs.namespace import DIRECTORY
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.fields import REQUEST
from raftmft.core.identity.access.permissions import reader
from raftmft.core.identity.access.private_storage import sending_path
from raftmft.core.inspection.verdicts import Inspection
from raftmft.core.links.commands import ShareLinkRevoke
from raftmft.core.links.drafts import DRAFT_LIFETIME_MS, Drafts
from raftmft.core.links.records import ShareLinkRecords
from raftmft.core.links.registry import ShareLinkRegistry
from raftmft.core.links.sendings.clock import TICK_MS, DeletionClock
from raftmft.core.links.sendings.commands import SendingDelete, SendingsExpire
from raftmft.core.links.tables import NEVER_MS
from raftmft.core.names import path_text
from raftmft.core.outcome import Code
from raftmft.core.retention.enforcement.gate import HELD, Protected
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context

ENTRIES_AT_ONCE = 100
MAX_DEPTH = 256
"""Renames can nest directories without limit, so deeper ones are first moved to the top of their sending."""
BUSY_RETRY_MS = 600_000
WRITE_ONCE_RETRY_MS = 3_600_000
EXPIRED = "expired"

# The values of `deleting`, which are also the outcomes in the audit records of the files.
ABANDONED = f"{SENDING_REMOVED} abandoned draft"
BY_OWNER = f"{SENDING_REMOVED} sending by its owner"

_CLOCK = "sendings_clock"


class _Sending(NamedTuple):
    id: int
    uid: int
    kind: str
    inode: int
    link: int
    delete_ms: int
    deleting: str


class SendingExpiry:
    """Applies SendingsExpire and SendingDelete."""

    def __init__(
        self,
        context: Context,
        fs: FsDomain,
        inspection: Inspection,
        records: ShareLinkRecords,
        registry: ShareLinkRegistry,
        drafts: Drafts,
    ) -> None:
        self._state, self._settings, _, self._audit = context
        self._fs = fs
        self._namespace = fs.namespace
        self._inspection = inspection
        self._records = records
        self._registry = registry
        self._drafts = drafts
        self._rows = fs.namespace.profiles.catalog.rows
        self.handlers: Handlers = {SendingsExpire: self._expire, SendingDelete: self._delete_for_owner}

    def has_work(self, now_ms: int) -> bool:
        """Returns whether a sending is due, or the clock has to be started or advanced."""
        if self._settings.level < RELEASE_0_5:
            return False
        if not (clock := self._clock()).stamp_ms:
            return self._first_due(NEVER_MS - 1) is not None
        return abs(now_ms - clock.stamp_ms) >= TICK_MS or self._first_due(self._limit_ms(clock.at(now_ms))) is not None

    def content_of(self, link: int) -> tuple[str, int]:
        """Returns whether a private link's files are "stored", "held" or "deleted", and when they expire, or 0."""
        if (row := self._one("link = ?", link)) is None:
            return "deleted", 0
        if row.deleting:
            return "held" if row.delete_ms else "deleted", 0
        return "stored", 0 if row.kind == REQUEST else row.delete_ms

    def _clock(self) -> DeletionClock:
        return DeletionClock(*json.loads(self._settings.get(_CLOCK, "[]")))

    def _limit_ms(self, clock: DeletionClock) -> int:
        """A paused cluster only finishes the deletions that have begun."""
        return 0 if self._settings.is_paused else clock.time_ms

    def _first_due(self, time_ms: int) -> _Sending | None:
        return self._one("delete_ms <= ? ORDER BY delete_ms, id", time_ms)

    def _one(self, condition: str, *values: int) -> _Sending | None:
        rows = self._rows(f"SELECT {', '.join(_Sending._fields)} FROM sendings WHERE {condition} LIMIT 1", *values)
        return _Sending(*rows[0]) if rows else None

    # --- apply ---------------------------------------------------------------------------------------------------
    def _expire(self, command: SendingsExpire) -> dict[str, Any]:
        clock = self._clock().at(self._state.stamp_ms)
        if (row := self._first_due(self._limit_ms(clock))) is not None:
            if not row.deleting and (until_ms := self._kept_until_ms(row, clock.time_ms)) > clock.time_ms:
                self._rows("UPDATE sendings SET delete_ms = ? WHERE id = ?", until_ms, row.id)
            else:
                self._registry.sweep()  # on an idle cluster, no later entry would end the link
                self._step(row, EXPIRED if row.link else ABANDONED)
        self._settings.put(_CLOCK, json.dumps(clock if self._first_due(NEVER_MS - 1) else []))
        return {}

    def _kept_until_ms(self, row: _Sending, now_ms: int) -> int:
        if (link := self._records.get(row.link)) is not None and link.expires_ms > now_ms:
            return link.expires_ms
        if not row.link:
            changed_ms, is_busy = self._drafts.activity(row.inode)
            return now_ms + BUSY_RETRY_MS if is_busy else changed_ms + DRAFT_LIFETIME_MS
        if row.kind != REQUEST:
            return 0
        if self._first_entry(row.inode):
            return NEVER_MS
        return now_ms + BUSY_RETRY_MS if self._inspection.pending.at(row.inode) else 0

    def _delete_for_owner(self, command: SendingDelete) -> dict[str, Any]:
        owner = reader(self._state, command.session)
        value = {}
        if not command.link:
            self._drafts.unsent(owner.uid, command.draft)
        row = self._one(f"{'link' if command.link else 'id'} = ? AND uid = ?", command.link or command.draft, owner.uid)
        if row is None:
            raise Refuse(
                Code.NOT_FOUND,
                f"you have no link {command.link} with files of its own; they may already have been deleted",
            )
        if row.kind == REQUEST and owner.read_only:
            raise Refuse(Code.PERMISSION, "a read-only account cannot delete received files; ask an administrator")
        if self._records.get(row.link) is not None:
            value = self._registry.handlers[ShareLinkRevoke](ShareLinkRevoke(row.link, command.session))
        self._record(
            row,
            "deletion requested by its owner",
            user=owner.user,
            member=owner.member,
            address=owner.address,
            session=owner.session,
        )
        self._step(row, BY_OWNER)
        return value

    def _step(self, row: _Sending, reason: str) -> None:
        was_deferred = row.deleting and row.delete_ms
        next_ms = 0
        row = row._replace(deleting=row.deleting or reason)
        try:
            if self._remove_some(row):
                self._rows("DELETE FROM sendings WHERE id = ?", row.id)
                self._record(row, "storage deleted")
        except Protected as refusal:
            is_hold = str(refusal) == HELD
            next_ms = NEVER_MS if is_hold else self._state.stamp_ms + WRITE_ONCE_RETRY_MS
            if not was_deferred:
                self._record(row, f"deletion deferred by {'a legal hold' if is_hold else 'the write-once period'}")
        self._rows("UPDATE sendings SET deleting = ?, delete_ms = ? WHERE id = ?", row.deleting, next_ms, row.id)

    def _remove_some(self, row: _Sending) -> bool:
        """Removes up to ENTRIES_AT_ONCE entries and uploads. Returns whether that was all. Raises Protected."""
        namespace = self._namespace
        left = ENTRIES_AT_ONCE
        if (top := namespace.where(row.inode, 0, b"")) is None:  # the owner is being removed
            return True
        namespace.gate.check_directory(row.inode, only_holds=True)
        stack = [(*top, row.inode)]
        while stack and left:
            parent, name, directory = stack[-1]
            entry = self._first_entry(directory)
            if entry and entry[2] == DIRECTORY and len(stack) < MAX_DEPTH:
                stack.append((directory, entry[0], entry[1]))
                continue
            left -= 1
            if entry and entry[2] == DIRECTORY:
                self._fs.tree_removal.move_up(row.inode, directory, entry[0], entry[1])
            elif entry:
                self._remove_file(row, directory, entry[1], (*(one[1] for one in stack[1:]), entry[0]))
            elif not self._drop_an_upload(row, directory):
                namespace.drop_name(parent, name)
                self._rows("DELETE FROM inodes WHERE id = ?", directory)
                namespace.releases += 1
                stack.pop()
        return not stack

    def _first_entry(self, directory: int) -> tuple[bytes, int, int] | None:
        rows = self._rows("SELECT name, inode, kind FROM dentries WHERE parent = ? ORDER BY name LIMIT 1", directory)
        return rows[0] if rows else None

    def _remove_file(self, row: _Sending, directory: int, file: int, path: Path) -> None:
        for (upload,) in self._rows("SELECT id FROM uploads WHERE file = +? AND file > 0 ORDER BY id", file):
            self._fs.uploads.abandon(upload)
        ((digest,),) = self._rows("SELECT digest FROM inodes WHERE id = ?", file)
        skips_trash = row.kind != REQUEST and not self._namespace.gate.policies.is_level_16
        size = self._namespace.unlink(directory, path[-1], file, is_saved=skips_trash)
        self._audit.record("retention", path=self._location(row, path), size=size, digest=digest, outcome=row.deleting)

    def _drop_an_upload(self, row: _Sending, directory: int) -> bool:
        """Returns False if the directory has none left. A trigger deletes its resumable uploads with it."""
        if (pending := self._inspection.pending.at(directory)) is not None:
            self._inspection.withdraw(pending.id)
        elif live := self._rows(
            "SELECT id FROM uploads WHERE file = 0 AND parent = ? ORDER BY name, id LIMIT 1", directory
        ):
            self._fs.uploads.abandon(live[0][0])
        elif partial := self._rows(
            "SELECT name FROM partials WHERE uid = ? AND parent = ? ORDER BY name LIMIT 1", row.uid, directory
        ):
            self._fs.partials.drop(row.uid, directory, partial[0][0])
        else:
            return False
        return True

    def _record(self, row: _Sending, what: str, **who: Any) -> None:
        subject = f"link {row.link}" if row.link else f"draft {row.id}"
        self._audit.record("retention", path=self._location(row), outcome=f"{subject}: {what}", **who)

    def _location(self, row: _Sending, path: Path = ()) -> str:
        return self._namespace.gate.policies.path_of(row.uid) + path_text((*sending_path(row.id), *path))
