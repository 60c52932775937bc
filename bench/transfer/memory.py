"""Measures the peak memory of a node and its workers during concurrent large transfers.

OpenSSH clients upload the files to a single node and then download them, and every downloaded byte is verified. The
figures are the peak resident memory (VmHWM) of the node and of its largest worker in each phase.

With --limit-mib, the node, its workers and their launcher run in a memory cgroup, whose limit includes the page cache.
This requires root and cgroup v1. `failcnt` counts how often the kernel had to reclaim memory.
"""

from __future__ import annotations

import argparse
import filecmp
import json
import os
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from tests.support.cluster.harness import Cluster
from tests.support.process_tree import workers_of

GROUPS = Path("/sys/fs/cgroup/memory")
TRANSFER_S = 900


@contextmanager
def limited(mib: int) -> Iterator[Path | None]:
    """Creates a memory cgroup with a limit of `mib` and removes it afterwards. Yields None if `mib` is 0."""
    if not mib:
        yield None
        return
    group = GROUPS / f"raftmft-bench-{os.getpid()}"
    group.mkdir()
    try:
        (group / "memory.limit_in_bytes").write_text(str(mib << 20))
        yield group
    finally:
        group.rmdir()


def family(node: int) -> dict[int, str]:
    """Maps the process ids of the node and its workers to "node" or "worker"."""
    return {node: "node"} | dict.fromkeys(workers_of(node), "worker")


def peaks(node: int) -> dict[str, float]:
    """Returns the peak memory in MiB of the node and of its largest worker since `forget` was called."""
    found: dict[str, float] = {}
    for pid, kind in family(node).items():
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
        peak = int(next(line for line in lines if line.startswith("VmHWM:")).split()[1]) / 1024
        found[f"{kind}_mib"] = round(max(peak, found.get(f"{kind}_mib", 0)), 1)
    return found


def forget(node: int) -> None:
    """Resets the peak memory of the node and its workers."""
    for pid in family(node):
        Path(f"/proc/{pid}/clear_refs").write_text("5")


def measure(folder: Path, files: int, mib: int, limit_mib: int) -> list[dict[str, object]]:
    """Returns one row for uploads and one for downloads."""
    source = folder / "source"
    rows = list[dict[str, object]]()
    with open(source, "wb") as file:
        file.writelines(os.urandom(1 << 20) for _ in range(mib))
    with limited(limit_mib) as group:
        cluster = Cluster(folder / "c", 1)
        home = GROUPS / "cgroup.procs"
        try:
            if group:
                (group / "cgroup.procs").write_text(str(os.getpid()))
            try:
                cluster.start()
            finally:
                if group:
                    home.write_text(str(os.getpid()))
            (name,) = cluster.names
            for way in ("put", "get"):
                forget(cluster.pid(name))
                with ThreadPoolExecutor(files) as clients:
                    orders = [
                        f"put {source} m{n}\n" if way == "put" else f"get m{n} {folder}/back{n}\n" for n in range(files)
                    ]
                    list(clients.map(lambda order: cluster.sftp(name, order, timeout_s=TRANSFER_S), orders))
                reclaimed = int((group / "memory.failcnt").read_text()) if group else 0
                rows.append({"way": way, **peaks(cluster.pid(name)), "failcnt": reclaimed})
            for n in range(files):
                if not filecmp.cmp(source, folder / f"back{n}", shallow=False):
                    raise SystemExit(f"the downloaded file m{n} differs from the uploaded one")
        finally:
            cluster.stop()
    return rows


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--files", type=int, default=8, help="concurrent transfers")
    parser.add_argument("--mib", type=int, default=1024, help="size of each file")
    parser.add_argument("--limit-mib", type=int, default=0, help="memory limit; 0 means none")
    parser.add_argument(
        "--dir", type=Path, help="directory for the data, on a real disk (default: the temporary directory)"
    )


def run(options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        rows = measure(Path(folder), options.files, options.mib, options.limit_mib)
    for row in rows:
        print(row, file=sys.stderr)
    print(json.dumps({"files": options.files, "mib": options.mib, "limit_mib": options.limit_mib, "rows": rows}))
