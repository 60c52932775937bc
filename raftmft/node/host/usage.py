"""Reads the kernel's counters of CPU and disk usage. Each is in seconds, or None if this host does not provide it."""

from __future__ import annotations

import os
from pathlib import Path

_TICKS_PER_S = os.sysconf("SC_CLK_TCK")
_PROCESS_TIMES = slice(11, 13)
"""The positions of utime and stime in /proc/PID/stat, after the command name."""
_BUSY_TIMES = (1, 2, 3, 6, 7, 8)
"""The positions of user, nice, system, irq, softirq and steal in a line of /proc/stat."""
_IO_TICKS = 9
"""The position of the milliseconds with I/O in progress in the statistics of a block device."""


def process_cpu_s(pid: int) -> float | None:
    """Returns the CPU time of all threads of a process."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return None
    return sum(map(int, fields[_PROCESS_TIMES])) / _TICKS_PER_S


def host_busy_s() -> float | None:
    """Returns the average time for which the cores that this process may use were busy with any work."""
    try:
        rows = [line.split() for line in Path("/proc/stat").read_text().splitlines()]
    except OSError:
        return None
    usable = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    ticks = [sum(int(row[position]) for position in _BUSY_TIMES) for row in rows if row[0] in usable]
    return sum(ticks) / len(ticks) / _TICKS_PER_S if ticks else None


def disk_busy_s(path: Path) -> float | None:
    """Returns the time for which the block device under `path` had I/O in progress."""
    try:
        device = path.stat().st_dev
        fields = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
    except OSError:
        return None
    return int(fields[_IO_TICKS]) / 1000
