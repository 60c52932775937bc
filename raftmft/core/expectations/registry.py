"""Adds, changes and removes expectations, and is the interface through which the node reads them."""

from __future__ import annotations

import json
from typing import Any

from raftmft.core.command import RELEASE_0_4, Handlers
from raftmft.core.expectations.arrivals import Arrivals
from raftmft.core.expectations.collection import Collection
from raftmft.core.expectations.commands import ExpectationSet, ExpectationsTick
from raftmft.core.expectations.deadlines import Deadlines
from raftmft.core.expectations.misses import LAST_MISS, Misses
from raftmft.core.expectations.notices import MissNotices
from raftmft.core.expectations.records import MAX_COUNT, OPEN, DeadlinePeriod, Miss, StoredExpectation, Terms
from raftmft.core.expectations.store import ExpectationStore, Watch
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.fields import MAX_TEXT
from raftmft.core.mail.wiring import MailDomain
from raftmft.core.names import NAME_RULE, user_name_problem
from raftmft.core.outcome import Code
from raftmft.core.rules.selection import check_selection
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context, combine
from raftmft.text.display import clipped

MAX_EXPECTATIONS = 100_000
MAX_EXPECTATIONS_BELOW_13 = 5000
MAX_PERIOD_S = 366 * 86_400
OMITTED_IF_EMPTY = ("path", "exclude", "notify")
MAX_STEP_BACK_MS = 86_400_000
"""If the clock is set back by more than this, deadlines continue from the new time instead of waiting for the old."""


class Expectations:
    """The domain of expected files. It observes uploads only while an expectation is enabled."""

    def __init__(self, context: Context, fs: FsDomain, rules: RulesDomain, mail: MailDomain) -> None:
        self._state = context.state
        self._settings = context.settings
        self._audit = context.audit
        self._triggers = rules.triggers
        self.store = store = ExpectationStore(context.state, context.settings, fs.namespace.profiles)
        self.notices = MissNotices(context, store, mail)
        self.history = Misses(context, store, rules, self.notices)
        self.deadlines = Deadlines(context.state, store, self.history)
        self.collection = Collection(context.state, store, self.history, fs.namespace.profiles)
        self._arrivals = Arrivals(context.state, fs, rules, store, self.deadlines, self.collection)
        self._triggers.find_observer = lambda: self._arrivals if store.is_any_enabled else None
        self.handlers: Handlers = {
            **combine(self.history, self.deadlines),
            ExpectationSet: self._set,
            ExpectationsTick: self._tick,
        }

    def open_misses(self, limit: int = 100) -> list[Miss]:
        """Returns up to `limit` open misses, newest first."""
        return self.history.page(state=OPEN, limit=limit)

    def open_count(self) -> int:
        """Returns the number of open misses."""
        return self.history.open_count()

    def total_count(self) -> int:
        """Returns the number of misses that the cluster has ever reported."""
        return int(self._settings.get(LAST_MISS, 0))

    def forget(self) -> None:
        """Clears what is cached about the expectations."""
        self.store.forget()
        self._triggers.forget()

    # --- apply ---------------------------------------------------------------------------------------------------
    def sweep(self) -> bool:
        """Deletes the deferred arrivals of uploads that have ended without a CLOSE."""
        self._state.db.execute("DELETE FROM unclosed WHERE upload NOT IN (SELECT id FROM uploads)")
        return False

    def _tick(self, _: ExpectationsTick) -> dict[str, Any]:
        return {"handled": self.deadlines.settle() + self.collection.report_overdue() + self.notices.queue_due()}

    def _set(self, command: ExpectationSet) -> dict[str, Any]:
        name = command.name
        before = self.store.get(command.name)
        limit = MAX_EXPECTATIONS if self._settings.level >= RELEASE_0_4 else MAX_EXPECTATIONS_BELOW_13
        if before is None and (command.version or not command.spec):
            raise Refuse(Code.NOT_FOUND, missing(name))
        if before is not None and before.version != command.version:
            raise (
                Refuse(Code.CONFLICT, f"the expectation {name} was changed concurrently; try again")
                if command.version
                else Refuse(Code.EXISTS, f"the expectation {name} already exists")
            )
        if not command.spec:
            for table in ("expectations", "expectation_progress", "arrivals", "uncollected", "misses"):
                self._state.db.execute(f"DELETE FROM {table} WHERE name = ?", (name,))
            self.store.lookup.put(name)
            self._audit.admin(f"expect remove {name}", actor=command.actor)
        elif user_name_problem(name) is not None:
            raise Refuse(Code.BAD_NAME, f"an expectation's name must have {NAME_RULE}")
        elif before is None and self.store.rows("SELECT count(*) FROM expectations")[0][0] >= limit:
            raise Refuse(Code.LIMIT, f"there are already {limit} expectations; remove some")
        else:
            self._write(command, before)
        self.forget()
        return {}

    def _write(self, command: ExpectationSet, before: StoredExpectation | None) -> None:
        state = self._state
        name = command.name
        spec, terms = _parsed(command.spec)
        self.store.index(name, terms)
        has_deadlines = terms.enabled and not terms.collect_s
        period = (
            DeadlinePeriod(command.opens_ms, command.deadline_ms, command.names, command.label)
            if (has_deadlines)
            else DeadlinePeriod()
        )
        self._audit.admin(_audit_text(name, before.spec if before else None, spec), actor=command.actor)
        state.db.execute("INSERT OR IGNORE INTO expectation_progress (name) VALUES (?)", (name,))
        progress = self.store.progress(name)
        if before is not None and 0 < progress.deadline_ms < state.stamp_ms and not self._settings.is_paused:
            self.deadlines.decide(before, period)  # a change just after a deadline must not hide a miss
        if max(progress.checked_ms, before.since_ms if before else 0) > state.stamp_ms + MAX_STEP_BACK_MS:
            self.store.update(name, checked_ms=0, late_until_ms=0, missing_since_ms=0)
        state.db.execute(
            "INSERT OR REPLACE INTO expectations VALUES (?,?,?,?)", (name, state.index, state.stamp_ms, command.spec)
        )
        watch = Watch.of(name, terms)
        self.deadlines.restart(watch, period)
        self.collection.restart(watch, before.terms.collect_s if before else 0)
        if period.deadline_ms and (before is None or before.terms != terms or period.opens_ms < progress.opens_ms):
            self._arrivals.count_existing(watch, max(period.opens_ms, self.store.progress(name).checked_ms))


def missing(name: str) -> str:
    """Returns the error message for an expectation that does not exist."""
    return f"there is no expectation {clipped(name, 64)}; see raftmft expect list"


def _parsed(text: str) -> tuple[dict[str, Any], Terms]:
    """Raises Refuse(INVALID) if the JSON is malformed, because storing it would make every upload fail."""
    try:
        spec = json.loads(text)
        terms = Terms.of(spec)
        check_selection(spec)
        json.dumps(spec, ensure_ascii=False).encode()
    except ValueError, TypeError, KeyError:
        raise Refuse(Code.INVALID, "the definition of the expectation is malformed") from None
    if not (
        terms.names
        and terms.folder[:1] in ("", "/")
        and 1 <= terms.min_count <= MAX_COUNT
        and 0 <= terms.collect_s <= MAX_PERIOD_S
    ):
        raise Refuse(Code.INVALID, "the definition of the expectation has a value that is out of range")
    return spec, terms


def _audit_text(name: str, before: dict[str, Any] | None, after: dict[str, Any]) -> str:
    after = {field: "" for field in OMITTED_IF_EMPTY if field in (before or ())} | after
    changed = [field for field in after if (after[field] != before.get(field) if before else after[field])]
    changed.sort(key=lambda field: (isinstance(after[field], list), field))  # long lists last, where they are clipped
    details = "; ".join(f"{field}={json.dumps(after[field], ensure_ascii=False)}" for field in changed)
    return clipped(f"expect {'set' if before else 'add'} {name}: {details or 'deadlines restarted'}", MAX_TEXT)
