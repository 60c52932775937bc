"""Summarizes the messages that have failed or are late. It only reads, and no query grows with the queue."""

from __future__ import annotations

import json

from raftmft.core.mail.outbox import concerns_only_user
from raftmft.core.rules.events import Events
from raftmft.core.rules.store import MAIL
from raftmft.core.state import State

MAX_EVENTS_EXAMINED = 1000


class MailBacklog:
    """The queries behind the status document's entries about mail."""

    def __init__(self, state: State, events: Events) -> None:
        self._state = state
        self._events = events

    def last_failure(self) -> str:
        """Returns the error of the newest failed message, or "" if there is none among the newest failed events."""
        row = self._state.db.execute(
            "SELECT error FROM (SELECT id, rule, error FROM events INDEXED BY events_by_state WHERE state = 'failed' "
            "ORDER BY id DESC LIMIT ?) WHERE rule = ? ORDER BY id DESC LIMIT 1",
            (MAX_EVENTS_EXAMINED, MAIL),
        ).fetchone()
        return str(row[0]) if row else ""

    def delayed(self, attempts: int, before_ms: int) -> list[str]:
        """Returns the last error, or "", of each waiting message that has had this many attempts, was due before
        `before_ms`, or waits for a server that is down. It examines MAX_EVENTS_EXAMINED messages.
        """
        store = self._events.destinations
        down = {one.name: one for one in store.troubled() if one.needs_attention}
        errors = []
        for error, is_late, template, cause, name in self._state.db.execute(
            "SELECT error, attempts >= ? OR json_extract(facts, '$.time') < ?, "
            f"json_extract(facts, '$.message.template'), progress, {'destination' if down else 0} "
            "FROM events INDEXED BY events_due WHERE state = 'waiting' AND "
            "member IN (SELECT value FROM json_each(?)) AND rule = ? LIMIT ?",
            (attempts, before_ms, json.dumps(self._events.owners()), MAIL, MAX_EVENTS_EXAMINED),
        ):
            if name in down:
                errors.append(down[name].error)
            elif is_late and not concerns_only_user(template, cause):
                errors.append(error)
        return errors
