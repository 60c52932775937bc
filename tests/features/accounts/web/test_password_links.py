"""People choose a password with the link of an invitation or a password reset."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from raftmft.core import commands as c
from raftmft.core.identity.credentials.totp import MAX_TRIES
from raftmft.core.machine.state_machine import SWEEP_EVERY_MS
from raftmft.core.web_accounts.password_tokens import RESET_MS, RESETS_OF_USER, RESETS_TO_ADDRESS
from raftmft.features.accounts.web.password_links import REQUESTS_AT_ONCE, unavailable_resets
from raftmft.node.auth.logins import verify
from raftmft.node.runtime.errors import Rejected
from raftmft.wire.worker import password_links as m
from raftmft.wire.worker.accounts import SignInByPassword
from tests.support.accounts.password_links import OLD_HASH, Site
from tests.support.core.machine_world import key_line
from tests.support.core.tenant_world import change
from tests.support.one_time_codes import code

pytestmark = pytest.mark.slow

ADDRESS = "192.0.2.7:1"


@pytest.fixture
def site(tmp_path: Path) -> Site:
    site = Site(tmp_path)
    site.ok(c.ConfigSet("https.password_reset", "on"))
    site.ok(c.ConfigSet("guess.ban_after", "0"))
    return site


async def forget(site: Site, user: str = "ann", address: str = ADDRESS) -> Any:
    """Asks for a reset, and waits for the background step."""
    reply = await site.ask(m.RequestReset(user, address))
    await site.links.requests.finish()
    return reply


async def reset_token(site: Site) -> str:
    await forget(site)
    return site.mailed_token()


async def redeem(
    site: Site, token: str, password: str = "a new password", code: str = "", address: str = ADDRESS
) -> Any:
    return await site.ask(m.RedeemPasswordLink(token, address, password, code))


def has_old_password(site: Site) -> bool:
    return site.machine.users.get("ann").password_hash == OLD_HASH


async def test_a_link_survives_visits_and_refused_passwords_and_then_works_once(site: Site) -> None:
    site.ok(c.ConfigSet("password.min_length", "3"))
    site.ok(c.ConfigSet("password.min_chosen_length", "3"))
    site.change("set", "user", "ann", must_change_password=True)
    await site.invite()
    token = site.mailed_token()
    before = site.machine.applied
    assert await site.ask(m.ShowPasswordLink(token, ADDRESS)) == m.PasswordLink(
        "ann", True, False, 3, 1, "Use at least 3 characters. Do not include your user name."
    )
    assert [await redeem(site, token, refused) for refused in ("", "no", "old")] == ["invalid"] * 3
    assert await redeem(site, token[:-1]) == "not_found" and site.machine.applied == before

    assert await redeem(site, token) == m.PasswordChosen("", {})
    assert (await site.ask(SignInByPassword("ann", ADDRESS, "a new password", "", None))).startswith("raftmft-")
    assert (
        await redeem(site, token, "another password")
        == await site.ask(m.ShowPasswordLink(token, ADDRESS))
        == "not_found"
    )
    assert [site.letter(message).subject for message in site.waiting()] == ["Your password for Acme was changed"]
    assert token not in repr(site.machine.audit.query())


async def test_only_one_of_two_simultaneous_uses_of_a_link_succeeds(site: Site) -> None:
    token = await reset_token(site)
    replies = {}

    async def use(password: str) -> None:
        replies[password] = await redeem(site, token, password)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(use, "first password")
        nursery.start_soon(use, "second password")
    (winner,) = [password for password, reply in replies.items() if reply != "not_found"]
    assert sum(isinstance(command, c.PasswordTokenRedeem) for command in site.commands) == 2
    assert verify(site.machine.users.get("ann").password_hash, winner)


async def test_a_reset_ends_password_sessions_and_lists_the_remaining_access(site: Site) -> None:
    cookie = await site.ask(SignInByPassword("ann", ADDRESS, "old", "", None))
    site.ok(c.UserKeyAdd("ann", key_line()))
    site.ok(c.ApiKeyAdd("ann", "nightly", "0" * 64, 0))
    by_key = site.login("ann")
    await site.logins.password("ann", "old", ADDRESS)
    assert (await redeem(site, await reset_token(site))).access == {"sessions": 1, "ssh_keys": 1, "api_keys": 1}
    assert [session.id for session in site.machine.sessions.list()] == [by_key]
    with pytest.raises(Rejected):
        await site.sign_ins.verify("", cookie, ADDRESS)
    assert [record["target"] for record in site.machine.audit.query(kind="admin", user="ann")][-2:] == [
        "password reset requested: mail to ann@example.org",
        "user set ann: password, by reset",
    ]


async def test_a_reset_needs_the_second_factor_and_then_signs_in(site: Site) -> None:
    seed = (await site.logins.codes.enable("ann", None, ""))["secret"]
    site.change("set", "user", "ann", must_change_password=True)
    token = await reset_token(site)
    assert [await redeem(site, token, code=wrong) for wrong in ("", code(seed, 5))] == ["wrong_code"] * 2
    ann = site.machine.users.get("ann")
    (row,) = site.machine.password_tokens.of_user(ann.uid, 0)
    without_code = c.PasswordTokenRedeem(row.hash, "hash", "id-n1", 1, ADDRESS, ann.credential)
    assert not site.apply(without_code).ok and not site.apply(replace(without_code, step=1 << 40)).ok
    assert has_old_password(site) and site.machine.profiles.of("ann").own["must_change_password"]

    chosen = await redeem(site, token, code=(used := code(seed)))
    assert (await site.sign_ins.verify("", chosen.cookie, ADDRESS)).user == "ann"
    token = await reset_token(site)
    assert [await redeem(site, token, code=used) for _ in range(MAX_TRIES + 1)][-2:] == ["wrong_code", "limit"]


async def test_the_reply_to_a_request_is_the_same_for_everyone_and_precedes_any_commit(site: Site) -> None:
    ineligible = {
        "disabled": {"enabled": False},
        "ldap": {"directory": "corp"},
        "sftp": {"protocols": "sftp"},
        "expired": {"expires": "2020-01-01T00:00:00Z"},
        "elsewhere": {"networks": "198.51.100.0/24"},
        "unreachable": {"email": ""},
    }
    for name, fields in ineligible.items():
        site.change("add", "user", name, **{"password_hash": OLD_HASH, "email": f"{name}@example.org", **fields})
    for name in ("nobody", "newcomer", *ineligible):
        assert await forget(site, name) is None
    assert await site.ask(m.RequestReset("ann", ADDRESS)) is None and not site.commands
    await site.links.requests.finish()
    assert [message.to for message in site.waiting()] == ["ann@example.org"]


async def test_each_user_of_a_shared_address_gets_a_message_within_its_limit(site: Site) -> None:
    for name in ("bob", "cyd"):
        site.change("add", "user", name, password_hash=OLD_HASH, email="ann@example.org")
    await forget(site, "Ann@Example.ORG")
    assert [message.user for message in site.waiting()] == ["ann", "bob", "cyd"]
    for _ in range(2):
        await forget(site, "ann@example.org")
    assert len(site.waiting()) == RESETS_TO_ADDRESS


async def test_repeated_requests_are_limited_and_leave_the_first_link_valid(site: Site) -> None:
    replies = [await forget(site) for _ in range(REQUESTS_AT_ONCE + 1)]
    assert replies == [None] * REQUESTS_AT_ONCE + ["limit"] and await forget(site, address="192.0.2.8:1") is None
    requests = [command for command in site.commands if isinstance(command, c.PasswordResetRequest)]
    assert len(requests) == len(site.waiting()) == RESETS_OF_USER
    assert not site.apply(replace(requests[0], token_hash="of another node")).ok
    first = site.mailed_token(0)
    last = site.mailed_token()
    assert await redeem(site, first) == m.PasswordChosen("", {}) and await redeem(site, last) == "not_found"


async def test_bans_networks_and_hours_apply_without_using_up_the_link(site: Site) -> None:
    token = await reset_token(site)
    site.ok(c.BanAdd("203.0.113.0/24", 0, "", ""))
    assert await redeem(site, token, address="203.0.113.1:1") == await forget(site, address="203.0.113.1:1")
    site.change("set", "user", "ann", networks="198.51.100.0/24")
    assert await redeem(site, token) == "permission"
    day = ("Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat")[site.now_ms // 86_400_000 % 7]  # three days ahead
    site.change("set", "user", "ann", networks="", hours=f"{day} 08:00-09:00 UTC")
    assert await redeem(site, token) == "permission" and has_old_password(site)
    site.change("set", "user", "ann", hours="")
    assert await redeem(site, token) == m.PasswordChosen("", {})


async def test_a_link_expires_by_the_time_of_the_cluster_and_is_then_deleted(site: Site) -> None:
    token = await reset_token(site)
    site.now_ms += RESET_MS - 1
    site.ok(c.NoOp())
    site.now_ms += 1
    assert await redeem(site, token) == "not_found" and site.tokens() == 1
    site.now_ms += SWEEP_EVERY_MS
    site.ok(c.NoOp())
    assert not site.tokens()


async def test_resets_need_the_option_a_mail_server_and_a_cluster_that_is_not_paused(site: Site) -> None:
    token = await reset_token(site)
    site.ok(c.ConfigSet("https.password_reset", ""))
    assert (await forget(site), await redeem(site, token)) == ("permission", "not_found")
    site.ok(c.ConfigSet("https.password_reset", "on"))
    site.ok(c.ClusterPause("/backup", "s", 1, 1))
    assert (await forget(site), await redeem(site, token)) == ("permission", "conflict")
    site.ok(c.ClusterResume())
    assert not list(unavailable_resets(site.machine))
    site.ok(c.MailServerSet(""))
    (problem,) = unavailable_resets(site.machine)
    assert "has no mail server" in problem.text and await forget(site) == "permission"


async def test_an_invited_user_gets_a_link_until_the_invitation_is_revoked(tmp_path: Path) -> None:
    async def is_helped() -> bool:
        before = len(site.waiting())
        await forget(site, "new@example.org")
        return len(site.waiting()) > before

    async def invite_and_expire() -> None:
        token = (await site.invite("newcomer", link=True, ttl="1s"))["url"].rpartition("/")[2]
        site.now_ms += RESET_MS + SWEEP_EVERY_MS
        site.ok(c.AdminDid("sweep", "test"))
        assert await site.ask(m.ShowPasswordLink(token, ADDRESS)) == "not_found"

    site = Site(tmp_path)
    site.ok(c.ConfigSet("https.password_reset", "on"))
    assert not await is_helped()
    await site.invite("newcomer", link=True)
    assert await is_helped()
    await invite_and_expire()
    site.ok(c.UserInvitationWithdraw("newcomer", "root"))
    assert not await is_helped()
    await invite_and_expire()
    for enabled in (False, True):
        site.change("set", "user", "newcomer", enabled=enabled)
    assert not await is_helped()
    await invite_and_expire()
    assert await is_helped() and site.letter(site.waiting()[-1]).subject == "Choose your password for Acme"
    await site.ask(m.RedeemPasswordLink(site.mailed_token(), ADDRESS, "a long password", ""))
    assert verify(site.machine.users.get("newcomer").password_hash, "a long password") and not site.tokens()


async def test_authenticator_apps_show_the_name_of_the_site(site: Site) -> None:
    site.ok(c.ConfigSet("https.site_name", "A&B: Files"))
    for uri in ((await site.sign_ins.offer_seed("ann")).uri, (await site.logins.codes.enable("ann", None, ""))["uri"]):
        assert uri.startswith("otpauth://totp/A%26B%20Files:ann?") and "&issuer=A%26B%20Files&" in uri


async def test_without_self_service_no_reset_is_sent_and_a_pending_link_stops_working(tmp_path: Path) -> None:
    site = Site(tmp_path)
    site.ok(c.ConfigSet("https.password_reset", "on"))
    token = await reset_token(site)
    site.ok(change("set user ann", self_service_off=True))
    before = len(site.waiting())
    await forget(site)
    await redeem(site, token)
    assert len(site.waiting()) == before and has_old_password(site)
