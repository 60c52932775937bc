"""`status`, the overview, rules, connections and metrics count the same events, and no backlog hides another."""

import json
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import RELEASE_0_6
from raftmft.core.old_logs.commands import EventStep
from raftmft.core.rules.commands import EventRetry
from raftmft.core.rules.destinations.commands import DestinationReport
from raftmft.core.rules.destinations.health import REFUSED
from raftmft.core.rules.registry import READ_HERE
from raftmft.features import base
from raftmft.features.overview.outstanding import waiting_events
from raftmft.features.rules import attention
from raftmft.features.rules.feature import RulesFeature
from tests.support.node.api_world import NOW_MS, World
from tests.support.node.features import features_of

pytestmark = pytest.mark.slow

HOUR_MS = 3_600_000


class Site(World):
    """Each login of ann creates an event of every enabled rule."""

    def rule(self, name, *lines, **fields):
        for _, _, connection in (line.partition("connection=") for line in lines):
            if connection and not self.machine.connections.get(connection):
                self.ok(c.ConnectionSet(connection, json.dumps({"url": "ftps://a@partner.example"}), b"", 0))
        actions = [{"line": line, "sealed": ""} for line in lines]
        spec = {**READ_HERE, "on": ["login"], "order": "sender", "attempts": 9, "actions": actions, **fields}
        self.ok(c.RuleSet(name, json.dumps(spec), getattr(self.machine.rules.all.get(name), "version", 0)))

    def arrive(self, count=1):
        for _ in range(count):
            self.ok(c.Logout(self.login("ann")))

    def multiply(self, event, count):
        db = self.machine._db
        columns = ", ".join(row[1] for row in db.execute("PRAGMA table_info(events)") if row[1] != "id")
        db.executemany(f"INSERT INTO events ({columns}) SELECT {columns} FROM events WHERE id = ?", [(event,)] * count)

    def attempt(self, event, error="", delay_ms=0):
        self.ok(EventStep(event, self.machine.events.get(event).turn, error, delay_ms))

    def hold(self, event, kind):
        self.attempt(event, "ask the partner")
        self.machine._db.execute("UPDATE events SET hold = ? WHERE id = ?", (kind, event))

    def break_down(self, connection):
        self.ok(DestinationReport(f"connection {connection}", REFUSED, began=1 << 40, error="wrong password"))

    def entries(self, after_ms=0):
        found = attention.entries(self.machine, SimpleNamespace(of=lambda _: {}), (), NOW_MS + after_ms)
        return {entry.kind: entry for entry in found}

    def metrics(self):
        return dict(features_of(MagicMock(machine=self.machine)).get(RulesFeature).measure_labeled())


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    site.rise()
    site.ok(c.UserAdd("ann"))
    return site


def test_both_partners_are_named_with_all_the_events_behind_the_head_of_a_queue(site):
    site.rule("bulk", "zip", "push connection=shop")
    site.rule("payments", "push connection=bank")
    site.arrive()
    site.rule("payments", "push connection=bank", users=["bob"])
    site.arrive()
    site.attempt(1)
    site.multiply(3, 18_798)
    site.break_down("shop")
    site.break_down("bank")
    (entry,) = site.entries(HOUR_MS).values()
    assert entry.count == 18_801 == waiting_events(site.machine.backlog)["events"]
    assert "connection shop is down (for 60 min); 18800 events are waiting." in entry.text
    assert "connection bank is down (for 60 min); 1 event is waiting." in entry.text
    waiting = {name: values["connection_events_waiting"] for name, values in site.metrics().items()}
    assert waiting == {"shop": 18_800, "bank": 1}


def test_each_paused_connection_has_its_own_count(site):
    for name in ("bank", "tax"):
        site.rule(name, f"push connection={name}")
        site.ok(c.ConnectionPause(name, True))
    site.arrive()
    site.multiply(1, 1099)
    assert site.entries()["paused-connections"].text.endswith("1101 events are waiting (1100 for bank, 1 for tax).")


def test_a_backlog_does_not_hide_an_error_of_the_same_rule(site):
    site.rule("r", "move to=x", "push connection=shop")
    site.arrive(2)
    site.attempt(1)
    site.multiply(1, 1099)
    site.break_down("shop")
    for _ in range(3):
        site.attempt(2, "the name is taken", 1000)
    (entry,) = site.entries().values()
    assert entry.count == 1101 and "1 event of rule r keeps failing for another reason" in entry.text


def test_a_failing_event_is_shown_with_the_queue_of_its_rule(site):
    site.rule("r", "move to=x")
    site.arrive(2)
    site.multiply(2, 1098)
    for _ in range(3):
        site.attempt(1, "the name is taken", 1000)
    assert site.entries()["retrying-events"].text.startswith("1 event of rule r (1100 waiting) keeps failing")


def test_reading_the_counts_costs_the_same_for_any_queue(site):
    site.rule("r", "zip", "push connection=shop")
    site.arrive(2)
    site.break_down("shop")
    site.entries()
    costs = []
    for count in (1, 5000):
        site.multiply(2, count)
        costs.append(0)
        site.machine._db.set_progress_handler(lambda: costs.append(costs.pop() + 1), 1)
        site.entries(HOUR_MS)
        site.machine._db.set_progress_handler(None, 0)
    assert costs[1] < 1.1 * costs[0]


def test_held_events_are_neither_failed_nor_late(site):
    site.rule("r", "push connection=bank")
    site.arrive(6)
    site.attempt(1, "refused")
    for event, kind in ((2, "held"), (3, "held"), (4, "unknown")):
        site.hold(event, kind)
    site.attempt(5, "busy", 1000)
    site.rule("r", "push connection=bank", enabled=False)
    assert {kind: entry[1:4] for kind, entry in site.entries(HOUR_MS).items()} == {
        "failed-events": (
            1,
            "1 event of rule r failed and will not be retried automatically.",
            "raftmft event list --failed --rule r",
        ),
        "held-events": (
            3,
            "Waiting for your decision: 2 events of rule r on hold; 1 event of rule r with an unknown outcome.",
            "raftmft event list --held --rule r",
        ),
        "disabled-rules": (2, "2 events are held by the disabled rule r.", "raftmft rule set r --enabled"),
    }
    assert site.machine.backlog.counts("r").items() >= {"waiting": 0, "held": 5, "failed": 1}.items()
    assert site.machine.backlog.by_destination()["connection bank"] == {"held": 5, "failed": 1}


def test_finished_and_dropped_events_leave_no_rows(site):
    site.rule("r", "zip", "push connection=bank")
    site.arrive(3)
    site.attempt(1, "busy", 1000)
    site.attempt(1)
    site.attempt(1)
    site.attempt(2, "refused")
    site.ok(EventRetry((2, 3), True))
    assert not site.machine.catalog.rows("SELECT * FROM event_counts")


def test_the_counts_are_the_same_before_and_after_the_upgrade(tmp_path):
    site = Site(tmp_path)
    site.rise(RELEASE_0_6)
    site.ok(c.UserAdd("ann"))
    site.rule("r", "zip", "push connection=bank")
    site.arrive(4)
    site.attempt(1, "refused")
    site.attempt(2)
    before = site.machine.backlog.groups()
    assert [(group.kind, group.events) for group in before] == [("failed", 1), ("waiting", 1), ("waiting", 2)]
    site.rise()
    assert site.machine.backlog.groups() == before


def test_metrics_name_only_the_worst_connections(site, monkeypatch):
    monkeypatch.setattr(base, "MAX_SERIES", 1)
    for name in "abc":
        site.rule(name, f"push connection={name}")
    site.arrive(2)
    site.attempt(2, "refused")
    assert site.metrics() == {
        "b": {"connection_events_failed": 1, "connection_events_held": 0, "connection_events_waiting": 1},
        "(others)": {"connection_events_failed": 0, "connection_events_held": 0, "connection_events_waiting": 4},
    }
