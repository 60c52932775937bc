"""Reads the queues of destinations, and chooses the member for an event. No query grows with a queue.

An event is only ever run by its owner. To limit what the whole cluster does, one member *serves* a destination, and the
others pass their events to it. That is so while it is down, and always if it has a login or a limit. A healthy
destination therefore needs no entries besides those of its events.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from typing import Any

from raftmft.core.command import RELEASE_0_5, RELEASE_0_6
from raftmft.core.rules.destinations.health import KEY_REFUSED, REFUSED, Destination
from raftmft.core.rules.destinations.mail import LINK_TEMPLATES, MAX_SESSIONS, SERVER_SETTING, account_of
from raftmft.core.rules.destinations.names import (
    CLUSTER_MAIL,
    CONNECTION,
    MDN_URL,
    ActionTarget,
    is_mail_account,
    target_of,
)
from raftmft.core.rules.tables import MDN_VERSION, URGENT
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State

QUEUE = "events INDEXED BY events_queued WHERE state = 'waiting' AND blocked = 0 AND member = ?1 AND rule = ?2"
WAITING_FOR = "events INDEXED BY events_by_destination WHERE state = 'waiting' AND destination != '' AND destination ="
MAX_COUNTED = 1000
ROWS_EXAMINED = 8
FORGET_AFTER_MS = 2 * 86_400_000


class DestinationStore:
    """Below feature level 14, all events have the destination ""."""

    def __init__(
        self,
        state: State,
        settings: ClusterSettings,
        spec_of: Callable[[int], dict[str, Any]],
        link_actions: Callable[[], list[Any]],
    ) -> None:
        """`link_actions` returns the mail actions of the rule in links.mail_rule."""
        self._state = state
        self._settings = settings
        self._spec_of = spec_of
        self._link_actions = link_actions

    @property
    def exist(self) -> bool:
        """Whether the feature level has destinations."""
        return self._settings.level >= RELEASE_0_5

    def rows(self, query: str, *values: Any) -> list[Any]:
        """Runs a statement, unless the feature level is too low."""
        return self._state.db.execute(query, values).fetchall() if self.exist else []

    def get(self, name: str) -> Destination:
        """Returns the state of a destination. One without a row is healthy."""
        query = "SELECT * FROM destinations WHERE name = ?"
        rows = self._state.cache.select("destinations", query, name) if name and self.exist else ()
        return Destination(*rows[0]) if rows else Destination(name)

    def of_connection(self, name: str) -> Destination:
        """Returns the state of a connection."""
        return self.get(CONNECTION + name)

    def troubled(self) -> list[Destination]:
        """Returns the destinations that are down, or have been paused."""
        return [
            Destination(*row)
            for row in self.rows(
                "SELECT * FROM destinations INDEXED BY destinations_troubled WHERE failures + paused_ms > 0 "
                "ORDER BY name"
            )
        ]

    def target(self, version: int, step: int, facts: dict[str, Any] | None = None) -> ActionTarget:
        """Returns where a step of a version of a rule goes. The cluster's own messages also need their `facts`."""
        if version == MDN_VERSION and facts:
            return ActionTarget(MDN_URL + facts["partner"])
        actions = self._spec_of(version)["actions"] if self.exist else []
        if actions and not version and facts and facts["message"]["template"].startswith(LINK_TEMPLATES):
            actions = self._link_actions() or actions
        return self.resolve(actions[step]) if step < len(actions) else ActionTarget()

    def resolve(self, action: Any) -> ActionTarget:
        """Returns where an action goes now. One that names the cluster's mail account shares its queue, except while
        its own password is refused, which must not stop the cluster's mail.
        """
        target = target_of_action(action)
        if (
            target.account
            and target.account == account_of(json.loads(self._settings.get(SERVER_SETTING, "") or "{}"))
            and not self.get(target.name).failures
        ):
            return target._replace(name=CLUSTER_MAIL, own_name=target.name)
        return target

    def urgent(self, member: str, name: str, now_ms: int) -> list[int]:
        """Returns the first URGENT messages that are due, which are more than can be running."""
        return [
            number
            for (number,) in self.rows(
                f"SELECT id FROM events INDEXED BY events_urgent WHERE {URGENT} AND member = ? AND destination = ? AND "
                "due_ms <= ? LIMIT ?",
                member,
                name,
                now_ms,
                MAX_SESSIONS + 1,
            )
        ]

    def limit(self, name: str) -> int:
        """Returns the limit of a connection or a mail account, or 0. Urgent messages may exceed it by one."""
        return MAX_SESSIONS - 1 if is_mail_account(name) else int(self._field(name, "parallel") or 0)

    def has_login(self, target: ActionTarget) -> bool:
        """Whether the destination may have an account that failed logins could lock."""
        return (
            target.has_login
            or target.name == CLUSTER_MAIL
            or bool(re.match("(?i)sftp:|ftp|https?://[^/]*@", str(self._field(target.name, "url"))))
        )

    def refusal(self, target: ActionTarget) -> str:
        """Returns the result with which a refused login is reported."""
        secrets = self._field(target.name, "secrets")
        has_no_password = "password" not in json.loads(secrets) if secrets else target.has_only_key
        return KEY_REFUSED if has_no_password and self._settings.level >= RELEASE_0_6 else REFUSED

    def next_probe_ms(self, one: Destination, now_ms: int) -> int:
        """Returns when both the destination's delay and that of one of its events will have ended."""
        rows = self.rows(f"SELECT due_ms, blocked FROM {WAITING_FOR} ? LIMIT ?", one.name, MAX_COUNTED)
        return max(now_ms, one.retry_ms, min((due_ms for due_ms, blocked in rows if not blocked), default=0))

    def as2_partner(self, name: str) -> str:
        """Returns the partner of a destination that is an AS2 connection, or ""."""
        return self._field(name, "as2_partner") or ""

    def needs_member(self, target: ActionTarget) -> bool:
        """Whether one member serves the destination even while it is healthy."""
        return self.has_login(target) or self.limit(target.name) > 0

    def queues(self, member: str, rule: str) -> Iterator[str]:
        """Yields the destinations for which a member may have events of a rule."""
        name = ""
        if not self.exist or self.rows(f"SELECT 1 FROM {QUEUE} AND destination = '' LIMIT 1", member, rule):
            yield name
        while rows := self.rows(
            f"SELECT destination FROM {QUEUE} AND destination > ?3 ORDER BY destination LIMIT 1", member, rule, name
        ):
            yield (name := rows[0][0])

    def waiting(self, name: str, most: int) -> int:
        """Returns the number of events whose next action goes to a destination, up to `most`."""
        return sum(
            row[0] for row in self.rows(f"SELECT count(*) FROM (SELECT 1 FROM {WAITING_FOR} ? LIMIT ?)", name, most)
        )

    def _field(self, name: str, field: str) -> Any:
        if not (name.startswith(CONNECTION) and self.exist):
            return None
        query = "SELECT json_extract(spec, ?) FROM connections WHERE name = ?"
        rows = self._state.cache.select("connections", query, f"$.{field}", name.removeprefix(CONNECTION))
        return rows[0][0] if rows else None

    # --- apply ---------------------------------------------------------------------------------------------------
    def put(self, one: Destination) -> None:
        """Stores the state of a destination, and deletes a few rows that are no longer needed."""
        self.rows(
            "DELETE FROM destinations WHERE name IN (SELECT name FROM destinations WHERE name > ? ORDER BY name "
            f"LIMIT ?) AND name NOT LIKE '{CONNECTION}%' AND max(failed_ms, counted_ms) < ? AND NOT EXISTS "
            f"(SELECT 1 FROM {WAITING_FOR} destinations.name)",
            one.name,
            ROWS_EXAMINED,
            self._state.stamp_ms - FORGET_AFTER_MS,
        )
        self.rows(f"INSERT OR REPLACE INTO destinations VALUES ({','.join('?' * len(one))})", *one)

    def assign(
        self, version: int, step: int, member: str, facts: dict[str, Any] | None = None, *, may_be_running: bool = False
    ) -> dict[str, str]:
        """Returns the columns for an event of `member` that is at this step."""
        if not self.exist:
            return {}
        one = self.get((target := self.target(version, step, facts)).name)
        if not one.member and self.needs_member(target):
            self.put(one._replace(member=member, counted_ms=self._state.stamp_ms))
        return {"destination": one.name, "member": member if may_be_running else one.member or member}

    def hand_over(self, name: str, member: str, heir: str) -> None:
        """Lets `heir` serve a destination, if `member` does so now."""
        self.rows("UPDATE destinations SET member = ? WHERE name = ? AND member = ?", heir, name, member)


def target_of_action(action: Any) -> ActionTarget:
    """Returns where a stored action goes."""
    return target_of(str(action.get("line")), str(action.get("sealed"))) if isinstance(action, dict) else ActionTarget()
