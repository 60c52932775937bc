"""Two members with real certificates, for tests of renewal, CA rotation and rejoining."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import trio

from raftmft.cluster import certificates as certs
from raftmft.cluster.hello import LocalIdentity
from raftmft.cluster.joining import JoinServer
from raftmft.cluster.listener import PeerListener, open_port
from raftmft.core import commands as c
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.node.keys.authority import Authority
from raftmft.node.keys.vault import AUTHORITY_KEY
from raftmft.node.members.admitting import Admitting
from raftmft.node.members.renewal import Renewal
from raftmft.node.runtime.errors import value_of
from raftmft.node.runtime.state import ReplicatedState
from raftmft.wire import joining
from tests.support.core.machine_world import open_machine

NOW = datetime.now(timezone.utc)
KEY = b"k" * 32
CLUSTER = "c0ffee"


def now_ms() -> int:
    return int(datetime.now(timezone.utc).timestamp() * 1000)


class Epoch:
    """Applies at once, as the only member."""

    def __init__(self, state: ReplicatedState) -> None:
        self.state = state
        self.index = 0

    async def barrier(self, *, timed: bool = False) -> None:
        await trio.lowlevel.checkpoint()

    async def value(self, command: c.Command) -> dict[str, Any]:
        await trio.lowlevel.checkpoint()
        self.index += 1
        (outcome,) = self.state.apply_batch([CommittedEntry(self.index, now_ms(), c.Envelope(command))])
        return value_of(outcome)


class World:
    """A cluster of a member `a` that serves and a member `b` whose certificate was issued `age` ago."""

    def __init__(self, folder: Path, age: timedelta, authority_age: timedelta | None = None) -> None:
        self.authority = certs.make_authority("files", now=NOW - (authority_age or age))
        self.files = {}
        self.issued = {
            "a": certs.issue_member(self.authority, "a"),
            "b": certs.issue_member(self.authority, "b", now=NOW - age),
        }
        for name, issued in self.issued.items():
            (folder / name).mkdir()
            self.files[name] = certs.CertificateFiles(*(folder / name / f for f in ("ca.crt", "node.crt", "node.key")))
            certs.write_member_files(self.files[name], self.authority.certificate, issued)
        self.state = ReplicatedState(open_machine(folder / "state.db"))
        self.epoch = Epoch(self.state)

    async def make(self) -> None:
        specs = tuple(
            c.MemberSpec(name, name, "127.0.0.1", 1, 1, 1, issued.fingerprint) for name, issued in self.issued.items()
        )
        sealed = certs.seal(KEY, AUTHORITY_KEY, self.authority.key)
        await self.epoch.value(c.Bootstrap("files", CLUSTER, specs, "ssh-ed25519 AAAA", b"host", sealed))

    def renewal(self) -> Renewal:
        return Renewal(
            CLUSTER,
            "b",
            self.files["b"],
            self.state,
            self.epoch,  # type: ignore[arg-type]
            self.view("b"),
            (),
            now_ms,
        )

    def view(self, name: str, clock_ms: Callable[[], int] = now_ms) -> Authority:
        return Authority(
            self.state,
            self.files[name].authority,
            lambda: certs.unseal(KEY, AUTHORITY_KEY, self.state.machine.settings.sealed_ca_key),
            clock_ms,
        )

    def admitting(self) -> Admitting:
        return Admitting(
            self.state,
            self.epoch,
            self.files["a"],
            lambda: KEY,
            now_ms,  # type: ignore[arg-type]
            lambda _: True,
            self.view("a"),
        )

    def listed(self) -> set[str]:
        return {f for f, member in self.state.machine.certificates.listed().items() if member == "b"}

    @asynccontextmanager
    async def door(self) -> AsyncIterator[str]:
        files = self.files["a"]
        admitting = self.admitting()
        me = LocalIdentity("a", CLUSTER, certs.server_context(files), certs.client_context(files))

        async def nobody(*_: Any) -> None:
            raise AssertionError("only the join door is knocked at")

        listener = PeerListener(
            me,
            lambda: {},
            on_control=nobody,
            on_bulk=nobody,
            on_relay=nobody,
            join_server=JoinServer(
                CLUSTER,
                files,
                {
                    joining.RETURN: lambda table: admitting.take_back(table, AsyncMock()),
                },
                lambda: KEY,
            ),
        )
        listening = open_port("127.0.0.1", 0)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(listener.serve, listening)
            yield f"127.0.0.1:{listening.getsockname()[1]}"
            nursery.cancel_scope.cancel()
