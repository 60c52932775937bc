"""The autoscaler's decisions, and its task against a stand-in for the API server."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from raftmft.coordination.swim import LoadReport
from raftmft.core.members.registry import MemberRow
from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.members.facts import StatusFacts
from raftmft.outbound.kubernetes import AccessDenied, Conflict
from raftmft.server.autoscaling import stateful_set
from raftmft.server.autoscaling.autoscaler import FAILURES_TO_REPORT, Autoscaler, raise_default_size
from raftmft.server.autoscaling.policy import Pods, ScalingPolicy, Trend, decide, why_not_fewer
from raftmft.server.autoscaling.startup import VARIABLE, start_other_pods
from raftmft.server.autoscaling.stateful_set import ANNOTATION, ScaledSet
from tests.support.core.machine_world import World

pytestmark = pytest.mark.slow

POLICY = ScalingPolicy(min_replicas=3, max_replicas=7, sessions_per_member=10, up_after_s=30, down_after_s=600)
HEALTHY = LoadReport(disk_free=60 << 30, disk_mib=100_000, room_mib=60_000, live_mib=30_000, has_quorum=True)
ROWS: list[MemberRow] = []


@pytest.fixture(scope="module", autouse=True)
def member_row(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    ROWS.append(World(Path(tmp_path_factory.mktemp("world"), "state")).machine.members.list()[0])
    yield
    ROWS.clear()


def cluster(
    members: int,
    sessions: int = 0,
    *,
    zones: str = "",
    copies: int = 3,
    state: str = "alive",
    mode: str = "active",
    **load: Any,
) -> StatusFacts:
    """Returns a cluster whose sessions are on files-0. `state`, `mode` and `load` are those of files-1."""
    names = [f"files-{number}" for number in range(members)]
    rows = [
        replace(ROWS[0], id=name, name=name, zone=zones[number : number + 1], mode=mode if number == 1 else "active")
        for number, name in enumerate(names)
    ]
    loads = {name: asdict(HEALTHY) for name in names}
    loads["files-0"]["sessions"] = sessions
    loads["files-1"] |= load
    return StatusFacts(
        "files",
        rows,
        dict.fromkeys(names, "alive") | {"files-1": state},
        loads,
        {},
        "files-0",
        1,
        1,
        True,
        copies,
        100,
        names,
    )


def sizes(replicas: int, *samples: tuple[int, int], members: int = 0) -> list[int]:
    """Returns the number of pods after each sample of (seconds, sessions). With `members`, the others stay Pending."""
    trend = None
    found = []
    for now_s, sessions in samples:
        facts = cluster(members or max(3, replicas), sessions)
        replicas, _, trend = decide(POLICY, Pods("files", replicas), facts, False, trend, now_s)
        found.append(replicas)
    return found


def test_a_lasting_spike_adds_all_missing_pods_up_to_the_maximum() -> None:
    assert sizes(3, (0, 31), (29, 45), (30, 45), (35, 900), (65, 900), (999, 900)) == [3, 3, 5, 5, 7, 7]


def test_a_short_spike_or_lull_changes_nothing() -> None:
    assert sizes(3, (0, 90), (20, 30), (25, 90), (54, 90)) == [3] * 4
    assert sizes(5, (0, 0), (590, 41), (595, 0), (1194, 0)) == [5] * 4


def test_scale_in_removes_one_pod_per_window_down_to_the_minimum() -> None:
    assert sizes(5, (0, 0), (600, 0), (605, 0), (1204, 0), (1205, 0), (1210, 0), (9999, 0)) == [5, 4, 4, 4, 3, 3, 3]


def test_pending_pods_cause_no_further_scale_out_and_are_removed_when_load_drops() -> None:
    assert sizes(3, (0, 50), (30, 50), (35, 50), (999, 50), (1000, 0), (1600, 0), members=3) == [3, 5, 5, 5, 5, 4]


@pytest.mark.parametrize(("replicas", "after"), [(0, 0), (1, 1), (2, 3)])
def test_the_minimum_is_restored_unless_the_cluster_is_being_shut_down(replicas: int, after: int) -> None:
    assert sizes(replicas, (0, 30), (999, 30)) == [after] * 2


def test_a_paused_cluster_keeps_its_members() -> None:
    assert decide(POLICY, Pods("files", 4), cluster(4), True, Trend(4, -1, 0), 999)[:2] == (
        4,
        "the load is low, but the cluster is paused",
    )


def test_the_last_reported_sessions_of_a_dead_member_do_not_count() -> None:
    facts = cluster(3, state="dead")
    facts = replace(facts, loads={**facts.loads, "files-1": {"sessions": 90}})
    assert decide(POLICY, Pods("files", 3), facts, False, Trend(3, 1, 0), 999).replicas == 3


def test_the_highest_member_stays_while_a_lower_pod_is_not_a_member() -> None:
    facts = cluster(5)
    facts = replace(facts, members=[member for member in facts.members if member.name != "files-2"])
    assert why_not_fewer(Pods("files", 5), facts) == "files-2 is not a member"


@pytest.mark.parametrize(
    ("members", "options", "reason"),
    [
        (4, {}, ""),
        (4, {"zones": "abca"}, ""),
        (4, {"zones": "abcd"}, ""),
        (4, {"mode": "standby"}, ""),
        (5, {}, "files-4 has not left yet"),
        (4, {"state": "suspect"}, "member files-1 is suspect"),
        (4, {"missing_chunks": 1}, "content is being copied"),
        (4, {"mode": "draining"}, "files-1 is drained"),
        (4, {"mode": "leaving"}, "files-1 is leaving"),
        (4, {"copies": 4}, "each file needs 4 copies"),
        (4, {"mode": "witness"}, "each file needs 3 copies"),
        (4, {"zones": "aabc"}, "fewer zones"),
        (4, {"room_mib": 18_000}, ""),
        (4, {"room_mib": 17_000}, "files-1 has too little disk space"),
        (4, {"room_mib": 40_000, "zones": "abcb"}, "files-1 has too little disk space"),
    ],
)
def test_a_refused_scale_in_gives_its_reason(members: int, options: dict[str, Any], reason: str) -> None:
    found = why_not_fewer(Pods("files", 4), cluster(members, **options))
    assert reason in found and bool(reason) == bool(found)


class Api:
    """Stands in for KubernetesApi. `refusal` is raised for a change."""

    namespace = "mft"

    def __init__(self) -> None:
        self.replicas = 3
        self.updated = True
        self.has_hpa = False
        self.refusal: RaftmftError | None = None
        self.generation = 1
        self.metadata: dict[str, Any] = {}
        self.status: dict[str, Any] = {}
        self.annotations = {
            ANNOTATION: json.dumps(
                {
                    "minReplicas": 3,
                    "maxReplicas": 7,
                    "sessionsPerMember": 10,
                    "scaleUpSeconds": 0,
                    "scaleDownSeconds": 0,
                }
            )
        }

    def stateful_set_path(self, name: str) -> str:
        return f"/sets/{name}"

    def request(self, method: str, path: str, body: Any, _: str) -> dict[str, Any] | None:
        if "horizontalpodautoscalers" in path:
            return {} if self.has_hpa else None
        if method == "PATCH":
            assert path.startswith("/sets/files/scale?") and body["metadata"] == {"resourceVersion": "7"}
            if self.refusal:
                raise self.refusal
            self.replicas = body["spec"]["replicas"]
        return {
            "metadata": {
                "resourceVersion": "7",
                "annotations": self.annotations,
                "generation": self.generation,
                **self.metadata,
            },
            "spec": {"replicas": self.replicas},
            "status": {
                "observedGeneration": self.generation,
                "replicas": self.replicas,
                "updatedReplicas": self.replicas if self.updated else 1,
                **self.status,
            },
        }


@pytest.fixture
def api(monkeypatch: pytest.MonkeyPatch) -> Api:
    made = Api()
    monkeypatch.setattr(stateful_set, "KubernetesApi", lambda _: made)
    return made


def run_rounds(*facts: StatusFacts, seconds_apart: float = 0, is_paused: bool = False) -> list[str]:
    """Runs a round for each of the facts, and returns what was reported about the task's health."""
    reported: list[str] = []
    current = [facts[0]]
    autoscaler = Autoscaler(
        ScaledSet("files"), lambda: current[0], lambda: is_paused, lambda _, error: reported.append(error)
    )
    clock = trio.testing.MockClock()

    async def main() -> None:
        for current[0] in facts:
            with suppress(RaftmftError):
                await autoscaler.run_round()
            clock.jump(seconds_apart)

    trio.run(main, clock=clock)
    return reported


def test_a_decision_is_applied_and_logged(api: Api, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO")
    run_rounds(cluster(3, 42))
    api.updated = False
    run_rounds(cluster(5), cluster(5))
    assert api.replicas == 5 and caplog.messages == [
        "autoscaler: scaled from 3 to 5 pods: 42 sessions, with a target of 10 per member",
        "autoscaler: keeping 5 pods: the load is low, but the pods are being updated",
    ]
    api.updated = True
    run_rounds(cluster(5))
    assert api.replicas == 4


@pytest.mark.parametrize(
    ("change", "is_paused"),
    [
        ({}, True),
        ({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}, False),
        ({"status": {"observedGeneration": 0}}, False),
        ({"status": {"updateRevision": "new"}}, False),
    ],
)
def test_no_pod_is_removed_during_a_pause_a_deletion_or_an_update(
    api: Api, change: dict[str, Any], is_paused: bool
) -> None:
    vars(api).update(change, replicas=5)
    run_rounds(cluster(5), is_paused=is_paused)
    assert api.replicas == 5


def test_only_the_leader_scales(api: Api) -> None:
    assert Autoscaler(ScaledSet("files"), lambda: cluster(3), lambda: False, lambda *_: None).task().leader_only


def test_an_election_or_a_round_without_a_quorum_restarts_the_window(api: Api) -> None:
    api.annotations[ANNOTATION] = api.annotations[ANNOTATION].replace('UpSeconds": 0', 'UpSeconds": 30')
    run_rounds(cluster(3, 42), replace(cluster(3, 42), term=2), seconds_apart=30)
    run_rounds(cluster(3, 42), replace(cluster(3, 42), has_quorum=False), cluster(3, 42), seconds_apart=30)
    assert api.replicas == 3
    run_rounds(cluster(3, 42), cluster(3, 42), seconds_apart=30)
    assert api.replicas == 5


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({"refusal": AccessDenied("HTTP 403")}, "restore the Role files"),
        ({"has_hpa": True}, "kubectl delete hpa files"),
        ({"annotations": {ANNOTATION: "{}"}}, "is not valid"),
        ({"refusal": Conflict("HTTP 409")}, ""),
        ({"annotations": {}}, ""),
    ],
)
def test_only_a_persistent_failure_is_reported(api: Api, change: dict[str, Any], error: str) -> None:
    vars(api).update(change)
    assert not any(run_rounds(*[cluster(3, 42)] * (FAILURES_TO_REPORT - 1)))
    last = run_rounds(*[cluster(3, 42)] * FAILURES_TO_REPORT)[-1]
    assert error in last and bool(error) == bool(last) and api.replicas == 3


@pytest.mark.parametrize(("generation", "after"), [(1, 3), (2, 1)])
def test_one_pod_is_raised_to_the_minimum_unless_an_operator_chose_it(api: Api, generation: int, after: int) -> None:
    api.replicas = 1
    api.generation = generation
    raise_default_size(ScaledSet("files"), is_member=False)
    assert api.replicas == after


@pytest.mark.parametrize(("value", "error"), [("maybe", "true or false"), ("true", "only in a pod")])
def test_a_wrong_variable_is_refused(monkeypatch: pytest.MonkeyPatch, value: str, error: str) -> None:
    monkeypatch.setenv(VARIABLE, value)
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    with pytest.raises(ConfigError, match=error):
        start_other_pods("files-1", False)
