"""Members join with tokens, become voters, change and leave. Only listed members may link."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import ENCRYPTION
from raftmft.core.members.admission import MAX_TTL_MS
from raftmft.core.members.registry import STORELESS
from raftmft.core.outcome import Code
from tests.support.core.machine_world import BOOTSTRAP, HOUR_MS, MEMBERS, World

pytestmark = pytest.mark.slow

TOKEN = "ab" * 32
NEW = c.MemberSpec("id-n4", "n4", "10.0.0.4", 7400, 7400, 2222, "4" * 64)


@pytest.fixture
def world(tmp_path: Path) -> World:
    return World(tmp_path / "state.db")


def joined(world: World, spec: c.MemberSpec = NEW, token: str = TOKEN, mode: str = "active") -> None:
    world.ok(c.TokenCreate(token, mode, HOUR_MS))
    world.ok(c.MemberAdmit(token, "host key", spec, 5))


def test_a_token_admits_one_host_once_as_a_learner(world: World) -> None:
    before = world.machine.settings.placement
    joined(world, mode="standby")
    member = world.machine.members.get("id-n4")
    assert member is not None and (member.joined, member.mode, member.stores) == (0, "standby", False)
    assert world.machine.certificates.listed()["4" * 64] == "id-n4"
    assert world.machine.settings.placement == before, "a learner owns nothing yet"
    other = replace(NEW, id="id-n5", name="n5", fingerprint="5" * 64)
    assert world.refused(c.MemberAdmit(TOKEN, "another host's key", other, 5)) == Code.PERMISSION


def test_a_host_whose_answer_was_lost_is_admitted_once(world: World) -> None:
    joined(world)
    again = replace(NEW, id="id-other", fingerprint="6" * 64, host="10.0.0.44")
    assert world.ok(c.MemberAdmit(TOKEN, "host key", again, 6))["member"] == "id-n4"
    listed = world.machine.certificates.listed()
    assert "4" * 64 not in listed and listed["6" * 64] == "id-n4"
    member = world.machine.members.get("id-n4")
    assert member is not None and member.host == "10.0.0.44"
    world.ok(c.MemberBoot("id-n4", b"nonce", "1"))
    assert world.refused(c.MemberAdmit(TOKEN, "host key", again, 6)) == Code.PERMISSION, "it runs already"


def test_a_delayed_join_request_does_not_unlist_the_certificate_of_a_later_attempt(world: World) -> None:
    world.rise()
    world.ok(c.TokenCreate(TOKEN, "active", HOUR_MS))
    for digit in "45678":  # the host uses the certificate of the last request but one
        world.now_ms += 1
        world.ok(
            c.MemberAdmit(
                TOKEN, "host key", replace(NEW, fingerprint=digit * 64), 5, supports=world.machine.settings.level
            )
        )
    assert {f[0] for f, member in world.machine.certificates.listed().items() if member == NEW.id} == set("678")


def test_a_host_takes_a_dead_members_place_in_one_entry(world: World) -> None:
    world.ok(c.MemberSet("id-n2", weight=250))
    epoch = world.boot("id-n2")
    world.ok(c.UserAdd("ann"))
    session = world.login(member="id-n2")
    new = replace(NEW, name="n2")
    world.ok(c.TokenCreate(TOKEN, "active", HOUR_MS))
    assert world.refused(c.MemberAdmit(TOKEN, "host key", new, 5)) == Code.EXISTS
    assert world.refused(c.MemberAdmit(TOKEN, "host key", new, 5, replaces="id-n3")) == Code.CONFLICT, "of another name"
    before = world.machine.settings.placement
    world.ok(c.MemberAdmit(TOKEN, "host key", new, 5, replaces="id-n2"))
    machine = world.machine
    member = machine.members.get("id-n4")
    assert member is not None and (member.name, member.weight, member.joined) == ("n2", 250, 0)
    assert machine.members.get("id-n2") is None and machine.sessions.get(session) is None
    assert "id-n2" not in machine.certificates.listed().values() and machine.settings.owes_rotation
    assert machine.settings.placement > before
    late = world.apply(c.UserAdd("bob"), identity=c.CommandId("id-n2", epoch, 1))
    assert late.rejection is not None and late.rejection.code == Code.STALE_EPOCH
    assert world.ok(c.MemberAdmit(TOKEN, "host key", new, 5, replaces="id-n2"))["member"] == "id-n4", "asked again"


def test_expired_unknown_and_malformed_tokens_admit_nobody(world: World) -> None:
    world.ok(c.TokenCreate(TOKEN, "active", 1000))
    world.now_ms += 1000
    assert world.refused(c.MemberAdmit(TOKEN, "k", NEW, 5)) == Code.PERMISSION
    assert world.refused(c.MemberAdmit("cd" * 32, "k", NEW, 5)) == Code.PERMISSION
    for bad in (
        c.TokenCreate(TOKEN, "draining", 1),
        c.TokenCreate(TOKEN, "active", 0),
        c.TokenCreate(TOKEN, "active", MAX_TTL_MS + 1),
        c.TokenCreate("short", "active", 1),
    ):
        assert world.refused(bad) == Code.INVALID


def test_names_and_hosts_are_checked_before_a_token_is_used(world: World) -> None:
    world.ok(c.TokenCreate(TOKEN, "active", HOUR_MS))
    assert world.refused(c.MemberAdmit(TOKEN, "k", replace(NEW, name="n2"), 5)) == Code.EXISTS
    for bad in (
        replace(NEW, name=""),
        replace(NEW, name="a/b"),
        replace(NEW, host=""),
        replace(NEW, host="a b"),
        replace(NEW, peer_port=70000),
        replace(NEW, weight=-1),
        replace(NEW, id=""),
    ):
        assert world.refused(c.MemberAdmit(TOKEN, "k", bad, 5)) == Code.INVALID
    world.ok(c.MemberAdmit(TOKEN, "k", NEW, 5))


def test_a_member_counts_in_the_placement_once_it_is_ready(world: World) -> None:
    joined(world)
    before = world.machine.settings.placement
    world.ok(c.MemberReady("id-n4"))
    assert world.machine.settings.placement > before
    now = world.machine.settings.placement
    world.ok(c.MemberReady("id-n4"))
    assert world.machine.settings.placement == now, "twice is once"


@pytest.mark.parametrize("mode", STORELESS)
def test_a_member_that_stops_storing_changes_the_placement(world: World, mode: str) -> None:
    before = world.machine.settings.placement
    world.ok(c.MemberSet("id-n1", mode="draining"))
    assert world.machine.settings.placement == before, "a draining member keeps its chunks"
    world.ok(c.MemberSet("id-n1", mode=mode))
    assert world.machine.settings.placement > before
    world.ok(c.MemberSet("id-n2", mode=mode))
    assert world.refused(c.MemberSet("id-n3", mode=mode)) == Code.INVALID, "the last one that stores"
    assert world.refused(c.MemberRemove("id-n3")) == Code.INVALID


def test_undrain_restores_the_previous_mode(world: World) -> None:
    world.ok(c.MemberSet("id-n1", mode="standby"))
    world.ok(c.MemberSet("id-n1", mode="draining"))
    world.ok(c.MemberSet("id-n1", mode="undrain"))
    member = world.machine.members.get("id-n1")
    assert member is not None and member.mode == "standby"


def test_a_member_keeps_its_id_and_placement_when_its_address_changes(world: World) -> None:
    before = world.machine.settings.placement
    world.ok(c.MemberSet("id-n1", host="pod-1.example", peer_port=9, gossip_port=8, sftp_port=7))
    member = world.machine.members.get("id-n1")
    assert member is not None and (member.host, member.peer_port, member.gossip_port, member.sftp_port) == (
        "pod-1.example",
        9,
        8,
        7,
    )
    assert world.machine.settings.placement == before
    assert world.refused(c.MemberSet("id-n9", host="x")) == Code.NOT_FOUND
    assert world.refused(c.MemberSet("id-n1", host="a\nb")) == Code.INVALID


def test_removing_a_member_ends_its_sessions_and_unlists_its_certificates(world: World) -> None:
    world.ok(c.UserAdd("ann"))
    world.ok(c.MemberBoot("id-n1", b"nonce", "1"))
    session = world.ok(c.Login("id-n1", 1, "ann", "127.0.0.1:1", "password", 1))["session"]
    world.ok(c.MemberRemove("id-n1", "ops"))
    machine = world.machine
    assert machine.members.get("id-n1") is None and machine.sessions.get(session) is None
    assert MEMBERS[0].fingerprint not in machine.certificates.listed()
    assert machine.settings.owes_rotation
    late = world.apply(c.UserAdd("bob"), identity=c.CommandId("id-n1", 1, 1))
    assert late.rejection is not None and late.rejection.code == Code.STALE_EPOCH
    assert world.refused(c.CertAdd("id-n1", "9" * 64, 5)) == Code.NOT_FOUND
    kinds = [(r["kind"], r["outcome"]) for r in machine.audit.query()]
    assert ("session_expired", "member removed") in kinds


def test_certificates_are_renewed_retired_and_revoked(world: World) -> None:
    certificates = world.machine.certificates
    old = MEMBERS[0].fingerprint
    assert world.refused(c.CertRetire("id-n1", old)) == Code.INVALID, "its only one"
    world.ok(c.CertAdd("id-n1", "7" * 64, 99))
    world.ok(c.CertAdd("id-n1", "7" * 64, 99))
    assert {certificates.listed()[f] for f in (old, "7" * 64)} == {"id-n1"}
    world.ok(c.CertRetire("id-n1", old))
    assert old not in certificates.listed() and not world.machine.settings.owes_rotation
    assert world.refused(c.CertAdd("id-n1", old, 99)) == Code.PERMISSION, "a retired one never comes back"
    assert world.ok(c.CertRevoke("7" * 64))["member"] == "id-n1"
    assert "7" * 64 not in certificates.listed() and world.machine.settings.owes_rotation
    assert world.refused(c.CertAdd("id-n1", "7" * 64, 99)) == Code.PERMISSION
    assert world.refused(c.CertAdd("id-n1", MEMBERS[1].fingerprint, 99)) == Code.PERMISSION
    assert world.refused(c.CertRevoke("8" * 64)) == Code.NOT_FOUND
    world.ok(c.CertRevoke(MEMBERS[1].fingerprint))
    assert world.refused(c.CertRevoke(MEMBERS[2].fingerprint)) == Code.INVALID, "nobody would be left"


def test_a_key_rotation_must_be_based_on_the_current_key_and_the_latest_removal(world: World) -> None:
    settings = world.machine.settings
    world.ok(c.MemberRemove("id-n1"))
    first = settings.owes_rotation
    world.ok(c.MemberRemove("id-n2"))
    assert settings.owes_rotation > first > 0
    assert world.refused(c.KeyRotate("", "k1", b"x", b"y", first)) == Code.CONFLICT, "the second may have been given k1"
    world.ok(c.KeyRotate("", "k1", b"host sealed anew", b"ca sealed anew", settings.owes_rotation))
    assert (settings.key, settings.owes_rotation) == ("k1", False)
    assert (settings.sealed_host_key, settings.sealed_ca_key) == (b"host sealed anew", b"ca sealed anew")
    assert world.refused(c.KeyRotate("", "k2", b"x", b"y", 0)) == Code.CONFLICT
    assert world.refused(c.KeyRotate("k1", "k1", b"x", b"y", 0)) == Code.INVALID


def test_a_join_token_is_refused_long_after_its_expiry(world: World) -> None:
    world.ok(c.TokenCreate(TOKEN, "active", 1000))
    world.now_ms += 2 * HOUR_MS
    world.ok(c.UserAdd("ann"))
    assert world.refused(c.MemberAdmit(TOKEN, "k", NEW, 5)) == Code.PERMISSION
    assert BOOTSTRAP.cluster == world.machine.settings.cluster


# --- zones -----------------------------------------------------------------------------------------------------------
def rise(world: World) -> None:
    for member in MEMBERS:
        world.ok(c.MemberBoot(member.id, b"level 2", "2", ENCRYPTION))
    world.ok(c.FeatureRaise(ENCRYPTION))


def zones(world: World) -> dict[str, str]:
    return {member.name: member.zone for member in world.machine.members.list()}


def test_a_zone_change_is_stored_and_advances_the_placement_epoch(world: World) -> None:
    assert world.refused(c.MemberZone("id-n1", "a")) == Code.CONFLICT, "not at the first level"
    before = world.placement
    rise(world)
    assert world.placement == before and set(zones(world).values()) == {""}, "who has none stores as before"
    assert world.ok(c.MemberZone("id-n1", "rack 1")) == {"zone": "rack 1"}
    assert world.placement == world.index and zones(world) == {"n1": "rack 1", "n2": "", "n3": ""}
    now = world.placement
    world.ok(c.MemberZone("id-n1", "rack 1"))
    world.ok(c.MemberSet("id-n1", host="10.0.0.9"))
    assert world.placement == now, "the same again"
    for bad in ("a/b", " a", "a\nb", "x" * 65):
        assert world.refused(c.MemberZone("id-n1", bad)) == Code.INVALID
    assert world.refused(c.MemberZone("id-n9", "a")) == Code.NOT_FOUND
    world.ok(c.MemberZone("id-n1", ""))
    assert world.placement > now and zones(world)["n1"] == ""


def test_the_zone_that_a_host_reports_applies_only_if_none_was_ever_set(world: World) -> None:
    rise(world)
    assert world.ok(c.MemberZone("id-n1", "a", is_first=True)) == {"zone": "a"}
    assert world.ok(c.MemberZone("id-n1", "b", is_first=True)) == {"zone": "a"}
    world.ok(c.MemberZone("id-n1", ""))
    assert world.ok(c.MemberZone("id-n1", "a", is_first=True)) == {"zone": ""}, "an operator said: none"


def test_the_replacement_of_a_dead_member_is_in_its_zone(world: World) -> None:
    rise(world)
    world.ok(c.MemberZone("id-n2", "b"))
    world.ok(c.TokenCreate(TOKEN, "active", HOUR_MS))
    world.ok(c.MemberAdmit(TOKEN, "host key", replace(NEW, name="n2"), 5, "2", ENCRYPTION, replaces="id-n2"))
    assert zones(world)["n2"] == "b"
    world.ok(c.MemberZone("id-n4", ""))
    world.ok(c.TokenCreate("cd" * 32, "active", HOUR_MS))
    again = replace(NEW, id="id-n5", name="n2", fingerprint="5" * 64)
    world.ok(c.MemberAdmit("cd" * 32, "host key", again, 5, "2", ENCRYPTION, replaces="id-n4"))
    assert world.ok(c.MemberZone("id-n5", "b", is_first=True)) == {"zone": ""}, "in none, as somebody said of the other"


def test_a_witness_with_a_zone_moves_no_chunk(world: World) -> None:
    rise(world)
    world.ok(c.MemberSet("id-n3", mode="witness"))
    before = world.placement
    world.ok(c.MemberZone("id-n3", "c"))
    assert world.placement == before and zones(world)["n3"] == "c"
