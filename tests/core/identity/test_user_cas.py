"""User certificates admit the same users as in sshd, and operators can manage them."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import asyncssh
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmft.core import commands as c
from raftmft.core.identity.credentials.public_keys import fingerprint_of
from raftmft.core.identity.credentials.user_cas import MAX_AUTHORITIES
from raftmft.core.identity.credentials.user_certificates import is_certificate, parse_certificate, problem_of
from raftmft.core.outcome import Code
from tests.support.core.machine_world import World, key_line

pytestmark = pytest.mark.slow

AUTHORITY, OTHER = (asyncssh.generate_private_key("ssh-ed25519") for _ in range(2))
KEY = asyncssh.generate_private_key("ssh-ed25519")
LINE = AUTHORITY.export_public_key().decode()
NOW_S = 1_700_000_000
LATER = 1 << 63


def certificate(authority: asyncssh.SSHKey = AUTHORITY, key: asyncssh.SSHKey = KEY, **options: Any) -> bytes:
    """A certificate of ann's for the hour around NOW_S."""
    given = {
        "key_id": "ann's laptop",
        "serial": 7,
        "principals": ["bob", "ann"],
        "valid_after": NOW_S - 1800,
        "valid_before": NOW_S + 1800,
        **options,
    }
    return bytes(authority.generate_user_certificate(key, **given).public_data)


@pytest.fixture
def trusting(world: World) -> World:
    """ann has neither key nor password; one authority is accepted."""
    world.user()
    world.boot()
    world.ok(c.UserCaAdd("staff", LINE))
    return world


def login(key: bytes, user: str = "ann", address: str = "192.0.2.1:5000") -> c.Login:
    return c.Login("id-n1", 1, user, address, "publickey", 1, key)


def problem(world: World, key: bytes, **where: str) -> str:
    outcome = world.apply(login(key, **where))
    return "" if outcome.rejection is None else outcome.rejection.text


def test_a_certificate_admits_its_principal_and_is_recorded_in_the_audit_log(trusting: World) -> None:
    trusting.ok(login(certificate()))
    print_ = fingerprint_of(KEY.public_data)
    authority = "staff"
    assert trusting.last()["target"] == f"publickey {print_} id ann's laptop serial 7 ca {authority}"


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({"principals": ["bob"]}, "a certificate for other principals"),
        ({"principals": []}, "a certificate without principals"),
        ({"valid_after": NOW_S + 1}, "a certificate that is not valid yet"),
        ({"valid_before": NOW_S}, "an expired certificate"),
        ({"valid_before": NOW_S + 1}, ""),
        ({"valid_after": NOW_S, "valid_before": LATER}, ""),
        ({"authority": OTHER}, "a certificate of an unknown authority"),
        ({"source_address": ["198.51.100.0/24", "192.0.2.0/25"]}, ""),
        ({"source_address": ["198.51.100.0/24", "192.0.2.128/25"]}, "a certificate for other addresses"),
        ({"force_command": "internal-sftp"}, ""),
        ({"force_command": "cat"}, "a certificate with the option force-command"),
        ({"key": asyncssh.generate_private_key("ssh-rsa", key_size=1024)}, "a certificate of a weak or damaged key"),
        ({"permit_pty": False}, ""),
    ],
)
def test_a_certificate_is_accepted_or_refused_with_the_expected_reason(
    trusting: World, options: dict[str, Any], said: str
) -> None:
    assert problem(trusting, certificate(**options)) == said


@pytest.mark.parametrize("kind", ["ssh-rsa", "ecdsa-sha2-nistp256", "ecdsa-sha2-nistp521"])
def test_certificates_of_other_key_types_are_accepted_unless_signed_with_sha1(trusting: World, kind: str) -> None:
    authority = asyncssh.generate_private_key(kind)
    key = asyncssh.generate_private_key(kind)
    trusting.ok(c.UserCaAdd("more", authority.export_public_key().decode()))
    assert problem(trusting, certificate(authority, key)) == ""
    if kind == "ssh-rsa":
        weak = authority.generate_user_certificate(key, "id", principals=["ann"], sig_alg="ssh-rsa").public_data
        assert problem(trusting, bytes(weak)) == "a certificate with a weak signature"


def test_host_certificates_and_invalid_critical_options_are_refused(trusting: World) -> None:
    host = AUTHORITY.generate_host_certificate(KEY, "host", principals=["ann"]).public_data
    assert problem(trusting, bytes(host)) == "a certificate that is not of a user"
    plain = certificate(force_command="internal-sftp")
    assert problem(trusting, plain.replace(b"force-command", b"other-command")) == (
        "a certificate with the option other-command"
    )
    parsed = parse_certificate(plain)
    assert problem_of(parsed, "ann", None) is None
    assert problem_of(replace(parsed, options=parsed.options * 2), "ann", None) == "a certificate with an option twice"
    damaged = certificate(source_address=["192.0.2.0/24"]).replace(b"192.0.2.0/24", b"192.0.2.1/24")
    assert problem(trusting, damaged) == "a certificate for other addresses"


def test_a_user_must_exist_and_be_enabled(trusting: World) -> None:
    assert trusting.refused(login(certificate(principals=["eve"]), user="eve")) == Code.NO_USER
    trusting.ok(c.UserSet("ann", enabled=False))
    assert trusting.refused(login(certificate())) == Code.DISABLED


def test_removing_an_authority_applies_to_the_next_login_and_keeps_its_revocations(trusting: World) -> None:
    trusting.ok(c.UserCaRevoke("staff", "serial 8"))
    trusting.ok(c.UserCaRemove("staff"))
    assert problem(trusting, certificate()) == "a certificate of an unknown authority"
    assert trusting.refused(c.UserCaRemove("staff")) == Code.NOT_FOUND
    trusting.ok(c.UserCaAdd("again", LINE))
    assert problem(trusting, certificate()) == ""
    assert problem(trusting, certificate(serial=8)) == "a revoked certificate"


@pytest.mark.parametrize(
    "what", ["serial 7", "id ann's laptop", f"key {fingerprint_of(KEY.public_data)}"], ids=["serial", "id", "key"]
)
def test_a_revocation_blocks_only_matching_certificates_and_can_be_lifted(trusting: World, what: str) -> None:
    trusting.ok(c.UserCaRevoke("staff", what))
    assert problem(trusting, certificate()) == "a revoked certificate"
    other = asyncssh.generate_private_key("ssh-ed25519")
    assert problem(trusting, certificate(serial=9, key_id="x", key=other)) == ""
    assert trusting.refused(c.UserCaRevoke("staff", what)) == Code.EXISTS
    (row,) = trusting.machine.user_cas.list()
    assert row.revoked == (what,)
    trusting.ok(c.UserCaRevoke("staff", what, lift=True))
    assert problem(trusting, certificate()) == ""
    assert trusting.refused(c.UserCaRevoke("staff", what, lift=True)) == Code.NOT_FOUND


@pytest.mark.parametrize(
    "what",
    ["", "serial 0", "serial x", "serial 1 ", "key SHA256:short", "id ", "id a\nb", "other 1", "id " + "x" * 300],
)
def test_invalid_revocations_are_refused(trusting: World, what: str) -> None:
    assert trusting.refused(c.UserCaRevoke("staff", what)) == Code.INVALID


def test_authorities_must_be_valid_unique_and_limited_in_number(trusting: World) -> None:
    assert trusting.refused(c.UserCaAdd("staff", key_line(1))) == Code.EXISTS
    assert trusting.refused(c.UserCaAdd("other", LINE)) == Code.EXISTS
    assert trusting.refused(c.UserCaAdd("a/b", key_line(1))) == Code.BAD_NAME
    assert trusting.refused(c.UserCaAdd("other", f"cert-authority {key_line(1)}")) == Code.INVALID
    assert [(row.name, row.fingerprint) for row in trusting.machine.user_cas.list()] == [
        ("staff", fingerprint_of(AUTHORITY.public_data))
    ]
    for seed in range(1, MAX_AUTHORITIES):
        trusting.ok(c.UserCaAdd(f"a{seed}", key_line(seed)))
    assert trusting.refused(c.UserCaAdd("one more", key_line(200))) == Code.LIMIT


@given(st.data())
def test_a_damaged_certificate_raises_only_value_error(data: st.DataObject) -> None:
    whole = certificate(source_address=["192.0.2.0/24"])
    assert is_certificate(whole) and not is_certificate(KEY.public_data) and not is_certificate(b"")
    at = data.draw(st.integers(0, len(whole) - 1))
    with pytest.raises(ValueError):
        parse_certificate(whole[:at])
    changed = whole[:at] + data.draw(st.binary(min_size=1, max_size=4)) + whole[at + 1 :]
    try:
        parse_certificate(changed)
    except ValueError as error:
        assert "\n" not in str(error)
