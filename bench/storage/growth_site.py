"""A cluster with many files, and the meters of the growth benchmark."""

from __future__ import annotations

import json
import os
import re
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import chdir, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch
from urllib.request import urlopen

from bench.common.processes import family, total_cpu_s
from bench.common.servers import CHECKOUT, dev_cluster
from raftmft.cli.common.client import Client
from raftmft.errors import RaftmftError
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.hosts import Host, Hosts
from tests.support.cluster.populate import populate

LIMIT_S = 7200.0

# Background work is over when a node has used less than QUIET_SHARE of a core in each of QUIET_S seconds.
QUIET_S = 8
QUIET_SHARE = 0.06


@dataclass(frozen=True, slots=True)
class Cost:
    """CPU time and bytes are those of the first node and its children. The others are maxima of all node processes."""

    seconds: float
    cpu_s: float
    written_mb: float
    peak_mib: int
    step_ms: float
    step_task: str


def _counter(pid: int, file: str, key: str) -> int:
    with suppress(OSError, IndexError):
        return int(Path(f"/proc/{pid}/{file}").read_text().split(f"\n{key}:")[1].split()[0])
    return 0


def _written_mb(pid: int) -> float:
    return sum(_counter(process, "io", "write_bytes") for process in family(pid)) / 1e6


class Site:
    """Starts, observes and extends a populated cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.costs: dict[str, Cost] = {}

    def api(self, name: str = "n1") -> Client:
        """Returns a client of a node's admin API."""
        return Client(str(self.cluster.folder / name), None)

    def metric(self, key: str, name: str = "n1") -> float:
        """Returns a metric, or 0 while the node does not answer."""
        with suppress(OSError), urlopen(f"{self.cluster.node(name)['admin']}/metrics", timeout=60) as response:
            return float(re.findall(rf"(?m)^raftmft_{key} (\S+)", response.read().decode())[0])
        return 0.0

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        """Waits for a condition, which is checked only once per second because that costs the node CPU time."""
        wait_for(what, lambda: condition() or time.sleep(1), LIMIT_S)

    def start(self, *names: str) -> None:
        """Starts nodes, and waits until they serve and lack nothing."""
        processes = [self.cluster.start_node(name) for name in names]

        def are_ready() -> bool:
            for name, process in zip(names, processes, strict=True):
                if process.poll() is not None:
                    raise SystemExit((self.cluster.folder / f"{name}.log").read_text()[-3000:])
                try:
                    self.api(name).get("/readyz")
                except RaftmftError:
                    return False
            return True

        wait_for("the start", are_ready, LIMIT_S)

    def join(self, name: str) -> None:
        """Adds a member, and waits until it has the state."""
        folder = self.cluster.folder
        hosts = Hosts(self.cluster.folder)
        hosts.join(name, hosts.token(Host("n1", folder / "n1")))
        (port,) = re.findall(r"(?m)^admin_port = (\d+)", (folder / name / "raftmft.toml").read_text())
        self.cluster.about["nodes"].append(
            {"name": name, "data_dir": str(folder / name), "admin": f"http://127.0.0.1:{port}"}
        )
        self.cluster.start_node(name)
        self.wait("its state", lambda: self.metric("file_bytes", name) >= self.metric("file_bytes") > 0)

    def wait_copies(self, name: str) -> None:
        """Waits until a member stores all content."""
        self.wait("its copies", lambda: self.metric("chunk_bytes", name) >= self.metric("chunk_bytes") > 0)

    def wait_quiet(self) -> None:
        """Waits until the background work of the first node is over."""
        pid = self.cluster.pid("n1")
        quiet_s = 0
        deadline = time.monotonic() + LIMIT_S
        while quiet_s < QUIET_S:
            if time.monotonic() > deadline:
                raise SystemExit("the node does not become idle")
            before = total_cpu_s([pid])
            time.sleep(1)
            quiet_s = quiet_s + 1 if total_cpu_s([pid]) - before < QUIET_SHARE else 0

    @contextmanager
    def measured(self, operation: str) -> Iterator[None]:
        """Records the cost of the block and of the background work after it. `seconds` covers only the block."""
        cluster = self.cluster
        for log in cluster.folder.glob("*.steps"):
            log.unlink()
        for name in cluster.running():
            Path(f"/proc/{cluster.pid(name)}/clear_refs").write_text("5")  # resets the peak of resident memory
        pid = cluster.pid_or("n1")
        began = time.monotonic()
        cpu_before = total_cpu_s([pid]) if pid else 0  # the clock of the ID 0 is that of this process
        written_before = _written_mb(pid)
        yield
        seconds = time.monotonic() - began
        self.wait_quiet()
        pid = cluster.pid("n1")
        steps = [
            (float(took), f"{log.stem} {task}")
            for log in cluster.folder.glob("*.steps")
            for took, _, task in (line.partition(" ") for line in log.read_text().splitlines())
        ]
        peak_kib = max(_counter(cluster.pid(name), "status", "VmHWM") for name in cluster.running())
        cost = Cost(
            round(seconds, 2),
            round(total_cpu_s([pid]) - cpu_before, 2),
            round(_written_mb(pid) - written_before, 2),
            peak_kib // 1024,
            *max(steps, default=(0.0, "")),
        )
        self.costs[operation] = cost
        print(
            f"{operation:24}{cost.seconds:8.1f} s{cost.cpu_s:8.2f} CPU s{cost.written_mb:10.2f} MB written"
            f"{cost.peak_mib:6} MiB{cost.step_ms:7.1f} ms {cost.step_task}",
            file=sys.stderr,
        )


@contextmanager
def populated_site(folder: Path, nodes: int, files: int, size: int, release: str) -> Iterator[Site]:
    """Creates a stopped cluster of this checkout, or of the commit `release`, with `files` files of `size` bytes.

    If `folder` exists, the cluster in it is used as it is.
    """
    if is_new := not folder.exists():
        print(f"--- creating {files:,} files of {size} bytes", file=sys.stderr)
        with dev_cluster(folder, nodes, release=release) as cluster:
            cluster.sftp("n1", f"put {__file__} first\n")
            cluster.settle()
        (folder / "cluster.json").write_text(json.dumps(cluster.about))  # raftmft dev has deleted it
    else:
        (cluster := Cluster(folder, nodes)).read_about()
    program = folder.with_name(f"{folder.name}-program") if release else CHECKOUT
    search_path = os.pathsep.join(map(str, [program, CHECKOUT / "bench/common/step_meter"]))
    try:
        with chdir(program), patch.dict(os.environ, PYTHONPATH=search_path):
            if is_new and files:
                populate(cluster, files, size)
            yield Site(cluster)
    finally:
        cluster.destroy()
