"""Counts the unfinished events for `status`, the overview, rules, connections and metrics. It only reads.

From feature level 16, triggers keep the size of each *group* of events (tables.py), so no query grows with a queue.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Set
from functools import lru_cache
from typing import NamedTuple

from raftmft.core.command import RELEASE_0_5, RELEASE_0_7
from raftmft.core.rules.destinations.store import target_of_action
from raftmft.core.rules.events import FAILED, TOLD_EVERY_MS, WAITING
from raftmft.core.rules.registry import RuleRegistry
from raftmft.core.rules.store import MAIL
from raftmft.core.rules.tables import EVENT_GROUP, event_kind
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State

MAX_COUNTED_BELOW_16 = 10_000
"""How many waiting events, and how many failed ones, are counted until a rolling upgrade has ended."""
MAX_CLOSED_BATCHES = 10_000
"""How many closed batches are counted as waiting before their start. The triggers cannot tell them from open ones."""
MAX_CACHED_STEPS = 32_768
HELD = "held"
STATES = (FAILED, HELD, WAITING)
_STATES = {FAILED: FAILED, HELD: HELD, "unknown": HELD, "disabled": HELD, "collecting": ""}
_KEPT = f"""SELECT *, (SELECT min(id) FROM events INDEXED BY events_by_group WHERE state != 'done' AND
    ({EVENT_GROUP}) = (c.rule, c.version, c.step, c.destination) AND {event_kind()} = +c.kind) AS oldest
    FROM event_counts c UNION ALL SELECT {EVENT_GROUP}, '{WAITING}', count(*), min(id) FROM events WHERE id IN
    (SELECT event FROM batches INDEXED BY batches_closed WHERE state = 'closed' LIMIT {MAX_CLOSED_BATCHES}) AND
    {event_kind()} = 'collecting' GROUP BY 1, 2, 3, 4"""
_COUNTED = " UNION ALL ".join(
    f"SELECT {EVENT_GROUP}, {event_kind()} AS kind, count(*) AS events, min(id) AS oldest FROM (SELECT *, '' AS hold "
    f"FROM events WHERE state = '{state}' ORDER BY id LIMIT {MAX_COUNTED_BELOW_16}) GROUP BY 1, 2, 3, 4, 5"
    for state in (WAITING, FAILED)
)
_GROUPS = """SELECT g.version, g.step, g.destination, g.rule, iif(state = 'waiting' AND
    kind NOT IN ('collecting', 'awaiting') AND NOT json_extract(spec, '$.enabled'), 'disabled', kind),
    events, oldest, json_extract(facts, '$.time'), error
    FROM ({}) g CROSS JOIN events ON id = oldest LEFT JOIN rules r ON r.name = g.rule
    LEFT JOIN rule_specs s ON s.version = r.version ORDER BY oldest"""


class EventGroup(NamedTuple):
    """The events of a rule that are at the same step, and of the same kind: "disabled", or one of `event_kind`.

    `destination` is that of this step, and `destinations` also has those of the later steps, for which the events wait
    too. `since_ms` and `error` are those of the event `oldest`.
    """

    destination: str
    destinations: frozenset[str]
    rule: str
    kind: str
    events: int
    oldest: int
    since_ms: int
    error: str

    @property
    def state(self) -> str:
        """WAITING, FAILED or HELD, or "" for batches that have not started. Closed ones are also in WAITING."""
        return _STATES.get(self.kind, WAITING)

    def waits_for(self, names: Set[str]) -> bool:
        """Returns whether these destinations explain the wait. A later step's does not explain errors of this one."""
        has_errors = self.kind in ("retrying", "failing")
        return self.destination in names if has_errors else not names.isdisjoint(self.destinations)


def by_rule(groups: Iterable[EventGroup]) -> Counter[str]:
    """Returns the number of events of each rule, in the order of the groups."""
    rules: Counter[str] = Counter()
    for group in groups:
        rules[group.rule] += group.events
    return rules


class Backlog:
    """The groups are read again only after the state has changed."""

    def __init__(self, state: State, settings: ClusterSettings, rules: RuleRegistry) -> None:
        self._state = state
        self._settings = settings
        self._rules = rules
        self._read_at: object = None
        self._groups: list[EventGroup] = []
        self._by_destination: dict[str, Counter[str]] = {}
        self._later = lru_cache(MAX_CACHED_STEPS)(self._later_destinations)

    def groups(self) -> list[EventGroup]:
        """Returns all groups, with that of the oldest event first."""
        db = self._state.db
        if self._read_at != (db, db.total_changes):
            level = self._settings.level
            source = _KEPT if level >= RELEASE_0_7 else _COUNTED
            rows = db.execute(_GROUPS.format(source)).fetchall() if level >= RELEASE_0_5 else []
            self._groups = [
                # A batch gets the destination of its first step only when it starts.
                EventGroup(destination, self._later(version, step + 1 if destination else step) | {destination}, *rest)
                for version, step, destination, *rest in rows
            ]
            self._by_destination = defaultdict(Counter)
            for group in self._groups:
                for name in group.destinations:
                    self._by_destination[name][group.state] += group.events
            self._read_at = (db, db.total_changes)
        return self._groups

    def by_destination(self) -> Mapping[str, Counter[str]]:
        """Returns how many events in each state have yet to reach each destination. An absent one has none."""
        self.groups()
        return self._by_destination

    def of_rules(self) -> list[EventGroup]:
        """Like `groups`, but without the cluster's own mail, which is reported separately."""
        return [group for group in self.groups() if group.rule != MAIL]

    def failed(self) -> dict[str, int]:
        """Returns the number of failed events of each rule that has any, highest first."""
        return dict(by_rule(group for group in self.of_rules() if group.kind == FAILED).most_common())

    def counts(self, rule: str | None = None) -> dict[str, int]:
        """Like `RuleRegistry.counts`, but held events are counted as HELD instead of as waiting or failed."""
        counts = self._rules.counts(rule) | {HELD: 0}
        for group in self.groups():
            if rule in (None, group.rule) and group.state == HELD:
                counts[HELD] += group.events
                counts[WAITING if group.kind == "disabled" else FAILED] -= group.events
        return counts

    def full(self, limit: int) -> list[str]:
        """Returns the rules whose queues have reached the limit."""
        query = "SELECT 1 FROM rules WHERE name = ? AND waiting + failed >= ?"
        with_events = sorted(by_rule(self.groups()))
        return [name for name in with_events if self._state.db.execute(query, (name, limit)).fetchone()]

    def lost(self, since_ms: int) -> dict[str, int]:
        """Returns, for each rule whose queue was full since this time, how many events it has ever lost that way."""
        query = (
            "SELECT name, missed FROM rules JOIN rule_marks ON rule = name AND subject = 'full' "
            "WHERE missed > 0 AND mark >= ? ORDER BY missed DESC, name"
        )
        return dict(self._state.db.execute(query, (since_ms // TOLD_EVERY_MS,))) if self._rules.exist else {}

    def _later_destinations(self, version: int, first: int) -> frozenset[str]:
        actions = self._rules.spec_of(version)["actions"][first:]
        return frozenset(target_of_action(action).name for action in actions)
