"""The verdict of `raftmft bench` follows from two samples of usage counters."""

from __future__ import annotations

from typing import Any

import pytest

from raftmft.bench.bottleneck import UsageSample, analyze
from raftmft.server.admin.usage import checked

IDLE = {"node": 0.1, "worker": 0.1, "host": 0.1, "disk": 0.1, "generator": 0.1, "generator_host": 0.1}


def member(name: str, at_s: float, used: dict[str, float]) -> dict[str, Any]:
    return {
        "name": name,
        "clock_s": 500 + at_s,
        "node_cpu_s": used["node"] * at_s,
        "host_busy_s": used["host"] * at_s,
        "log_disk_busy_s": used["disk"] * at_s,
        "content_disk_busy_s": None,
        "workers": [{"pid": 1, "cpu_s": 0.0}, {"pid": 2, "cpu_s": used["worker"] * at_s}],
    }


def sample(at_s: float, **busy: float) -> UsageSample:
    """Returns the counters after `at_s`, with `busy` applied to the member n2 and to the load generator."""
    used = IDLE | busy
    return UsageSample(
        [member("n1", at_s, IDLE), member("n2", at_s, used)],
        at_s,
        used["generator_host"] * at_s,
        {7: used["generator"] * at_s, 8: None},
    )


def analyzed(member_count: int = 2, **busy: float) -> dict[str, Any]:
    return analyze(sample(10, **busy), sample(20, **busy), 100, member_count, leader="n2")


@pytest.mark.parametrize(
    ("busy", "kind", "where"),
    [
        ({"node": 0.8, "disk": 0.8}, "latency", ""),
        ({"node": 0.9, "host": 1.0, "disk": 1.0}, "node", "n2"),
        ({"node": 0.9, "worker": 0.95}, "worker", "n2"),
        ({"node": 0.9, "generator": 1.0}, "generator", ""),
        ({"host": 0.9, "generator_host": 1.0, "disk": 1.0}, "host", "n2"),
        ({"generator_host": 0.9, "disk": 1.0}, "generator-host", ""),
        ({"disk": 0.9}, "disk", "n2"),
    ],
)
def test_the_saturated_resource_is_the_bottleneck(busy: dict[str, float], kind: str, where: str) -> None:
    verdict = analyzed(**busy)["bottleneck"]
    assert (verdict["kind"], verdict["member"]) == (kind, where) and where in verdict["text"]


def test_the_busiest_process_belongs_to_the_cluster() -> None:
    assert analyzed(node=0.5, generator=0.7)["busiest_process"] == {
        "kind": "node",
        "member": "n2",
        "utilization": 0.5,
        "is_leader": True,
        "cpu_ms_per_file": 5.0,
    }


def test_latency_is_not_blamed_while_a_member_is_unknown() -> None:
    assert analyzed(member_count=3)["bottleneck"]["kind"] == "unknown"
    assert analyzed(member_count=3, node=0.9)["bottleneck"]["kind"] == "node"
    after_restart = analyze(sample(10, node=0.9), sample(20, node=0.2), 100, 2, "n2")
    assert after_restart["bottleneck"]["kind"] == "unknown"


def test_a_cluster_without_counters_has_no_busiest_process() -> None:
    found = analyze(UsageSample([], 0, None, {}), UsageSample([], 1, None, {}), 0, 3, "")
    assert found["busiest_process"] is None and found["usage"] == [] and found["bottleneck"]["kind"] == "unknown"


@pytest.mark.parametrize(
    "change",
    [
        {"clock_s": float("nan")},
        {"node_cpu_s": None},
        {"host_busy_s": -1},
        {"workers": "many"},
        {"workers": [{"pid": 1}]},
    ],
)
def test_a_malformed_reply_of_a_member_is_refused(change: dict[str, Any]) -> None:
    reply = member("n1", 1, IDLE)
    assert checked(reply) | {"name": "n1"} == reply
    with pytest.raises((KeyError, TypeError, ValueError)):
        checked(reply | change)
