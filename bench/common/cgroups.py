"""Limits the CPU time of a process and its descendants with a cgroup, version 1 or 2. Requires root."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from bench.common.processes import family

ROOT = Path("/sys/fs/cgroup")
PERIOD_US = 10_000
"""With the kernel's default of 100 ms, a small quota would resemble a host that keeps freezing, not a slow one."""
MIN_CORES = 1000 / PERIOD_US
"""The kernel accepts no quota below one millisecond per period."""


def _is_version_2() -> bool:
    return (ROOT / "cgroup.controllers").exists()


def _hierarchies() -> dict[Path, Path]:
    """Maps each hierarchy that limits or counts CPU time to the cgroup of this process in it."""
    own = [line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines()]
    wanted = [""] if _is_version_2() else ["cpu", "cpuacct"]
    return {
        (ROOT / name).resolve(): ROOT / name / path.lstrip("/")
        for name in wanted
        for controllers, path in own
        if name in controllers.split(",")
    }


def require() -> None:
    """Exits with an explanation unless this process can set CPU quotas."""
    has_controller = (
        "cpu" in (ROOT / "cgroup.subtree_control").read_text().split()
        if _is_version_2()
        else (ROOT / "cpu/cpu.cfs_quota_us").exists()
    )
    if not has_controller or not all(os.access(hierarchy, os.W_OK) for hierarchy in _hierarchies()):
        raise SystemExit(f"cannot set CPU quotas: run as root, on a host with the cpu controller enabled in {ROOT}")


def _move(pid: int | str, group: Path) -> None:
    with suppress(ProcessLookupError):
        (group / "cgroup.procs").write_text(str(pid))


def _remove(group: Path, destination: Path) -> None:
    while pids := (group / "cgroup.procs").read_text().split():
        for pid in pids:
            _move(pid, destination)
    group.rmdir()


@contextmanager
def cpu_quota(pid: int, cores: float) -> Iterator[None]:
    """Keeps a process and its descendants in a new cgroup with this quota, for the duration of the block."""
    quota_us = round(cores * PERIOD_US)
    limits = {"cpu.max": f"{quota_us} {PERIOD_US}", "cpu.cfs_period_us": PERIOD_US, "cpu.cfs_quota_us": quota_us}
    with ExitStack() as stack:
        for hierarchy, own in _hierarchies().items():
            # In version 2, a cgroup that contains processes cannot delegate a controller.
            group = (hierarchy if _is_version_2() else own) / f"raftmft-bench-{pid}"
            group.mkdir()
            stack.callback(_remove, group, own)
            for name, value in limits.items():
                if (group / name).exists():
                    (group / name).write_text(str(value))
            for member in family(pid):
                _move(member, group)
        yield
