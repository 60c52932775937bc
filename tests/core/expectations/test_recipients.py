"""A file in a partner's own directory is collected, for expectations and rules, only by that partner's download."""

import pytest

from raftmft.core import commands as c
from raftmft.core.links.visitors import method_of
from tests.support.core.expectations_world import Expecting
from tests.support.core.machine_world import path

pytestmark = pytest.mark.slow


@pytest.fixture
def x():
    """ann and bob are staff, and see all of the folder f. acme sees its own directory at /own."""
    world = Expecting()
    world.do("set group all", links="share", protocols="all")
    world.do("add group partners", links="share", protocols="all")
    world.do("add user acme", groups=["partners"])
    world.acme = world.login("acme")
    yield world
    world.assert_replays()


def grant(x, rights="all", holder="group partners", subdirectory="/{user}"):
    x.do(f"grant {holder}", folder="f", at="/own", path="/", rights=rights, subdirectory=subdirectory)


def visit(x, user, session, name):
    """Returns the session of a visitor of the user's new link."""
    link = x.ok(c.ShareLinkCreate(session, "share", path(name), f"hash {x.index}", x.now_ms + 60_000))["id"]
    login = c.VisitorLogin(
        "id-n1",
        x.machine.members.epoch("id-n1"),
        user,
        "198.51.100.1:5000",
        method_of(link, ""),
        x.machine.users.get(user).credential,
        protocol="https",
        source=f"link:{link}",
        visitor="visitor",
    )
    return x.ok(login)["session"]


@pytest.mark.parametrize(("holder", "subdirectory"), [("group partners", "/{user}"), ("user acme", "/acme")])
async def test_neither_staff_nor_a_visitor_collects_a_partners_file(x, holder, subdirectory):
    grant(x, "read-only", holder, subdirectory)
    await x.expect(collect_s=3600)
    x.upload("f/acme/invoice")
    x.download("f/acme/invoice", x.bob)
    x.download("f/acme/invoice", visit(x, "bob", x.bob, "f/acme/invoice"))
    x.download("own/invoice", visit(x, "acme", x.acme, "own/invoice"))
    assert x.arrived() == 1
    await x.at("01 01:01")
    x.download("f/acme/invoice", x.bob)
    assert x.misses() == ["01 open"]
    x.download("own/invoice", x.acme)
    assert x.misses() == ["01 resolved"]


async def test_a_personal_directory_need_not_be_named_after_its_user(x):
    grant(x, "read-only", "user acme", "/ACME Ltd")
    await x.expect(collect_s=3600)
    x.upload("f/ACME Ltd/invoice")
    x.download("f/ACME Ltd/invoice", x.bob)
    assert x.arrived() == 1
    x.download("own/invoice", x.acme)
    assert x.arrived() == 0


async def test_another_account_with_the_same_mounted_directory_collects_for_the_partner(x):
    grant(x)
    x.do("add user robot")
    grant(x, holder="user robot", subdirectory="/acme")
    await x.expect(collect_s=3600)
    x.upload("f/acme/invoice")
    x.download("own/invoice", x.login("robot"))
    assert x.arrived() == 0


async def test_a_file_that_is_moved_to_another_partner_awaits_that_one(x):
    grant(x)
    x.do("add user globex", groups=["partners"])
    x.grant("user acme", "read-only")
    await x.expect(collect_s=3600)
    x.upload("f/acme/invoice")
    x.ok(x.move("f/acme/invoice", "f/globex/invoice"))
    x.download("f/globex/invoice", x.acme)
    assert x.arrived() == 1
    x.download("own/invoice", x.login("globex"))
    assert x.arrived() == 0


@pytest.mark.parametrize(("rights", "sender"), [("all", "acme"), ("drop-box", "acme"), ("drop-box", "ann")])
async def test_staff_collect_what_the_partner_has_sent_or_cannot_read(x, rights, sender):
    grant(x, rights)
    await x.expect(collect_s=3600)
    x.upload("own/order" if sender == "acme" else "f/acme/order", session=getattr(x, sender))
    assert x.arrived() == 1
    x.download("f/acme/order", x.bob)
    assert x.arrived() == 0


@pytest.mark.parametrize(
    ("rights", "sender", "waiting"), [("all", "acme", 0), ("read-only", "acme", 1), ("all", "ann", 1)]
)
async def test_staff_collect_a_rules_result_only_if_the_partner_could_have_uploaded_it(x, rights, sender, waiting):
    grant(x, rights)
    x.rule()
    await x.expect(collect_s=3600)
    x.upload("order", session=getattr(x, sender))
    x.act(1, "move", "/:f/acme/order")
    assert x.arrived() == 1
    x.download("f/acme/order", x.bob)
    assert x.arrived() == waiting


async def test_a_visitor_does_not_collect_what_a_rule_has_delivered_to_a_home(x):
    x.rule()
    await x.expect(folder="/acme", collect_s=3600)
    x.upload("invoice")
    x.act(1, "move", "/acme/invoice")
    x.download("invoice", visit(x, "acme", x.acme, "invoice"))
    assert x.arrived() == 1
    x.download("invoice", x.acme)
    assert x.arrived() == 0


def download_rule(x, line="delete", **conditions):
    x.rule(on=["download"], actions=[{"line": line}], **conditions)


def downloaders(x):
    return [event.facts["user"] for event in x.machine.events.page(rule="r")][::-1]


@pytest.mark.parametrize(
    ("line", "conditions", "users"),
    [
        ("delete", {}, ["acme"]),
        ("move to=/:g/", {"groups": ["all", "partners"]}, ["acme"]),
        ("delete", {"groups": ["staff"]}, ["bob"]),
        ("delete", {"users": ["ann"]}, ["ann"]),
        ("webhook url=x", {}, ["ann", "bob", "bob", "acme"]),
    ],
)
def test_a_rule_takes_a_file_only_after_the_download_that_it_is_meant_for(x, line, conditions, users):
    grant(x, "read-only")
    x.do("add group staff")
    x.do("set user bob", groups=["all", "staff"])
    download_rule(x, line, **conditions)
    x.upload("f/acme/invoice")
    x.leave_alone()
    for session in (x.ann, x.bob, visit(x, "bob", x.bob, "f/acme/invoice")):
        x.download("f/acme/invoice", session)
    x.download("own/invoice", x.acme)
    assert downloaders(x) == users


def test_a_rule_acts_when_staff_collect_a_partners_upload_but_not_when_the_partner_checks_it(x):
    grant(x)
    download_rule(x)
    x.upload("own/report", session=x.acme)
    x.download("own/report", x.acme)
    x.download("f/acme/report", x.bob)
    assert downloaders(x) == ["bob"]


def test_a_rule_acts_when_staff_collect_the_result_of_a_partners_upload(x):
    grant(x)
    x.rule("copier")
    download_rule(x)
    x.upload("own/report", session=x.acme)
    x.act(1, "copy", "/:f/acme/copy")
    x.download("f/acme/copy", x.bob)
    assert downloaders(x) == ["bob"]


def test_a_rule_acts_when_a_user_downloads_its_own_upload_from_its_home(x):
    download_rule(x)
    x.upload("report")
    x.leave_alone()
    x.download("report", visit(x, "ann", x.ann, "report"))
    x.download("report", x.ann)
    assert downloaders(x) == ["ann"]
