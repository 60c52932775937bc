"""A ChangeGuard for tests without links between the members."""

from unittest.mock import AsyncMock

from raftmft.node.members.facts import StatusFacts
from raftmft.server.impact.guard import ChangeGuard


def facts_of(machine, dead=()):
    """Returns the facts of a cluster with content in which all members vote. `dead` has names."""
    members = machine.members.list()
    states = {row.id: "dead" if row.name in dead else "alive" for row in members}
    loads = {row.id: {} for row in members}
    return StatusFacts(
        "test", members, states, loads, {}, members[0].id, 1, 1, True, machine.settings.replicas, 1, [*states]
    )


def handover():
    """Returns a Handover for which all members answer and have their shares."""
    return AsyncMock(**{"silent.return_value": set(), "lacking.return_value": []})


def guard_of(machine, facts=None):
    return ChangeGuard(facts or (lambda: facts_of(machine)), handover(), machine.settings)
