"""The same wrong secret counts once, and different ones count as before."""

from __future__ import annotations

import pytest
import trio

from raftmft.core import commands as c
from raftmft.core.identity.brute_force import FIRST_DELAY_MS, MAX_SECRETS, SECRET_KEPT_MS
from raftmft.core.identity.credentials.api_key_format import render_api_key
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.node.auth import failed_logins, logins
from raftmft.node.auth.sign_in_attempts import MAX_FAILURES, SignInAttempts
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.errors import Rejected
from tests.support.https.login_node import ADDRESS, Node

pytestmark = pytest.mark.slow


class Site(Node):
    ahead_ms = 0

    def __init__(self, folder):
        super().__init__(folder)
        self.ok(c.ConfigSet("guess.ban_after", "20"))
        self.ok(c.ConfigSet("login.protocols", "all"))

    def apply(self, command):
        entry = CommittedEntry(self.machine.applied + 1, now_ms() + self.ahead_ms, c.Envelope(command))
        return self.state.apply_batch([entry])[0]

    def restarted(self, key=bytes(32)):
        return logins.Logins(self.state, self, "id-n2", lambda: key)

    async def counted(self, member=None):
        await (member or self.logins).failed._unreported.finish()
        return sum(row[2] for row in self.machine.brute_force.attempts(99))


@pytest.fixture
def hashed(monkeypatch):
    """The arguments of each slow hash."""
    calls = []
    fingerprint = failed_logins.slow_fingerprint
    monkeypatch.setattr(logins, "verify", lambda stored, typed: calls.append(typed) or stored == f"hash of {typed}")
    monkeypatch.setattr(failed_logins, "slow_fingerprint", lambda *args: calls.append(args) or fingerprint(*args))
    return calls


@pytest.fixture
def site(tmp_path, hashed):
    return Site(tmp_path)


@pytest.mark.parametrize("user", ["ann", "disabled", "removed"])
async def test_a_password_counts_once_across_protocols_members_and_days(site, user):
    site.change("add user disabled", enabled=False)
    await site.log_in("old", user)
    assert await site.counted() == 1
    for _ in range(3):
        site.ahead_ms += SECRET_KEPT_MS // 2
        await (member := site.restarted()).check(user, "old", "192.0.2.7:99")
        assert await site.counted(member) == 0
    assert [row[:3] for row in site.machine.brute_force.repeats(9)] == [("192.0.2.7/32", user, 3)]
    site.ahead_ms += SECRET_KEPT_MS
    await member.check(user, "old", ADDRESS)
    assert await site.counted(member) == 1


async def test_another_password_user_address_code_or_cluster_key_has_another_fingerprint(site):
    await site.log_in("old")
    await site.log_in("older")
    await site.log_in("old", "bob")
    await site.log_in("old", address="192.0.2.8:1")
    await site.logins.check("ann", "old", ADDRESS, "https", "123456")
    assert await site.counted() == 5
    await (member := site.restarted(b"k" * 32)).check("ann", "old", ADDRESS)
    assert await site.counted(member) == 6
    assert site.machine._db.execute("SELECT count(DISTINCT fingerprint) FROM wrong_secrets").fetchone() == (6,)


@pytest.mark.parametrize("password", ["right", "wrong"])
async def test_counts_and_hashes_do_not_reveal_the_password_of_a_user_with_a_second_factor(site, hashed, password):
    await site.logins.codes.enable("ann", None, "")
    for code in ("000001", "000001", "000002"):
        await site.log_in(password)
        with pytest.raises(Rejected):
            await site.logins.password("ann", password + code, ADDRESS)
    assert (await site.counted(), len(hashed)) == (3, 7)


@pytest.mark.parametrize(
    "kind, secret, hashes",
    [("password", "old", 2), ("api-key", render_api_key(7, "a" * 43), 0), ("api-key", "perhaps a password", 1)],
)
async def test_repeated_failures_cost_bounded_work_are_recorded_and_delay_no_valid_login(
    site, hashed, kind, secret, hashes, autojump_clock
):
    before = site.machine.applied
    for _ in range(40):
        await site.log_in(secret, kind=kind)
        await site.logins._refusals.finish()
        assert await site.counted() == 1
    assert (site.machine.applied - before, len(hashed)) == (6, hashes)
    assert (began_s := trio.current_time()) > 30
    assert (await site.log_in()).user == "ann" and trio.current_time() == began_s
    assert (await site.refusals())[-1][1].endswith("37 times")
    assert site.machine.brute_force.repeats(9)[0][2] == 39


async def test_guesses_that_arrive_together_are_counted_while_the_rest_still_wait(site, hashed):
    async with trio.open_nursery() as nursery:
        for number in range(20):
            nursery.start_soon(site.log_in, f"guess {number}")
    assert any(isinstance(call, tuple) for call in hashed[:6])
    await site.counted()
    assert [ban.reason for ban in site.machine.bans.active()] == ["20 wrong attempts to log in"]
    assert site.machine._db.execute("SELECT count(*) FROM wrong_secrets").fetchone() == (MAX_SECRETS,)


async def test_the_panel_checks_and_counts_a_repeated_attempt_once(autojump_clock):
    attempts = SignInAttempts(lambda *args, **more: None)
    checked = []

    def code_of(password):
        with pytest.raises(Rejected) as refusal, attempts.from_address(ADDRESS, "root", secret=(password,)):
            checked.append(password)
            raise Rejected("permission", "wrong password")
        return refusal.value.code

    assert {code_of("old") for _ in range(50)} == {"permission"} and checked == ["old"]
    assert [code_of(number) for number in range(MAX_FAILURES)] == ["permission"] * (MAX_FAILURES - 1) + ["too_often"]


async def test_an_idle_node_forgets_the_fast_hash_of_a_correct_password(site, autojump_clock):
    await site.logins.codes.enable("ann", None, "")
    assert (await site.logins.check("ann", "right", ADDRESS)).credential
    with trio.move_on_after(150):
        await site.logins.run()
    assert not site.logins.failed._seen._entries
    assert not site.machine._db.execute("SELECT * FROM wrong_secrets").fetchall()


async def test_a_colleague_who_mistyped_does_not_wait_behind_the_connections_of_a_script(site, autojump_clock):
    for user, password in [("script", "old")] * 3 + [("ann", "typo 1"), ("ann", "typo 2")]:
        await site.log_in(password, user)
    assert await site.counted() == 3
    async with trio.open_nursery() as nursery:
        for _ in range(100):
            nursery.start_soon(site.log_in, "old", "script")
        await trio.sleep(0.1)
        with trio.fail_after(2 * FIRST_DELAY_MS / 1000):
            await site.logins.failed.delay("ann", ADDRESS)
