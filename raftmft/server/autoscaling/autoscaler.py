"""Runs the autoscaler: a task of the leader, and the step by which pod 0 starts the other pods.

With autoscaling, the chart omits spec.replicas, so that Helm leaves the number of pods alone. Kubernetes then creates
one pod, which cannot elect a leader. Pod 0 therefore raises that default to the minimum before its node starts.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable

import trio

from raftmft.errors import RaftmftError
from raftmft.node.members.facts import StatusFacts
from raftmft.node.runtime.tasks import Task, every
from raftmft.server.autoscaling.policy import Trend, decide
from raftmft.server.autoscaling.stateful_set import ScaledSet

log = logging.getLogger(__name__)

TASK = "autoscaler"
ROUND_S = 5.0
FAILURES_TO_REPORT = 3
"""After this many failed rounds in a row, `raftmft status` reports the error."""
MAX_START_ATTEMPTS = 30
START_PAUSE_S = 2.0
MAX_MEMBER_START_ATTEMPTS = 2
"""A pod with a member is rarely the only one, and must not wait long for an API server that is down."""


class Autoscaler:
    """Scales a StatefulSet. `on_health(task, error)` is called with a persistent error, and with "" after it."""

    def __init__(
        self,
        stateful_set: ScaledSet,
        facts: Callable[[], StatusFacts],
        is_paused: Callable[[], bool],
        on_health: Callable[[str, str], None],
    ) -> None:
        self._set = stateful_set
        self._facts = facts
        self._is_paused = is_paused
        self._on_health = on_health
        self._trend: Trend | None = None
        self._term = self._failures = 0
        self._logged = ""

    def task(self) -> Task:
        """Returns the task that runs the rounds."""
        return Task(TASK, self.run_round, every(ROUND_S), leader_only=True, on_standby=self.stand_by)

    async def run_round(self) -> None:
        """Makes one decision and applies it. Raises RaftmftError."""
        try:
            await self._decide()
        except RaftmftError as error:
            self._failures += 1
            if self._failures >= FAILURES_TO_REPORT:
                self._on_health(TASK, str(error))
            raise
        self._failures = 0
        self._on_health(TASK, "")

    def stand_by(self) -> None:
        """Forgets what this member has seen as the leader."""
        self._trend = None
        self._failures = 0
        self._logged = ""
        self._on_health(TASK, "")

    async def _decide(self) -> None:
        trend = self._trend
        self._trend = None  # a round that cannot watch the load restarts the windows
        observed = await trio.to_thread.run_sync(self._set.read, abandon_on_cancel=True)
        facts = self._facts()
        before = observed.pods.replicas
        if observed.policy is None or not facts.has_quorum:
            return
        replicas, reason, self._trend = decide(
            observed.policy,
            observed.pods,
            facts,
            self._is_paused(),
            trend if facts.term == self._term else None,
            trio.current_time(),
        )
        self._term = facts.term
        if replicas == before:
            if reason and reason != self._logged:
                log.info("autoscaler: keeping %d pods: %s", before, reason)
                self._logged = reason
        elif await trio.to_thread.run_sync(self._set.scale, observed, replicas, abandon_on_cancel=True):
            log.info("autoscaler: scaled from %d to %d pods: %s", before, replicas, reason)
            self._trend = None
            self._logged = ""


def raise_default_size(stateful_set: ScaledSet, is_member: bool) -> None:
    """Scales to the minimum if there is one pod only because nobody has set a number. Blocks, and logs failures."""
    for attempt in range(MAX_MEMBER_START_ATTEMPTS if is_member else MAX_START_ATTEMPTS):
        time.sleep(START_PAUSE_S if attempt else 0)
        try:
            observed = stateful_set.read()
            if observed.policy is None or not observed.has_default_size:
                return
            if stateful_set.scale(observed, observed.policy.min_replicas):
                log.info("autoscaler: scaled from 1 to %d pods: this is the minimum", observed.policy.min_replicas)
                return
        except RaftmftError as error:
            log.warning("autoscaler: %s. If this remains the only pod, add the others with kubectl scale", error)
