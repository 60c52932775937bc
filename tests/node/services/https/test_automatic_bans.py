"""What a node still checks for an automatically banned address, and which of these bans it reports."""

from contextlib import AsyncExitStack

import pytest
import trio
import trio.testing

from raftmft.core import commands as c
from raftmft.core.identity import known_networks
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.old_logs.commands import Guessed
from raftmft.features.accounts import banned_users
from raftmft.node.auth import failed_logins, logins
from raftmft.node.runtime.errors import Rejected
from raftmft.wire.worker.https_clients import BANNED
from tests.support.https.login_node import ADDRESS, Node

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]


@pytest.fixture
def node(tmp_path, monkeypatch):
    node = Node(tmp_path)
    node.hashed = []
    for module in (logins, failed_logins):
        monkeypatch.setattr(module, "now_ms", lambda: node.machine.now_ms)
    monkeypatch.setattr(logins, "verify", lambda _, password: node.hashed.append(password) or password == "right")
    node.ok(c.ConfigSet("login.protocols", "all"))
    node.ok(c.ConfigSet("guess.ban_after", "6"))
    return node


def ban(node, address=ADDRESS):
    node.ok(Guessed(((address, "script"), (address, "a typed password"), (address, "link:7")) * 2))


async def test_neither_a_cache_nor_a_pooled_session_confirms_a_password(node):
    login = await node.log_in()
    ban(node)
    assert not await node.confirms(login)
    for check in (node.logins.password, node.logins.check, node.logins.check_repeated):
        for password in ("right", "wrong"):
            with pytest.raises(Rejected, match=BANNED):
                await check("ann", password, ADDRESS)
    assert node.hashed == ["right"]


@pytest.mark.parametrize("stage", ["penalty", "password"])
async def test_a_password_that_waits_when_the_ban_begins_is_not_checked(node, stage):
    async def log_in():
        assert await node.log_in() == ("permission", BANNED)

    if stage == "penalty":
        await node.log_in()  # the cache would answer
        node.ok(Guessed(((ADDRESS, "ann"),) * 3))
    before = list(node.hashed)
    stage = getattr(node.logins.queue, stage)
    async with trio.open_nursery() as nursery, AsyncExitStack() as places:
        for _ in range(min(stage.queue.places, stage.queue.places_of_address)):
            await places.enter_async_context(stage.turn(ADDRESS))
        nursery.start_soon(log_in)
        await trio.testing.wait_all_tasks_blocked()
        assert stage.queue.waiting
        ban(node)
    assert node.hashed == before


def test_a_manual_ban_within_an_automatic_one_blocks_everything(node):
    ban(node, "[2001:db8::1]:1")
    node.ok(c.BanAdd("2001:db8::2", 0, "", "root"))
    assert [node.machine.bans.blocks(parse_host(f"2001:db8::{n}"), node.machine.now_ms) for n in "12"] == [False, True]


async def test_only_the_ban_of_a_network_with_recent_logins_needs_attention(node, monkeypatch):
    def entries(later_ms=0):
        return list(banned_users.attention(node.machine, node.machine.now_ms + later_ms))

    node.ok(c.UserAdd("script", "hash"))
    await node.log_in(address="[2001:db8::1]:1")
    await node.log_in()
    ban(node, "192.0.2.8:1")
    assert not entries()
    ban(node, "[2001:db8::2]:1")
    (entry,) = entries()
    assert "10 more minutes" in entry.text and "affects user ann," in entry.text
    assert "for account script, and link 7, and unknown names" in entry.text and "typed" not in entry.text
    assert entry.command == "raftmft ban remove 2001:db8::/64" and not entries(600_000)
    node.ok(c.BanRemove(entry.name, "root"))
    assert not entries()

    known = node.machine.brute_force.known
    assert not known.sweep() and known.users(entry.name)
    monkeypatch.setattr(known_networks, "MAX_LOGINS", 1)
    assert not known.sweep() and not known.users(entry.name)
