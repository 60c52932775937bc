"""Finds the resource that limited a benchmark, from usage counters that were read at its start and at its end.

A Python process runs its event loop on one core, so it is saturated at about one core, however many its host has. If no
resource is saturated, the sessions spent their time waiting for replies, and latency is the limit.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict
from typing import Any

from raftmft.immutable import immutable

SATURATED = 0.85
"""The utilization from which a resource counts as saturated."""
NODE = "node"
WORKER = "worker"
GENERATOR = "generator"
HOST = "host"
GENERATOR_HOST = "generator-host"
DISK = "disk"
LATENCY = "latency"
UNKNOWN = "unknown"
_PRECEDENCE = ((NODE, WORKER, GENERATOR), (HOST,), (GENERATOR_HOST,), (DISK,))
"""A saturated process would not gain from more cores. A disk comes last, because a busy SSD may have capacity left."""
_VERDICTS = {
    NODE: "The node process of {member} is the limit. Faster cores would raise it, but more nodes would not.",
    WORKER: "A worker of {member} is the limit. Use more sessions, more workers or more nodes.",
    GENERATOR: "The load generator is the limit, so the cluster can do more. Run it on several hosts at once.",
    HOST: "The CPUs of {member}'s host are the limit. Add cores or nodes.",
    GENERATOR_HOST: "The CPUs of this host are the limit, so the cluster can do more. Run the benchmark on a larger "
    "host, or on several at once.",
    DISK: "The writes and syncs of {member}'s disk are probably the limit. Use a faster disk.",
    LATENCY: "No process, host or disk is saturated, so latency or the network is the limit. Try more --sessions.",
    UNKNOWN: "The limit is unknown, because some members did not report their usage.",
}
_SHARED_HOST = " This host is saturated too; if it runs a node, run the benchmark on another host."


@immutable
class UsageSample:
    """The counters at one moment, in seconds. `members` are the rows of GET /api/v1/usage.

    The other fields describe the load generator. `process_cpu_s` maps the id of each of its processes to the CPU time.
    """

    members: Sequence[Mapping[str, Any]]
    clock_s: float
    host_busy_s: float | None
    process_cpu_s: Mapping[int, float | None]


@immutable
class Resource:
    """The utilization of one resource, where 1 is one core, all cores of a host, or a disk that is always busy."""

    kind: str
    member: str
    utilization: float


def analyze(
    first: UsageSample, last: UsageSample, files_per_s: float, member_count: int, leader: str
) -> dict[str, Any]:
    """Returns the keys `usage`, `busiest_process` and `bottleneck` of the result document."""
    resources = [
        Resource(kind, member, round(utilization, 3))
        for kind, member, utilization in _utilizations(first, last)
        if utilization is not None
    ]
    process = _busiest(resources, (NODE, WORKER))
    busiest_process = (
        None
        if process is None
        else {
            **asdict(process),
            "is_leader": process.member == leader,
            "cpu_ms_per_file": round(1e3 * process.utilization / files_per_s, 3) if files_per_s else None,
        }
    )
    return {
        "usage": [asdict(resource) for resource in resources],
        "busiest_process": busiest_process,
        "bottleneck": _verdict(resources, member_count),
    }


def _verdict(resources: list[Resource], member_count: int) -> dict[str, str]:
    saturated = [resource for resource in resources if resource.utilization >= SATURATED]
    for kinds in _PRECEDENCE:
        if limit := _busiest(saturated, kinds):
            text = _VERDICTS[limit.kind].format(member=limit.member)
            if limit.kind == HOST and _busiest(saturated, (GENERATOR_HOST,)):
                text += _SHARED_HOST
            return {"kind": limit.kind, "member": limit.member, "text": text}
    have_all_reported = sum(resource.kind == NODE for resource in resources) >= member_count
    kind = LATENCY if have_all_reported else UNKNOWN
    return {"kind": kind, "member": "", "text": _VERDICTS[kind]}


def _busiest(resources: list[Resource], kinds: Sequence[str]) -> Resource | None:
    return max(
        (resource for resource in resources if resource.kind in kinds),
        key=lambda resource: resource.utilization,
        default=None,
    )


def _utilizations(first: UsageSample, last: UsageSample) -> Iterator[tuple[str, str, float | None]]:
    """Yields the kind, member and utilization of each resource. Of several workers or disks, the busiest counts."""
    earlier = {row["name"]: row for row in first.members}
    for row in last.members:
        if row["name"] in earlier:
            yield from _of_member(earlier[row["name"]], row)
    elapsed_s = last.clock_s - first.clock_s
    yield GENERATOR, "", _highest_rate(first.process_cpu_s, last.process_cpu_s, elapsed_s)
    yield GENERATOR_HOST, "", _rate(first.host_busy_s, last.host_busy_s, elapsed_s)


def _of_member(first: Mapping[str, Any], last: Mapping[str, Any]) -> Iterator[tuple[str, str, float | None]]:
    def workers(row: Mapping[str, Any]) -> dict[int, float]:
        return {worker["pid"]: worker["cpu_s"] for worker in row["workers"]}

    def disks(row: Mapping[str, Any]) -> dict[str, float | None]:
        return {"log": row["log_disk_busy_s"], "content": row["content_disk_busy_s"]}

    name = last["name"]
    elapsed_s = last["clock_s"] - first["clock_s"]
    yield NODE, name, _rate(first["node_cpu_s"], last["node_cpu_s"], elapsed_s)
    yield WORKER, name, _highest_rate(workers(first), workers(last), elapsed_s)
    yield HOST, name, _rate(first["host_busy_s"], last["host_busy_s"], elapsed_s)
    yield DISK, name, _highest_rate(disks(first), disks(last), elapsed_s)


def _highest_rate(
    first: Mapping[Any, float | None], last: Mapping[Any, float | None], elapsed_s: float
) -> float | None:
    rates = (_rate(first.get(key), counter, elapsed_s) for key, counter in last.items())
    return max((rate for rate in rates if rate is not None), default=None)


def _rate(first: float | None, last: float | None, elapsed_s: float) -> float | None:
    """Returns a counter's growth per second, or None if it is missing or was reset by a restart."""
    if first is None or last is None or last < first or elapsed_s <= 0:
        return None
    return (last - first) / elapsed_s
