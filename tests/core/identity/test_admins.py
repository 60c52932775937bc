"""Administrators' sign-ins: what must hold for the whole cluster, and over time."""

import pytest

from raftmft.core.identity.admins import commands as c
from raftmft.core.identity.admins.sign_ins import MAX_SIGN_INS
from raftmft.core.identity.credentials.totp import MAX_TRIES, STEP_MS
from raftmft.core.outcome import Code
from tests.support.core.machine_world import HOUR_MS, World
from tests.support.suite.first_raise import share_raises

pytestmark = pytest.mark.slow


@pytest.fixture
def invited(tmp_path):
    world = World(tmp_path / "state.db")
    share_raises(world.machine)
    assert world.refused(c.AdminAdd("ann", "admin")) == Code.CONFLICT
    assert not (world.machine.admins.list() or world.machine.admins.provider() or world.machine.sign_ins.find("t", 0))
    world.rise()
    world.ok(c.AdminAdd("ann", "admin"))
    world.ok(c.AdminInvite("ann", "invitation", HOUR_MS))
    return world


def sign_in(world, ticket="t", ahead=0):
    return c.AdminSignIn(
        "ann",
        world.machine.admins.get("ann").credential,
        world.now_ms // STEP_MS + ahead,
        ticket,
        "192.0.2.1:1",
        "hash",
        b"sealed",
    )


def is_in(world, ticket="t"):
    return world.machine.sign_ins.find(ticket, world.now_ms) is not None


def test_an_invitation_expires(invited):
    invited.now_ms += HOUR_MS
    assert invited.refused(sign_in(invited)) == Code.PERMISSION


def test_an_invitation_or_one_time_code_admits_only_the_first_sign_in(invited):
    second = sign_in(invited, "u", 1)
    invited.ok(sign_in(invited))
    assert invited.refused(second) == Code.STALE_CREDENTIAL
    assert invited.refused(sign_in(invited, "u")) == Code.CONFLICT


def test_one_time_code_attempts_are_rate_limited(invited):
    attempt = c.AdminTry("ann", sign_in(invited).credential)
    for _ in range(MAX_TRIES):
        invited.ok(attempt)
    assert invited.refused(attempt) == Code.LIMIT
    invited.now_ms += HOUR_MS
    invited.ok(attempt)


def test_an_idle_sign_in_expires_and_cannot_be_extended(invited):
    invited.ok(sign_in(invited))
    invited.now_ms += HOUR_MS // 2
    invited.ok(c.AdminStay("t"))
    assert not is_in(invited)


def test_a_busy_sign_in_ends_after_twelve_hours(invited):
    invited.ok(sign_in(invited))
    for _ in range(12 * 4):
        assert is_in(invited)
        invited.ok(c.AdminStay("t"))
        invited.now_ms += HOUR_MS // 4
    assert not is_in(invited)


def test_exceeding_the_sign_in_limit_ends_the_oldest_sign_in(invited):
    for number in range(MAX_SIGN_INS + 1):
        invited.now_ms += STEP_MS
        invited.ok(sign_in(invited, str(number)))
    assert [is_in(invited, str(number)) for number in range(MAX_SIGN_INS + 1)] == [False] + [True] * MAX_SIGN_INS


def test_a_new_identity_provider_inherits_no_sign_ins_or_accounts(invited):
    invited.ok(sign_in(invited))
    invited.ok(c.ProviderSet("https://one.example"))
    invited.ok(vouched := c.AdminVouched(invited.index, "1", "eve", "viewer", "e", ""))
    assert is_in(invited, "e") and invited.refused(c.AdminInvite("eve", "i", 1, True)) == Code.CONFLICT
    invited.ok(c.ProviderSet("https://two.example"))
    assert invited.refused(c.AdminVouched(invited.index, "1", "eve", "viewer", "f", "")) == Code.EXISTS
    assert invited.refused(vouched) == Code.CONFLICT
    assert is_in(invited) and not is_in(invited, "e")
