"""Finds the CPU time and memory that are available to this node, and measures how much of that time any program uses.

The node is limited by the cores in its affinity mask, and by the quota of its cgroup and of each ancestor (cgroup v1
and v2). All of them can change while it runs, so each sample reads them again. A limit that cannot be read is ignored.
"""

from __future__ import annotations

import math
import os
import zlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import PurePosixPath
from typing import NamedTuple

from raftmft.node.host.mounts import parse_mounts
from raftmft.node.host.usage import host_busy_s

_UNREADABLE = (OSError, ValueError, LookupError, ZeroDivisionError)


def usable_cores(proc: str = "/proc") -> int:
    """Returns how many cores this process can keep busy: those of its affinity mask, or its quota rounded up."""
    cores = len(os.sched_getaffinity(0))
    with suppress(*_UNREADABLE):
        for directory, accounting in _groups(_read(f"{proc}/self/cgroup"), _read(f"{proc}/self/mountinfo")):
            if quota := _quota(directory, accounting):
                quota_us, period_us = quota
                cores = min(cores, math.ceil(quota_us / period_us))
    return max(1, cores)


def memory_limit_bytes(proc: str = "/proc") -> int | None:
    """Returns the lowest memory limit of this process's cgroup and its ancestors, or None if there is none."""
    with suppress(*_UNREADABLE):
        paths = _paths(_read(f"{proc}/self/cgroup"))
        controller, file = ("memory", "memory.limit_in_bytes") if "memory" in paths else ("", "memory.max")
        directories = _directories(controller, paths[controller], _read(f"{proc}/self/mountinfo"))
        limits = (_read(f"{directory}/{file}") for directory in directories.values())
        return min((int(limit) for limit in limits if limit.isdigit()), default=None)
    return None


class CpuUsage(NamedTuple):
    """The used fraction (0 to 1) of a limit. Nodes that share the limit get the same `id`."""

    used: float = 0.0
    id: int = 0


class CpuLimits:
    """Samples the limits. `proc` is the mount point of procfs."""

    def __init__(self, proc: str = "/proc", busy_s: Callable[[], float | None] = host_busy_s) -> None:
        self._proc = proc
        self._busy_s = busy_s
        self._boot_id = _read(f"{proc}/sys/kernel/random/boot_id") or os.urandom(16).hex()
        self._membership = ""
        self._groups: list[tuple[str, str | None]] = []
        self._counters: dict[str, tuple[float, ...]] = {}
        self._sampled_at = 0.0

    def sample(self, now: float) -> tuple[CpuUsage, CpuUsage]:
        """Returns the usage of the cores, and that of the tightest quota, since the last call."""
        before = self._counters
        self._counters = dict(self._read_counters())
        elapsed_s = now - self._sampled_at
        self._sampled_at = now

        def tightest(kind: str) -> CpuUsage:
            return max(
                (
                    CpuUsage(max(0.0, min(1.0, (new - old) / elapsed_s)), zlib.crc32((self._boot_id + limit).encode()))
                    for limit, counters in self._counters.items()
                    if limit.startswith(kind)
                    for new, old in zip(counters, before.get(limit, ()), strict=False)
                ),
                default=CpuUsage(),
            )

        return tightest("cores"), tightest("cgroup")

    def _read_counters(self) -> Iterator[tuple[str, tuple[float, ...]]]:
        """Yields each limit's identity, with counters that advance by one per second while it is exhausted."""
        with suppress(*_UNREADABLE):
            if (busy_s := self._busy_s()) is not None:
                yield f"cores {sorted(os.sched_getaffinity(0))}", (busy_s,)
        if (membership := _read(f"{self._proc}/self/cgroup")) != self._membership:
            self._membership = membership
            self._groups = []
            with suppress(*_UNREADABLE):
                self._groups = _groups(membership, _read(f"{self._proc}/self/mountinfo"))
        for directory, accounting in self._groups:
            with suppress(*_UNREADABLE):
                yield from _quota_counters(directory, accounting)


def _quota(directory: str, accounting: str | None) -> tuple[int, int] | None:
    """Returns a cgroup's quota and period in microseconds, if it has one. The arguments are an item of `_groups`."""
    quota_us, _, period_us = _read(f"{directory}/cpu.{'max' if accounting is None else 'cfs_quota_us'}").partition(" ")
    if not quota_us.isdigit():
        return None
    return int(quota_us), int(period_us or _read(f"{directory}/cpu.cfs_period_us"))


def _quota_counters(directory: str, accounting: str | None) -> Iterator[tuple[str, tuple[float, float]]]:
    """Yields a cgroup's usage and throttling if it has a quota. The arguments are an item of `_groups`."""
    if not (quota := _quota(directory, accounting)):
        return
    quota_us, period_us = quota
    stat = dict(line.split() for line in _read(f"{directory}/cpu.stat").splitlines())
    used_ns = int(_read(f"{accounting}/cpuacct.usage") or 0) if accounting else 1000 * int(stat.get("usage_usec", 0))
    cores = quota_us / period_us
    # The inode identifies the cgroup, because each container sees its own at the same path.
    yield (
        f"cgroup {os.stat(directory).st_ino} {quota_us} {period_us}",
        (used_ns / 1e9 / cores, int(stat["nr_throttled"]) * period_us / 1e6),
    )


def _groups(membership: str, mounts: str) -> list[tuple[str, str | None]]:
    """Returns the directories of the process's cgroup and its visible ancestors, each with its `cpuacct` directory.

    That is None for cgroup v2, and "" if `cpuacct` groups the processes differently, so that only throttling counts.
    """
    paths = _paths(membership)
    if "cpu" not in paths:
        return [(directory, None) for directory in _directories("", paths[""], mounts).values()]
    accounting = _directories("cpuacct", paths["cpu"], mounts) if paths.get("cpuacct") == paths["cpu"] else {}
    return [
        (directory, accounting.get(group, "")) for group, directory in _directories("cpu", paths["cpu"], mounts).items()
    ]


def _paths(membership: str) -> dict[str, str]:
    """Returns the process's cgroup for each controller, from the text of /proc/self/cgroup."""
    return {
        controller: path
        for _, controllers, path in (line.split(":", 2) for line in membership.splitlines())
        for controller in controllers.split(",")
    }


def _directories(controller: str, path: str, mounts: str) -> dict[PurePosixPath, str]:
    """Returns where a cgroup and its ancestors are mounted. The controller of cgroup v2 is ""."""
    own = PurePosixPath(path)
    found: dict[PurePosixPath, str] = {}
    for mount in parse_mounts(mounts):
        if (mount.kind == "cgroup" and controller in mount.options) if controller else mount.kind == "cgroup2":
            found |= {
                group: f"{mount.point}/{group.relative_to(mount.root)}"
                for group in (own, *own.parents)
                if group.is_relative_to(mount.root)
            }
    return found


def _read(path: str) -> str:
    try:
        with open(path, "rb", buffering=0) as file:
            return os.fsdecode(file.read()).strip()
    except OSError:
        return ""
