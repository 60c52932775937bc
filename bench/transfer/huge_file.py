"""Measures the time and memory of each operation on a sparse file of 1 TiB.

The file is written at distant offsets, published, read through another node, renamed, copied with copy-data, partly
overwritten, appended to, truncated, extended, shown with `file show`, and removed. For each step, the benchmark reports
the duration, the CPU time of all nodes, and the largest growth in peak memory of any node and any worker. Meanwhile a
second session sends a stat every few milliseconds, and `lag` is its longest wait.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import shutil
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import asyncssh

from raftmft.bench.cpu import cpu_s
from raftmft.files.attrs import FileAttrs
from raftmft.protocols.ssh.sftp import packets as p
from tests.support.cluster import memory
from tests.support.cluster.harness import Cluster
from tests.support.worker.raw_client import PUT, RawSftp

MIB = 1 << 20
GIB = 1 << 30
PING_S = 0.005
R_PLUS = p.FXF_READ | p.FXF_WRITE
APPEND = p.FXF_WRITE | p.FXF_APPEND


async def connect(cluster: Cluster, node: str, user: str, key: str) -> RawSftp:
    """Opens a session through the given node."""
    host, port = cluster.node(node)["sftp"].rsplit(":", 1)
    return await RawSftp.open(
        None,
        await asyncssh.connect(
            host,
            int(port),
            known_hosts=cluster.about["known_hosts"],
            username=user,
            config=[],
            agent_path=None,
            client_keys=[key],
        ),
    )


class Steps:
    """Runs steps and records the cost of each."""

    def __init__(self, cluster: Cluster, ping: RawSftp) -> None:
        self._cluster = cluster
        self._ping = ping
        self.rows: list[dict[str, Any]] = []

    async def run(self, name: str, step: Callable[[], Awaitable[Any]]) -> Any:
        """Runs one step and returns its result."""
        pids = memory.processes(self._cluster)
        before = {pid: memory.resident_mib(pid) for pid in pids}
        memory.forget_peaks(pids)
        cpu = self._cpu()
        self._is_over = False
        lag = asyncio.create_task(self._lag())
        begun = time.perf_counter()
        try:
            result = await step()
        finally:
            took = time.perf_counter() - begun
            self._is_over = True
            await lag
        grown = {pid: memory.peak_mib(pid) - before[pid] for pid in pids}
        self.rows.append(
            {
                "step": name,
                "ms": round(took * 1e3, 1),
                "cpu_ms": round((self._cpu() - cpu) * 1e3),
                "node_mib": round(max(grown[p] for p, what in pids.items() if "worker" not in what), 1),
                "worker_mib": round(max(grown[p] for p, what in pids.items() if "worker" in what), 1),
                "lag_ms": round(self._worst * 1e3, 1),
            }
        )
        return result

    def _cpu(self) -> float:
        return sum(cpu_s([self._cluster.pid(name)]) for name in self._cluster.names)

    async def _lag(self) -> None:
        self._worst = 0.0
        while not self._is_over:
            begun = time.perf_counter()
            await self._ping.stat(".")
            self._worst = max(self._worst, time.perf_counter() - begun)
            await asyncio.sleep(PING_S)


async def life(cluster: Cluster, size: int, user: str, key: str, *, is_short: bool = False) -> list[dict[str, Any]]:
    """Runs all steps on a sparse file of `size` bytes, verifies its content, and returns one row per step.

    `is_short` omits the copy to another offset, whose cost is proportional to the number of chunks.
    """
    first = cluster.names[0]
    other = cluster.names[-1]
    w, r, ping = [await connect(cluster, node, user, key) for node in (first, other, first)]
    steps = Steps(cluster, ping)
    marks = {0: b"begin", size // 3: b"third", size - 5: b"ends."}

    async def write(path: str, flags: int, parts: dict[int, bytes]) -> None:
        handle = await w.open_file(path, flags)
        for offset, data in parts.items():
            await w.write(handle, offset, data)
        await w.close_handle(handle)

    async def read(sftp: RawSftp, path: str, parts: dict[int, bytes]) -> None:
        handle = await sftp.open_file(path, p.FXF_READ)
        for offset, data in {**parts, size // 2: bytes(1000), MIB - 500: bytes(1000)}.items():
            assert await sftp.read(handle, offset, len(data)) == data, offset
        await sftp.close_handle(handle)

    async def copy() -> None:
        source = await w.open_file("renamed", p.FXF_READ)
        target = await w.open_file("copy", PUT)
        await w.copy(source, target)
        await w.close_handle(target)
        await w.close_handle(source)

    async def copy_shifted() -> None:
        source = await w.open_file("renamed", p.FXF_READ)
        target = await w.open_file("shifted", PUT)
        await w.copy(source, target, 0, 0, 7 * MIB)
        await w.close_handle(target)
        await w.close_handle(source)

    async def fsync_partial() -> None:
        handle = await w.open_file("partial", PUT)
        await w.write(handle, 0, b"x" * 100)
        await w.write(handle, size - 1, b"x")
        await w.fsync(handle)
        await w.close_handle(handle)
        await w.remove("partial")

    async def show(path: str) -> None:
        result = json.loads(
            await asyncio.to_thread(
                lambda: (
                    cluster.run(
                        "file", "show", f"/{user}/{path}", "--first", str(size // MIB - 10), "-o", "json"
                    ).stdout
                )
            )
        )
        assert result["size"] == size and result["health"] == "ok", result

    run = steps.run
    await run("write, publish", lambda: write("sparse", PUT, marks))
    assert (await run("stat", lambda: r.stat("sparse"))).size == size
    await run("read through another node", lambda: read(r, "sparse", marks))
    await run("rename", lambda: w.rename("sparse", "renamed"))
    await run("copy-data", copy)
    await read(r, "copy", marks)
    if not is_short:
        await run("copy-data to another offset", copy_shifted)
        await w.remove("shifted")
    over = {size // 2 + MIB // 2: b"over"}
    await run("overwrite 4 bytes", lambda: write("copy", R_PLUS, over))
    await read(r, "copy", {**marks, **over})
    await run("append, 4 bytes", lambda: write("copy", APPEND, {0: b"more"}))
    assert (await r.stat("copy")).size == size + 4
    await run("truncate to two thirds", lambda: w.setstat("copy", FileAttrs(size=size * 2 // 3 + 3)))
    await run("grow again", lambda: w.setstat("copy", FileAttrs(size=size)))
    await read(r, "copy", {0: b"begin", size // 3: b"third", size - 5: bytes(5)})
    await run("fsync, remove a partial", fsync_partial)
    await run("file show", lambda: show("renamed"))
    await run("remove", lambda: w.remove("renamed"))
    await w.remove("copy")
    for sftp in (w, r, ping):
        await sftp.close()
    return steps.rows


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--size-gib", type=int, default=1024, help="size of the file")
    parser.add_argument("--nodes", type=int, default=3, help="number of nodes")
    parser.add_argument("--short", action="store_true", help="skip the copy to another offset, which is slow")


def run(options: argparse.Namespace) -> None:
    folder = Path(tempfile.mkdtemp(prefix="raftmft-bench-"))
    cluster = Cluster(folder / "c", options.nodes)
    try:
        cluster.start()
        rows = asyncio.run(
            life(cluster, options.size_gib * GIB, "demo", cluster.about["users"][0]["key"], is_short=options.short)
        )
    finally:
        cluster.stop()
        shutil.rmtree(folder, ignore_errors=True)
    print(f"{'':30}{'ms':>9}{'CPU ms':>9}{'node MiB':>10}{'worker MiB':>12}{'lag ms':>9}", file=sys.stderr)
    for row in rows:
        print(
            f"{row['step']:30}{row['ms']:>9}{row['cpu_ms']:>9}{row['node_mib']:>10}{row['worker_mib']:>12}"
            f"{row['lag_ms']:>9}",
            file=sys.stderr,
        )
    print(json.dumps({"size_gib": options.size_gib, "nodes": options.nodes, "rows": rows}))
