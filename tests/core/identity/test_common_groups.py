"""What a manager may do with users who are also in a company-wide group."""

import pytest

from raftmft.core import commands as c
from raftmft.core.outcome import Code
from tests.support.core.tenant_world import Tenants, change

pytestmark = pytest.mark.slow

DESK = "admin token desk"


@pytest.fixture(scope="module")
def template():
    """ann and bob are in the common group `all`. The helpdesk manages sales, in which only ann is."""
    w = Tenants(":memory:")
    w.ok(c.AdminTokenAdd("desk", "manager", "0" * 64))
    w.do("set group all", totp_required=True, keeps_managers=True)
    w.do("add group sales", managers=["token:desk"])
    w.do("add group robots", managers=["token:desk"], totp_exempt=True)
    w.do("join user ann", group="sales")
    return w


@pytest.fixture
def w(template):
    return template.copied(":memory:")


def test_the_helpdesk_can_manage_only_its_own_users(w):
    w.ok(change("set user ann", DESK, password_hash="new", groups=["all", "sales"], totp_exempt=False))
    w.ok(c.UserTotp("ann", b"", DESK))
    assert w.machine.totp.is_outstanding("ann")
    assert w.refused(c.UserSet("bob", "new", actor=DESK)) == Code.NO_USER


@pytest.mark.parametrize(
    "command",
    [
        change("set user ann", DESK, groups=["sales"]),
        change("set user ann", DESK, groups=["all"]),
        change("set user ann", DESK, groups=["all", "robots"]),
        change("add user cy", DESK, groups=["robots"]),
        change("set user ann", DESK, totp_exempt=True),
        change("add user cy", DESK, groups=["sales"], totp_exempt=True),
        change("add user cy", DESK, groups=["sales", "all"]),
        change("leave user ann", DESK, group="all"),
        change("set user ann", DESK, ftp_accepted_certificates=f"SHA256:{'1' * 64}@2099-01-01T00:00:00Z"),
        change("import user ann", DESK, record={}),
        change("remove user ann", DESK),
        c.UserRemove("ann", DESK),
    ],
)
def test_the_helpdesk_cannot_lift_the_requirement(w, command):
    assert w.refused(command) == Code.PERMISSION


@pytest.mark.parametrize(
    "fields",
    [
        {"keeps_managers": False},
        {"links": "share"},
        {"managers": ["other"]},
        {"grants": [{"folder": "f", "at": "/f", "path": "/", "rights": "all"}]},
    ],
)
def test_a_group_that_grants_something_or_is_not_common_excludes_the_helpdesk(w, fields):
    w.do("set group all", **fields)
    assert w.refused(c.UserSet("ann", "new", actor=DESK)) == Code.NO_USER


@pytest.mark.parametrize(
    "fields", [{"totp_required": True}, {"trash_s": 60}, {"self_service_off": True}, {"link_protection": "code"}]
)
def test_a_user_moves_between_the_managers_groups_only_if_the_requirements_remain(w, fields):
    w.do("add group strict", managers=["token:desk"], **fields)
    w.do("add user cy", groups=["strict"])
    move = change("set user cy", DESK, groups=["sales"])
    assert w.refused(move) == Code.PERMISSION
    w.do("set group sales", **fields)
    w.ok(move)


def test_the_helpdesk_cannot_turn_self_service_on_again(w):
    w.do("add user cy", groups=["sales"], self_service_off=True)
    for command in (change("set user cy", DESK, self_service_off=False), c.UserRemove("cy", DESK)):
        assert w.refused(command) == Code.PERMISSION
