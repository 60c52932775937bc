"""Declares expected files."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from raftmft.cluster.walks import Walk
from raftmft.core.machine.state_machine import Machine
from raftmft.core.pause import Pause
from raftmft.features.base import WORST_NAMED, Feature, Labeled, Node, worst_named
from raftmft.features.expectations import attention, document, references
from raftmft.features.expectations.api import ExpectationsApi
from raftmft.features.expectations.model import Expectation
from raftmft.features.expectations.scheduler import ExpectationScheduler
from raftmft.node.api.attention import AttentionEntry, count_of
from raftmft.node.api.checks import ItemChecks
from raftmft.node.api.expiries import ExpirySearch
from raftmft.node.api.operations import ApiOperation
from raftmft.node.config.impact import Impact, some_of
from raftmft.node.config.sections import Section
from raftmft.node.runtime.tasks import Task
from raftmft.text.display import counted

GAUGES = {
    "misses_open": "Misses of expected files that are neither resolved nor dismissed; see raftmft expect misses",
    "expectations_broken": "Enabled expectations whose user or folder does not exist; see raftmft expect list",
}
COUNTERS = {
    "misses": "Misses of expected files that the whole cluster has reported since it was created",
}


class ExpectationsFeature(Feature):
    """The state machine follows the arrivals. The leader proposes the deadlines."""

    sections = {"expectations": Section(Expectation, "expected files, by name", document.export_expectations)}
    exported_tables = ("expectations",)
    panel = "expectations"
    gauges = GAUGES
    counters = COUNTERS
    labeled = Labeled("expectation", {"expectation_misses_open": f"Open misses of an expectation; {WORST_NAMED}"}, {})
    checks: ItemChecks[attention.Problems]
    plan = staticmethod(document.plan_all)
    dependents = staticmethod(references.dependents)

    def __init__(self, node: Node) -> None:
        super().__init__(node)
        self.checks = attention.expectation_checks(node.state)

    def tasks(self) -> list[Task]:
        node = self._node
        return ExpectationScheduler(node.state, node.epoch, node.driver.cluster_time_ms).tasks()

    async def find_expiries(self, search: ExpirySearch) -> None:
        await search.read(lambda view: attention.calendar_expiries(view, search.until_ms))

    def operations(self) -> list[ApiOperation]:
        return ExpectationsApi(self._node.state, self._node.epoch, troubled=self.checks.problems).operations()

    def attention(self, now_ms: int) -> list[AttentionEntry]:
        return attention.entries(self._machine, self.checks.problems())

    def measure(self, status: Mapping[str, Any]) -> Mapping[str, float]:
        expectations = self._machine.expectations
        return {
            "misses_open": expectations.open_count(),
            "misses": expectations.total_count(),
            "expectations_broken": count_of(status, "broken-expectations"),
        }

    def measure_labeled(self) -> Iterable[tuple[str, Mapping[str, float]]]:
        rows = self._machine.expectations.store.rows(
            "SELECT name, count(*) FROM misses WHERE state = 'open' GROUP BY +name"
        )
        return worst_named((name, {"expectation_misses_open": count}) for name, count in rows)

    @staticmethod
    async def preview_resume(impact: Impact, machine: Machine, pause: Pause, drop_events: bool, now_ms: int) -> None:
        if overdue := [name async for name in Walk().over(machine.expectations.deadlines.passed(now_ms))]:
            impact.lines.append(
                f"Checks the past deadlines of {counted(len(overdue), 'expectation')} "
                f"({some_of(overdue)}). Files that arrived after the backup are reported as missed."
            )
