"""Measures uploads and downloads of 4 KiB files with 1, 8 and 64 sessions, compared with OpenSSH's sshd.

The subjects take turns in rotating order:

  strict   a three-node cluster with default settings
  relaxed  the same cluster with `audit.opens` set to `relaxed`
  sshd     internal-sftp, with an fsync before each CLOSE, because a raftmft CLOSE is also durable

One asyncssh client process logs all sessions in before timing starts. An upload is OPEN, WRITE and CLOSE, and a
download is OPEN, READ and CLOSE. Each request waits for the previous reply, as in OpenSSH's client. If `cores`, the
client's CPU usage, approaches 1, the client is the bottleneck. `commits` is the number of Raft entries per file.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import re
import shutil
import signal
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import asyncssh
import uvloop

from bench.common.servers import Sshd
from raftmft.bench.cpu import cpu_s
from raftmft.protocols.ssh.sftp import packets as p
from tests.support.cluster.harness import Cluster
from tests.support.worker.raw_client import PUT, RawSftp, s

SIZE = 4096
TICK = os.sysconf("SC_CLK_TCK")
CONTENT = b"every file of the bench begins alike " * 120
LOGINS_AT_ONCE = 8
NAMES = 200
"""Each session cycles through this many names, so that the size of the directory stays constant."""


class Raftmft:
    """A three-node development cluster."""

    def __init__(self, folder: Path) -> None:
        self.cluster = Cluster(folder).start()
        self.user = "demo"
        self.key = self.cluster.about["users"][0]["key"]

    def ports(self) -> list[int]:
        """Returns the SFTP ports."""
        return [int(self.cluster.node(name)["sftp"].rsplit(":", 1)[1]) for name in self.cluster.names]

    def set(self, opens: str) -> None:
        """Sets audit.opens."""
        self.cluster.run("config", "set", "audit.opens", opens)

    def cpu(self) -> tuple[float, float]:
        """Returns the CPU seconds of the node processes and of the workers."""
        nodes = trees = 0.0
        for name in self.cluster.names:
            pid = self.cluster.pid(name)
            fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
            nodes += (int(fields[11]) + int(fields[12])) / TICK
            trees += cpu_s([pid])
        return nodes, trees - nodes

    def commits(self) -> int:
        """Returns the commit index."""
        return max(int(self.cluster.status(name)["commit_index"]) for name in self.cluster.names)

    def pids(self) -> list[int]:
        """Returns the ids of all server processes."""
        nodes = [self.cluster.pid(name) for name in self.cluster.names]
        return nodes + [child for node in nodes for child in children(node)]

    def stop(self) -> None:
        """Stops the cluster."""
        self.cluster.stop()


class Plain(Sshd):
    """An sshd that accepts many concurrent sessions."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, "MaxStartups 1000\nMaxSessions 1000\n")
        self.user, self.key = self.server.user, self.server.key

    def ports(self) -> list[int]:
        """Returns the SFTP port."""
        return [self.port]

    def cpu_pair(self) -> tuple[float, float]:
        """Returns the CPU seconds in the form of `Raftmft.cpu`, with all of them attributed to workers."""
        return 0.0, cpu_s([self.process.pid])

    def pids(self) -> list[int]:
        """Returns the ids of all server processes."""
        todo = [self.process.pid]
        found = []
        while todo:
            found.append(todo.pop())
            todo += children(found[-1])
        return found


class Subject:
    """A server together with the settings under which it is measured."""

    def __init__(
        self, name: str, server: Raftmft | Plain, folder: str = "", opens: str = "", fsyncs: bool = False
    ) -> None:
        self.name = name
        self.server = server
        self.folder = folder
        self.opens = opens
        self.fsyncs = fsyncs

    def prepare(self) -> None:
        """Applies the settings."""
        if self.opens and isinstance(self.server, Raftmft):
            self.server.set(self.opens)

    def cpu(self) -> tuple[float, float]:
        """Returns the CPU seconds of the nodes and of the workers."""
        return self.server.cpu() if isinstance(self.server, Raftmft) else self.server.cpu_pair()

    def commits(self) -> int:
        """Returns the commit index, or 0 for sshd."""
        return self.server.commits() if isinstance(self.server, Raftmft) else 0


def children(pid: int) -> list[int]:
    """Returns the running children of a process."""
    try:
        return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
    except FileNotFoundError, ProcessLookupError:
        return []


async def sessions(subject: Subject, count: int) -> list[RawSftp]:
    """Opens `count` sessions. The cluster decides which node serves each."""
    ports = subject.server.ports()
    found = list[RawSftp]()
    at_once = asyncio.Semaphore(LOGINS_AT_ONCE)

    async def one(number: int) -> None:
        async with at_once:
            connection = await asyncssh.connect(
                "127.0.0.1",
                ports[number % len(ports)],
                username=subject.server.user,
                client_keys=[subject.server.key],
                known_hosts=None,
                config=None,
                agent_path=None,
                encryption_algs=["aes128-gcm@openssh.com"],
                compression_algs=None,
            )
            found.append(await RawSftp.open(None, connection))

    await asyncio.gather(*(one(number) for number in range(count)))
    return found


async def put(subject: Subject, sftp: RawSftp, path: str, number: int) -> None:
    """Uploads one file as OpenSSH's client does, without its STAT."""
    handle = await sftp.open_file(path, PUT)
    await sftp.call(p.WRITE, s(handle), struct.pack(">Q", 0), s(number.to_bytes(8, "big") + CONTENT[8:SIZE]))
    if subject.fsyncs:
        await sftp.fsync(handle)
    await sftp.close_handle(handle)


async def get(_: Subject, sftp: RawSftp, path: str, __: int) -> None:
    """Downloads one file."""
    handle = await sftp.open_file(path, p.FXF_READ)
    data = await sftp.read(handle, 0, p.MAX_DATA)
    assert len(data) == SIZE
    await sftp.close_handle(handle)


async def phase(subject: Subject, clients: list[RawSftp], what: Any, seconds: float) -> dict[str, float]:
    """Runs the operation in all sessions for `seconds`. Returns the rate, latencies and CPU times."""
    took: list[float] = []
    commits = subject.commits()
    cpu = subject.cpu()
    mine = time.process_time()
    begun = time.perf_counter()
    deadline = begun + seconds

    async def one(sftp: RawSftp, me: int) -> None:
        number = 0
        while (at := time.perf_counter()) < deadline:
            serial = time.time_ns() if what is put else number % min(NAMES, written[me])
            await what(
                subject,
                sftp,
                f"{subject.folder}p{me}-{number % NAMES}" if what is put else f"{subject.folder}p{me}-{serial}",
                serial,
            )
            number += 1
            took.append(time.perf_counter() - at)
        if what is put:
            written[me] = number

    await asyncio.gather(*(one(sftp, me) for me, sftp in enumerate(clients)))
    seconds = time.perf_counter() - begun
    mine = time.process_time() - mine
    after = subject.cpu()
    thousand = len(took) / 1000
    ordered = sorted(took)
    return {
        "per_s": len(took) / seconds,
        "p50_ms": 1e3 * statistics.median(ordered),
        "p99_ms": 1e3 * ordered[int(len(ordered) * 0.99)],
        "node_s_per_1k": (after[0] - cpu[0]) / thousand,
        "worker_s_per_1k": (after[1] - cpu[1]) / thousand,
        "client_s_per_1k": mine / thousand,
        "client_cores": mine / seconds,
        "commits": (subject.commits() - commits) / len(took),
        "count": len(took),
    }


written: dict[int, int] = {}
"""The number of files that each session has written in the current round."""


async def one_round(subject: Subject, count: int, seconds: float, syncs: bool) -> dict[str, dict[str, float]]:
    """Opens new sessions, uploads files, and then downloads them."""
    subject.prepare()
    clients = await sessions(subject, count)
    found = {}
    try:
        for what in (put, get):
            counted = Counted(subject.server.pids()) if syncs else None
            found[what.__name__] = await phase(subject, clients, what, seconds)
            if counted is not None:
                found[what.__name__]["syncs"] = counted.stop() / found[what.__name__]["count"]
    finally:
        await asyncio.gather(*(client.close() for client in clients))
    return found


class Counted:
    """Counts the syncs of the given processes with strace."""

    def __init__(self, pids: list[int]) -> None:
        self._file = tempfile.NamedTemporaryFile(suffix=".strace")
        self._process = subprocess.Popen(
            [
                "strace",
                "-f",
                "-qq",
                "-e",
                "trace=fdatasync,fsync",
                "-o",
                self._file.name,
                *(word for pid in pids for word in ("-p", str(pid))),
            ]
        )
        time.sleep(1.0)  # gives strace time to attach to all of them

    def stop(self) -> int:
        """Stops strace and returns the number of syncs."""
        self._process.send_signal(signal.SIGINT)
        self._process.wait()
        return len(re.findall(rb"(?m)^\d+ +f(?:data)?sync\(", Path(self._file.name).read_bytes()))


HEAD = (
    f"{'':16}{'at once':>8}{'':>5}{'per s':>8}{'p50 ms':>8}{'p99 ms':>8}{'node s/1k':>11}{'worker s/1k':>13}"
    f"{'client s/1k':>13}{'cores':>7}{'commits':>9}{'syncs':>7}"
)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--sessions", type=int, nargs="+", default=[1, 8, 64], help="concurrent sessions")
    parser.add_argument("--rounds", type=int, default=5, help="number of rounds")
    parser.add_argument("--seconds", type=float, default=3.0, help="duration of each measurement")
    parser.add_argument(
        "--syncs", action="store_true", help="count syncs with strace, which distorts the other figures"
    )
    every = ["strict", "relaxed", "sshd"]
    parser.add_argument("--only", choices=every, nargs="+", default=every, help="subjects to measure")
    parser.add_argument(
        "--dir", default=None, help="directory for the data, on a real disk (default: the temporary directory)"
    )


def run(options: argparse.Namespace) -> None:
    folder = Path(tempfile.mkdtemp(prefix="raftmft-bench-", dir=options.dir))
    servers: list[Raftmft | Plain] = []
    try:
        subjects: list[Subject] = []
        if {"strict", "relaxed"} & set(options.only):
            servers.append(Raftmft(folder / "three"))
            subjects += [
                Subject(f"raftmft {opens}", servers[-1], opens=opens)
                for opens in ("strict", "relaxed")
                if opens in options.only
            ]
        if "sshd" in options.only:
            servers.append(Plain(folder / "sshd"))
            subjects.append(Subject("sshd + fsync", servers[-1], f"{folder}/sshd/files/", fsyncs=True))
        print(HEAD, file=sys.stderr)
        rows = []
        for count in options.sessions:
            rounds: dict[str, list[dict[str, dict[str, float]]]] = {subject.name: [] for subject in subjects}
            for number in range(options.rounds):
                turn = number % len(subjects)
                for subject in subjects[turn:] + subjects[:turn]:
                    rounds[subject.name].append(uvloop.run(one_round(subject, count, options.seconds, options.syncs)))
            for way in ("put", "get"):
                for name, results in rounds.items():
                    row = {key: round(statistics.median(r[way][key] for r in results), 3) for key in results[0][way]}
                    rows.append({"subject": name, "sessions": count, "way": way, **row})
                    print(
                        f"{name:16}{count:>8}{way:>5}{row['per_s']:>8.0f}{row['p50_ms']:>8.2f}{row['p99_ms']:>8.1f}"
                        f"{row['node_s_per_1k']:>11.2f}{row['worker_s_per_1k']:>13.2f}{row['client_s_per_1k']:>13.2f}"
                        f"{row['client_cores']:>7.2f}{row['commits']:>9.2f}{row.get('syncs', 0):>7.1f}",
                        file=sys.stderr,
                    )
        print(
            json.dumps({"rounds": options.rounds, "seconds": options.seconds, "load": os.getloadavg()[0], "rows": rows})
        )
    finally:
        for server in servers:
            server.stop()
        shutil.rmtree(folder, ignore_errors=True)
