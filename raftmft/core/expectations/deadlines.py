"""Assigns arrivals to deadlines, and decides each deadline exactly once.

An expectation stores its current period. ExpectationDue decides that period and replaces it, so a repeated command
finds another period and does nothing. A file that arrives after the deadline but before that command stays UNASSIGNED,
and is assigned by its own commit time afterwards. The result therefore does not depend on when the leader checks.

Each file counts for one deadline. If its name has a date, that decides. Otherwise, a file that follows a miss could be
late or could be early for the next deadline:

- Until the next window opens, it is late. Without a window, that holds for half of the time to the next deadline.
- After that, it counts for the next deadline. Files beyond those that this deadline needs are late.
- A sender who always delivers in the first half would now be taken as late forever. After MAX_DOUBTFUL_MISSES
  consecutive misses that this may have caused, the next file therefore counts for the next deadline.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from raftmft.core.command import Handlers
from raftmft.core.expectations.commands import ExpectationDue
from raftmft.core.expectations.misses import Misses
from raftmft.core.expectations.records import (
    MAX_COUNT,
    OPEN,
    Arrival,
    DeadlinePeriod,
    ExpectationProgress,
    Miss,
    StoredExpectation,
    Terms,
)
from raftmft.core.expectations.store import ExpectationStore, Watch
from raftmft.core.fs.blocks import MAX_DELAY_MS
from raftmft.core.paging import paged
from raftmft.core.state import State
from raftmft.text.amounts import duration_text
from raftmft.text.display import clipped, counted

UNASSIGNED = 0
"""In place of an arrival's deadline: it is not known yet."""
EARLY = -1
"""In place of an arrival's deadline: the name has the date of no deadline so far."""
MAX_UNASSIGNED = 2 * MAX_COUNT
MAX_DOUBTFUL_MISSES = 2
MAX_SETTLED = 500
"""The most provisional uploads that one ExpectationsTick counts."""
_COLUMNS = ", ".join(Arrival._fields)
_TOO_FEW = "only {} of {} files "
TOO_FEW_FILES = re.compile(_TOO_FEW.format(r"\d+", r"\d+"))
"""Begins the text of a miss if several files were expected. It is part of the stored format, and cannot be reworded."""


class Deadlines:
    """Counts the arrivals of the expectations that have a schedule, and applies ExpectationDue."""

    def __init__(self, state: State, store: ExpectationStore, misses: Misses) -> None:
        self._state = state
        self._store = store
        self._misses = misses
        self.handlers: Handlers = {ExpectationDue: self._due}

    def passed(self, now_ms: int) -> Iterator[str]:
        """Yields the expectations whose current deadline can be decided, the earliest deadline first."""
        deadline_ms = 0
        while rows := self._store.rows(
            "SELECT deadline_ms FROM expectation_progress WHERE deadline_ms > ? AND "
            "deadline_ms < ? ORDER BY deadline_ms LIMIT 1",
            deadline_ms,
            now_ms,
        ):
            deadline_ms = rows[0][0]
            for (name,) in paged(
                self._store.rows,
                "SELECT name FROM expectation_progress WHERE name > ? AND deadline_ms = ? ORDER BY name",
                deadline_ms,
            ):
                if self._is_decidable(name, deadline_ms, now_ms):
                    yield name

    def last_changes(self) -> Iterator[tuple[str, int]]:
        """Yields each expectation with the time at which it was last set or decided, or 0 if it has no deadline."""
        return paged(
            self._store.rows,
            "SELECT name, (deadline_ms > 0) * max(since_ms, checked_ms) FROM expectations "
            "CROSS JOIN expectation_progress USING (name) WHERE name > ? ORDER BY name",
        )

    def has_ready_uploads(self, now_ms: int) -> bool:
        """Returns whether a provisional upload is waiting for ExpectationsTick."""
        return bool(self._store.rows("SELECT 1 FROM arrivals WHERE ready_ms > 0 AND ready_ms <= ? LIMIT 1", now_ms))

    def counted(self, progress: ExpectationProgress, limit: int) -> list[Arrival]:
        """Returns the newest files that count for the current deadline."""
        return [
            Arrival(*row)
            for row in self._store.rows(
                f"SELECT {_COLUMNS} FROM arrivals WHERE name = ? AND deadline_ms = ? AND deadline_ms > 0 "
                "ORDER BY time_ms DESC LIMIT ?",
                progress.name,
                progress.deadline_ms,
                limit,
            )
        ]

    def _is_decidable(self, name: str, deadline_ms: int, now_ms: int) -> bool:
        """A deadline waits for the provisional uploads that were in time."""
        return now_ms > deadline_ms + MAX_DELAY_MS or (
            now_ms > deadline_ms
            and not self._store.rows(
                "SELECT 1 FROM arrivals WHERE name = ? AND deadline_ms = ? AND time_ms <= ? AND ready_ms > ?",
                name,
                UNASSIGNED,
                deadline_ms,
                now_ms,
            )
        )

    # --- arrivals ------------------------------------------------------------------------------------------------
    def arrive(self, watch: Watch, arrival: Arrival, *, delay_ms: int = 0) -> None:
        """Counts a file that the expectation selects. A provisional upload counts only after `delay_ms`."""
        name = watch.name
        db = self._state.db
        db.execute("DELETE FROM arrivals WHERE name = ? AND file = ? AND +ready_ms > 0", (name, arrival.file))
        if arrival.size < watch.terms.min_bytes:
            self._store.update(name, too_small=f"{arrival.file} has only {counted(arrival.size, 'byte')}")
            return
        self._store.update(name, last_file=arrival.file, last_ms=arrival.time_ms)
        progress = self._store.progress(name)
        # After the clock was set back, a file must not fall into a period that has already been decided.
        arrival = arrival._replace(time_ms=max(arrival.time_ms, progress.checked_ms + 1))
        if not delay_ms and arrival.time_ms <= progress.deadline_ms:
            self._assign(watch.terms, progress, arrival)
        elif self._count(name, UNASSIGNED) < MAX_UNASSIGNED:
            self._insert(name, UNASSIGNED, arrival, delay_ms and self._state.stamp_ms + delay_ms)
        else:
            self._store.update(name, dropped_ms=arrival.time_ms)

    def follow(self, name: str, before: str, after: str) -> None:
        """Updates the location of a counted file, so that another upload to its new name is seen as a repetition."""
        self._state.db.execute("UPDATE arrivals SET file = ? WHERE name = ? AND file = ?", (after, name, before))

    def withdraw(self, inode: int) -> Arrival | None:
        """Deletes and returns the provisional upload of a file, because its sender has continued it."""
        where = "FROM arrivals WHERE inode = ? AND ready_ms > 0"
        row = self._state.db.execute(f"SELECT {_COLUMNS} {where} ORDER BY id", (inode,)).fetchone()
        if row is None:
            return None
        self._state.db.execute(f"DELETE {where}", (inode,))
        return Arrival(*row)

    def release(self, inode: int, ready_ms: int) -> None:
        """Counts the provisional upload of a file at this time, or now if that has passed."""
        if self._state.db.execute(
            "UPDATE arrivals SET ready_ms = ? WHERE inode = ? AND ready_ms > 0",
            (max(ready_ms, self._state.stamp_ms), inode),
        ).rowcount:
            self.settle()

    def settle(self) -> int:
        """Counts up to MAX_SETTLED provisional uploads that were not continued, and returns their number."""
        rows = self._store.rows(
            f"SELECT id, name, {_COLUMNS} FROM arrivals WHERE ready_ms > 0 AND ready_ms <= ? "
            "ORDER BY ready_ms, id LIMIT ?",
            self._state.stamp_ms,
            MAX_SETTLED,
        )
        for number, name, *fields in rows:
            expectation = self._store.get(name)
            progress = self._store.progress(name)
            arrival = Arrival(*fields)
            assert expectation is not None, "arrivals are deleted with their expectation"
            if arrival.time_ms > progress.deadline_ms:
                self._state.db.execute("UPDATE arrivals SET ready_ms = 0 WHERE id = ?", (number,))
            else:
                self._state.db.execute("DELETE FROM arrivals WHERE id = ?", (number,))
                self._assign(expectation.terms, progress, arrival)
        return len(rows)

    def _assign(self, terms: Terms, progress: ExpectationProgress, arrival: Arrival) -> None:
        """Chooses the deadline for a file that arrived no later than the current one."""
        name = progress.name
        earlier = self._store.rows(
            "SELECT deadline_ms, size, digest, time_ms FROM arrivals WHERE name = ? AND file = ? AND +deadline_ms > 0",
            name,
            arrival.file,
        )
        if _is_repeated(progress, arrival, earlier):
            return
        has_current_name = self._store.has_name(arrival.file, progress.names)
        may_be_early = terms.names != progress.names and not terms.window_s
        is_current = has_current_name and (may_be_early or arrival.time_ms > progress.opens_ms)
        counted_for = {deadline_ms for deadline_ms, *_ in earlier}
        if progress.deadline_ms in counted_for:
            return
        may_be_late = arrival.time_ms <= progress.late_until_ms or progress.files >= terms.min_count
        if not has_current_name or (may_be_late and progress.missing_since_ms):
            for miss in self._lacking(name, progress.missing_since_ms if has_current_name else 0, progress.checked_ms):
                if miss.deadline_ms not in counted_for and self._store.has_name(arrival.file, miss.names):
                    self._store.add_to(name, "taken_as_late", is_current)
                    self._count_late(terms, miss, arrival)
                    return
        if is_current and progress.files < MAX_COUNT:
            self._insert(name, progress.deadline_ms, arrival)
            self._store.add_to(name, "files", 1)
        elif not has_current_name and not earlier:
            self._keep_early(name, arrival)

    def _lacking(self, name: str, first_ms: int, last_ms: int) -> list[Miss]:
        return self._misses.select(
            f"name = ? AND state = '{OPEN}' AND deadline_ms BETWEEN ? AND ? AND lacking > 0 "
            "ORDER BY deadline_ms DESC, id",
            name,
            first_ms,
            last_ms,
        )

    def _count_late(self, terms: Terms, miss: Miss, arrival: Arrival) -> None:
        self._insert(miss.name, miss.deadline_ms, arrival)
        if miss.lacking > 1:
            self._state.db.execute("UPDATE misses SET lacking = lacking - 1 WHERE id = ?", (miss.id,))
        else:
            self._misses.resolve(
                miss,
                terms,
                arrival,
                f"{arrival.file} from {arrival.user} arrived {lateness(miss, arrival.time_ms)} late (miss {miss.id})",
            )

    def _keep_early(self, name: str, arrival: Arrival) -> None:
        db = self._state.db
        db.execute("DELETE FROM arrivals WHERE name = ? AND file = ? AND +deadline_ms = ?", (name, arrival.file, EARLY))
        self._insert(name, EARLY, arrival)
        db.execute(
            "DELETE FROM arrivals WHERE id IN (SELECT id FROM arrivals WHERE name = ? AND deadline_ms = ? "
            "ORDER BY time_ms DESC, id DESC LIMIT -1 OFFSET ?)",
            (name, EARLY, MAX_COUNT),
        )

    def _insert(self, name: str, deadline_ms: int, arrival: Arrival, ready_ms: int = 0) -> None:
        self._state.db.execute(
            f"INSERT INTO arrivals (name, deadline_ms, ready_ms, {_COLUMNS}) VALUES (?,?,?,?,?,?,?,?,?)",
            (name, deadline_ms, ready_ms, *arrival),
        )

    def _count(self, name: str, deadline_ms: int) -> int:
        return int(
            self._store.rows("SELECT count(*) FROM arrivals WHERE name = ? AND deadline_ms = ?", name, deadline_ms)[0][
                0
            ]
        )

    # --- deadlines -----------------------------------------------------------------------------------------------
    def _due(self, command: ExpectationDue) -> dict[str, Any]:
        expectation = self._store.get(command.name)
        is_current = (
            expectation is not None
            and expectation.version == command.version
            and 0 < command.passed_ms == self._store.progress(command.name).deadline_ms
        )
        if (
            expectation is None
            or not is_current
            or 0 < command.deadline_ms <= command.passed_ms
            or (not self._is_decidable(command.name, command.passed_ms, self._state.stamp_ms))
        ):
            return {"decided": False}
        following = DeadlinePeriod(command.opens_ms, command.deadline_ms, command.names, command.label)
        self.decide(expectation, following)
        if command.skipped:
            self._misses.add(command.name, expectation.terms, following.opens_ms, command.skipped)
            self._store.update(command.name, late_until_ms=0, missing_since_ms=0)
        self._begin(expectation.terms, command.name, following)
        return {"decided": True}

    def decide(self, expectation: StoredExpectation, following: DeadlinePeriod) -> None:
        """Decides the current deadline, which has passed. The caller must then begin the `following` period."""
        name = expectation.name
        terms = expectation.terms
        self._state.db.execute(
            "UPDATE arrivals SET ready_ms = 0 WHERE name = ? AND deadline_ms = ? AND ready_ms <= ?",
            (name, UNASSIGNED, self._state.stamp_ms),
        )
        self._assign_waiting(terms, name)
        progress = self._store.progress(name)
        deadline_ms = progress.deadline_ms
        if deadline_ms <= max(expectation.since_ms, progress.checked_ms):
            return  # the member that set the expectation was slow, or its clock is behind
        is_missed = progress.files < terms.min_count
        has_gap = following.opens_ms > deadline_ms
        doubtful = progress.doubtful_misses + 1 if is_missed and progress.taken_as_late and not has_gap else 0
        ends_chain = doubtful >= MAX_DOUBTFUL_MISSES
        late_until_ms = following.opens_ms if has_gap else (deadline_ms + following.deadline_ms) // 2
        self._store.update(
            name,
            checked_ms=deadline_ms,
            late_until_ms=0 if ends_chain else late_until_ms,
            missing_since_ms=(progress.missing_since_ms or deadline_ms) if is_missed else 0,
            doubtful_misses=0 if ends_chain else doubtful,
            taken_as_late=0,
            too_small="",
            files=0,
            deadline_ms=0,
        )
        if is_missed and not self._misses.select("name = ? AND deadline_ms = ? AND names != ''", name, deadline_ms):
            self._misses.add(
                name,
                terms,
                deadline_ms,
                _miss_text(terms, progress, ends_chain),
                names=progress.names,
                lacking=terms.min_count - progress.files,
            )
        self._state.db.execute(
            "DELETE FROM arrivals WHERE name = ?1 AND deadline_ms > 0 AND deadline_ms < ?2 AND deadline_ms NOT IN "
            f"(SELECT deadline_ms FROM misses WHERE name = ?1 AND state = '{OPEN}')",
            (name, deadline_ms),
        )

    def restart(self, watch: Watch, period: DeadlinePeriod) -> None:
        """Begins a period after the expectation has changed. The files of its previous period are assigned again."""
        db = self._state.db
        name = watch.name
        if not period.deadline_ms:
            db.execute("DELETE FROM arrivals WHERE name = ?", (name,))
        for number, file, user, size in self._store.rows(
            "SELECT id, file, user, size FROM arrivals WHERE name = ? AND deadline_ms IN (?,?,?)",
            name,
            EARLY,
            UNASSIGNED,
            self._store.progress(name).deadline_ms,
        ):
            if not self._store.selects(watch, file, user) or size < watch.terms.min_bytes:
                db.execute("DELETE FROM arrivals WHERE id = ?", (number,))
        self._begin(watch.terms, name, period)

    def _begin(self, terms: Terms, name: str, period: DeadlinePeriod) -> None:
        db = self._state.db
        undecided_ms = self._store.progress(name).deadline_ms
        db.execute(
            "UPDATE arrivals SET deadline_ms = ? WHERE name = ? AND deadline_ms = ?", (UNASSIGNED, name, undecided_ms)
        )
        self._store.update(name, **period._asdict(), files=0)
        for number, file in self._store.rows(
            "SELECT id, file FROM arrivals WHERE name = ? AND deadline_ms = ?", name, EARLY
        ):
            if self._store.has_name(file, period.names):
                db.execute("UPDATE arrivals SET deadline_ms = ? WHERE id = ?", (UNASSIGNED, number))
        self._assign_waiting(terms, name)

    def _assign_waiting(self, terms: Terms, name: str) -> None:
        for number, *fields in self._store.rows(
            f"SELECT id, {_COLUMNS} FROM arrivals WHERE name = ? AND deadline_ms = ? AND time_ms <= ? AND "
            "ready_ms = 0 ORDER BY time_ms, id",
            name,
            UNASSIGNED,
            self._store.progress(name).deadline_ms,
        ):
            self._state.db.execute("DELETE FROM arrivals WHERE id = ?", (number,))
            self._assign(terms, self._store.progress(name), Arrival(*fields))


def lateness(miss: Miss, time_ms: int) -> str:
    """Returns the time since a miss's deadline: in seconds for the first two minutes, and then in whole minutes."""
    seconds = max(1, (time_ms - miss.deadline_ms) // 1000)
    return duration_text(seconds if seconds < 120 else seconds // 60 * 60)


def _is_repeated(progress: ExpectationProgress, arrival: Arrival, earlier: list[tuple[int, int, str, int]]) -> bool:
    """Returns whether a file repeats a recent arrival at its location, or fills one that was empty.

    A sender may deliver the same content for each deadline, so "recent" is half of the time between two deadlines.
    """
    recent_ms = (progress.deadline_ms - progress.checked_ms) // 2 if progress.checked_ms else 0
    return any(
        abs(arrival.time_ms - time_ms) < recent_ms and (not size or (size, digest) == arrival[2:4])
        for _, size, digest, time_ms in earlier
    )


def _miss_text(terms: Terms, progress: ExpectationProgress, ends_chain: bool) -> str:
    what = (
        clipped(progress.names, 200)
        + (terms.user and f" from {terms.user}")
        + (terms.where and f" in {clipped(terms.where, 200)}")
    )
    parts = [
        f"{what} did not arrive by {progress.label}"
        if terms.min_count == 1
        else f"{_TOO_FEW.format(progress.files, terms.min_count)}{what} arrived by {progress.label}"
    ]
    if progress.too_small:
        parts.append(progress.too_small)
    if progress.taken_as_late:
        parts.append(f"{counted(progress.taken_as_late, 'file')} counted as late for an earlier deadline")
    if ends_chain:
        parts.append("the sender may be early rather than late, so the next file counts for the next deadline")
    if progress.dropped_ms > progress.opens_ms:
        parts.append("some files were not counted, because too many arrived while deadlines were not being checked")
    return "; ".join(parts)
