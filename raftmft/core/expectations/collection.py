"""Tracks the files that must be collected, which means completely downloaded by someone other than their uploader.

From feature level 15, a file in a partner's own directory must be collected by that partner (rules/recipients.py).

A file is followed through renames and moves. Overwriting it does not restart its period, or a file that is replaced
every hour could never be overdue. Only its uploader or an administrator can withdraw it: if anyone or anything else
deletes it, it has still not been collected.
"""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_6
from raftmft.core.expectations.deadlines import lateness
from raftmft.core.expectations.misses import Misses
from raftmft.core.expectations.records import Arrival
from raftmft.core.expectations.store import ExpectationStore, Watch
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.rules.recipients import awaited_partner
from raftmft.core.state import State
from raftmft.text.amounts import duration_text

MAX_UNCOLLECTED = 10_000
"""The most files that one expectation tracks before they are overdue."""
MAX_REPORTED = 100
"""The most overdue files that one ExpectationsTick reports."""


class Collection:
    """The uncollected files of all expectations that have `collect_s`."""

    def __init__(self, state: State, store: ExpectationStore, misses: Misses, profiles: Profiles) -> None:
        self._state = state
        self._store = store
        self._misses = misses
        self._profiles = profiles

    def has_overdue(self, now_ms: int) -> bool:
        """Returns whether an overdue file is waiting for ExpectationsTick."""
        return bool(self._store.rows("SELECT 1 FROM uncollected WHERE miss = 0 AND due_ms < ? LIMIT 1", now_ms))

    def waiting(self, name: str, limit: int) -> list[tuple[str, int, int]]:
        """Returns (location, size, due time) of the files that are not overdue yet, the most urgent first."""
        return self._store.rows(
            "SELECT file, size, due_ms FROM uncollected WHERE name = ? AND miss = 0 ORDER BY due_ms LIMIT ?",
            name,
            limit,
        )

    # --- apply ---------------------------------------------------------------------------------------------------
    def arrive(self, watch: Watch, arrival: Arrival, *, is_delivered: bool) -> None:
        """Starts the period of a file that the expectation selects. `is_delivered` means that a rule put it there."""
        db = self._state.db
        name = watch.name
        content = ("" if is_delivered else arrival.user, arrival.size, arrival.digest, arrival.inode)
        if db.execute(
            "UPDATE uncollected SET uploader = ?, size = ?, digest = ?, inode = ? WHERE file = ? AND +name = ?",
            (*content, arrival.file, name),
        ).rowcount:
            self._note_sender(name, arrival)
            return
        if arrival.size < watch.terms.min_bytes:
            return
        self._store.update(name, last_file=arrival.file, last_ms=arrival.time_ms)
        if self._store.progress(name).files >= MAX_UNCOLLECTED:
            self._store.update(name, dropped_ms=arrival.time_ms)
            return
        db.execute(
            "INSERT INTO uncollected (uploader, size, digest, inode, name, file, due_ms, miss) VALUES "
            "(?,?,?,?,?,?,?,0)",
            (*content, name, arrival.file, arrival.time_ms + 1000 * watch.terms.collect_s),
        )
        self._note_sender(name, arrival)
        self._store.add_to(name, "files", 1)

    def file_moved(self, inode: int, after: str) -> None:
        """Updates the location of a file."""
        self._state.db.execute("UPDATE uncollected SET file = ? WHERE inode = ?", (after, inode))

    def directory_moved(self, before: str, after: str) -> None:
        """Updates the locations of up to MAX_UNCOLLECTED files below a directory. "0" is the character after "/"."""
        self._state.db.execute(
            "UPDATE uncollected SET file = ?2 || substr(file, length(?1) + 1) WHERE id IN (SELECT id FROM uncollected "
            "WHERE file > ?1 || '/' AND file < ?1 || '0' ORDER BY file, id LIMIT ?3)",
            (before, after, MAX_UNCOLLECTED),
        )

    def downloaded(self, download: Arrival, *, by_visitor: bool) -> None:
        """Handles a complete download. Its inode is 0 if the file was deleted or overwritten before the download was
        reported, which is usual for a client that deletes what it has fetched.
        """
        where, values = (
            ("inode = ?", [download.inode])
            if download.inode
            else ("file = ? AND digest = ?", [download.file, download.digest])
        )
        knows_recipients = self._profiles.catalog.level >= RELEASE_0_6
        for number, name, due_ms, missed, uploader, sender in self._store.rows(
            f"SELECT id, name, due_ms, miss, uploader, {'sender' if knows_recipients else 0} FROM uncollected "
            f"WHERE {where} AND uploader != ? ORDER BY id",
            *values,
            download.user,
        ):
            if knows_recipients and awaited_partner(
                self._profiles, download.file, download.user, uploader, sender, by_visitor=by_visitor
            ):
                continue
            if not missed and download.time_ms <= due_ms:
                self._drop(number, name)
                continue
            (miss,) = self._misses.select("id = ?", missed or self._report(number))
            expectation = self._store.get(name)
            assert expectation is not None, "uncollected files are deleted with their expectation"
            self._misses.resolve(
                miss,
                expectation.terms,
                download,
                f"{download.user} collected {download.file} {lateness(miss, download.time_ms)} late (miss {miss.id})",
            )

    def deleted(self, location: str, user: str) -> None:
        """Stops tracking a file that its uploader has deleted in time."""
        for number, name in self._store.rows(
            "SELECT id, name FROM uncollected WHERE file = ? AND uploader = ? AND +miss = 0 AND +due_ms >= ?",
            location,
            user,
            self._state.stamp_ms,
        ):
            self._drop(number, name)

    def recalled(self, location: str) -> None:
        """Stops tracking a file that an administrator has removed or moved. A miss that was reported stays open."""
        for number, name in self._store.rows("SELECT id, name FROM uncollected WHERE file = ? AND +miss = 0", location):
            self._drop(number, name)

    def report_overdue(self) -> int:
        """Reports up to MAX_REPORTED overdue files, and returns their number."""
        rows = self._store.rows(
            "SELECT id FROM uncollected WHERE miss = 0 AND due_ms < ? ORDER BY due_ms, id LIMIT ?",
            self._state.stamp_ms,
            MAX_REPORTED,
        )
        for (number,) in rows:
            self._report(number)
        return len(rows)

    def restart(self, watch: Watch, before_s: int) -> None:
        """Adjusts the waiting files after the expectation has changed. `before_s` is its previous `collect_s`."""
        db = self._state.db
        name = watch.name
        terms = watch.terms
        if not terms.collect_s or not terms.enabled:
            db.execute("DELETE FROM uncollected WHERE name = ? AND miss = 0", (name,))
        elif terms.collect_s != before_s:
            db.execute(
                "UPDATE uncollected SET due_ms = max(due_ms + ?, ?) WHERE name = ? AND miss = 0",
                (1000 * (terms.collect_s - before_s), self._state.stamp_ms, name),
            )
        if terms.collect_s:
            ((waiting,),) = self._store.rows("SELECT count(*) FROM uncollected WHERE name = ? AND miss = 0", name)
            self._store.update(name, files=waiting)

    def _note_sender(self, name: str, arrival: Arrival) -> None:
        if self._profiles.catalog.level >= RELEASE_0_6:
            self._state.db.execute(
                "UPDATE uncollected SET sender = coalesce((SELECT uid FROM users WHERE name = ?), 0) "
                "WHERE file = ? AND +name = ?",
                (arrival.user, arrival.file, name),
            )

    def _drop(self, number: int, name: str) -> None:
        self._state.db.execute("DELETE FROM uncollected WHERE id = ?", (number,))
        self._store.add_to(name, "files", -1)

    def _report(self, number: int) -> int:
        ((name, due_ms, *fields),) = self._store.rows(
            "SELECT name, due_ms, file, uploader, size, digest, inode, 0 FROM uncollected WHERE id = ?", number
        )
        expectation = self._store.get(name)
        file = Arrival(*fields)
        assert expectation is not None, "uncollected files are deleted with their expectation"
        exists = self._store.rows("SELECT 1 FROM inodes WHERE id = ? AND version > 0", file.inode)
        text = (
            f"{file.file}{file.user and f' from {file.user}'} was not collected within "
            f"{duration_text(expectation.terms.collect_s)}{'' if exists else ', and has been deleted'}"
        )
        miss = self._misses.add(name, expectation.terms, due_ms, text, file=file)
        self._state.db.execute("UPDATE uncollected SET miss = ? WHERE id = ?", (miss, number))
        self._store.add_to(name, "files", -1)
        return miss
