"""The next holder of a user name gets neither the former holder's trash nor fewer requirements."""

import pytest

from raftmft.core import commands as c
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from tests.support.core.machine_world import path
from tests.support.core.retention_world import Keeps
from tests.support.core.tenant_world import GRANT, change

pytestmark = pytest.mark.slow

DESK = "admin token desk"


@pytest.fixture(scope="module")
def template():
    """ann has `kept` in her directory of the folder t, and `deleted` in its trash. bob sees the whole folder."""
    w = Keeps(":memory:")
    w.do("add folder t")
    w.do("grant group all", **GRANT)
    w.grant("user bob", "all", "t")
    w.policy("/:t", trash_s=86_400, versions=2)
    for name in ("data/kept", "data/deleted"):
        w.put(w.ann, name)
    w.ok(c.Remove(w.ann, path("data/deleted")))
    w.ok(c.AdminTokenAdd("desk", "manager", "f" * 64))
    return w


@pytest.fixture
def w(template):
    return template.copied(":memory:")


def trash(w, user):
    return {item.path[-1].decode(): item.version for item in w.machine.user_trash.trash(w.login(user), None, 100)[0]}


def add_again(w):
    w.do("add user ann", groups=["all"])


def rename_another_user(w):
    w.ok(c.UserRename("cy", w.machine.users.get("cy").uid, "ann"))
    w.do("join user ann", group="all")


@pytest.mark.parametrize("take_name", [add_again, rename_another_user])
def test_the_trash_does_not_pass_on_even_if_the_files_are_deleted_later(w, take_name):
    w.do("add user cy")
    w.do("remove user ann", force=True)
    take_name(w)
    w.ok(c.Remove(w.bob, path("t/partners/ann/kept")))
    ann = w.login()
    w.put(ann, "data/own")
    w.ok(c.Remove(ann, path("data/own")))
    w.put(ann, "data/deleted", seed=2)  # the trash of this path becomes its versions

    assert trash(w, "ann").keys() == {"own"} and trash(w, "bob").keys() == {"kept", "own"}
    assert w.machine.user_trash.versions(ann, path("data/deleted")) == []
    (former,) = w.machine.user_trash.versions(w.bob, path("t/partners/ann/deleted"))
    for version in (former.version, trash(w, "bob")["kept"]):
        with pytest.raises(Refuse, match="no such file"):
            w.machine.user_trash.find(ann, version)


def test_a_first_holder_sees_only_what_is_deleted_after_the_account_was_added(w):
    w.ok(c.Mkdir(w.bob, path("t/partners/cy")))
    for name in ("withdrawn", "prepared"):
        w.put(w.bob, f"t/partners/cy/{name}")
    w.ok(c.Remove(w.bob, path("t/partners/cy/withdrawn")))
    w.do("add user cy", groups=["all"])
    w.ok(c.Remove(w.login("cy"), path("data/prepared")))
    assert trash(w, "cy").keys() == {"prepared"}


def test_a_user_who_gets_a_former_name_back_keeps_the_trash(w):
    uid = w.machine.users.get("ann").uid
    w.ok(c.UserRename("ann", uid, "zoe"))
    w.ok(c.UserRename("zoe", uid, "ann"))
    assert trash(w, "ann").keys() == {"deleted"}


@pytest.mark.parametrize("requirement", [{"totp_required": True}, {"trash_s": 86_400}, {"link_protection": "code"}])
def test_a_manager_cannot_lift_a_requirement_by_adding_a_user_again(w, requirement):
    w.do("add group strict", managers=["token:desk"], **requirement)
    w.do("add group lax", managers=["token:desk"])
    w.do("add user cy", groups=["strict"])
    w.ok(change("remove user cy", DESK))
    assert w.refused(change("add user cy", DESK, groups=["lax"])) == Code.PERMISSION
    w.ok(change("add user cy", DESK, groups=["strict"]))


def test_the_second_factor_of_another_group_counts_while_that_group_requires_it(w):
    w.do("set group all", totp_required=True, trash_s=86_400)
    w.do("add group lax", managers=["token:desk"])
    w.do("add user cy", groups=["all"])
    w.do("remove user cy")
    assert w.refused(change("add user cy", DESK, groups=["lax"])) == Code.PERMISSION
    w.do("set group all", totp_required=False)
    w.ok(change("add user cy", DESK, groups=["lax"]))
