"""The cluster's CA is replaced without separating the members, and a removed host gains nothing from the old one."""

from __future__ import annotations

import ssl
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from raftmft.cluster import authority_file
from raftmft.cluster import certificates as certs
from raftmft.cluster.hello import LocalIdentity, nobody_else
from raftmft.cluster.joining import check_member
from raftmft.cluster.keyring import KeyMissing
from raftmft.core import commands as c
from raftmft.core.levels import CURRENT
from raftmft.core.members.authorities import MAX_AUTHORITIES
from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.members import renewal
from raftmft.node.members.renewal import Renewal
from raftmft.node.members.rollover import DAY_MS, Rollover
from raftmft.server.attention.authority import authority_attention
from raftmft.wire import joining
from raftmft.wire.token import JoinToken
from tests.support.node.renewal_world import CLUSTER, KEY, NOW, World, now_ms
from tests.support.steady_clock import steady_clock  # noqa: F401

pytestmark = pytest.mark.slow


class Member:
    """One run of a member's process. It acts only when the test calls `step`."""

    def __init__(self, world: Any, name: str) -> None:
        self.machine = world.state.machine
        self.files = world.files[name]
        self.ahead_days = 0
        self.me = LocalIdentity.load(name, CLUSTER, self.files, nobody_else)
        self.authority = world.view(name, self.clock_ms)
        self.renewal = Renewal(
            CLUSTER, name, self.files, world.state, world.epoch, self.authority, [self.me.reload], now_ms
        )
        duty = Rollover(
            name,
            world.state,
            world.epoch,
            self.authority,
            self.renewal,
            lambda: KEY,
            lambda: True,
            lambda: None,
            self.clock_ms,
            self.clock_ms,
            stagger_s=0,
            key_wait_s=0,
        )
        self.step = duty.step
        self.rotate = duty.rotate

    def clock_ms(self) -> int:
        return now_ms() + self.ahead_days * DAY_MS

    def warning(self) -> str:
        return "".join(entry.text for entry in authority_attention(self.machine, self.authority, self.clock_ms()))


async def cluster(
    folder: Path, days_left: int = 3000, age_of_b: timedelta = timedelta()
) -> tuple[World, Member, Member]:
    world = World(folder, age_of_b, timedelta(days=certs.AUTHORITY_DAYS - 1 - days_left))
    await world.make()
    for member in "ab":
        await world.epoch.value(c.MemberBoot(member, b"n", "1", CURRENT.newest))
    await world.epoch.value(c.FeatureRaise(CURRENT.newest))
    return world, Member(world, "a"), Member(world, "b")


def connects(client: Member, server: Member) -> bool:
    there = ssl.MemoryBIO()
    back = ssl.MemoryBIO()
    ends = client.me.client.wrap_bio(back, there), server.me.server.wrap_bio(there, back, server_side=True)
    try:
        for end in 2 * ends:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLCertVerificationError:
        return False
    return all(end.getpeercert() for end in ends)


async def test_an_offline_member_connects_after_many_rotations_and_the_old_ca_is_then_refused(tmp_path: Path) -> None:
    world, a, b = await cluster(tmp_path)
    outdated = Member(world, "b")
    for _ in range(MAX_AUTHORITIES - 1):
        await a.rotate(0, "")
        await a.step()
        assert connects(a, b) and connects(b, a)
    assert a.warning().endswith("new certificate: b.")
    assert len(ssl.create_default_context(cafile=a.files.authority).get_ca_certs()) == 1, "clients trust only the new"
    with pytest.raises(RaftmftError, match="still in use"):
        await a.rotate(0, "")
    for member in (b, a, b):
        await member.step()
        assert connects(a, b) and connects(b, a)
    assert not connects(outdated, a) and not connects(a, outdated) and not a.warning()
    for _ in range(2):
        await a.rotate(0, "")
    assert len(a.authority.keys()) == MAX_AUTHORITIES


@pytest.mark.parametrize("steps", range(7))
async def test_a_rotation_is_completed_after_a_crash_at_any_step(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, steps: int
) -> None:
    world, a, b = await cluster(tmp_path, days_left=300)
    allowed = iter(range(steps))

    def crashing(action: Any) -> Any:
        def act(*given: Any, **more: Any) -> Any:
            if next(allowed, None) is None:
                raise OSError("crash")
            return action(*given, **more)

        return act

    with monkeypatch.context() as patch, pytest.raises(OSError, match="crash"):
        for owner, name in ((world.epoch, "value"), (renewal, "write_file"), (renewal, "prepare"), (renewal, "take")):
            patch.setattr(owner, name, crashing(getattr(owner, name)))
        await a.step()
    a = Member(world, "a")
    for member in (b, a, b):
        await member.step()
        assert connects(a, b) and connects(b, a)
    assert [row.is_trusted for row in a.authority.rows()] == [True, False]
    assert set(a.machine.certificates.listed()) == {certs.load_member(one.files).fingerprint for one in (a, b)}


async def test_clients_see_the_old_ca_until_a_day_before_it_expires_whatever_a_clock_did(tmp_path: Path) -> None:
    world, a, _ = await cluster(tmp_path, days_left=400)
    await a.step()
    assert a.authority.for_clients() == [world.authority] and not a.warning()
    a.ahead_days = -4000
    with pytest.raises(ConfigError, match="clock"):
        await a.rotate(DAY_MS, "")
    a.ahead_days = 2000
    await a.step()
    (new,) = a.authority.for_clients()
    a.ahead_days = 398
    assert a.authority.for_clients() == [new, world.authority] and "previous CA ends on" in a.warning()
    a.ahead_days = 399
    assert a.authority.for_ports() == new and "stopped using" in a.warning()
    assert connects(a, Member(world, "b"))


async def test_a_ca_that_is_not_valid_yet_is_reported_and_can_be_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        # Version 0.4.0 backdates a CA by only a day.
        patch.setattr(certs, "_authority_period", lambda now: (now - certs.BACKDATED, certs.AUTHORITY_DAYS))
        _, a, b = await cluster(tmp_path, days_left=5000)
    assert connects(a, b) and "--overlap 0s" in a.warning()
    await a.rotate(0, "")
    assert certs.begins_at(a.authority.for_ports().certificate) < NOW and "not valid" not in a.warning()


async def test_a_second_rotation_can_shorten_an_overlap_but_not_extend_it(tmp_path: Path) -> None:
    world, a, _ = await cluster(tmp_path)
    for days, left, cas in ((10, 10, 2), (5, 5, 2), (20, 5, 3)):
        await a.rotate(days * DAY_MS, "")
        assert a.authority.for_ports() == world.authority and len(a.authority.bundle()) == cas
        assert round((a.authority.switch_ms() - now_ms()) / DAY_MS) == left
    await world.epoch.value(c.AuthorityFinish())
    assert a.authority.bundle() == a.authority.rows()[:1] and "bundle" not in a.warning()


async def test_members_connect_with_an_expired_ca_and_replace_it(tmp_path: Path) -> None:
    world, a, b = await cluster(tmp_path, days_left=-5)
    assert connects(a, b)
    await a.step()
    assert connects(a, b) and certs.expires_at(a.authority.for_ports().certificate) > NOW + timedelta(days=3600)


async def test_the_new_key_is_never_sealed_with_a_cluster_key_that_a_removed_host_knows(tmp_path: Path) -> None:
    world, a, _ = await cluster(tmp_path)
    await world.epoch.value(c.TokenCreate("7" * 64, "active", DAY_MS))
    await world.epoch.value(c.MemberRemove("b"))
    with pytest.raises(RaftmftError, match="removed host"):
        await a.rotate(0, "")
    await world.epoch.value(c.KeyRotate("", "k1", b"host", b"ca", a.machine.settings.owes_rotation))
    late = c.AuthorityRotate("old", "new", "f", "cross", "", b"sealed", 1, 0)
    with pytest.raises(RaftmftError, match="removed host"):
        await world.epoch.value(late)
    await world.epoch.value(replace(late, key="k1"))
    assert not a.machine.admission.is_unused("7" * 64)
    with pytest.raises(RaftmftError, match="just been rotated"):
        await world.epoch.value(replace(late, key="k1"))
    await world.epoch.value(c.AuthorityAdopt("a", "old"))
    assert a.machine.authorities.awaited() == {"a"}


async def test_removing_the_last_awaited_member_completes_a_rotation(tmp_path: Path) -> None:
    world, a, _ = await cluster(tmp_path)
    await a.rotate(0, "")
    await a.step()
    await world.epoch.value(c.MemberRemove("b"))
    await a.step()
    assert not a.machine.authorities.trusts_former()


def test_a_token_of_the_new_ca_does_not_accept_a_certificate_of_the_old_one() -> None:
    old = certs.make_authority("files", now=NOW)
    new, cross = certs.succeed_authority(old, NOW)
    content = authority_file.encode([new.certificate], [old.certificate], [cross, old.certificate])
    greeting = joining.Greeting(joining.VERSION, CLUSTER, content, now_ms(), b"")
    with pytest.raises(ConfigError, match="rotated"):
        check_member(
            JoinToken(CLUSTER, new.fingerprint, b"", 0, ()),
            greeting,
            certs.der_of_pem(certs.issue_member(old, "b").certificate),
            "b",
            now_ms(),
        )


async def test_nothing_is_issued_while_the_state_is_older_than_the_file(tmp_path: Path) -> None:
    world, a, _ = await cluster(tmp_path)
    a.files.authority.write_bytes(certs.succeed_authority(world.authority, NOW)[0].certificate)
    with pytest.raises(KeyMissing):
        world.view("a").for_ports()


@pytest.mark.parametrize(("how", "kept"), [("recover", 2), ("restore", 0)])
async def test_a_recovery_keeps_the_cas_and_a_restore_forgets_them(tmp_path: Path, how: str, kept: int) -> None:
    world, a, _ = await cluster(tmp_path)
    await a.rotate(DAY_MS, "")
    spec = c.MemberSpec("a", "a", "127.0.0.1", 1, 1, 1, world.issued["a"].fingerprint)
    await world.epoch.value(c.Refound(how, spec, 1, "another", "", "k1", b"host", b"ca"))
    assert len(a.machine.authorities.rows()) == kept
