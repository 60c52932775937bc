"""Compares `raftmft file import` of small files with OpenSSH's `sftp put -r` to the same cluster.

Half of the files are in one directory, and the others in directories of 100. Both programs use the same follower, and
their times include their start. `sftp` sends a tree of the same shape, which --sftp-files can make smaller.
The import is repeated without any change.

For the memory, a tenth of the number of files is imported first, as a separate tree. The peaks of the command and of
its node are given for both imports.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from bench.common.processes import cpu_ms
from bench.common.servers import dev_cluster, server_of
from raftmft.interpreter import python_command
from tests.support.cluster import memory
from tests.support.cluster.harness import Cluster

PER_DIRECTORY = 100


def fill(top: Path, files: int, size: int) -> Path:
    """Creates a tree of files with different contents."""
    for number in range(files):
        directory = top / ("wide" if number % 2 else str(number // 2 // PER_DIRECTORY))
        directory.mkdir(parents=True, exist_ok=True)
        (directory / f"file-{number}.csv").write_bytes(os.urandom(size))
    return top


def imported(cluster: Cluster, node: str, tree: Path) -> dict[str, Any]:
    """Runs one import, and returns its time, the files that it has copied, and its cost."""
    cluster.settle()
    nodes = [cluster.pid(name) for name in cluster.names]
    memory.forget_peaks(nodes)
    began = time.monotonic()
    cpu_before_ms = sum(map(cpu_ms, nodes))
    command_mib = 0.0
    words = ["file", "import", str(tree), f"/demo/{tree.name}", "--data-dir", cluster.node(node)["data_dir"]]
    with subprocess.Popen(python_command("-m", "raftmft", *words, "-o", "json"), stdout=subprocess.PIPE) as command:
        while True:
            try:
                # The kernel's own figure for a child would include the memory of this process at the fork.
                with suppress(StopIteration):  # a process that has just ended has no memory
                    command_mib = memory.peak_mib(command.pid)
                output = command.communicate(timeout=0.05)[0]
                break
            except subprocess.TimeoutExpired:
                continue
    if command.returncode:
        raise SystemExit(f"the import failed: {output.decode()}")
    return {
        "s": round(time.monotonic() - began, 2),
        "files": json.loads(output)["files"],
        "nodes_cpu_s": round((sum(map(cpu_ms, nodes)) - cpu_before_ms) / 1000, 2),
        "command_mib": round(command_mib),
        "node_mib": round(memory.peak_mib(cluster.pid(node))),
    }


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--files", type=int, default=100_000, help="number of files")
    parser.add_argument("--sftp-files", type=int, help="number of files that sftp sends (default: as many)")
    parser.add_argument("--size", type=int, default=4096, help="bytes in each file")
    parser.add_argument("--nodes", type=int, default=3, help="number of nodes")
    parser.add_argument("--dir", help="directory for the files and the cluster")


def run(options: argparse.Namespace) -> None:
    sftp_files = min(options.sftp_files or options.files, options.files)
    with tempfile.TemporaryDirectory(dir=options.dir) as name:
        folder = Path(name)
        tenth, whole, sent = (
            fill(folder / tree, files, options.size)
            for tree, files in (("tenth", max(1, options.files // 10)), ("whole", options.files), ("sent", sftp_files))
        )
        os.sync()
        with dev_cluster(folder / "cluster", options.nodes) as cluster:
            cluster.wait_upgraded()
            server = server_of(cluster)
            leader = cluster.leader()
            node = min(cluster.names, key=lambda one: one == leader)
            small, first, repeat = (imported(cluster, node, tree) for tree in (tenth, whole, whole))
            cluster.settle()
            began = time.monotonic()
            subprocess.run(
                ["sftp", "-q", "-b", "-", *server.options(), "127.0.0.1"],
                input=f"put -r {sent} sent\n",
                text=True,
                stdout=subprocess.DEVNULL,
                check=True,
            )
            sftp_per_s = sftp_files / (time.monotonic() - began)
    assert (first["files"], repeat["files"]) == (options.files, 0)
    per_s = options.files / first["s"]
    result = {
        "imported_files": first["files"],
        "import_per_s": round(per_s),
        "sftp_per_s": round(sftp_per_s),
        "times_sftp": round(per_s / sftp_per_s, 1),
        "repeat_share": round(repeat["s"] / first["s"], 3),
        "tenth": small,
        "import": first,
        "repeat": repeat,
    }
    print(
        f"import: {per_s:.0f} files/s, {result['times_sftp']} times sftp put -r (aim: 5); unchanged repeat: "
        f"{result['repeat_share']:.1%} of that time (aim: 10%)",
        file=sys.stderr,
    )
    for who in ("command", "node"):
        print(
            f"peak of the {who}: {small[f'{who}_mib']} MiB with a tenth of the files, {first[f'{who}_mib']} MiB with "
            "all",
            file=sys.stderr,
        )
    print(json.dumps(result))
