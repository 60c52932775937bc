"""What administrators are told when a group's policy stops its members' logins or links."""

from pathlib import Path

import pytest

from raftmft.core import commands as c
from raftmft.node.host.clock import now_ms
from tests.support.node.document_world import Cluster

pytestmark = pytest.mark.slow

FILE = """
groups: {staff: {totp_required: %s}}
users:
  ann: {groups: [staff], protocols: https}
  bob: {groups: [staff], protocols: sftp}
  eve: {groups: [staff], protocols: https}
  gone: {groups: [staff], enabled: false}
  ready: {groups: [staff]}
  other: {protocols: https}
"""
WARNINGS = [
    "3 users must enroll a second factor in the web client, and cannot log in with a password or SSH key until then: "
    "ann, bob, eve",
    "1 user without the protocol https can enroll only by invitation: bob; run raftmft user invite NAME",
    "1 user cannot enroll without a password: eve; run raftmft user invite NAME, or raftmft user totp enable NAME",
    "1 user may have automated SFTP or FTPS clients, which cannot enter codes: bob; exempt those with raftmft user set "
    "NAME --totp-exempt",
]


async def prepared(folder: Path) -> Cluster:
    cluster = Cluster(folder)
    await cluster.apply_file(FILE % "false")
    for name in ("ann", "bob", "ready", "other"):
        cluster.ok(c.UserSet(name, "a hash"))
    cluster.ok(c.UserTotp("ready", b"seed"))
    return cluster


async def test_each_change_that_locks_members_out_names_them_and_those_who_cannot_enroll(tmp_path: Path) -> None:
    cluster = await prepared(tmp_path)
    assert await cluster.do("PATCH", "/groups/staff", totp_required=True) == {"warnings": WARNINGS}
    assert await cluster.do("PATCH", "/groups/staff", note="unrelated") == {}
    (line,) = (await cluster.do("POST", "/groups/staff/members", users=["other", "ready"]))["warnings"]
    assert line.startswith("1 user must enroll") and line.endswith(": other")
    assert (await cluster.do("DELETE", "/users/ready/totp"))["warnings"][0].endswith(": ready")


async def test_apply_warns_before_it_changes_anything_and_only_once(tmp_path: Path) -> None:
    cluster = await prepared(tmp_path)
    for is_trial in (True, False):
        assert (await cluster.apply_file(FILE % "true", dry_run=is_trial))["warnings"] == WARNINGS
    assert (await cluster.apply_file(FILE % "true"))["warnings"] == []
    added = await cluster.apply_file("users: {new: {groups: [staff], protocols: https}, ready: {groups: [staff]}}")
    assert added["warnings"][0].endswith(": new")


async def test_export_and_apply_keep_an_enrolled_factor_and_its_recovery_codes(tmp_path: Path) -> None:
    cluster = await prepared(tmp_path)
    machine = cluster.machine
    await cluster.apply_file(FILE % "true")
    ann = machine.users.get("ann")
    sealed = await cluster.codes.seal("ann", bytes(20))
    cluster.ok(
        c.UserEnroll(
            "id-n1",
            machine.members.epoch("id-n1"),
            "ann",
            "192.0.2.1:1",
            "password",
            ann.credential,
            0,
            "ticket",
            0,
            "",
            sealed,
            1,
            tuple(f"{number:064x}" for number in range(10)),
        )
    )
    for file in (await cluster.export(), FILE % "true", "users: {ann: {groups: [staff], totp: true}}"):
        await cluster.apply_file(file)
        assert machine.totp.get("ann").sealed == sealed and machine.totp.recovery.count(ann.uid) == 10


async def test_the_links_that_lack_a_required_protection_are_counted(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    file = "groups: {staff: {links: share, protocols: https%s}}"
    machine = cluster.machine
    cluster.now_ms = now_ms()
    await cluster.apply_file(file % "" + "\nusers: {ann: {groups: [staff]}}")
    session = cluster.ok(
        c.ProtocolLogin(
            "id-n1",
            machine.members.epoch("id-n1"),
            "ann",
            "192.0.2.1:1",
            "password",
            machine.users.get("ann").credential,
            protocol="https",
        )
    )["session"]
    cluster.ok(c.Mkdir(session, (b"a",), 0o755))
    for token, password_hash in (("0" * 64, ""), ("1" * 64, "$argon2id$hash")):
        cluster.ok(c.ShareLinkCreate(session, "share", (b"a",), token, now_ms() + 3_600_000, password_hash))
    line = "1 link of ann cannot be used without the protection that a group requires; see raftmft link list"
    for warnings in ([line], []):
        assert (await cluster.apply_file(file % ", link_protection: password"))["warnings"] == warnings
    assert (await cluster.do("PATCH", "/groups/staff", link_protection="code"))["warnings"][0].startswith("2 links")
