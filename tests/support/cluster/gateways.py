"""Runs real gateways on loopback, in front of a real cluster."""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from raftmft.cli.common.client import Client
from raftmft.cli.server.dev import free_ports
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.injection import Timings, prelude
from tests.support.suite import forked
from tests.support.suite.forked import RAFTMFT

HOST = "127.0.0.1"


class Gateway:
    """A gateway that is added to the cluster. `front` is that cluster, as clients see it through this gateway."""

    def __init__(self, cluster: Cluster, name: str, timings: Timings | None = None) -> None:
        self.cluster = cluster
        self.name = name
        self._timings = timings or {}
        self.data_dir = cluster.folder.parent / f"gateway-{name}"
        self.sftp_port, self.https_port, self.ftp_port, self.implicit_port, self.member_port = free_ports(5)
        self.token = json.loads(
            cluster.run("gateway", "add", name, "--address", f"{HOST}:{self.member_port}", "-o", "json").stdout
        )["token"]
        self.process: subprocess.Popen[bytes] | None = None
        self.program: Path | None = None
        """The directory with the package to run, if that is not the checkout's."""
        self.front = Cluster(cluster.folder)
        self.front.about = {
            **cluster.about,
            "known_hosts": str(self._known_hosts()),
            "nodes": [
                {
                    **node,
                    "sftp": f"{HOST}:{self.sftp_port}",
                    "https": f"https://{HOST}:{self.https_port}",
                    "ftp": f"{HOST}:{self.ftp_port}",
                }
                for node in cluster.about["nodes"]
            ],
        }

    def _known_hosts(self) -> Path:
        path = self.data_dir.with_suffix(".known_hosts")
        path.write_text(
            re.sub(r"(?m)^\S+", f"[{HOST}]:{self.sftp_port}", Path(self.cluster.about["known_hosts"]).read_text())
        )
        return path

    def spawn(self, *options: object) -> None:
        """Starts the process, and returns at once. Within `released_commands`, it runs the released program."""
        words = [
            "gateway",
            "run",
            "--data-dir",
            self.data_dir,
            "--listen",
            HOST,
            "--sftp-port",
            self.sftp_port,
            "--https-port",
            self.https_port,
            "--ftp-port",
            self.ftp_port,
            "--ftp-implicit-port",
            self.implicit_port,
            "--member-port",
            self.member_port,
            *options,
        ]
        env = {**os.environ, "PYTHONPATH": str(self.program)} if self.program else None
        with open(self.data_dir.with_suffix(".log"), "ab") as log:
            self.process = forked.popen(
                [*RAFTMFT, *map(str, words)],
                stdout=log,
                stderr=log,
                start_new_session=True,
                cwd=self.program,
                env=env,
                prelude=prelude(self.data_dir, self._timings) if self._timings else "",
            )

    def start(self, *options: object) -> None:
        """Returns when all running members are connected, and the ports are open."""
        self.data_dir.with_suffix(".log").touch()
        before = len(self.log)
        self.spawn("--token", self.token, *options)
        wait_for(
            "the ports",
            lambda: (
                self._is_alive()
                and all(
                    f" on port {port}\n" in self.log[before:]
                    for port in (self.sftp_port, self.https_port, self.ftp_port)
                )
            ),
        )
        wait_for("the members", lambda: len(self.state()["members"]) == len(self.cluster.running()))

    def _is_alive(self) -> bool:
        assert self.process is not None and self.process.poll() is None, self.log
        return True

    def state(self) -> dict[str, Any]:
        """Its row of `raftmft gateway list`, according to the first running member."""
        client = Client(self.cluster.node(self.cluster.running()[0])["data_dir"], None)
        return next(row for row in client.get("/api/v1/gateways")["gateways"] if row["name"] == self.name)

    @property
    def log(self) -> str:
        return self.data_dir.with_suffix(".log").read_text()

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()


@contextmanager
def gateway(cluster: Cluster, name: str = "dmz", *options: object, timings: Timings | None = None) -> Iterator[Gateway]:
    """A running gateway."""
    added = Gateway(cluster, name, timings)
    try:
        added.start(*options)
        yield added
    finally:
        added.kill()
