"""The event queue. Each matching rule gets one event, in the same log entry as the operation that causes it.

One member *owns* an event. It runs the actions in order, and commits the result of each attempt. Each such commit ends
a *turn*, and a report for an earlier turn is rejected. An action can therefore run twice, but is never counted twice.

From feature level 6, the events of a session are ordered (order.py). A step that writes a file also has a *result*,
which later steps can work on instead of the event's own file.
"""

from __future__ import annotations

import json
import re
import sqlite3
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.audit.kinds import WITHDRAWN
from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import EVENT_ORDER, RELEASE_0_6, RELEASE_0_7, Handlers
from raftmft.core.members.registry import Members
from raftmft.core.option_store import Options
from raftmft.core.options import LINK_MAIL_KEY, QUEUE_KEY
from raftmft.core.outcome import Code
from raftmft.core.row_cache import MAX_LARGE_ROWS
from raftmft.core.rules import detached, retries
from raftmft.core.rules.commands import EventFilesSweep, EventProgress, EventRetry, EventsTake
from raftmft.core.rules.destinations.store import DestinationStore
from raftmft.core.rules.event import HELD, UNKNOWN
from raftmft.core.rules.event import Event as Event
from raftmft.core.rules.file_lists import ALL_LISTS, BATCH, NO_LIST, FileLists, comparable_lines
from raftmft.core.rules.markers import SOURCE, markers_last, role_of
from raftmft.core.rules.order import EventOrder
from raftmft.core.rules.registry import Facts, RuleRegistry, StoredRule
from raftmft.core.rules.state_records import StateRecords
from raftmft.core.rules.store import BUILT_IN, MAIL, MAIL_RULE, counter_of, is_batched, kind_of
from raftmft.core.rules.tables import AWAITING
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.text.display import clipped, counted

WAITING, FAILED, DONE = STATES = ("waiting", "failed", "done")
DROPPED = "dropped"
MAX_DELAY_MS = 900_000
MAX_REQUESTED_DELAY_MS = 86_400_000
"""The longest retry delay that a receiver can request."""
MAX_PROGRESS_CHARS = 16_384
MAX_DONE = 10_000
AT_ONCE = 2000
MAX_RETRIED = 250
"""The number of events that one entry should retry or drop."""
KEEP_FAILED_MS = 7 * 86_400_000
"""Failed events of built-in rules are deleted after this time."""
EXPIRE_AT_ONCE = 100
"""How many of them are deleted in one step."""
TOLD_EVERY_MS = 60_000
INCOMPLETE = (
    "the upload is incomplete, because a later block or the final rename has failed or is missing; the sender "
    "must resume the upload, or overwrite the file from its beginning"
)
LEVEL_15_INCOMPLETE = (
    "the file is incomplete, because a later block of its FTP upload has failed or is missing; the sender "
    "must resume or repeat the upload"
)
"""Both are part of the stored format, and cannot be reworded."""
HELD_SEQUENCE = 1 << 62
"""A held event goes to the end of its queue, because a file can stay open for as long as its session lasts."""
HELD_MS = 365 * 86_400_000
"""The delay of an event while the next block of its file arrives. The end of that block always ends it."""
_UNKNOWN_OUTCOME = re.compile("the outcome is unknown[;:]")
"""How an action reports that it may have delivered its file, and cannot find that out."""
_encode = json.JSONEncoder(sort_keys=True).encode


class Events:
    """Stores the events and applies their commands.

    `stirred` collects the (member, rule) pairs that may have new work. The rule is "" for a new event that is blocked.
    The node reads and clears the set. `on_retry` is called for each event of an EventRetry before it is changed, with
    the state that a retry gives it. `on_built_in` is called after each turn of an event of a built-in rule, with its
    new state or DROPPED, and its error.
    """

    def __init__(
        self,
        state: State,
        settings: ClusterSettings,
        options: Options,
        members: Members,
        registry: RuleRegistry,
        audit: AuditWriter,
    ) -> None:
        self._state = state
        self._settings = settings
        self._options = options
        self._members = members
        self._registry = registry
        self._audit = audit
        self.stirred: set[tuple[str, str]] = set()
        self.growth = Counter[str]()
        """For each rule, the events of new files less the deleted events, since queue_limit.py has cleared this."""
        self.on_retry: Callable[[Event, EventRetry, str], None] = lambda event, command, state: None
        self.on_built_in: dict[str, Callable[[Event, str, str], None]] = {}
        self.order = EventOrder(state, settings, registry, self.get, self.stirred)
        self.order.markers.retry = self.retry
        self.on_failed: Callable[[Event, str], None] = lambda event, error: None
        self.before_retry: Callable[[Event, EventRetry], None] = lambda event, command: None
        self.collect: Callable[[StoredRule, Sequence[tuple[Facts, int]], int], None] = lambda *_: None
        self.on_delay: Callable[[int, int, int | None], None] = lambda file, version, due_ms: None
        self.on_end: Callable[[Event, bool], None] = lambda event, is_done: None
        self.on_state: Callable[[Event, str], None] = lambda event, state: None
        """These four hooks serve batches/."""
        self.screen: Callable[[StoredRule, Facts, int], Facts | None] = lambda rule, facts, file: facts
        self.on_queued: Callable[[int], None] = lambda number: None
        self.replace_retry: Callable[[Event], bool] = lambda event: False
        self.on_version: Callable[[Event, int], None] = lambda event, version: None
        """These four serve corrections/, from feature level 16."""
        self.destinations = DestinationStore(state, settings, registry.spec_of, self._link_actions)
        self.files = FileLists(state, settings, registry)
        self.states = StateRecords(settings, registry, audit)
        self.handlers: Handlers = {
            EventFilesSweep: self.files.sweep,
            EventsTake: self.take,
            EventRetry: self.retry,
            EventProgress: self.save_progress,
        }

    @property
    def _is_ordered(self) -> bool:
        return self._settings.level >= EVENT_ORDER

    @property
    def follow_rules(self) -> bool:
        """Whether events follow the changes of their rules (following.py), and can be held (holds.py)."""
        return self._settings.level >= RELEASE_0_7

    def _link_actions(self) -> list[Any]:
        rule = self._registry.all.get(self._options.get(LINK_MAIL_KEY))
        return [one for one in rule.spec["actions"] if kind_of(one) == "mail"] if rule else []

    def get(self, number: int) -> Event | None:
        """Returns an event, or None if it does not exist or has been deleted. Callers must not change its facts."""
        cache = self._state.cache
        event: Event | None = cache.events.get(number)
        if event is None and self._registry.may_have_events:
            for event in _select(self._state.db, "id = ?", number):
                cache.keep(cache.events, number, event, MAX_LARGE_ROWS)
        return event

    def page(
        self, *, state: str | None = None, rule: str | None = None, before: int = 1 << 62, limit: int = 100
    ) -> list[Event]:
        """Returns up to `limit` events with IDs below `before`, newest first."""
        return page_of(self._state.db, state, rule, before, limit) if self._registry.may_have_events else []

    def due(self, member: str, rule: str, now_ms: int, limit: int, destination: str | None = None) -> list[int]:
        """Returns the IDs of up to `limit` events that the member should run now for this rule and destination.

        An event whose due time is further ahead than any delay allows was postponed before the clock was set back, so
        it is also due.
        """
        ready = "events WHERE"
        late = f"due_ms > ?3 + {2 * MAX_DELAY_MS}"
        if self._is_ordered:
            ready = "events INDEXED BY events_ready WHERE blocked = 0 AND"
            late = f"{late} AND {late} + delay_ms"
        if self.destinations.exist:
            ready = ready.replace("events_ready", "events_queued")
        ready += " ?5 IS NULL AND" if destination is None else " destination = ?5 AND"
        select = f"SELECT id FROM {ready} state = 'waiting' AND member = ?1 AND rule = ?2 AND"
        return [
            number
            for (number,) in self._state.db.execute(
                f"{select} due_ms <= ?3 UNION ALL {select} {late} LIMIT +?4", (member, rule, now_ms, limit, destination)
            )
        ]

    def blocker(self, event: Event) -> str:
        """Describes what a blocked event is waiting for. Returns "" if the event is not blocked."""
        if event.state == WAITING and event.is_provisional and event.delay_ms == HELD_MS:
            return "the rest of the upload"
        if event.blocked == AWAITING:
            return f"{event.wait.text}, until {iso(event.due_ms)}" + (event.error and f"; {event.error}")
        return self.order.blocker(event) if event.blocked and event.state == WAITING else ""

    def failed_before(self, event: Event) -> int:
        """For the event of a marker file, returns the ID of a failed event of its data. Otherwise returns 0."""
        return self.order.failed_before(event)

    def with_result(self, event: Event, step: int) -> Event | None:
        """Returns the event with the result of a step (counted from 1) as its file, or None if that step has none.

        Step 0 is the event's own file. If the step has a list, the file is the one that the current turn works on.
        """
        if (listed := self.files.current(event, step)) or not step:
            return listed or event
        row = self._state.db.execute(
            "SELECT facts, file, file_version, size, depth, ids FROM event_results WHERE event = ? AND step = ?",
            (event.id, step),
        ).fetchone()
        return (
            None
            if row is None
            else event._replace(
                facts=json.loads(row[0]), file=row[1], file_version=row[2], size=row[3], depth=row[4], ids=row[5]
            )
        )

    def after_retry(self, event: Event, rule: StoredRule) -> Event:
        """Returns the event with the version, step and records that a retry under this rule gives it."""
        old = self._registry.spec_of(event.version)
        step = retries.first_changed_step(event, old, rule.spec, self._settings.level)
        after = event._replace(version=rule.version, step=step)
        if self._settings.level < RELEASE_0_6 or rule.version == event.version:
            return after
        rows = self._state.db.execute("SELECT step FROM superseded WHERE event = ?", (event.id,))
        void = [] if self.files.has_any(event) else [number - 1 for (number,) in rows]
        restarts_list = self._restarts_list(event, rule)
        if restarts_list and comparable_lines(old)[: event.step + 1] == comparable_lines(rule.spec)[: event.step + 1]:
            void.append(event.step)  # the same action gets other files
        after = after._replace(
            records=json.dumps(retries.carried_over(event, old, rule.spec, void)),
            files_done=0 if restarts_list or after.step != event.step else event.files_done,
        )
        return after._replace(progress=after.resumed_progress)

    def _restarts_list(self, event: Event, rule: StoredRule) -> bool:
        return self.files.has_any(event) and not self.files.can_continue(event, rule.spec)

    def is_awaited(self, version: int) -> bool:
        """Returns whether a non-empty version of a file has an event that is waiting and has had no error."""
        return bool(
            self._select("file_version = ? AND size > 0 AND +state = 'waiting' AND attempts = 0 LIMIT 1", version)
        )

    def will_take(self, version: int) -> bool:
        """Returns whether a non-empty version of a file has a waiting event that is going to move or delete it."""
        return any(
            kind_of(action) in ("move", "rename", "delete")
            for event in self._select("file_version = ? AND size > 0 AND +state = 'waiting'", version)
            for action in self._registry.spec_of(event.version)["actions"][event.step :]
        )

    def owners(self) -> list[str]:
        """Returns the members that own waiting events."""
        found = [""]
        while row := self._state.db.execute(
            "SELECT member FROM events INDEXED BY events_due WHERE state = 'waiting' "
            "AND member > ? ORDER BY member LIMIT 1",
            found[-1:],
        ).fetchone():
            found += row
        return found[1:]

    def waiting_rules(self, member: str) -> Iterator[str]:
        """Yields the rules of which a member owns waiting events. The caller may pause between them."""
        rule = ""
        while self._registry.may_have_events and (
            row := self._state.db.execute(
                "SELECT rule FROM events INDEXED BY events_due WHERE state = 'waiting' AND member = ? AND rule > ? "
                "ORDER BY rule LIMIT 1",
                (member, rule),
            ).fetchone()
        ):
            yield (rule := row[0])

    def mark(self, rule: str, subject: str) -> int:
        """Returns the last mark that was stored for this rule and subject, or 0 if there is none."""
        row = self._state.db.execute(
            "SELECT mark FROM rule_marks WHERE rule = ? AND subject = ?", (rule, subject)
        ).fetchone()
        return row[0] if row else 0

    # --- apply ---------------------------------------------------------------------------------------------------
    def set_mark(self, rule: str, subject: str, mark: int) -> bool:
        """Stores the mark for a rule and subject. Returns whether it has changed."""
        if is_new := self.mark(rule, subject) != mark:
            self._state.db.execute("INSERT OR REPLACE INTO rule_marks VALUES (?,?,?)", (rule, subject, mark))
        return is_new

    def add(self, rule: StoredRule, trigger: str, facts: Facts, file: int = 0, delay_ms: int = 0) -> None:
        """Creates an event. This never raises Refuse, because the operation has already happened: a full queue or a
        loop is only counted. An event with a delay can be withdrawn until it has run.
        """
        if rule.name in facts.get("chain", ()):
            self._count(rule.name, loops=1)
        else:
            self.add_all(rule, trigger, [(facts, file)], delay_ms)

    def add_all(self, rule: StoredRule, trigger: str, subjects: Sequence[tuple[Facts, int]], delay_ms: int = 0) -> None:
        """Like `add`, for all (facts, file) pairs of one request. One rename can cause 10,000 events, so they are
        inserted together.
        """
        is_recorded = trigger in ("upload", "rename") and self._settings.level >= RELEASE_0_7
        if is_recorded:
            subjects = [(screened, file) for facts, file in subjects if (screened := self.screen(rule, facts, file))]
        if trigger == "upload" and is_batched(rule.spec) and subjects and BATCH not in subjects[0][0]:
            if not detached.is_resent(subjects[0][0]):  # it has been in a batch, and would be stuck in another
                self.collect(rule, subjects, delay_ms)
            return
        if len(subjects) > 1 and self._settings.level >= RELEASE_0_7:
            subjects = markers_last(subjects)
        state = self._state
        db = self._state.db
        (queued,) = db.execute("SELECT waiting + failed FROM rules WHERE name = ?", (rule.name,)).fetchone()
        taken = subjects if rule.version < 0 else subjects[: max(0, self._options.get(QUEUE_KEY) - queued)]
        if trigger in ("upload", "rename") and self._settings.level >= RELEASE_0_7:  # see queue_limit.py
            taken = subjects
            self.growth[rule.name] += len(subjects)
        if len(taken) < len(subjects):
            self._count(rule.name, missed=len(subjects) - len(taken))
            if self.set_mark(rule.name, "full", state.now_ms // TOLD_EVERY_MS):
                self._audit.admin(f"rule {rule.name} misses events: {queued + len(taken)} are not done")
        if not taken:
            return
        first = self._settings.get("last_event", 0) + 1
        common = taken[0][0]
        cluster = self._settings.cluster_id[:12]
        self._settings.put("last_event", first + len(taken) - 1)
        if not (member := common.get("member")):
            able = [row.id for row in self._members.list() if row.stores] or [self._members.list()[0].id]
            member = able[first % len(able)]
        columns: dict[str, Any] = {"rule": rule.name, "version": rule.version, "member": member}
        columns |= self.destinations.assign(rule.version, 0, member)
        if position := self.order.columns(rule.name, trigger, common):
            columns |= position | {"due_ms": delay_ms and state.stamp_ms + delay_ms}
        rows = []
        for number, (facts, file) in enumerate(taken, first):
            content = db.execute(
                "SELECT id, version, uid, size, depth, ids FROM inodes WHERE id = ? AND version > 0", (file,)
            ).fetchone() or (0, 0, 0, 0, 0, b"")
            if file == detached.DETACHED:
                content = detached.columns_of(db, facts)
            stored = {
                **facts,
                "event": trigger,
                "key": f"{cluster}-{number}",
                "index": state.index,
                "time": state.now_ms,
            }
            if position.get("lane"):
                columns["source"] = stored.setdefault(SOURCE, facts["file"])
                columns["role"] = role_of(stored, content[0], content[3])
            rows.append((number, _encode(stored), *content, *columns.values()))
            if content[0] or BATCH in stored:
                self.states.created(number, rule, stored)
        db.executemany(
            "INSERT INTO events (id, facts, file, file_version, tree, size, depth, ids, "
            f"{', '.join(columns)}) VALUES ({','.join('?' * len(rows[0]))})",
            rows,
        )
        self._count(rule.name, waiting=len(rows))
        self.stirred.add((columns["member"], "" if position else rule.name))
        if position and (added := self.get(first)) is not None:
            self.order.update(added)
        for number in range(first, first + len(rows)) if is_recorded else ():
            self.on_queued(number)

    def add_built_in(self, rule: StoredRule, facts: Facts, member: str, delay_ms: int = 0) -> int:
        """Creates an event of a built-in rule, and returns its ID. It begins in turn 1, so it is never provisional."""
        state = self._state
        number = self._settings.get("last_event", 0) + 1
        self._settings.put("last_event", number)
        able = [row.id for row in self._members.list() if row.stores] or [member]
        member = member if member in able else able[number % len(able)]
        stored = {
            **facts,
            "event": rule.name.removeprefix(":"),
            "key": f"{self._settings.cluster_id[:12]}-{number}",
            "index": state.index,
            "time": state.now_ms + delay_ms,
        }
        due_ms = delay_ms and state.stamp_ms + delay_ms
        state.db.execute(
            "INSERT INTO events (id, rule, version, facts, member, file, file_version, tree, size, depth, ids, turn, "
            "due_ms, delay_ms) VALUES (?,?,?,?,?,0,0,0,0,0,x'',1,?,?)",
            (number, rule.name, rule.version, _encode(stored), member, due_ms, delay_ms),
        )
        self._count(rule.name, waiting=1)
        self.stirred.add((member, rule.name))
        if self.destinations.exist and (event := self.get(number)):
            self.route(event)
        return number

    def sweep_built_in(self, rule: StoredRule) -> bool:
        """Deletes a built-in rule's events that failed KEEP_FAILED_MS ago. Returns True if there may be more."""
        if not self._registry.counts(rule.name)[FAILED]:
            return False
        rows = self._state.db.execute(
            "SELECT id FROM events INDEXED BY events_by_version WHERE version = ? AND state = 'failed' AND due_ms <= ? "
            "ORDER BY id LIMIT ?",
            (rule.version, self._state.now_ms - KEEP_FAILED_MS, EXPIRE_AT_ONCE),
        ).fetchall()
        for event in filter(None, (self.get(number) for (number,) in rows)):
            self.delete(event)
        return len(rows) == EXPIRE_AT_ONCE

    def route(self, event: Event) -> None:
        """Puts a waiting event that is not running into the queue of its destination. Requires feature level 14."""
        columns = self.destinations.assign(event.version, event.routed_step, event.member, event.facts)
        self._state.db.execute(
            "UPDATE events SET destination = ?, member = ? WHERE id = ?",
            (columns["destination"], columns["member"], event.id),
        )
        self.stirred.add((columns["member"], event.rule))

    def hasten_mail(self) -> None:
        """Makes the messages that wait for a retry due. Their turns go on, so an attempt in progress still counts."""
        self._state.db.execute(
            "UPDATE events INDEXED BY events_by_version SET due_ms = 0 WHERE version = ? AND "
            "state = 'waiting' AND attempts > 0",
            (MAIL_RULE.version,),
        )
        self.stirred.update((member, MAIL) for member in self.owners())

    def restate(self, event: Event, facts: Facts) -> None:
        """Replaces an event's facts. This ends the turn, so an attempt that has used the old ones does not count."""
        self._state.db.execute("UPDATE events SET facts = ?, turn = turn + 1 WHERE id = ?", (_encode(facts), event.id))

    def withdraw(self, file: int, version: int = 0) -> list[Event]:
        """Deletes and returns the delayed events of a file whose upload turned out to be unfinished. Events that have
        already completed a turn remain. With `version`, only the events of that content are deleted.
        """
        self.on_delay(file, version, None)
        events = self._provisional(file, version)
        for event in events:
            self.delete(event)
            self.states.changed(event, WITHDRAWN)
        return events

    def release(self, file: int, version: int, due_ms: int) -> None:
        """Makes the delayed events of a file's content due at this time, or immediately if it is 0."""
        self.on_delay(file, version, due_ms)
        for event in self._provisional(file, version):
            self._state.db.execute("UPDATE events SET due_ms = ? WHERE id = ?", (due_ms, event.id))
            self.stirred.add((event.member, event.rule))

    def hold(self, file: int, version: int, *, has_failed: bool) -> None:
        """Keeps the delayed events of a file's content from running, because the file has a further block. If that
        block has failed, so do the events, which brings them to an administrator's attention. They can be withdrawn.
        """
        self.on_delay(file, version, self._state.stamp_ms + HELD_MS)
        is_level_16 = self._settings.level >= RELEASE_0_7
        incomplete = INCOMPLETE if is_level_16 else LEVEL_15_INCOMPLETE
        state, error = (FAILED, incomplete) if has_failed else (WAITING, "")
        for event in self._provisional(file, version):
            self._state.db.execute(
                "UPDATE events SET state = ?, error = ?, due_ms = ?, delay_ms = ? WHERE id = ?",
                (state, error, self._state.stamp_ms + HELD_MS, HELD_MS, event.id),
            )
            if is_level_16 and "sequence" in event.facts:
                sequence = event.facts["sequence"] if has_failed else HELD_SEQUENCE
                self._state.db.execute("UPDATE events SET sequence = ? WHERE id = ?", (sequence, event.id))
                self.order.update(event)
            if state != event.state:
                self._count(event.rule, **{state: 1, event.state: -1})
                self.order.update(event)
                self.states.changed(event, state, error)
                if has_failed:
                    self.on_failed(event, error)

    def _provisional(self, file: int, version: int) -> list[Event]:
        return self._select(
            "file = ? AND turn = 0 AND due_ms > 0 AND ? IN (0, file_version) ORDER BY id", file, version
        )

    def pending_file_left(self, session: int, user: str) -> None:
        """Unblocks the events that were waiting for a file of this session that has stopped being pending."""
        if self._is_ordered:
            self.order.pending_file_left(session, user)

    def set_file(self, event: Event, step: int) -> None:
        """Stores the file and facts of `event` as the result of a step or, if `step` is 0, as the event's own."""
        values = (_encode(event.facts), event.file, event.file_version)
        if step > event.step and self.files.has_any(event):
            self.files.append(event, step)
        elif self.files.first(event, step):
            self.files.put(event, step)
        elif step:
            self._state.db.execute("DELETE FROM event_results WHERE event = ? AND step = ?", (event.id, step))
            self._state.db.execute(
                "INSERT INTO event_results VALUES (?,?,?,?,?,?,?,?,?)",
                (event.id, step, *values, event.tree, event.size, event.depth, event.ids),
            )
        else:
            self._state.db.execute(
                "UPDATE events SET facts = ?, file = ?, file_version = ? WHERE id = ?", (*values, event.id)
            )

    def save_progress(self, command: EventProgress) -> dict[str, Any]:
        """Applies EventProgress."""
        if len(command.progress) > MAX_PROGRESS_CHARS:
            raise Refuse(Code.INVALID, f"an action can save at most {MAX_PROGRESS_CHARS} characters")
        event = self.in_turn(command.event, command.turn)
        self._state.db.execute("UPDATE events SET progress = ? WHERE id = ?", (command.progress, event.id))
        return {}

    def in_turn(self, number: int, turn: int) -> Event:
        """Returns an event that is waiting in this turn. Raises Refuse(STALE_COMMAND) if the turn is over."""
        event = self.get(number)
        if event is None or (event.state, event.turn) != (WAITING, turn):
            raise Refuse(Code.STALE_COMMAND, "the event has gone on meanwhile")
        return event

    def step(self, number: int, turn: int, error: str = "", delay_ms: int = 0, *, result: int = 0) -> dict[str, Any]:
        """Ends a turn (see EventAttempt). The action has worked on the result of step `result`, or on the source."""
        event = self.in_turn(number, turn)
        if error:
            wait_ms = min(delay_ms, MAX_REQUESTED_DELAY_MS if self._is_ordered else MAX_DELAY_MS)
            if not delay_ms and self._settings.level >= RELEASE_0_7 and _UNKNOWN_OUTCOME.search(error):
                self._state.db.execute("UPDATE events SET hold = ? WHERE id = ?", (UNKNOWN, event.id))
                self.states.changed(event, UNKNOWN, error)
            self.end_turn(
                event,
                WAITING if delay_ms else FAILED,
                attempts=event.attempts + 1,
                error=clipped(error, 500),
                due_ms=self._state.stamp_ms + wait_ms,
                **({"delay_ms": wait_ms} if self._is_ordered else {}),
            )
            if not delay_ms:
                self._audit.admin(clipped(f"event {event.id} of rule {event.rule} is given up: {error}"))
        elif item := self.files.next_item(event, result):
            self.end_turn(event, WAITING, item=item, progress="", attempts=0, due_ms=0, error="")
        elif event.step + 1 < len(self._registry.spec_of(event.version)["actions"]):
            self.end_turn(event, WAITING, step=event.step + 1, attempts=0, due_ms=0, error="")
        else:
            self.end_turn(event, DONE, step=event.step + 1, due_ms=0, error="", size=0, depth=0, ids=b"")
        return {}

    def take(self, command: EventsTake) -> dict[str, Any]:
        """Applies EventsTake. The turn does not change, so a late report from the previous owner still counts."""
        rows = self._state.db.execute(
            "SELECT id, rule FROM events INDEXED BY events_due WHERE state = 'waiting' AND "
            "member = ? ORDER BY rule, due_ms, id LIMIT ?",
            (command.member, AT_ONCE),
        )
        for number, rule in rows.fetchall() if command.heirs else ():
            heir = command.heirs[number % len(command.heirs)]
            self._state.db.execute("UPDATE events SET member = ? WHERE id = ?", (heir, number))
            self.stirred.add((heir, rule))
        return {}

    def retry(self, command: EventRetry) -> dict[str, Any]:
        """Applies EventRetry. See retries.py for what is repeated."""
        events = [event for event in map(self.get, sorted(set(command.events))) if event and event.state != DONE]
        for event in filter(None, (self.get(one.id) for one in events)):  # one retry can delete or reassign another
            if event.state == DONE and self._settings.level >= RELEASE_0_7:
                continue
            self.before_retry(event, command)
            if command.drop:
                self.on_retry(event, command, event.state)
                self.delete(event)
                if event.rule in BUILT_IN:
                    self.on_built_in[event.rule](event, DROPPED, event.error)
                continue
            if self.replace_retry(event):
                continue
            rule = self._registry.for_retry(event.rule, event.version)
            assert rule is not None, "a rule with unfinished events cannot be removed"
            after = self.after_retry(event, rule)
            self.on_retry(event, command, WAITING if after.step < len(rule.spec["actions"]) else DONE)
            self.restart(event, rule, after, attempts=0, due_ms=0)
        if events:
            self._audit.admin(
                f"event {'drop' if command.drop else 'retry'}: {counted(len(events), 'event')}, "
                f"{events[0].id} to {events[-1].id}",
                actor=command.actor,
            )
        return {"events": len(events)}

    def restart(self, event: Event, rule: StoredRule, after: Event, **columns: Any) -> None:
        """Ends the turn, and lets the event continue under a rule as `after_retry` has described it."""
        if self._restarts_list(event, rule):
            self.files.clean(event.id, after.step)
            self._state.db.execute("UPDATE events SET item = 0 WHERE id = ?", (event.id,))
        state = WAITING if after.step < len(rule.spec["actions"]) else DONE
        if after.records:
            columns |= {"records": after.records, "files_done": after.files_done}
        if state == DONE and self._settings.level >= RELEASE_0_7:
            columns |= {"error": "", "size": 0, "depth": 0, "ids": b""}
        if rule.version != event.version:
            self.on_version(event, rule.version)
        self.states.changed(after, state)
        self.end_turn(event, state, version=rule.version, step=after.step, **columns)

    def sweep(self) -> bool:
        """Deletes the oldest finished events in excess of MAX_DONE, and the deferred events of uploads that have ended.
        Returns True if there may be more to delete.
        """
        if not self._registry.may_have_events:
            return False
        self._state.db.execute("DELETE FROM unclosed WHERE upload NOT IN (SELECT id FROM uploads)")
        return (
            AT_ONCE
            == self._state.db.execute(
                "DELETE FROM events WHERE id IN (SELECT id FROM events WHERE state = 'done' ORDER BY id DESC LIMIT ? "
                "OFFSET ?)",
                (AT_ONCE, MAX_DONE),
            ).rowcount
        )

    def delete(self, event: Event) -> None:
        """Deletes an event without running its remaining actions."""
        self._state.db.execute("DELETE FROM events WHERE id = ?", (event.id,))
        self._count(event.rule, **{event.state: -1})
        self.growth[event.rule] -= 1
        self._forget_results(event, ALL_LISTS)
        self.on_end(event, False)
        self.order.update(event)

    def _forget_results(self, event: Event, after_step: int) -> None:
        self.files.clean(event.id, after_step)
        if self._is_ordered:
            self._state.db.execute("DELETE FROM event_results WHERE event = ? AND step > ?", (event.id, after_step))

    def end_turn(self, event: Event, state: str, **columns: Any) -> None:
        """Gives an event a new state and values, and updates all that depends on them."""
        step = columns.get("step", event.step)
        if "item" in columns and self._settings.level >= RELEASE_0_6:
            columns["files_done"] = event.files_done + 1
        elif step != event.step and event.files_done:
            columns["files_done"] = 0
        after = event._replace(**columns)
        if event.blocked == AWAITING:
            columns |= {"blocked": int(self.order.has_queue(event)), "step": step}
        if event.awaits and state != FAILED:
            columns["awaits"] = ""
        if event.hold and state != FAILED:
            columns["hold"] = ""
        if state == WAITING and "step" in columns:
            columns |= self.destinations.assign(
                after.version, after.routed_step, event.member, event.facts, may_be_running="version" in columns
            )
        if step != event.step and event.progress:
            columns["progress"] = ""
        has_moved = (step, after.files_done, after.records) != (event.step, event.files_done, event.records)
        if after.records and has_moved:
            columns["progress"] = after.resumed_progress
        if step != event.step and event.item:
            columns["item"] = 0
        if state == DONE or step < event.step:
            self._forget_results(event, ALL_LISTS if state == DONE else step)
        elif state == FAILED:
            self.files.clean(event.id, NO_LIST)
        self._state.db.execute(
            f"UPDATE events SET turn = turn + 1, state = ?, {'=?, '.join(columns)}=? WHERE id = ?",
            (state, *columns.values(), event.id),
        )
        if state != event.state:
            self._count(event.rule, **{state: 1, event.state: -1})
            self.order.update(event, state)
            self.on_state(event, state)
            if state == FAILED and not columns.get("hold"):
                self.on_failed(event, columns["error"])
        elif "blocked" in columns or (step != event.step and self.order.has_overtaken(event)):
            self.order.update(event)
        if state == DONE:
            self.on_end(event, True)
        self.stirred.add((columns.get("member", event.member), event.rule))
        if event.rule in BUILT_IN:
            self.on_built_in[event.rule](event, state, columns.get("error", event.error))

    def _count(self, rule: str, **more: int) -> None:
        added = ", ".join(f"{name} = {name} + ?" for name in more)
        if rule not in BUILT_IN:
            self._state.db.execute(f"UPDATE rules SET {added} WHERE name = ?", (*more.values(), rule))
            return
        self._state.db.execute(f"UPDATE rule_totals SET {added}", tuple(more.values()))
        for name, change in more.items():
            self._settings.put(counter_of(rule, name), self._settings.get(counter_of(rule, name), 0) + change)

    def _select(self, where: str, *values: Any) -> list[Event]:
        return _select(self._state.db, where, *values) if self._registry.exist else []


def page_of(
    db: sqlite3.Connection, state: str | None = None, rule: str | None = None, before: int = 1 << 62, limit: int = 100
) -> list[Event]:
    """Like `Events.page`, for any connection. The state HELD, which requires feature level 16, selects the failed
    events that have a `hold`. A search for those, or by `rule`, can read all events, so it belongs in a thread.
    """
    in_state = "state = ?" if state else "? IS NULL"
    if state == HELD:
        in_state += " AND hold != ''"
        state = FAILED
    return _select(
        db, f"{in_state} AND rule = coalesce(?, rule) AND id < ? ORDER BY id DESC LIMIT ?", state, rule, before, limit
    )


def _select(db: sqlite3.Connection, where: str, *values: Any) -> list[Event]:
    rows = db.execute(f"SELECT * FROM events WHERE {where}", values)
    return [Event(*(*row[:3], json.loads(row[3]), *row[4:])) for row in rows]
