"""Raft members that run only the commit path of a node, each in its own process, controlled by a benchmark."""

from __future__ import annotations

import gc
import json
import os
import resource
import subprocess
import sys
import time
from collections import deque
from pathlib import Path
from typing import Any

import trio

from raftmft.cli.server.dev import free_ports
from raftmft.cluster.certificates import client_context, server_context
from raftmft.cluster.hello import LocalIdentity
from raftmft.cluster.links import PeerLinks
from raftmft.cluster.listener import PeerListener, open_port
from raftmft.core import commands as c
from raftmft.core.manifest import Manifest
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings
from raftmft.node.runtime.errors import value_of
from raftmft.node.runtime.state import open_state, prepare_state
from raftmft.raft.driver import RaftDriver
from raftmft.raft.journal import Journal
from raftmft.raft.proposer import Proposer
from raftmft.raft.replica import Replica
from raftmft.raft.snapshots import SnapshotFolder
from raftmft.server.offline.bootstrap import FirstMember, bootstrap_command, make_cluster


class Member:
    """A member process. Each line of JSON on standard input calls a method, whose result is printed as one line."""

    def __init__(self, path: str) -> None:
        self.data_dir = DataDir(path)
        self.seed = self.data_dir.read_seed()
        journal = Journal(str(self.data_dir.journal))
        snapshots = SnapshotFolder(str(self.data_dir.snapshots))
        prepare_state(self.data_dir, journal, snapshots)
        self.state = open_state(self.data_dir)
        replica = Replica(self.seed.me, [m.id for m in self.seed.members], journal, self.state)
        files = self.data_dir.certificates
        members = self.seed.members
        me = LocalIdentity(self.seed.me, self.seed.cluster_id, server_context(files), client_context(files))

        def directory() -> dict[str, str]:
            return {m.fingerprint: m.id for m in members}

        self.links = PeerLinks(
            me,
            lambda: {m.id: (m.host, m.peer_port) for m in members},
            directory,
            on_up=lambda m: self.driver.peer_connected(m),
            on_down=lambda m: self.driver.peer_disconnected(m),
        )
        self.driver = RaftDriver(
            replica, lambda member, body: self.links.send(member, "raft", body), lambda: self.links.together
        )
        self.links.on_message("raft", self.driver.receive)

        async def nothing(*_: Any) -> None:
            raise OSError("this process serves the control channel only")

        self.listener = PeerListener(me, directory, on_control=self.links.serve, on_bulk=nothing, on_relay=nothing)
        self.session = 0

    async def run(self) -> None:
        """Runs until standard input is closed."""
        async with trio.open_nursery() as nursery:
            spec = self.seed.member(self.seed.me)
            nursery.start_soon(self.listener.serve, open_port(spec.host, spec.peer_port))
            nursery.start_soon(self.links.run)
            nursery.start_soon(self.driver.run)
            lines = trio.lowlevel.FdStream(os.dup(0))
            buffer = b""
            while data := await lines.receive_some(65536):
                *whole, buffer = (buffer + data).split(b"\n")
                for line in whole:
                    order = json.loads(line)
                    answer = await getattr(self, order.pop("do"))(**order)
                    print(json.dumps(answer), flush=True)
            nursery.cancel_scope.cancel()

    async def look(self) -> dict[str, Any]:
        """Returns the role, term, log indexes and CPU seconds used."""
        status = self.driver.status()
        use = resource.getrusage(resource.RUSAGE_SELF)
        return {
            "role": status.role,
            "term": status.term,
            "applied": status.applied_index,
            "commit": status.commit_index,
            "cpu": use.ru_utime + use.ru_stime,
        }

    async def digest(self) -> str:
        """Returns the digest of the state."""
        return self.state.machine.digest()

    async def prepare(self) -> int:
        """Boots this member's epoch and logs a user in."""
        if self.driver.status().role == "leader":
            await self.driver.propose(c.Envelope(bootstrap_command(self.seed)), timeout_s=5)
        outcome = await self.driver.propose(
            c.Envelope(c.MemberBoot(self.seed.me, os.urandom(16), "bench")), timeout_s=5
        )
        epoch = value_of(outcome)["epoch"]
        self.proposer = Proposer(self.driver, self.seed.me, epoch)
        user = f"bench-{self.seed.me}"
        value_of(await self.proposer.execute(c.UserAdd(user)))
        credential = self.state.machine.users.get(user).credential
        self.session = value_of(
            await self.proposer.execute(c.Login(self.seed.me, epoch, user, "127.0.0.1:1", "bench", credential))
        )["session"]
        return self.session

    async def load(self, proposers: int, seconds: float, kind: str) -> dict[str, Any]:
        """Runs concurrent proposers for `seconds`, and returns the number of commits and their latencies."""
        took: deque[float] = deque()
        deadline = trio.current_time() + seconds

        async def noops() -> None:
            while trio.current_time() < deadline:
                begun = time.perf_counter()
                value_of(await self.driver.propose(c.Envelope(c.NoOp()), timeout_s=5))
                took.append(time.perf_counter() - begun)

        async def commands() -> None:
            while trio.current_time() < deadline:
                begun = time.perf_counter()
                value_of(await self.proposer.execute(c.NoOp()))
                took.append(time.perf_counter() - begun)

        async def publishes(number: int) -> None:
            count = 0
            while trio.current_time() < deadline:
                count += 1
                path = (f"{kind}-{proposers}-{number}-{count % 50}".encode(),)
                upload = value_of(await self.proposer.execute(c.BeginUpload(self.session, path, truncate=True)))
                begun = time.perf_counter()
                value_of(
                    await self.proposer.execute(
                        c.Publish(
                            self.session,
                            upload["upload"],
                            Manifest(4096, 0, os.urandom(32)),
                            upload["placement"],
                            "00" * 32,
                        )
                    )
                )
                took.append(time.perf_counter() - begun)

        begun = time.perf_counter()
        async with trio.open_nursery() as nursery:
            for number in range(proposers):
                nursery.start_soon(*{"noop": (noops,), "command": (commands,), "publish": (publishes, number)}[kind])
        elapsed = time.perf_counter() - begun
        ordered = sorted(took)
        return {
            "count": len(ordered),
            "seconds": elapsed,
            "p50_ms": 1e3 * ordered[len(ordered) // 2],
            "p99_ms": 1e3 * ordered[int(len(ordered) * 0.99)],
        }


class Handle:
    """Starts `module` as a member process and sends requests to it."""

    def __init__(self, path: Path, module: str = __name__) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-m", module, str(path)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            bufsize=1,
        )

    def ask(self, do: str, **rest: Any) -> Any:
        """Sends a request and returns its response."""
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write(json.dumps({"do": do, **rest}) + "\n")
        self.process.stdin.flush()
        line = self.process.stdout.readline()
        if not line:
            raise SystemExit(f"a member exited with code {self.process.wait()}")
        return json.loads(line)


def three_members(folder: Path, module: str = __name__) -> list[Handle]:
    """Starts three members, waits for a leader, and logs a user in on each. The caller must `stop` them."""
    ports = free_ports(12)
    first = [
        FirstMember(
            folder / f"n{n}",
            Settings(
                name=f"n{n}",
                advertise="127.0.0.1",
                sftp_port=ports.pop(),
                peer_port=ports.pop(),
                gossip_port=ports.pop(),
                admin_port=ports.pop(),
            ),
        )
        for n in range(3)
    ]
    make_cluster("bench", first)
    members = [Handle(m.data_dir, module) for m in first]
    try:
        wait(lambda: any(m.ask("look")["role"] == "leader" for m in members))
        for member in sorted(members, key=lambda m: m.ask("look")["role"] != "leader"):
            member.ask("prepare")
    except BaseException:
        stop(members)
        raise
    return members


def stop(members: list[Handle]) -> None:
    """Stops the processes and waits for them to exit."""
    for member in members:
        assert member.process.stdin
        member.process.stdin.close()
    for member in members:
        member.process.wait(10)


def wait(condition: Any) -> Any:
    """Returns the condition's first true value. Exits if there is none within 30 s."""
    deadline = time.monotonic() + 30
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise SystemExit("the members did not reach the expected state within 30 s")
        time.sleep(0.05)
    return value


def serve(kind: type[Member]) -> None:
    """Runs a member in this process, on the data directory that the command line names."""
    gc.freeze()  # as server/process.py does
    trio.run(kind(sys.argv[1]).run)


if __name__ == "__main__":
    serve(Member)
