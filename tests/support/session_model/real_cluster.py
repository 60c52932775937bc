"""One seed against a real cluster: sessions over SSH that different members serve, in homes of their own."""

from __future__ import annotations

import asyncio
import itertools
import json
import time
from typing import Any

import asyncssh

from raftmft.core.manifest import CHUNK_SIZE
from tests.support.cluster.harness import Cluster
from tests.support.session_model.entities import READ, Handle, Session
from tests.support.session_model.model import Model
from tests.support.session_model.play import Actor, Play, Synced
from tests.support.session_model.seeds import Report
from tests.support.worker.raw_client import RawSftp

MAX_BYTES = 3 * CHUNK_SIZE
LARGEST_WRITE = 250_000
LOGIN_TRIES = 12
END_LIMIT_S = 60.0


def run_seed_on(cluster: Cluster, seed: int, steps: int) -> Report:
    """Two new users, three sessions: two of one user, through different members."""
    key = cluster.about["users"][0]["key"] + ".pub"
    users = [f"{name}{seed}x{time.monotonic_ns() % 1_000_000}" for name in ("ann", "bob")]
    for user in users:
        cluster.run("user", "add", user, "--key", key)
    cluster.settle()
    return asyncio.run(_run(cluster, users, seed, steps))


async def _run(cluster: Cluster, users: list[str], seed: int, steps: int) -> Report:
    actors = [RealActor(cluster, name, Session(user)) for name, user in zip("wou", (users[0], *users), strict=True)]
    actors[0].apart_from, actors[1].apart_from = actors[1], actors[0]
    model = Model(users)
    play = Play(seed, model, list(actors), most_bytes=MAX_BYTES, largest_write=LARGEST_WRITE, synced=Synced.ALWAYS)
    report = Report(seed, trace=play.trace, seen=play.seen)
    try:
        for actor in actors:
            await actor.log_in()
        async with asyncio.timeout(180 + steps):
            await play.run(steps)
    except (AssertionError, TimeoutError) as failure:
        report.failure = f"{type(failure).__name__}: {failure}"
    finally:
        for actor in actors:
            actor.end()
    return report


class RealActor(Actor):
    """A session over SSH. `apart_from`: one that another member must serve."""

    def __init__(self, cluster: Cluster, name: str, session: Session) -> None:
        super().__init__(name, session, None)  # type: ignore[arg-type]
        self._cluster = cluster
        self.apart_from = self
        self.member = self._address = ""
        self._nodes = itertools.cycle(cluster.names)
        self._connection: Any = None
        self._beside: RawSftp
        self._seen: dict[Any, bytes] = {}
        """Handles of another channel that read what this one writes: their fsync is a checkpoint."""

    async def log_in(self) -> None:
        """A new connection, each time through the next node. Where sessions are routed, until the right member serves
        it.
        """
        for _ in range(LOGIN_TRIES):
            host, port = self._cluster.node(next(self._nodes))["sftp"].rsplit(":", 1)
            self._connection = await asyncssh.connect(
                host,
                int(port),
                known_hosts=self._cluster.about["known_hosts"],
                username=self.session.user,
                config=[],
                agent_path=None,
                client_keys=[self._cluster.about["users"][0]["key"]],
            )
            self._address = "{}:{}".format(*self._connection.get_extra_info("sockname")[:2])
            self.member = (await self._sessions())[self._address]
            if self.member != self.apart_from.member or self.apart_from is self:
                self.sftp, self._beside = [await RawSftp.open(None, self._connection) for _ in range(2)]
                return
            await self._break()
        raise AssertionError(f"{LOGIN_TRIES} sessions all went to {self.member}")

    async def writes(self, handle: Handle, path: str) -> None:
        self._seen[handle.upload] = await self._beside.open_file(path, READ)

    async def checkpoint(self, handle: Handle) -> None:
        await self._beside.checkpoint_by(self._seen[handle.upload])

    async def again(self) -> None:
        await self._break()
        await self.log_in()

    def end(self) -> None:
        """No more of it."""
        if self._connection is not None:
            self._connection.abort()

    async def _break(self) -> None:
        self._connection.abort()
        await self._connection.wait_closed()
        deadline = time.monotonic() + END_LIMIT_S
        while self._address in await self._sessions():
            assert time.monotonic() < deadline, "a session whose connection is lost does not end"

    async def _sessions(self) -> dict[str, str]:
        """Addresses of the user's sessions, and the members that serve them."""
        done = await asyncio.to_thread(self._cluster.run, "sessions", "list", "--user", self.session.user, "-o", "json")
        return {each["address"]: each["member"] for each in json.loads(done.stdout)}
