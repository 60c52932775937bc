"""From where and until when a key counts: how it is written, and that the login itself judges it."""

from __future__ import annotations

import base64
from typing import Any

import pytest

from raftmft.core import commands as c
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.identity.credentials.key_authorization import MAX_KEY_BYTES
from raftmft.core.identity.credentials.key_restrictions import (
    MAX_SOURCES,
    KeyRestrictions,
    admits,
    parse_key_line,
    parse_sources,
    with_limits,
)
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from tests.support.core.machine_world import HOUR_MS, World, key_line

KEY = key_line(1)
BLOB = base64.b64decode(KEY.split()[1])


@pytest.mark.parametrize(
    ("options", "limits"),
    [
        (
            'from="10.0.0.0/8,!10.1.2.3",expiry-time="20270301Z"',
            KeyRestrictions(("10.0.0.0/8", "!10.1.2.3/32"), 1803859200000),
        ),
        ('FROM="192.0.2.*, 2001:DB8::/32",no-pty', KeyRestrictions(("192.0.2.*", "2001:db8::/32"))),
        ('expiry-time="202703011830"', KeyRestrictions((), 1803925800000)),
        ('expiry-time="20270301183059utc"', KeyRestrictions((), 1803925859000)),
        ('expiry-time="19700101"', KeyRestrictions((), 1)),
        ("restrict", KeyRestrictions()),
        ('no-port-forwarding,command="internal-sftp"', KeyRestrictions()),
    ],
)
def test_authorized_keys_options_are_parsed(options: str, limits: KeyRestrictions) -> None:
    line, _, parsed = parse_key_line(f"{options}  {KEY}\n")
    assert (line, parsed) == (KEY, limits)


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ('command="cat \\"a b\\""', "option command"),
        ("cert-authority", "option cert-authority"),
        ("pty", "option pty"),
        ('restrict="x"', "option restrict"),
        ("no-touch-required", "option no-touch-required"),
        ('from="*.example.com"', "host names"),
        ('from="gate"', "host names"),
        ('from="10.1.2.3/8"', "10.0.0.0/8"),
        ("from", "no address"),
        ('from=""', "no address"),
        ('from="10.0.0.1,"', "no address"),
        ('from="!10.0.0.1"', "like *"),
        ('from="::1",from="::2"', "twice"),
        ('expiry-time="2027-03-01"', "20270301Z"),
        ('expiry-time="20271301"', "20270301Z"),
        ("no-pty,", "damaged"),
        (",", "damaged"),
        ('from="1.2.3.4"no-pty', "damaged"),
        ("no\u0130", "damaged"),
    ],
)
def test_an_unsupported_key_option_is_named_in_one_line(options: str, said: str) -> None:
    with pytest.raises(Refuse) as refusal:
        parse_key_line(f"{options} {KEY}")
    assert said in str(refusal.value) and "\n" not in str(refusal.value)


def test_sources_are_bounded() -> None:
    with pytest.raises(Refuse, match="at most"):
        parse_sources(",".join(f"10.0.{n // 256}.{n % 256}" for n in range(MAX_SOURCES + 1)))


@pytest.mark.parametrize(
    ("sources", "address", "taken"),
    [
        ("10.0.0.0/8,!10.1.2.3", "10.9.9.9:22", True),
        ("10.0.0.0/8,!10.1.2.3", "10.1.2.3:22", False),
        ("!10.1.2.3,10.0.0.0/8", "10.1.2.3:22", False),
        ("10.0.0.0/8", "11.0.0.1:22", False),
        ("10.0.0.0/8", "[::ffff:10.0.0.1]:22", True),
        ("2001:db8::/32", "[2001:db8::9]:22", True),
        ("192.0.2.?", "192.0.2.7:1", True),
        ("192.0.2.?", "192.0.2.77:1", False),
        ("2001:db8:*", "[2001:db8::9]:1", True),
        ("*", "no address", False),
        ("*," + "*1" * 16, "111.111.111.111:1", True),
    ],
)
def test_source_patterns_match_as_in_openssh(sources: str, address: str, taken: bool) -> None:
    assert admits(parse_sources(sources), parse_host(address)) is taken


def test_limits_beside_a_line_are_prepended_to_its_options() -> None:
    line = with_limits(f"no-pty\t{KEY}\n", "10.0.0.0/8", 1803859200000)
    assert parse_key_line(line) == (KEY, parse_key_line(KEY)[1], KeyRestrictions(("10.0.0.0/8",), 1803859200000))
    assert with_limits(KEY, None, None) == KEY
    with pytest.raises(Refuse, match="from"):
        parse_key_line(with_limits(KEY, "", None))
    for line in (with_limits(f'from="::1" {KEY}', "::2", None), with_limits(KEY, '::1",restrict,from="::2', None)):
        with pytest.raises(Refuse):
            parse_key_line(line)
    assert parse_key_line(with_limits(KEY, None, -5))[2].expires_ms == 1, "long ago is not never"


def login(world: World, **changes: Any) -> c.Login:
    user = world.machine.users.get("ann")
    assert user is not None
    given = {
        "member": "id-n1",
        "epoch": world.machine.members.epoch("id-n1") or world.boot(),
        "user": "ann",
        "address": "192.0.2.1:5000",
        "method": "publickey",
        "credential": user.credential,
        "key": BLOB,
    }
    return c.Login(**{**given, **changes})


def reason(world: World, command: c.Command) -> str:
    outcome = world.apply(command)
    assert outcome.rejection is not None and outcome.rejection.code == Code.PERMISSION, outcome
    return outcome.rejection.text


def test_a_login_checks_the_source_and_expiry_limits_of_its_key(world: World) -> None:
    until = world.now_ms + HOUR_MS
    world.user(keys=(with_limits(KEY, "192.0.2.0/24,!192.0.2.9", until), key_line(2)))
    world.ok(login(world))
    record = world.last()
    assert record["kind"] == "login" and record["target"] == f"publickey {parse_key_line(KEY)[1]}"
    assert reason(world, login(world, address="192.0.2.9:1")) == "a key that does not count from there"
    assert reason(world, login(world, address="203.0.113.1:1")) == "a key that does not count from there"
    assert reason(world, login(world, key=base64.b64decode(key_line(3).split()[1]))) == "no key of this user"
    assert reason(world, login(world, key=b"")) == "no key of this user"
    assert reason(world, login(world, key=bytes(MAX_KEY_BYTES + 1))) == "a key that is too long"
    world.now_ms = until - 1000
    world.ok(login(world))
    world.now_ms = until
    assert reason(world, login(world)) == "an expired key"
    world.ok(login(world, key=base64.b64decode(key_line(2).split()[1])))


def test_a_key_that_has_expired_is_not_added(world: World) -> None:
    world.user()
    assert world.refused(c.UserKeyAdd("ann", with_limits(KEY, None, world.now_ms))) == Code.INVALID
    assert world.refused(c.UserAdd("bob", keys=(with_limits(KEY, None, world.now_ms),))) == Code.INVALID
    world.ok(c.UserKeyAdd("ann", with_limits(KEY, "::1", world.now_ms + 1000)))
    (row,) = world.machine.users.keys("ann")
    assert (row.line, row.sources, row.expires_ms) == (KEY, ("::1/128",), world.now_ms + 1000)
