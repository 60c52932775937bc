"""A verified password is hashed once, and the cache neither delays a change nor helps anyone to guess."""

import pytest
import trio

from raftmft.core import commands as c
from raftmft.node.auth import logins
from raftmft.node.keys import verified_passwords
from raftmft.node.keys.verified_passwords import VerifiedPasswords
from raftmft.node.runtime.errors import Rejected
from tests.support.https.login_node import ADDRESS, Node

pytestmark = pytest.mark.slow
HOUR_S = 3600


@pytest.fixture
def hashed(monkeypatch):
    passwords = []
    monkeypatch.setattr(logins, "verify", lambda stored, given: passwords.append(given) or stored == f"hash of {given}")
    return passwords


@pytest.fixture
def node(tmp_path, hashed):
    node = Node(tmp_path)
    node.ok(c.ConfigSet("login.protocols", "all"))
    return node


def ftps(objection=""):
    return logins.OtherProtocol("ftps", lambda _: objection, lambda login: login)


async def logs_in(node, password="right", user="ann", address=ADDRESS, other=None):
    try:
        return bool(await node.logins.password(user, password, address, other=other))
    except Rejected:
        return False


async def test_one_hash_serves_all_protocols_and_addresses(node, hashed):
    assert await logs_in(node) and await logs_in(node, address="192.0.2.99:1") and await logs_in(node, other=ftps())
    assert (await node.logins.check("ann", "right", ADDRESS)).credential and (await node.log_in()).user == "ann"
    assert hashed == ["right"]


async def test_every_wrong_password_is_hashed_and_the_correct_one_stays_cached(node, hashed):
    assert [await logs_in(node, word) for word in ("right", "wrong", "wrong", "right")] == [True, False, False, True]
    assert hashed == ["right", "wrong", "wrong"]


async def test_simultaneous_logins_share_a_hash_only_if_the_password_is_correct(node, hashed):
    for password in ("right", "wrong"):
        async with trio.open_nursery() as nursery:
            for _ in range(5):
                nursery.start_soon(logs_in, node, password)
    assert hashed == ["right"] + ["wrong"] * 5 and len(node.machine.sessions.list()) == 5


@pytest.mark.parametrize(
    "change",
    [
        c.UserSet("ann", "hash of new"),
        c.UserSet("ann", enabled=False),
        c.UserRemove("ann"),
        c.UserTotp("ann", b"sealed"),
        {"networks": "198.51.100.0/24"},
        {"protocols": "https"},
        {"expires": "2020-01-01T00:00:00Z"},
    ],
    ids=str,
)
async def test_after_a_change_the_cached_password_is_refused_as_slowly_as_a_wrong_one(node, hashed, change):
    assert await logs_in(node)
    node.change("set user ann", **change) if isinstance(change, dict) else node.ok(change)
    assert not await logs_in(node, "right" + "nocode" * isinstance(change, c.UserTotp))
    assert hashed == ["right", "right"]


async def test_a_missing_client_certificate_is_refused_as_slowly_as_a_wrong_password(node, hashed):
    assert await logs_in(node) and not await logs_in(node, other=ftps("no certificate"))
    assert len(hashed) == 2


async def test_the_option_turns_the_cache_off(node, hashed):
    assert await logs_in(node)
    node.ok(c.ConfigSet("password.cache_s", "0"))
    assert await logs_in(node) and await logs_in(node) and len(hashed) == 3


async def test_a_daily_poll_stays_cached_and_an_unused_password_expires(node, hashed, mock_clock):
    for _ in range(3):
        assert await logs_in(node)
        mock_clock.jump(24 * HOUR_S)
    assert len(hashed) == 1
    mock_clock.jump(2 * HOUR_S)
    assert await logs_in(node) and len(hashed) == 2


async def test_a_cancelled_guess_invalidates_the_cached_password():
    cache = VerifiedPasswords(lambda: HOUR_S)
    cache.remember("ann", ("right",), b"value")
    with trio.CancelScope() as scope:
        scope.cancel()
        await cache.check("ann", ("guess",), trio.sleep_forever)
    assert not cache.take("ann", ("right",))


async def test_the_cache_is_bounded_and_expired_entries_leave_memory(monkeypatch, autojump_clock):
    monkeypatch.setattr(verified_passwords, "MAX_ACCOUNTS", 3)
    cache = VerifiedPasswords(lambda: HOUR_S)
    for account in "abcd":
        cache.remember(account, (), b"value")
    assert (cache.take("a", ()), cache.take("b", ()), len(cache)) == (b"", b"value", 2)
    with trio.move_on_after(2 * HOUR_S):
        await cache.run()
    assert len(cache) == 0
