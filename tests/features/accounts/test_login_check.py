"""Which refusals belong to an account, who may see them, and what the login check says without a client."""

import pytest

from raftmft.core import commands as c
from raftmft.core.identity.refusals import KEPT_MS, MAX_OF_USER
from raftmft.core.members.commands import ClusterPause
from raftmft.core.renaming.commands import UserRename
from raftmft.features.accounts.login_check.api import LoginCheckApi
from raftmft.features.accounts.login_check.verdicts import login_problem
from raftmft.node.api.operations import Caller
from tests.support.https.login_node import Node
from tests.support.node.api_world import Client

pytestmark = pytest.mark.slow

CHECK = "/api/v1/users/ann/login-check"
REFUSED = "/api/v1/refused-logins"


@pytest.fixture
def node(tmp_path):
    async def is_served(protocol):
        return protocol == "sftp"

    async def as_manager(_):
        return Caller("admin token desk", "manager")

    node = Node(tmp_path)
    operations = LoginCheckApi(node.machine, node, node.logins.directories, is_served).operations()
    node.api, node.desk = Client(operations), Client(operations, as_manager)
    node.desk.token = "desk"
    return node


def refuse(node, name, reason="wrong password", address="127.0.0.7", count=1):
    node.ok(c.LoginRefused("id-n1", ((address, name, reason, count),)))


def stored(node):
    return node.machine.catalog.rows("SELECT count(*) FROM login_refusals")[0][0]


async def test_a_refusal_has_its_true_cause_and_a_count(node):
    node.change("add user bob", email="bob@example.com")
    for name in ("BOB", "Bob@example.com", "a typed password"):
        refuse(node, name, "unknown user")
    refuse(node, "bob", count=2)
    refuse(node, "bob", count=3)
    assert {
        (one["user"], one["name_sent"], one["cause"], one["count"]) for one in (await node.api.get(REFUSED))["refusals"]
    } == {
        ("bob", "BOB", "the user name was in the wrong letter case", 1),
        ("bob", "Bob@example.com", "the client sent the email address instead of the user name", 1),
        ("bob", None, "the client sent a password, but the user had none", 5),
    }


async def test_refusals_are_bounded_expire_and_end_with_their_account(node):
    for host in range(MAX_OF_USER + 5):
        refuse(node, "ann", address=f"127.0.0.{host}")
    assert stored(node) == MAX_OF_USER and (await node.api.get(REFUSED, limit=3))["more"]
    node.ok(c.UserRemove("ann"))
    node.ok(c.UserAdd("ann"))
    assert not stored(node)
    refuse(node, "ann")
    assert not node.machine.sessions.refusals.sweep() and stored(node)
    node.machine.catalog.rows("UPDATE login_refusals SET until_ms = until_ms - ?", KEPT_MS)
    assert not (await node.api.get(CHECK))["refusals"]
    assert not node.machine.sessions.refusals.sweep() and not stored(node)


async def test_guesses_from_many_addresses_do_not_displace_the_refusals_of_the_user(node):
    node.login("ann", address="127.0.9.1:1")
    refuse(node, "ann", address="127.0.9.1")
    refuse(node, "ann", "an expired key", "127.0.9.2")
    for host in range(2 * MAX_OF_USER):
        refuse(node, "ann", address=f"127.0.0.{host}")
    assert {"127.0.9.1", "127.0.9.2"} < {one["address"] for one in (await node.api.get(CHECK))["refusals"]}


async def test_a_fix_keeps_other_networks_and_a_ban_shows_its_extent(node):
    node.change("set user ann", networks="127.0.1.0/24,!127.0.1.9")
    node.ok(c.BanAdd("127.0.2.0/24", 0, "", "root"))
    ban, network, *_ = (await node.api.get(CHECK, address="127.0.2.1"))["reasons"]
    assert "banned with all of 127.0.2.0/24" in ban["text"]
    assert network["fix"]["command"] == f"raftmft user set ann --networks '{network['fix']['value']},127.0.2.1'"
    assert (await node.api.get(CHECK, address="127.0.1.9"))["reasons"][0]["fix"]["command"].endswith(" NETWORKS")


async def test_refusals_follow_a_renamed_account(node):
    refuse(node, "ann")
    node.ok(UserRename("ann", node.machine.users.get("ann").uid, "anna"))
    refuse(node, "ann", "unknown user")
    node.ok(c.UserAdd("ann"))
    assert not (await node.api.get(CHECK))["refusals"]
    assert {one["cause"] for one in (await node.api.get(REFUSED, user="anna"))["refusals"]} == {
        "wrong password",
        "the client sent a former name of the user",
    }


async def test_a_manager_learns_nothing_about_other_users(node):
    node.ok(c.AdminTokenAdd("desk", "manager", "0" * 64))
    node.change("add group mine", managers=["token:desk"])
    node.change("add group theirs")
    node.change("set user ann", groups=["mine"])
    node.change("add user boss", groups=["mine", "theirs"])
    refuse(node, "ann", "single sign-on: the identity is bound to the user boss")
    refuse(node, "boss")
    node.ok(c.BanAdd("127.0.0.7", 0, "the laptop of boss", "root"))
    listed = await node.desk.get(REFUSED, limit=1)
    check = await node.desk.get(CHECK)
    assert listed == {"refusals": check["refusals"], "more": False} and "boss" not in str(check)
    assert check["refusals"] and [ban["has_logged_in"] for ban in check["bans"]] == [False]
    for path in ("/api/v1/users/boss/login-check", f"{REFUSED}?user=boss"):
        assert await node.desk.refused("GET", path) == (404, "there is no user 'boss'; see raftmft user list")


async def test_the_check_gives_every_reason_and_the_user_list_gives_the_main_one(node):
    def problem():
        return login_problem(node.machine, node.machine.users.get("ann"), node.machine.now_ms, has_https_port=bool)

    node.change("set user ann", networks="127.0.1.0/24")
    assert problem() is None and (await node.api.get(CHECK))["verdict"] == "depends"
    node.ok(ClusterPause("backup", "1", 1, 1))
    assert (await node.api.get(CHECK, address="127.0.1.1"))["verdict"] == "admitted"
    assert node.login("ann", address="127.0.1.1:1")
    node.change("set user ann", protocols="https")
    assert "https_port" in problem()
    node.change("set user ann", enabled=False, expires="2001-01-01T00:00:00Z")
    assert [one["code"] for one in (await node.api.get(CHECK, address="::1"))["reasons"]] == [
        "disabled",
        "account-expired",
        "network",
        "no-port",
        "paused",
        "no-api-key",
        "protocol",
    ]
    assert (await node.api.refused("GET", f"{CHECK}?address=office"))[0] == 400
