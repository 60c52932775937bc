"""Measures one step of the `backup` benchmark, in the same way for both tools."""

from __future__ import annotations

import os
import resource
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from bench.common.processes import family, total_cpu_s

SAMPLE_EVERY_S = 0.1


@dataclass
class Cost:
    """`peaks_mib` has the highest resident memory of each node, together with its child processes."""

    began_s: float = field(default_factory=time.monotonic)
    seconds: float = 0.0
    cpu_s: float = 0.0
    peaks_mib: dict[int, float] = field(default_factory=dict)


class Meter:
    """Measures steps whose files are below `folder`. With `is_cold`, none of them starts in the page cache."""

    def __init__(self, folder: Path, is_cold: bool) -> None:
        self._folder = folder
        self._is_cold = is_cold

    @contextmanager
    def step(self, inputs: Sequence[Path], nodes: Callable[[], Sequence[int]] = tuple) -> Iterator[Cost]:
        """Times the block and a sync after it. The block reads files below `inputs`.

        The CPU time is that of the commands that the block waits for, and of the processes that `nodes` returns.
        """
        self._sync()
        for top in inputs:
            _set_page_cache(top, self._is_cold)
        cpu_before_s = _cpu_s(nodes())
        with peak_memory(nodes) as peaks_mib:
            cost = Cost(peaks_mib=peaks_mib)
            yield cost
            self._sync()
            cost.seconds = time.monotonic() - cost.began_s
        cost.cpu_s = _cpu_s(nodes()) - cpu_before_s

    def _sync(self) -> None:
        subprocess.run(["sync", "--file-system", self._folder], check=True)


def resident_mib(node: int, kind: str = "VmRSS") -> float:
    """Returns the sum for a process and its descendants, in which shared pages count once for each process."""
    total_kib = 0
    for pid in family(node):
        with suppress(OSError, IndexError):
            total_kib += int(Path(f"/proc/{pid}/status").read_text().split(f"{kind}:")[1].split()[0])
    return total_kib / 1024


@contextmanager
def peak_memory(nodes: Callable[[], Sequence[int]]) -> Iterator[dict[int, float]]:
    """Yields a dict that gets each node's peak in MiB: the sum of the peaks of its processes that run at one time."""
    peaks_mib: dict[int, float] = {}
    over = threading.Event()

    def sample() -> None:
        is_last = False
        while not is_last:
            is_last = over.wait(SAMPLE_EVERY_S)
            for node in nodes():
                peaks_mib[node] = max(peaks_mib.get(node, 0.0), resident_mib(node, "VmHWM"))

    for pid in (pid for node in nodes() for pid in family(node)):
        with suppress(OSError):
            Path(f"/proc/{pid}/clear_refs").write_text("5")  # resets VmHWM
    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        yield peaks_mib
    finally:
        over.set()
        sampler.join()


def _cpu_s(nodes: Sequence[int]) -> float:
    commands = resource.getrusage(resource.RUSAGE_CHILDREN)
    return total_cpu_s(nodes) + commands.ru_utime + commands.ru_stime


def _set_page_cache(top: Path, is_cold: bool) -> None:
    for directory, _, names in os.walk(top):
        for name in names:
            with suppress(OSError), open(os.path.join(directory, name), "rb", buffering=0) as file:
                if is_cold:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
                while not is_cold and file.read(1 << 20):
                    pass
