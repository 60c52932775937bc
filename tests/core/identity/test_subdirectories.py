"""A grant with a subdirectory shows each user a part of one folder, and nothing leads out of it."""

import pytest

from raftmft.core import commands as c
from raftmft.core.outcome import Code
from tests.support.core.machine_world import path
from tests.support.core.tenant_world import GRANT, change

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def tenants(r):
    """clerk sees the whole folder at /t."""
    r.do("add folder t")
    r.do("add user clerk")
    r.grant("user clerk", "all", "t")
    r.do("grant group all", **GRANT)
    r.clerk = r.login("clerk")


def remove_directories(r):
    r.ok(c.Rename(r.clerk, path("t/partners"), path("t/former"), False))


def test_each_user_can_use_a_private_subdirectory_immediately(r):
    assert r.names("data") == [] and b"data" in r.names()
    r.rule(folders=["t"])
    r.put(r.ann, "data/a", 7)
    assert [r.last()[key] for key in ("path", "target")] == ["/data/a", "/:t/partners/ann/a"]
    assert r.events() == ["upload /:t/partners/ann/a 7"] and r.stored("folder t") == (1, 7)
    assert r.names("data", "bob") == [] and r.stat("data/a", "bob") == Code.NOT_FOUND
    assert r.stat("t/partners/ann/a", "clerk")["size"] == 7


def test_a_login_creates_the_subdirectory_so_that_others_can_deliver_there(r):
    remove_directories(r)
    r.login("bob")
    r.put(r.clerk, "t/partners/bob/report")
    assert r.names("data", "bob") == [b"report"]


def test_an_https_login_creates_the_subdirectory_so_that_a_request_link_can_use_it(r):
    remove_directories(r)
    r.do("set user bob", protocols="https", links="request")
    session = r.ok(
        c.ProtocolLogin(
            "id-n1",
            r.machine.members.epoch("id-n1"),
            "bob",
            "192.0.2.1:5000",
            "password",
            r.machine.users.get("bob").credential,
            protocol="https",
        )
    )["session"]
    assert r.names("t/partners", "clerk") == [b"bob"]
    r.ok(c.ShareLinkCreate(session, "request", path("data"), "hash", r.now_ms + 60_000))


@pytest.mark.parametrize("at", ["/", "/data"])
def test_a_missing_subdirectory_is_recreated_by_any_command_that_needs_it(r, at):
    r.do("grant user ann", **GRANT | {"at": at})
    inside = path(f"{at}/x")
    for command in (c.Mkdir(r.ann, inside), c.Symlink(r.ann, inside, b"y"), c.BeginUpload(r.ann, inside)):
        r.ok(command)
        r.ok(c.Rename(r.clerk, path("t/partners"), path(f"t/{r.index}"), False))
    r.put(r.ann, "f/a")
    r.ok(c.Rename(r.ann, path("f/a"), inside, False))
    assert r.names("t/partners/ann", "clerk") == [b"x"]


@pytest.mark.parametrize("target", [b"../bob/secret", b"/partners/bob/secret", b"../../partners/bob/secret"])
def test_no_link_leads_to_another_users_directory(r, target):
    r.put(r.bob, "data/secret")
    r.ok(c.Symlink(r.ann, path("data/link"), target))
    assert r.refused(c.OpenRead(r.ann, path("data/link"))) in (Code.NOT_FOUND, Code.PERMISSION)


def test_a_link_in_place_of_the_directory_is_not_followed_and_does_not_stop_the_login(r):
    r.put(r.bob, "data/secret")
    r.do("leave user ann", group="all")
    r.ok(c.Rmdir(r.clerk, path("t/partners/ann")))
    r.ok(c.Symlink(r.clerk, path("t/partners/ann"), b"bob"))
    r.do("join user ann", group="all")
    r.login("ann")
    assert r.names("data") == [] and r.refused(c.BeginUpload(r.ann, path("data/a"))) == Code.NOT_A_DIRECTORY


def test_an_upload_is_not_published_in_a_directory_that_has_left_the_mount(r):
    upload = r.begin(r.ann, "data/a")["upload"]
    r.ok(c.Rename(r.clerk, path("t/partners/ann"), path("t/partners/bob"), False))
    with pytest.raises(AssertionError, match="no rule gives the right"):
        r.publish(r.ann, upload)


def test_a_directory_above_the_mount_cannot_be_moved_into_it(r):
    r.grant("user ann", "all", "t")
    r.put(r.ann, "data/a")
    assert r.refused(r.rename("t/partners", "data/inside")) == Code.INVALID


def test_rules_are_relative_to_the_mount_and_a_change_of_rights_does_not_widen_it(r):
    r.put(r.bob, "data/secret")
    r.ok(c.Mkdir(r.ann, path("data/out")))
    r.grant("group all", "read-only", "t", at="/data", path="/out")
    r.grant("group all", "drop-box,list", "t", at="/data")
    assert r.names("data") == [b"out"] and r.refused(c.BeginUpload(r.ann, path("data/out/a"))) == Code.PERMISSION


@pytest.mark.parametrize("subdirectory", ["/", "partners", "/../{user}", "/{name}", "/{user", "/other/{user}"])
def test_a_wrong_subdirectory_is_refused(r, subdirectory):
    assert not r.apply(change("grant group all", **GRANT | {"path": "/x", "subdirectory": subdirectory})).ok
