"""Measures how fast a member that lost its disk gets its copies back, and how much that slows a client.

Three members store --mib of files. One of them loses its data directory and rejoins, first in an idle cluster and then
while a client uploads and downloads continuously. The results are:

  client_mb_s       the client's throughput without a repair
  copied_mb_s       the repair rate without the client
  copied_busy_mb_s  the repair rate with the client
  client_share      the client's throughput during the repair, as a fraction of client_mb_s
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from tests.support.cluster.harness import wait_for
from tests.support.cluster.host_steps import sftp_port
from tests.support.cluster.hosts import Host, Hosts

MIB = 1 << 20
FILE_MIB = 16
CLIENT_MIB = 16


class Client:
    """An OpenSSH client with its own key. Inside a `with` block, it uploads and downloads continuously."""

    def __init__(self, hosts: Hosts, host: Host, folder: Path) -> None:
        self.key = folder / "key"
        self.port = sftp_port(host)
        self.source = folder / "source"
        self.moved = 0
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(self.key)], check=True)
        done = hosts.run("user", "add", "ann", "--key", f"{self.key}.pub", "--data-dir", str(host.data_dir))
        assert done.returncode == 0, done.stderr.decode()
        self._over = threading.Event()

    def run(self, batch: str) -> None:
        """Runs an sftp batch."""
        subprocess.run(
            [
                "sftp",
                "-q",
                "-b",
                "-",
                "-F",
                "/dev/null",
                "-P",
                str(self.port),
                "-i",
                str(self.key),
                "-o",
                "StrictHostKeyChecking=no",
                "-o",
                "UserKnownHostsFile=/dev/null",
                "-o",
                "LogLevel=ERROR",
                "ann@127.0.0.1",
            ],
            input=batch.encode(),
            check=True,
            stdout=subprocess.DEVNULL,
        )

    def put(self, name: str, mib: int) -> None:
        """Uploads a file of random bytes."""
        self.source.write_bytes(os.urandom(mib * MIB))
        self.run(f"put {self.source} {name}\n")

    def __enter__(self) -> Client:
        self._over.clear()
        self._thread = threading.Thread(target=self._work)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join()

    def _work(self) -> None:
        while not self._over.is_set():
            self.put("busy", CLIENT_MIB)
            self.moved += CLIENT_MIB
            self.run("get busy /dev/null\n")
            self.moved += CLIENT_MIB

    def rate(self, begun: float, before: int) -> float:
        """Returns the MB/s since the time `begun`, when `before` MiB had been transferred."""
        return (self.moved - before) * MIB / 1e6 / (time.monotonic() - begun)


def lose_and_join(hosts: Hosts, a: Host, lost: Host) -> Host:
    """Kills the member, deletes its data directory, and joins a replacement."""
    hosts.end(lost, signal.SIGKILL)
    shutil.rmtree(lost.data_dir)
    wait_for(
        "its death to be noticed",
        lambda: any(member["state"] == "dead" for member in hosts.json(a, "status")["members"]),
    )
    new = hosts.join(lost.name, hosts.token(a), "--replace")
    hosts.start(new)
    hosts.wait_members(a, 3)
    return new


def fetched(hosts: Hosts, host: Host, wanted: int) -> None:
    """Waits until the host stores `wanted` bytes and lacks no chunk."""

    def has_all() -> bool:
        row = next(m for m in hosts.json(host, "status")["members"] if m["name"] == host.name)
        return (row["live_bytes"] or 0) >= wanted and not row["missing_chunks"]

    wait_for("all copies", has_all, 900)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--dir", type=Path, help="directory for the data, on a real disk (default: the temporary directory)"
    )
    parser.add_argument("--mib", type=int, default=1024, help="total size of the files")
    parser.add_argument("--seconds", type=float, default=20.0, help="how long the client is measured without a repair")


def run(options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory(dir=options.dir) as name:
        folder = Path(name)
        hosts = Hosts(Path(name))
        try:
            a = hosts.init("a", "--name", "a")
            hosts.start(a)
            hosts.wait_ready(a)
            others = []
            for other in ("b", "c"):
                others.append(hosts.join(other, hosts.token(a)))
                hosts.start(others[-1])
                hosts.wait_members(a, 1 + len(others))
            client = Client(hosts, a, folder)
            c = others[1]
            for number in range(options.mib // FILE_MIB):
                client.put(f"file{number}", FILE_MIB)
            wanted = options.mib * MIB
            found: dict[str, float] = {}
            with client:
                begun, before = time.monotonic(), client.moved
                time.sleep(options.seconds)
                found["client_mb_s"] = client.rate(begun, before)
            if not found["client_mb_s"]:
                raise SystemExit("the client completed no transfer in the time given; increase --seconds")
            c = lose_and_join(hosts, a, c)
            begun = time.monotonic()
            fetched(hosts, c, wanted)
            found["copied_mb_s"] = wanted / 1e6 / (time.monotonic() - begun)
            with client:
                c = lose_and_join(hosts, a, c)
                begun, before = time.monotonic(), client.moved
                fetched(hosts, c, wanted)
                found["copied_busy_mb_s"] = wanted / 1e6 / (time.monotonic() - begun)
                found["client_share"] = client.rate(begun, before) / found["client_mb_s"]
        finally:
            hosts.stop()
    for key, value in found.items():
        print(key, round(value, 2), file=sys.stderr)
    print(json.dumps({key: round(value, 3) for key, value in found.items()}))
