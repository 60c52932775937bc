"""Stores misses. Each new or resolved miss gets an audit record, a notice, and an event for each matching rule."""

from __future__ import annotations

from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.audit.kinds import EXPECTATION
from raftmft.core.command import RELEASE_0_7, Handlers
from raftmft.core.expectations.commands import MissDismiss
from raftmft.core.expectations.notices import MissNotices
from raftmft.core.expectations.records import DISMISSED, OPEN, RESOLVED, Arrival, Miss, Terms
from raftmft.core.expectations.store import ExpectationStore
from raftmft.core.outcome import Code
from raftmft.core.rules.triggers import FILE_LATE, FILE_MISSED
from raftmft.core.rules.wiring import RulesDomain
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.text.display import clipped

MAX_MISSES = 500
"""The most misses that are kept of one expectation. Closed ones are deleted first, and the oldest first."""
MAX_DISMISSED = 1000
MAX_TEXT_CHARS = 1000
END = 1 << 62
LAST_MISS = "last_miss"
"""The key of the newest id in the `settings` table."""


class Misses:
    """The misses of all expectations."""

    def __init__(self, context: Context, store: ExpectationStore, rules: RulesDomain, notices: MissNotices) -> None:
        self._state = context.state
        self._settings = context.settings
        self._audit = context.audit
        self._store = store
        self._rules = rules
        self._notices = notices
        self.handlers: Handlers = {MissDismiss: self._dismiss}

    def select(self, where: str, *values: Any) -> list[Miss]:
        """Returns the misses that match an SQL condition."""
        return [Miss(*row) for row in self._store.rows(f"SELECT * FROM misses WHERE {where}", *values)]

    def page(
        self,
        *,
        state: str | None = None,
        name: str | None = None,
        user: str | None = None,
        since_ms: int = 0,
        until_ms: int = END,
        before: int = END,
        limit: int = -1,
    ) -> list[Miss]:
        """Returns up to `limit` misses with ids below `before`, newest first. The times limit their deadlines."""
        given = {
            column: value for column, value in (("state", state), ("name", name), ("user", user)) if value is not None
        }
        return self.select(
            "".join(f"{column} = ? AND " for column in given) + "deadline_ms >= ? AND deadline_ms < ? "
            "AND id < ? ORDER BY id DESC LIMIT ?",
            *given.values(),
            since_ms,
            until_ms,
            before,
            limit,
        )

    def open_count(self, name: str | None = None) -> int:
        """Returns the number of open misses of one expectation, or of all."""
        where, values = ("", ()) if name is None else ("name = ? AND ", (name,))
        return sum(
            count
            for (count,) in self._store.rows(f"SELECT count(*) FROM misses WHERE {where}state = '{OPEN}'", *values)
        )

    def has_rule(self, terms: Terms) -> bool:
        """Returns whether the misses of an expectation trigger a rule."""
        registry = self._rules.registry
        facts = registry.facts(user=terms.partner, file=terms.folder and f"{terms.folder}/")
        return bool(registry.matching(FILE_MISSED, facts))

    # --- apply ---------------------------------------------------------------------------------------------------
    def add(
        self,
        name: str,
        terms: Terms,
        deadline_ms: int,
        text: str,
        *,
        file: Arrival | None = None,
        names: str = "",
        lacking: int = 0,
    ) -> int:
        """Reports a miss, and returns its id. `file` is a file that was not collected."""
        number = int(self._settings.get(LAST_MISS, 0)) + 1
        self._settings.put(LAST_MISS, number)
        miss = Miss(
            number,
            name,
            terms.partner,
            deadline_ms,
            clipped(text, MAX_TEXT_CHARS),
            file=file.file if file else "",
            names=names,
            lacking=lacking,
        )
        self._trim(name)
        self._state.db.execute(f"INSERT INTO misses VALUES ({','.join('?' * len(miss))})", miss)
        self._store.add_to(name, "missed", 1)
        self._report(FILE_MISSED, "missed", miss, terms, miss.text, file)
        return number

    def resolve(self, miss: Miss, terms: Terms, file: Arrival, text: str) -> None:
        """Closes a miss because `file` has arrived late, or was collected late."""
        text = clipped(text, MAX_TEXT_CHARS)
        self._close(miss, RESOLVED, file.time_ms, text)
        self._report(FILE_LATE, RESOLVED, miss, terms, text, file)

    def _dismiss(self, command: MissDismiss) -> dict[str, Any]:
        if len(command.misses) > MAX_DISMISSED:
            raise Refuse(Code.INVALID, f"at most {MAX_DISMISSED} misses can be dismissed at once")
        chosen = [] if command.misses else self.page(state=OPEN, name=command.name)[::-1]
        for number in sorted(set(command.misses)):
            if not (found := self.select("id = ?", number)):
                raise Refuse(Code.NOT_FOUND, f"there is no miss {number}; see raftmft expect misses")
            chosen += [miss for miss in found if miss.state == OPEN]
        actor = clipped(command.actor) or "an administrator"
        for miss in chosen:
            self._close(miss, DISMISSED, self._state.stamp_ms, f"dismissed by {actor}")
            self._audit.record(
                EXPECTATION,
                user=miss.user or None,
                path=miss.file or None,
                target=miss.name,
                outcome=f"{DISMISSED}: miss {miss.id}, by {actor}",
            )
        return {"dismissed": len(chosen)}

    def _close(self, miss: Miss, state: str, time_ms: int, resolution: str) -> None:
        self._state.db.execute(
            "UPDATE misses SET state = ?, resolved_ms = ?, resolution = ?, lacking = 0 WHERE id = ?",
            (state, time_ms, resolution, miss.id),
        )
        self._stop_tracking(miss.name, miss.id)

    def _trim(self, name: str) -> None:
        """Makes space for one more miss."""
        db = self._state.db
        if db.execute("SELECT count(*) FROM misses WHERE name = ?", (name,)).fetchone()[0] >= MAX_MISSES:
            (oldest,) = db.execute(
                f"SELECT id FROM misses WHERE name = ? ORDER BY state = '{OPEN}', id LIMIT 1", (name,)
            ).fetchone()
            db.execute("DELETE FROM misses WHERE id = ?", (oldest,))
            self._stop_tracking(name, oldest)

    def _stop_tracking(self, name: str, miss: int) -> None:
        self._state.db.execute("DELETE FROM uncollected WHERE name = ? AND miss = +?", (name, miss))

    def _report(self, trigger: str, word: str, miss: Miss, terms: Terms, text: str, file: Arrival | None) -> None:
        outcome = f"{word}: {text}"
        if trigger == FILE_MISSED and self._settings.level >= RELEASE_0_7:  # reports outlast the miss's row
            outcome += f" (miss {miss.id}, deadline {iso(miss.deadline_ms)}, names {miss.names})"
        self._audit.record(
            EXPECTATION,
            user=miss.user or None,
            path=file.file if file else None,
            target=miss.name,
            size=file.size if file else None,
            digest=file.digest if file else None,
            outcome=outcome,
        )
        registry = self._rules.registry
        location = file.file if file else terms.folder and f"{terms.folder}/{miss.names}"
        facts = registry.facts(
            user=miss.user,
            file=location,
            size=file.size if file else 0,
            path=location and "/" + location.split("/", 2)[2],
        )
        facts |= {
            "name": facts["name"] or miss.names,
            "digest": file.digest if file else "",
            "detail": f"{miss.name}: {text}",
        }
        if terms.folder.startswith("/:"):  # a file that waits to be collected may have been moved elsewhere
            facts["folder"] = terms.folder[2:].partition("/")[0]
        for rule in registry.matching(trigger, facts):
            self._rules.events.add(rule, trigger, facts)
        self._notices.add(miss.name, trigger, facts)
