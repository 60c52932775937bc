"""Measures how closely the total rate through three nodes follows a bandwidth limit.

Each node has two workers. Six OpenSSH clients transfer as fast as they are allowed to, either as one user or as two
users under a group or cluster limit. Bytes are counted at the clients, from their positions in the local files. A fault
starts after a quarter of the time, and clients that it disconnects do not reconnect. Each row shows the mean rate and
the lowest and highest rate in any two seconds, as percentages of the limit.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

from raftmft.cli.common.client import Client, Conflict
from tests.support.cluster.harness import Cluster, wait_for

CLIENTS = 6
USERS = ("anna", "bert")
WARM_S = 2.0
SAMPLE_S = 0.1
WINDOW_SAMPLES = 20
PARTITION_S = 10
CASES = (
    ("user", "steady"),
    ("group", "steady"),
    ("cluster", "steady"),
    ("user", "scp -O"),
    ("user", "short sessions"),
    ("group", "leader hands over"),
    ("cluster", "leader killed"),
    ("user", "follower cut off"),
    ("group", "leader cut off"),
)


class Transfer:
    """One client that transfers the file `name` once."""

    def __init__(self, cluster: Cluster, number: int, user: str, way: str, name: str, is_scp: bool) -> None:
        self._way = way
        self._moved = 0
        self._local = cluster.folder.parent / (name if way == "upload" else f"got{number}")
        host = f"{user}@{cluster.names[number % 3]}"
        remote = f"put{number}" if way == "upload" else name
        ends = [str(self._local), f"{host}:{remote}"]
        if way == "download":
            self._local.write_bytes(b"")
            ends.reverse()
        # Few, small requests keep an upload's read position close to what has been acknowledged.
        protocol = ["-O"] if is_scp else ["-X", "nrequests=8", "-X", "buffer=32768"]
        self.process = subprocess.Popen(
            ["scp", "-q", "-F", str(cluster.folder / "ssh_config"), *protocol, *ends],
            stdin=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )

    def moved(self) -> int:
        """Returns the bytes transferred so far."""
        if self.process.poll() == 0 or self._way == "download":
            return self._local.stat().st_size
        with suppress(OSError, IndexError):
            for fd in Path(f"/proc/{self.process.pid}/fd").iterdir():
                if fd.readlink() == self._local:
                    self._moved = int((fd.parents[1] / "fdinfo" / fd.name).read_text().split()[1])
        return self._moved

    def end(self) -> None:
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


def set_limit(cluster: Cluster, scope: str, way: str, rate: int) -> None:
    if scope == "cluster":
        cluster.run("config", "set", f"limit.{way}_rate", str(rate))
    else:
        cluster.run(scope, "set", USERS[0] if scope == "user" else "both", f"--{way}-rate", str(rate))


def disturb(cluster: Cluster, case: str, after_s: float) -> None:
    leader = cluster.leader()
    follower = next(name for name in cluster.names if name != leader)
    time.sleep(after_s)
    if case == "leader hands over":
        cluster.run("member", "transfer-leader", follower)
    elif case == "leader killed":
        cluster.kill(leader)
    elif case.endswith("cut off"):
        name = leader if case.startswith("leader") else follower

        def is_begun() -> bool:
            with suppress(Conflict):  # refused while a member is still fetching chunks
                Client(cluster.node(name)["data_dir"], None).call(
                    "POST", f"/api/v1/members/{name}/fault", {"kind": "partition", "seconds": PARTITION_S}
                )
                return True
            return False

        wait_for("the partition", is_begun, after_s)
        time.sleep(PARTITION_S + 1)
    assert not case.startswith("leader") or cluster.leader() != leader


def measure(cluster: Cluster, scope: str, case: str, way: str, rate: int, seconds: float) -> dict[str, Any]:
    is_short = case == "short sessions"

    def begin(number: int) -> Transfer:
        user = USERS[0 if scope == "user" else number % 2]
        return Transfer(cluster, number, user, way, "small" if is_short else "large", case == "scp -O")

    set_limit(cluster, scope, way, rate)
    transfers = [begin(number) for number in range(CLIENTS)]
    done = 0
    samples = []
    try:
        wait_for("all clients", lambda: all(transfer.moved() for transfer in transfers))
        nodes = {session["member"] for session in json.loads(cluster.run("sessions", "list", "-o", "json").stdout)}
        began_s = time.monotonic() + WARM_S
        with ThreadPoolExecutor() as pool:
            fault = pool.submit(disturb, cluster, case, WARM_S + seconds / 4)
            while time.monotonic() < began_s + seconds:
                for number, transfer in enumerate(transfers):
                    if is_short and transfer.process.poll() is not None:
                        done += transfer.moved()
                        transfers[number] = begin(number)
                if time.monotonic() >= began_s:
                    samples.append((time.monotonic(), done + sum(transfer.moved() for transfer in transfers)))
                time.sleep(SAMPLE_S)
            fault.result()
    finally:
        for transfer in transfers:
            transfer.end()
    cluster.restart(*set(cluster.names) - set(cluster.running()))
    cluster.settle()
    set_limit(cluster, scope, way, 0)

    def percent(first: tuple[float, int], last: tuple[float, int]) -> float:
        return round(100 * (last[1] - first[1]) / (last[0] - first[0]) / rate, 1)

    mean = percent(samples[0], samples[-1])
    windows = list(map(percent, samples, samples[WINDOW_SAMPLES:], strict=False))
    return {
        "limit": scope,
        "case": case,
        "way": way,
        "nodes": len(nodes),
        "mean": mean,
        "least": min(windows, default=mean),
        "most": max(windows, default=mean),
    }


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--dir", type=Path, help="directory for the data, on a real disk (default: the temporary directory)"
    )
    parser.add_argument("--rate", type=int, default=6_000_000, help="the limit in bytes per second")
    parser.add_argument("--seconds", type=float, default=30, help="duration of each measurement")
    parser.add_argument(
        "--only",
        nargs="+",
        default=[""],
        metavar="WORD",
        help='run only rows that contain one of these, such as "user steady upload"',
    )


def run(options: argparse.Namespace) -> None:
    rows = []
    with tempfile.TemporaryDirectory(dir=options.dir) as name:
        folder = Path(name).resolve()
        (folder / "large").write_bytes(os.urandom(int(options.rate * (options.seconds + 10) / 2) + (8 << 20)))
        (folder / "small").write_bytes(os.urandom(options.rate // CLIENTS))
        cluster = Cluster(folder / "c", 3, "--workers", "2")
        try:
            cluster.start().settle()
            cluster.run("group", "add", "both")
            for user in USERS:
                cluster.run("user", "add", user, "--key", cluster.about["users"][0]["key"] + ".pub")
                cluster.run("group", "member", "add", "both", user)
                cluster.sftp(cluster.names[0], f"put {folder}/large\nput {folder}/small\n", user=user)
            for scope, case in CASES:
                for way in ("upload", "download"):
                    if any(word in f"{scope} {case} {way}" for word in options.only):
                        rows.append(measure(cluster, scope, case, way, options.rate, options.seconds))
                        print(
                            "{limit:8}{case:18}{way:9}{mean:6} % ({least} to {most}) on {nodes} nodes".format(
                                **rows[-1]
                            ),
                            file=sys.stderr,
                        )
        finally:
            cluster.stop()
    print(json.dumps({"rate": options.rate, "rows": rows}))
