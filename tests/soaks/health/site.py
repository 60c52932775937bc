"""The hosts of one round, and what an administrator, a hypervisor and a service manager can do with them."""

from __future__ import annotations

import os
import random
import shutil
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from tests.soaks.health.plan import Plan
from tests.support.cluster.harness import process_is_alive, wait_for
from tests.support.cluster.host_faults import HostFaults
from tests.support.cluster.released import MixedCluster
from tests.support.cluster.upload_load import UploadLoad

SIZES = (1000, 70_000, 4096, 2_200_000, 70_000)
"""Files that are stored in the state, in one chunk, and in several."""
LIMIT_S = 120.0
MAX_RESTARTS = 2


class Site(MixedCluster):
    """A cluster with clients. It must be started within `host_faults.preloaded()`."""

    def __init__(self, folder: Path, plan: Plan) -> None:
        # Content survives the reversion of a majority only if the other members have a copy.
        replicas = plan.members if "reverted-majority" in plan.events else 3
        super().__init__(folder, plan.members, "--replicas", str(replicas))
        self.plan = plan
        self.old_members = plan.old_members
        self.rng = random.Random(plan.seed)
        self.load = UploadLoad(self, SIZES, timeout_s=10, files_per_session=10, pause_s=plan.members / 5)
        self.clock_offset_s = 0
        self.affected = set(plan.events.values())
        """The members that the events aim at."""
        self.impaired: set[str] = set()
        """The members that cannot work until their fault ends."""
        self.switched_off: set[str] = set()
        self._restarts = Counter[str]()
        self._clients: ExitStack | None = None
        self._began = time.monotonic()

    def report(self, step: str) -> None:
        print(f"  {time.strftime('%T', time.gmtime())} {time.monotonic() - self._began:4.0f} s  {step}", flush=True)

    def log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text(errors="replace")

    def faults(self, name: str) -> HostFaults:
        return HostFaults(self.folder / name)

    def set_clocks(self, offset_s: int) -> None:
        self.clock_offset_s = offset_s
        for name in self.names:
            self.faults(name).shift_clock(offset_s)

    def working(self) -> list[str]:
        """The members that are expected to serve."""
        return [name for name in self.names if name not in self.impaired | self.switched_off]

    def start_clients(self) -> None:
        """Starts a client for each member, unless they are running."""
        if self._clients is None:
            self._clients = ExitStack()
            self._clients.enter_context(self.load.running(self.names))

    def stop_clients(self) -> None:
        if self._clients is not None:
            self._clients.close()
            self._clients = None

    def switch_off(self, *names: str, by: int = signal.SIGKILL) -> None:
        self.switched_off.update(names)
        pids = {pid for name in names if process_is_alive(pid := self.pid_or(name))}
        pids |= {node.pid for node in self.restarted if Path(node.args[-1]).name in names and node.poll() is None}
        for pid in pids:
            os.kill(pid, by)
        wait_for(f"the end of {names}", lambda: not any(map(process_is_alive, pids)))
        for name in names:
            (self.folder / name / "node.pid").unlink(missing_ok=True)

    def switch_on(self, *names: str) -> None:
        self.restart(*names)
        self.switched_off.difference_update(names)

    def snapshot(self, name: str) -> Path:
        """Copies the data directory of a running host, which is paused meanwhile."""
        copy = self.folder / f"{name}.snapshot"
        group = self.pid(name)
        os.killpg(group, signal.SIGSTOP)
        try:
            subprocess.run(["cp", "-a", "--sparse=always", self.folder / name, copy], check=True)
        finally:
            os.killpg(group, signal.SIGCONT)
        (copy / "node.pid").unlink()
        return copy

    def revert(self, name: str) -> None:
        """Replaces the data directory of a stopped host with its snapshot."""
        shutil.rmtree(self.folder / name)
        (self.folder / f"{name}.snapshot").rename(self.folder / name)

    def run_at(self, name: str, *words: str) -> str:
        """Runs a command with that host's data directory and clock, and returns its output."""
        return self.run(*words, "--data-dir", str(self.folder / name)).stdout.decode()

    def join(self, name: str, through: str, *options: str) -> None:
        token = self.folder / f"{name}.token"
        token.write_text(self.run_at(through, "token", "create").splitlines()[-1])
        self.run_at(name, "join", "--token-file", str(token), *options)

    def discard(self, name: str) -> None:
        """Forgets a stopped host that is not a member."""
        self.about["nodes"].remove(self.node(name))
        self.switched_off.remove(name)
        shutil.rmtree(self.folder / name)

    def make_leader(self, name: str) -> None:
        self.wait(
            f"{name} to take the lead",
            lambda: (
                self.status(name).get("leader") == name
                or self.run("member", "transfer-leader", name, node=name, check=False).returncode == 0
            ),
        )

    def supervise(self) -> None:
        """A node that an event has affected may exit, and is restarted. No other node may exit."""
        for name in set(self.names) - self.switched_off - set(self.running()):
            ending = f"{name} has exited: {self.log(name).splitlines()[-1]}"
            assert name in self.affected and self._restarts[name] < MAX_RESTARTS, ending
            self.report(ending)
            self._restarts[name] += 1
            self.restart(name)

    def wait[T](self, what: str, condition: Callable[[], T], limit_s: float = LIMIT_S) -> T:
        """As `wait_for`, and supervises the nodes meanwhile."""

        def supervised() -> T:
            self.supervise()
            return condition()

        return wait_for(what, supervised, limit_s)

    def wait_for_uploads(self, limit_s: float = LIMIT_S) -> None:
        """Waits until new files of every size, and through every working member, have been acknowledged."""
        since = time.monotonic()
        clients = {self.names.index(name) for name in self.working()} & set(range(self.plan.members))

        def are_served() -> bool:
            new = [upload for upload in self.load.acknowledged if upload.began > since]
            return {upload.size for upload in new} == set(SIZES) and {upload.client for upload in new} >= clients

        self.wait(f"uploads through {', '.join(self.working())}", are_served, limit_s)

    def wait_until_ok(self) -> None:
        """Waits until every member says "ok", lists exactly these hosts, and tolerates as many failures as at first."""
        tolerated = self.plan.members // 2

        def is_ok(status: dict[str, Any]) -> bool:
            return (
                status.get("verdict") == "ok"
                and status["can_lose"]["members"] >= tolerated
                and [member["name"] for member in status["members"]] == self.names
            )

        self.wait('status "ok" at every member', lambda: all(is_ok(self.status(name)) for name in self.names))
