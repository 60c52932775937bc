"""Measures the CPU time of processes on this host."""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

_TICKS = os.sysconf("SC_CLK_TCK")


def cpu_s(pids: Iterable[int]) -> float:
    """Returns the CPU seconds that these processes and their children have used. Skips any that have exited."""
    total = 0
    todo = list(pids)
    while todo:
        pid = todo.pop()
        try:
            fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
            todo += [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
        except FileNotFoundError, ProcessLookupError:
            continue
        total += sum(int(fields[number]) for number in (11, 12, 13, 14))
    return total / _TICKS
