"""Checks that memory, descriptors and disk use stop growing, apart from the history.

The figures are sampled once a day, while no process restarts. Transfers in progress only add to a figure, so each third
of the samples is represented by its minimum. A leak raises that minimum twice, unlike a buffer that is allocated once.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterable, Sequence
from pathlib import Path

from tests.soaks.site.hosts import Hosts
from tests.support.cluster.memory import anonymous_mib, processes
from tests.support.live_files import read_existing
from tests.support.process_tree import open_files

MIN_DAYS = 18
MIB = 1 << 20
TOLERANCES = {"memory, MiB": 4.0, "descriptors": 2.0, "threads": 2.0, "content, MiB": 8.0, "other files, MiB": 1.0,
              "other files": 2.0}
"""By how much a figure may rise from one third to the next."""
HISTORY = ("state", "raft")
"""The directories with the audit log, the transfers and the events."""


def minimums(samples: Sequence[float]) -> list[float]:
    return [min(samples[part * len(samples) // 3 : (part + 1) * len(samples) // 3]) for part in range(3)]


def keeps_growing(samples: Sequence[float], tolerance: float) -> bool:
    first, second, third = minimums(samples)
    return min(second - first, third - second) > tolerance


class GrowthCheck:
    def __init__(self, hosts: Hosts) -> None:
        self._hosts = hosts
        self._processes = self._find_processes()
        self._samples: dict[tuple[str, str], list[float]] = defaultdict(list)
        self.days = 0

    def sample(self) -> None:
        assert self._find_processes() == self._processes, "a process has restarted without an event"
        self.days += 1
        for pid, name in self._processes.items():
            self._samples["memory, MiB", name].append(anonymous_mib(pid))
            self._samples["descriptors", name].append(len(open_files(pid)))
            self._samples["threads", name].append(len(os.listdir(f"/proc/{pid}/task")))
        for name in self._hosts.names:
            data_dir = self._hosts.folder / name
            files = defaultdict(list)
            for folder, _, names in os.walk(data_dir):
                top = str(Path(folder).relative_to(data_dir)).partition("/")[0]
                kind = "history" if top in HISTORY else "content" if top == "chunks" else "other files"
                files[kind] += [Path(folder, file) for file in names]
            for kind, paths in files.items():
                self._samples[f"{kind}, MiB", name].append(_allocated_mib(paths))
            self._samples["other files", name].append(len(files["other files"]))

    def violations(self) -> list[str]:
        """Also prints the figures."""
        self._hosts.report(f"growth: the minimum in each third of {self.days} days")
        found = []
        for (figure, name), samples in sorted(self._samples.items()):
            values = "".join(f"{value:8.1f}" for value in minimums(samples))
            print(f"{'':19}{figure:20}{name:10}{values}", flush=True)
            if figure in TOLERANCES and keeps_growing(samples, TOLERANCES[figure]):
                found.append(f"growth: {name} keeps growing ({figure}):{values}")
        return found

    def _find_processes(self) -> dict[int, str]:
        return processes(self._hosts) | {self._hosts.gateway.process.pid: "gateway"}


def _allocated_mib(paths: Iterable[Path]) -> float:
    return sum(status.st_blocks * 512 for _, status in read_existing(paths, Path.lstat)) / MIB
