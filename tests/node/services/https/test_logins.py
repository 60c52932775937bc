"""The node's verdicts on the credentials of HTTPS requests, over a real state machine."""

import time

import pytest

from raftmft.core import commands as c
from raftmft.features.accounts.api.api_keys import ApiKeysApi
from raftmft.features.accounts.api.directories import DirectoriesApi
from raftmft.node.api.operations import Caller
from raftmft.node.auth import logins
from raftmft.node.services.https import api_keys
from raftmft.node.services.https import logins as https_logins
from raftmft.wire.worker.https_logins import UNAUTHENTICATED
from tests.support.accounts.slapd import SECRET, Slapd
from tests.support.https.login_node import KEYS, Node
from tests.support.node.api_world import Client

pytestmark = pytest.mark.slow

REFUSED = (UNAUTHENTICATED, https_logins.PASSWORD_REFUSED)


@pytest.fixture
def hashed(monkeypatch):
    """The passwords that were hashed."""
    passwords = []

    def verify(stored, password):
        passwords.append(password)
        return stored == f"hash of {password}"

    monkeypatch.setattr(logins, "verify", verify)
    return passwords


@pytest.fixture
def node(tmp_path, hashed):
    node = Node(tmp_path)
    node.ok(c.ConfigSet("login.protocols", "all"))
    return node


async def test_a_repeated_password_is_hashed_once_until_the_stored_one_changes(node, hashed):
    for _ in range(3):
        assert await node.log_in("new") == REFUSED
    assert hashed == ["new"] and await node.refusals() == [("https", "wrong password, 3 times")]
    node.ok(c.UserSet("ann", "hash of new"))
    assert (await node.log_in("new")).user == "ann"


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"protocols": "sftp"}, "protocol not allowed"),
        ({"networks": "198.51.100.0/24"}, "network"),
        ({"expires": "2020-01-01T00:00:00Z"}, "expired"),
        ({"enabled": False}, "disabled"),
        (None, "second factor"),
    ],
)
async def test_a_user_who_may_not_log_in_gets_the_answer_of_a_wrong_password(node, fields, reason):
    login = await node.log_in()
    assert await node.confirms(login)
    node.change("set user ann", **fields) if fields else node.ok(c.UserTotp("ann", b"sealed"))
    assert not await node.confirms(login)
    assert await node.log_in() == REFUSED and reason in (await node.refusals())[0][1]


async def test_a_password_that_must_be_changed_opens_no_session_but_a_key_does(node):
    earlier = await node.log_in()
    node.change("set user ann", must_change_password=True)
    assert not await node.confirms(earlier)
    node.worker.sessions.clear()
    assert (await node.log_in())[1] == https_logins.CHANGE_PASSWORD and not node.worker.sessions
    key = await node.api.do("POST", KEYS.format("ann"), {"name": "job"})
    assert (await node.log_in(key["key"], "", "api-key")).source == f"api-key:{key['id']}"


async def test_a_banned_address_costs_no_hash(node, hashed):
    node.ok(c.BanAdd("192.0.2.0/24"))
    assert (await node.log_in())[1] == "this address is banned" and not hashed


async def test_a_key_is_accepted_only_whole_for_its_user_and_until_it_expires(node, monkeypatch):
    node.ok(c.UserAdd("bob"))
    node.ok(c.ConfigSet("guess.ban_after", "20"))
    expiry_s = int(time.time()) + 600
    made = await node.api.do(
        "POST",
        KEYS.format("ann"),
        {"name": "job", "expires": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(expiry_s))},
    )
    key = made["key"]
    assert key[-43:] not in "".join(node.machine._db.iterdump())
    assert 0 < (await node.log_in(key, "ann", "api-key")).valid_s <= 600
    for secret, user in ((key, "bob"), (key[:-43] + "x" * 43, ""), (key[:-1], ""), ("", "")):
        assert await node.log_in(secret, user, "api-key") == (UNAUTHENTICATED, "the API key is wrong or was revoked")
    await node.logins.failed._unreported.finish()
    assert sum(count for _, _, count, _ in node.machine.brute_force.attempts(9)) == 4
    monkeypatch.setattr(api_keys, "now_ms", lambda: expiry_s * 1000)
    assert "has expired" in (await node.log_in(key, "", "api-key"))[1]
    assert (await node.api.refused("POST", KEYS.format("ann"), {"name": "b", "expires": "1970-01-01"}))[0] == 400


async def test_a_manager_does_not_see_the_keys_of_other_users(node):
    async def authenticate(_):
        return Caller("admin token meg", "manager")

    node.ok(c.AdminTokenAdd("meg", "manager", "0" * 64))
    manager = Client(ApiKeysApi(node.state, node).operations(), authenticate)
    manager.token = "any"
    assert (await manager.refused("GET", KEYS.format("ann")))[0] == 404
    node.change("add group partners", managers=["token:meg"])
    node.change("join user ann", group="partners")
    assert await manager.get(KEYS.format("ann")) == {"api_keys": []}


async def test_the_directory_is_asked_again_soon_about_a_password_and_about_a_key(node, tmp_path):
    (tmp_path / "slapd").mkdir()
    with Slapd(tmp_path / "slapd") as slapd:
        directories = Client(DirectoriesApi(node.state, node, node.logins.directories).operations())
        await directories.do(
            "POST", "/api/v1/directories", slapd.fields(name="corp", bind_password=SECRET, cache_seconds=0)
        )
        entry = slapd.person("Cy")
        assert await node.log_in("wrong", "CY") == REFUSED
        by_password = await node.log_in("right", "CY")
        key = await node.api.do("POST", KEYS.format("cy"), {"name": "job"})
        for login in (by_password, await node.log_in(key["key"], "CY", "api-key")):
            assert (login.user, login.valid_s) == ("cy", https_logins.MAX_DIRECTORY_VALID_S)
        slapd.remove(entry)
        assert await node.log_in("right", "cy") == REFUSED
        assert "directory" in (await node.log_in(key["key"], "", "api-key"))[1]
