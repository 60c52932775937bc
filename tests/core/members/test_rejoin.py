"""A damaged member comes back as another one, in one entry, and only while its certificate is listed."""

from __future__ import annotations

from dataclasses import replace
from hashlib import blake2b
from pathlib import Path

import pytest

from raftmft.core import commands as c
from raftmft.core.members import placement
from raftmft.core.outcome import Code
from tests.support.core.machine_world import MEMBERS, World

pytestmark = pytest.mark.slow

OLD = MEMBERS[1]
NEW = c.MemberSpec("id-n2~new", "", "10.0.0.9", 7401, 7402, 2223, "9" * 64)
BACK = c.MemberReturn(OLD.id, OLD.fingerprint, NEW, 5, "1", 2)


@pytest.fixture
def world(tmp_path: Path) -> World:
    world = World(tmp_path / "state.db")
    world.rise(2)
    return world


def boot(world: World, member: str) -> int:
    return int(world.ok(c.MemberBoot(member, b"again", "1", 2))["epoch"])


def test_a_rejoin_replaces_the_old_identity_in_one_entry(world: World) -> None:
    world.ok(c.MemberSet(OLD.id, weight=250, mode="draining"))
    world.ok(c.MemberZone(OLD.id, "rack-1"))
    epoch = boot(world, OLD.id)
    world.user()
    session = world.login(member=OLD.id)
    assert world.ok(BACK) == {"member": NEW.id, "mode": "draining"}
    machine = world.machine
    member = machine.members.get(NEW.id)
    assert member is not None and machine.members.get(OLD.id) is None and machine.sessions.get(session) is None
    assert (member.name, member.weight, member.zone, member.joined, member.host, member.sftp_port) == (
        OLD.name,
        250,
        "rack-1",
        0,
        "10.0.0.9",
        2223,
    )
    assert {f for f, m in machine.certificates.listed().items() if m in (OLD.id, NEW.id)} == {NEW.fingerprint}
    assert not machine.settings.owes_rotation, "tokens and key exports stay good"
    late = world.apply(c.UserAdd("bob"), identity=c.CommandId(OLD.id, epoch, 1))
    assert late.rejection is not None and late.rejection.code == Code.STALE_EPOCH
    world.ok(c.MemberSet(NEW.id, mode="undrain"))
    member = machine.members.get(NEW.id)
    assert member is not None and member.mode == "active"


def test_a_repeated_rejoin_is_idempotent(world: World) -> None:
    world.ok(BACK)
    again = replace(BACK, spec=replace(NEW, fingerprint="8" * 64))
    assert world.ok(again)["member"] == NEW.id
    assert {f for f, m in world.machine.certificates.listed().items() if m == NEW.id} == {"8" * 64}
    assert len(world.machine.members.list()) == len(MEMBERS)
    boot(world, NEW.id)
    assert world.refused(again) == Code.CONFLICT, "it runs already"


def test_a_delayed_rejoin_request_does_not_unlist_the_certificate_of_a_later_attempt(world: World) -> None:
    world.rise()
    for digit in "45678":  # the host uses the certificate of the last request but one
        world.now_ms += 1
        world.ok(replace(BACK, spec=replace(NEW, fingerprint=digit * 64), supports=world.machine.settings.level))
    assert {f[0] for f, m in world.machine.certificates.listed().items() if m == NEW.id} == set("678")
    world.ok(c.CertAdd(NEW.id, "9" * 64, 5))


def test_a_rejoin_is_refused_for_an_invalid_certificate_an_old_version_or_a_leaving_member(world: World) -> None:
    assert world.refused(replace(BACK, certificate="7" * 64)) == Code.PERMISSION
    assert world.refused(replace(BACK, certificate=MEMBERS[0].fingerprint)) == Code.PERMISSION, "another member's"
    assert world.refused(replace(BACK, supports=1)) == Code.CONFLICT
    world.ok(c.MemberSet(OLD.id, mode="leaving"))
    assert world.refused(BACK) == Code.CONFLICT, "it is being removed"
    world.ok(c.MemberSet(OLD.id, mode="undrain"))
    world.ok(c.CertRevoke(OLD.fingerprint))
    assert world.refused(BACK) == Code.PERMISSION
    world.ok(c.MemberRemove(OLD.id))
    assert world.refused(BACK) == Code.PERMISSION


def test_chunks_keep_their_placement() -> None:
    members = [placement.StorageMember(f"id{number}", 100) for number in range(6)]
    back = [placement.StorageMember("id3~new", 100) if member.id == "id3" else member for member in members]
    for number in range(100):
        chunk_id = blake2b(b"%d" % number).digest()[:32]
        before = placement.ranking(chunk_id, members)
        assert placement.ranking(chunk_id, back) == tuple("id3~new" if m == "id3" else m for m in before)
