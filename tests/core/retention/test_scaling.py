"""The work of retention in one log entry does not depend on the number of policies."""

import pytest

from raftmft.core import commands as c
from raftmft.core.machine.state_machine import SWEEP_EVERY_MS
from raftmft.features.retention import expiry as retention
from tests.support.core.retention_world import HOUR, Keeps

pytestmark = pytest.mark.slow


def add_policies(world, numbers):
    for number in numbers:
        world.ok(c.UserAdd(f"user{number}"))
        world.ok(c.RetentionSet(f"/user{number}", trash_s=HOUR))
    world.settle()


def test_the_sql_cost_of_retention_does_not_grow_with_the_number_of_policies():
    counts = []
    for size in (8, 80):
        world = Keeps(":memory:")
        steps = []
        add_policies(world, range(size))
        trees = world.machine.retention.policies.trees()[:3]
        world.now_ms += SWEEP_EVERY_MS
        world.machine._db.set_progress_handler(lambda steps=steps: steps.append(1), 1)
        world.ok(c.RetentionCheck(tuple(trees)))
        world.ok(c.RetentionStep(trees[0]))
        world.ok(c.RetentionSet("/:f", expire_s=HOUR, archive="/:g"))
        counts.append(len(steps))
    assert counts[1] <= 1.05 * counts[0]


def test_the_leader_checks_all_trees_in_turn_and_a_changed_one_first(monkeypatch):
    world = Keeps(":memory:")
    world.switch_off_trash()
    add_policies(world, range(7))
    monkeypatch.setattr(retention, "TREES_AT_ONCE", 3)
    policies = world.machine.retention.policies
    schedule = retention.TreeSchedule(policies)
    checked = []

    def check(now_s):
        command = schedule.next_check(now_s)
        checked.extend(command.trees)
        return schedule.record(command, world.ok(command), now_s)

    assert [check(now_s)["wait_ms"] > 0 for now_s in range(3)] == [False, False, True]
    assert set(checked) == set(policies.trees())
    latest = policies.get(checked[-1])
    world.ok(c.RetentionSet(latest.path, trash_s=2 * HOUR))
    assert check(3)["due"] == [latest.tree]
