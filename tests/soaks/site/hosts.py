"""Three members behind a gateway, and the manual's procedures for upgrading, replacing and restoring them."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import islice
from pathlib import Path
from typing import Any

from raftmft.cli.common.client import Client
from tests.soaks.health.plan import Plan
from tests.soaks.health.site import LIMIT_S, Site
from tests.support.clients import https
from tests.support.cluster import host_faults
from tests.support.cluster.gateways import HOST, Gateway
from tests.support.cluster.harness import Cluster
from tests.support.cluster.released import CHECKOUT
from tests.support.cluster.upload_load import compare
from tests.support.suite import ports
from tests.support.suite.forked import RAFTMFT

MEMBERS = 3
PASSIVE_PORTS = 200
COMMAND_LIMIT_S = 600
"""Only guards against a hang. A new member replays the whole log, which takes longer with each day."""
SETTINGS = {"workers": 1, "segment_mib": 8}
"""With small segments, space is reclaimed within a run."""


class Hosts(Site):
    """`program` is the directory with the package that upgraded hosts run. `front` has the gateway's addresses."""

    front: Cluster
    gateway: Gateway | None = None

    def __init__(self, folder: Path, seed: int, *, released: bool, program: Path, members: int) -> None:
        super().__init__(folder, Plan(seed, members, members if released else 0, {}))
        self.program = program
        self.load.pause_s = 2
        first, *_, last = islice(ports.claim(), PASSIVE_PORTS)
        self._gateway_options = ("--ftp-passive-ports", f"{first}-{last}")

    def start(self) -> Hosts:
        super().start()
        if not self.is_released:  # `raftmft dev` uses neither `program` nor SETTINGS
            self.stop()
            self.switch_on(*self.names)
        self.wait_until_ok()
        self.gateway = Gateway(self, "dmz")
        self.gateway.program = self.program_of(self.names[0])
        self.front = self.gateway.front
        self.start_gateway()
        return self

    def destroy(self) -> None:
        super().destroy()
        if self.gateway:
            self.gateway.kill()

    @property
    def is_released(self) -> bool:
        """Whether any member still runs the latest release."""
        return bool(self.old_names)

    def program_of(self, name: str) -> Path:
        return super().program_of(name) if name in self.old_names else self.program

    def start_node(self, name: str, *options: str, **popen_options: Any) -> subprocess.Popen[bytes]:
        file = self.folder / name / "raftmft.toml"
        others = re.sub(rf"(?m)^({'|'.join(SETTINGS)}) = .*\n", "", file.read_text())
        file.write_text("".join(f"{key} = {value}\n" for key, value in SETTINGS.items()) + others)
        return super().start_node(name, *options, **popen_options)

    def take_port(self) -> int:
        """A port that stays free while its server is stopped."""
        return next(ports.claim())

    def _healthiest(self) -> str:
        return min(self.working() or self.names, key=self.affected.__contains__)

    def api(self) -> Client:
        return Client(str(self.folder / self._healthiest()), None)

    def run(
        self, *words: str, check: bool = True, input: bytes | None = None, node: str | None = None
    ) -> subprocess.CompletedProcess[bytes]:
        """Runs a command on a working host, with the version that is installed there."""
        node = node or self._healthiest()
        program = self.program_of(node)
        env = {**os.environ, "RAFTMFT_DATA_DIR": str(self.folder / node), "PYTHONPATH": str(program)}
        done = subprocess.run(
            [*RAFTMFT, *words], cwd=program, env=env, input=input or b"", capture_output=True, timeout=COMMAND_LIMIT_S
        )
        assert not check or done.returncode in (0, 3), f"{words}: {done.returncode} {done.stderr.decode()}"
        return done

    admin = run

    def wait[T](self, what: str, condition: Callable[[], T], limit_s: float = COMMAND_LIMIT_S) -> T:
        return super().wait(what, condition, limit_s)

    def wait_ready(self, *names: str) -> None:
        for name in names or self.names:
            self.run("status", "--wait", "ready", "--timeout", str(COMMAND_LIMIT_S - 30), node=name)

    @contextmanager
    def probed(self, affected: str) -> Iterator[None]:
        """Runs the health soak's clients, which its events need. Their files are compared and deleted afterward."""
        self.affected = {affected}
        self.start_clients()
        self.wait_for_uploads()
        yield
        self.stop_clients()
        self.wait_ready(affected)  # a restarted member counts toward "ok" before it accepts clients
        compare(self, affected, self.load.acknowledged, LIMIT_S)
        self.sftp(affected, "rm upload-*\n")
        self.load.acknowledged.clear()
        self.affected = set()
        self._restarts.clear()

    def start_gateway(self) -> None:
        self.gateway.start(*self._gateway_options)

    def stop_gateway(self, by: int) -> None:
        self.gateway.process.send_signal(by)
        self.gateway.process.wait(LIMIT_S)

    def upgrade_gateway(self) -> None:
        self.stop_gateway(signal.SIGTERM)
        self.gateway.program = self.program
        self.start_gateway()

    def upgrade(self, name: str) -> None:
        self.switch_off(name, by=signal.SIGTERM)
        self.old_names = [other for other in self.old_names if other != name]
        self.switch_on(name)
        self.wait_ready(name)

    def retire(self, name: str) -> None:
        self.admin("member", "remove", name, "--yes")
        self.switch_off(name)
        self.discard(name)

    def lose(self, *names: str) -> None:
        """Destroys these hosts. Their disks are set aside, for the analysis of a failed run."""
        self.switch_off(*names)
        for name in names:
            shutil.rmtree(self.folder / f"{name}.lost", ignore_errors=True)
            (self.folder / name).rename(self.folder / f"{name}.lost")

    def install(self, name: str, *options: str) -> None:
        """Joins an empty host that has the name and the addresses of a lost one."""
        self.join(name, self._healthiest(), *self._host_options(name), *options)
        self._start_new_host(name)

    def restore(self, source: Sequence[str]) -> None:
        """Restores the lost cluster on empty hosts. It is paused afterward."""
        first, *others = self.names
        self.run_at(first, "restore", "--from", *source, *self._host_options(first))
        self._start_new_host(first)
        for name in others:
            self.install(name)
        self.admin("status", "--wait", "restored", "--timeout", str(COMMAND_LIMIT_S))

    def reconnect_clients(self) -> None:
        """Gives the clients the cluster's current CA, and waits until they can use every member through the gateway."""

        def are_trusted() -> bool:
            Path(self.ca).write_text(self.api().get("/api/v1/https")["ca"])
            try:
                for name in self.names:
                    https.connect(self, name).close()
            except OSError:
                return False
            return True

        self.wait("a valid HTTPS certificate at every member", are_trusted)
        self.wait("the members to connect to the gateway", lambda: self.gateway.state()["members"] == self.names)

    def _host_options(self, name: str) -> list[str]:
        return [
            "--name",
            name,
            "--advertise",
            HOST,
            "--listen",
            HOST,
            *(
                f"--{kind}-port={self.node(name)[kind].rpartition(':')[2]}"
                for kind in ("sftp", "https", "ftp", "peer", "gossip", "admin")
            ),
        ]

    def _start_new_host(self, name: str) -> None:
        self.switch_on(name)
        self.wait_ready(name)


@contextmanager
def running_hosts(
    folder: Path, seed: int, *, released: bool, program: Path = CHECKOUT, members: int = MEMBERS
) -> Iterator[Hosts]:
    """Started hosts below an existing folder."""
    with host_faults.preloaded():
        hosts = Hosts(folder / "c", seed, released=released, program=program, members=members)
        try:
            yield hosts.start()
        finally:
            hosts.destroy()
            hosts.stop_clients()
