"""Reads what the kernel has counted for the processes of a server. A process that has exited counts as zero."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path


def family(pid: int) -> list[int]:
    """Returns the process and all its descendants, the process first."""
    found = [pid]
    for children in _of_threads(pid, "children"):
        for child in children.split():
            found += family(int(child))
    return found


def cpu_ms(pid: int) -> float:
    """Returns the CPU time of all threads of one process, without its children."""
    try:
        return time.clock_gettime_ns((~pid << 3) | 2) / 1e6  # the clock that clock_getcpuclockid(3) returns
    except OSError:
        return 0.0


def reaped_cpu_ms(pid: int) -> float:
    """Returns the CPU time of the children of one process that have exited."""
    with suppress(OSError):
        ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
        return 1000 * sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")
    return 0.0


def total_cpu_s(pids: Iterable[int]) -> float:
    """Returns the CPU time of these processes and all descendants. Only that of exited ones is rounded to ticks."""
    return sum(cpu_ms(member) + reaped_cpu_ms(member) for pid in pids for member in family(pid)) / 1000


def written_bytes(pid: int) -> int:
    """Returns the size of the disk pages that one process, and its children that have exited, have made dirty."""
    with suppress(OSError):
        return int(Path(f"/proc/{pid}/io").read_text().split("\nwrite_bytes:")[1].split()[0])
    return 0


def sleeps(pid: int) -> int:
    """Returns the voluntary context switches of the running threads of one process."""
    return sum(int(status.split("\nvoluntary_ctxt_switches:")[1].split()[0]) for status in _of_threads(pid, "status"))


def main_thread_writes(pid: int) -> int:
    """Returns how often the main thread has called write(2) and its variants, which do not include send(2)."""
    try:
        return int(Path(f"/proc/{pid}/task/{pid}/io").read_text().split("syscw:")[1].split()[0])
    except OSError:
        return 0


def command_line(pid: int) -> str:
    """Returns the arguments of a process, separated by spaces."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_text().replace("\0", " ")
    except OSError:
        return ""


def _of_threads(pid: int, name: str) -> list[str]:
    found = []
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(OSError):
                found.append((thread / name).read_text())
    return found
