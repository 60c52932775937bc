"""After clocks that were ahead are corrected, bans, limits and credentials follow them again."""

from contextlib import contextmanager

import pytest

from raftmft.core import commands as c
from raftmft.core.identity.admins import commands as admins
from raftmft.core.identity.credentials.totp import STEP_MS
from raftmft.core.levels import RELEASE_0_4, RELEASE_0_5
from raftmft.core.links import unlocking
from raftmft.core.machine import access_time
from raftmft.core.old_logs.commands import Guessed
from raftmft.core.outcome import Code
from tests.support.core.links_world import Linking
from tests.support.core.machine_world import HOUR_MS

pytestmark = pytest.mark.slow

HERE = "192.0.2.1:5000"
DAY_MS = 24 * HOUR_MS
GUESSES = Guessed(((HERE, "ann"),) * 20)


@contextmanager
def ahead(w, days=70):
    w.now_ms += days * DAY_MS
    w.ok(c.NoOp())
    yield
    w.now_ms -= days * DAY_MS
    w.ok(c.NoOp())


def login(w, step=0):
    return c.Login(
        "id-n3",
        w.machine.members.epoch("id-n3"),
        "ann",
        HERE,
        "password+totp" if step else "password",
        w.machine.users.get("ann").credential,
        step=step,
    )


@pytest.mark.parametrize("level", [RELEASE_0_4, RELEASE_0_5])
@pytest.mark.parametrize("begins_while_ahead", [True, False])
def test_an_automatic_ban_lasts_its_usual_time_from_level_14(world, level, begins_while_ahead):
    world.rise(level)
    world.user()
    with ahead(world):
        world.ok(GUESSES if begins_while_ahead else c.NoOp())
    world.ok(GUESSES)
    world.now_ms += 599_000
    assert not world.apply(login(world)).ok
    world.now_ms += 1000
    assert world.apply(login(world)).ok == (level == RELEASE_0_5)
    assert bool(world.machine.brute_force.delay_ms(HERE, "ann", world.now_ms + HOUR_MS)) == (level == RELEASE_0_4)


def test_many_bans_are_shortened_in_steps_and_a_manual_ban_keeps_its_date(w, monkeypatch):
    monkeypatch.setattr(access_time, "ROWS_AT_ONCE", 2)
    with ahead(w):
        w.ok(Guessed(tuple((f"192.0.2.{host}:1", "ann") for host in range(3)) * 20))
        w.ok(c.BanAdd("198.51.100.1", w.now_ms + HOUR_MS))
    for left in (2, 1, 1):
        assert sum(ban.until_ms > w.now_ms + DAY_MS for ban in w.machine.bans.active()) == left
        w.ok(c.NoOp())


def test_an_account_expires_by_the_corrected_clocks_but_not_by_a_clock_that_was_reset(w):
    w.do("set user ann", expires="2023-11-15T00:00:00Z")
    with ahead(w):
        assert w.refused(login(w)) == Code.PERMISSION
    w.ok(login(w))
    for now_ms in (w.now_ms + DAY_MS, 1000):
        w.now_ms = now_ms
        assert w.apply(login(w)).rejection.text == "account expired"


def test_new_tokens_and_api_keys_work_and_a_join_token_expires(w):
    with ahead(w, 7300):
        w.ok(c.TokenCreate("1" * 64, "active", HOUR_MS))
    w.ok(c.AdminTokenAdd("job", "admin", "0" * 64))
    w.ok(c.ApiKeyAdd("ann", "job", "0" * 64, w.now_ms + DAY_MS))
    w.ok(c.TokenCreate("2" * 64, "active", HOUR_MS))
    for token, wait_ms in (("2" * 64, HOUR_MS), ("1" * 64, 30 * DAY_MS)):
        assert w.machine.admission.is_unused(token)
        w.now_ms += wait_ms
        w.ok(c.NoOp())
        assert not w.machine.admission.is_unused(token)


def test_a_one_time_code_of_the_wrong_time_does_not_block_later_ones(w):
    def accepted():
        step = w.now_ms // STEP_MS
        credential = w.machine.admins.get("eve").credential
        w.ok(admins.AdminTry("eve", credential))
        sign_in = admins.AdminSignIn("eve", credential, step, "ticket", HERE, "hash", b"sealed")
        return {w.apply(login(w, step)).ok, w.apply(sign_in).ok}

    w.ok(c.UserTotp("ann", b"sealed"))
    w.ok(admins.AdminAdd("eve", "admin"))
    with ahead(w):
        w.ok(admins.AdminInvite("eve", "invitation", HOUR_MS))
        assert accepted() == {True}
    w.now_ms += 2 * STEP_MS
    assert [accepted(), accepted()] == [{True}, {False}]


def test_the_limits_of_share_links_and_mail_recover():
    w = Linking(":memory:")
    link = w.link("out", days=20, emails=("a@x",))
    limits = w.machine.mail.limits
    code = c.ShareLinkCodeIssue(link, "id-n1", HERE, "a@x", "hash")
    limit = limits.of_address("reset", "a@x", 1)
    with ahead(w, 10):
        w.ok(c.ShareLinkTry(link))
        w.ok(code)
        limits.take(limit)
    w.now_ms += unlocking.MAIL_EVERY_MS
    w.ok(code)
    assert unlocking.has_attempt(w.machine.share_links.records.get(link), w.now_ms) and not limits.wait_ms(limit)
