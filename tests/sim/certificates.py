"""Seeded clock jumps, outages and rotations, against the real code that renews and accepts certificates.

Each member has its own clock, files, state and roster, and links are real handshakes on the loopback interface. Raft is
reduced to one log, which a returning member reads only after it has linked with the others. OpenSSL reads the real
clock, by which most of the certificates are invalid.
"""

from __future__ import annotations

import random
import socket
import statistics
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import trio

from raftmft.cluster import certificates as certs
from raftmft.cluster import hello
from raftmft.cluster.renewing import utc
from raftmft.cluster.succession import succeed
from raftmft.cluster.tls import PeerTlsStream
from raftmft.core import commands as c
from raftmft.core.levels import CURRENT
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.errors import RaftmftError
from raftmft.node.host.datadir import Seed
from raftmft.node.keys.authority import Authority
from raftmft.node.keys.vault import AUTHORITY_KEY
from raftmft.node.members.renewal import Renewal
from raftmft.node.members.rollover import DAY_MS, Rollover
from raftmft.node.members.roster import Roster
from raftmft.node.runtime.errors import value_of
from raftmft.node.runtime.state import ReplicatedState
from raftmft.wire import peer
from tests.support.core.machine_world import open_machine
from tests.support.node.renewal_world import CLUSTER, KEY
from tests.support.steady_clock import GUARD_S
from tests.support.suite.first_raise import share_raises

START_MS = 1_800_000_000_000
ERRORS_MS = [sign * size for size in (60_000, 70 * DAY_MS, 7300 * DAY_MS) for sign in (1, -1)] + [-START_MS]


class Member:
    """One member. It is also the Epoch of its own components."""

    def __init__(self, world: World, name: str, files: certs.CertificateFiles, specs: tuple[c.MemberSpec, ...]) -> None:
        self.world = world
        self.name = name
        self.files = files
        self.error_ms = 0
        self.state = state = ReplicatedState(share_raises(open_machine(":memory:")))
        self.roster = Roster(Seed("files", CLUSTER, name, specs, 3, "", "00", "00"), state, lambda _: None)
        self.me = hello.LocalIdentity.load(name, CLUSTER, files, self.roster.endorsed)
        self.authority = Authority(
            state,
            files.authority,
            lambda: certs.unseal(KEY, AUTHORITY_KEY, state.machine.settings.sealed_ca_key),
            self.clock_ms,
        )
        self.renewal = Renewal(CLUSTER, name, files, state, self, self.authority, [self.me.reload], self.clock_ms)
        self.rollover = Rollover(
            name,
            state,
            self,
            self.authority,
            self.renewal,
            lambda: KEY,
            lambda: True,
            lambda: None,
            self.clock_ms,
            world.stamp_ms,
            stagger_s=0,
        )

    def clock_ms(self) -> int:
        return self.world.now_ms + self.error_ms

    def issued(self) -> certs.IssuedCertificate:
        return certs.load_member(self.files)

    async def barrier(self, *, timed: bool = False) -> None:
        await self.value(c.NoOp())

    async def value(self, command: c.Command) -> dict[str, Any]:
        return self.world.commit(command)


class World:
    """Three members, a removed host and a host whose certificate is revoked. The first clock may be wrong."""

    def __init__(self, folder: Path, seed: int) -> None:
        self.folder = folder
        self.random = random.Random(seed)
        self.now_ms = START_MS
        self.log = list[CommittedEntry]()
        created = utc(START_MS + ERRORS_MS[(seed + 4) % len(ERRORS_MS)])
        authority = certs.make_authority("files", now=created)
        issued = {name: certs.issue_member(authority, name, now=created) for name in (*"abc", "removed", "revoked")}
        specs = tuple(c.MemberSpec(name, name, "127.0.0.1", 1, 1, 1, one.fingerprint) for name, one in issued.items())
        self.members = [Member(self, name, self._write(name, authority, issued[name]), specs) for name in "abc"]
        self.running = self.members
        self.excluded = {name: issued[name] for name in ("removed", "revoked")}
        sealed = certs.seal(KEY, AUTHORITY_KEY, authority.key)
        self.commit(c.Bootstrap("files", CLUSTER, specs, "ssh-ed25519 AAAA", b"host", sealed))
        for name in issued:
            self.commit(c.MemberBoot(name, b"n", "1", CURRENT.newest))
        for command in (
            c.FeatureRaise(CURRENT.newest),
            c.MemberRemove("removed"),
            c.CertRevoke(issued["revoked"].fingerprint),
        ):
            self.commit(command)
        self.commit(c.KeyRotate("", "k1", b"host", sealed, len(self.log)))

    def stamp_ms(self) -> int:
        return statistics.median_low(member.clock_ms() for member in self.running)

    def commit(self, command: c.Command) -> dict[str, Any]:
        self.log.append(CommittedEntry(len(self.log) + 1, self.stamp_ms(), c.Envelope(command)))
        outcomes = [member.state.apply_batch(self.log[member.state.applied :])[-1] for member in self.running]
        return value_of(outcomes[0])

    async def run(self) -> None:
        """Applies each kind of event once, in a random order."""
        events = [self._one_wrong_clock, self._all_wrong_clocks, self._different_clocks, self._outage, self._absence]
        await self._check_recovery()
        for event in self.random.sample(events, len(events)):
            await event()
            await self._check_recovery()

    # --- events -------------------------------------------------------------------------------------------------------
    async def _one_wrong_clock(self) -> None:
        for error_ms in ERRORS_MS:
            self.members[0].error_ms = error_ms
            assert not await self._maintain(), "one wrong clock caused a renewal"

    async def _all_wrong_clocks(self) -> None:
        for sign in self.random.sample((1, -1), 2):
            await self._run_with(3 * [self.random.choice([ms for ms in ERRORS_MS if sign * ms > DAY_MS])])

    async def _different_clocks(self) -> None:
        await self._run_with(self.random.sample(ERRORS_MS, 3))

    async def _run_with(self, errors_ms: list[int]) -> None:
        for member, error_ms in zip(self.members, errors_ms, strict=True):
            member.error_ms = error_ms
        await self._settle()

    async def _outage(self) -> None:
        self.now_ms += self.random.choice((31, 91, 1000, 4000)) * DAY_MS

    async def _absence(self) -> None:
        self.running = self.random.sample(self.members, 2)
        for count in range(self.random.choice((2, peer.MAX_ENDORSEMENTS + 1, 2 * peer.MAX_ENDORSEMENTS + 1))):
            self.now_ms += 61 * DAY_MS
            if count < 2 and self.random.random() < 0.5:
                await self.running[0].rollover.rotate(0, "")
            await self._maintain()
        self.running = self.members

    # --- checks -------------------------------------------------------------------------------------------------------
    async def _maintain(self) -> bool:
        """Lets each running member do what is due, and returns whether any has renewed."""
        before = {member: member.issued() for member in self.running}
        for member in self.random.sample(self.running, len(self.running)):
            await member.rollover.step()
            await member.renewal.step()
        superseded = {member.name: old for member, old in before.items() if member.issued() != old}
        self.excluded |= superseded
        return bool(superseded)

    async def _settle(self) -> None:
        oldest, *others = sorted(self.members, key=lambda member: member.state.applied)
        for other in others:
            assert await _links(oldest.me, oldest.roster.directory, other), "a current member is locked out"
        self.commit(c.NoOp())
        await self._maintain()
        assert not await self._maintain(), "renewals do not end"
        await self._check_exclusion()

    async def _check_recovery(self) -> None:
        for member in self.members:
            member.error_ms = 0
        await self._settle()
        for member in self.members:
            assert self._is_valid(member.authority.for_ports()), "clients would refuse the CA"
            days_left = (certs.expires_at(member.issued().certificate) - utc(self.now_ms)).days
            assert 30 <= days_left <= 91, "a wrong date was kept"

    async def _check_exclusion(self) -> None:
        """An excluded key opens no link, even for a successor that it endorses and that the current CA has signed."""
        for name, old in self.excluded.items():
            member = self.random.choice([member for member in self.members if member.name != name])
            authority = member.authority.for_members()
            new = certs.issue_member(authority, name)
            for shown in (old, certs.IssuedCertificate(succeed(old, new.certificate, CLUSTER, name), new.key)):
                host = hello.LocalIdentity.load(name, CLUSTER, self._write("host", authority, shown), hello.nobody_else)
                assert not await _links(host, member.roster.directory, member), f"an old key of {name} opened a link"

    def _is_valid(self, issued: certs.IssuedCertificate) -> bool:
        now = utc(self.now_ms)
        return certs.begins_at(issued.certificate) <= now < certs.expires_at(issued.certificate)

    def _write(
        self, name: str, authority: certs.IssuedCertificate, issued: certs.IssuedCertificate
    ) -> certs.CertificateFiles:
        files = certs.CertificateFiles(*(self.folder / f"{name}.{kind}" for kind in ("ca", "crt", "key")))
        certs.write_member_files(files, authority.certificate, issued)
        return files


async def _links(me: hello.LocalIdentity, directory: hello.Directory, member: Member) -> bool:
    """Returns whether `me` can open a control link to the member."""

    async def answer() -> None:
        await trio.lowlevel.wait_readable(port)
        with (
            closing(PeerTlsStream(port.accept()[0], member.me.server, server_side=True)) as stream,
            suppress(RaftmftError, trio.BrokenResourceError),
        ):
            await hello.answer(member.me, stream, member.roster.directory)

    with socket.create_server(("127.0.0.1", 0)) as port:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(answer)
            with suppress(RaftmftError):
                stream = await hello.dial(
                    me, member.name, port.getsockname(), peer.CONTROL, directory, timeout_s=GUARD_S
                )
                stream.close()
                return True
    return False
