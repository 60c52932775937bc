"""Administrators invite users through the admin API."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import ANY

import pytest

from raftmft.core import commands as c
from raftmft.core.web_accounts.password_tokens import INVITATION_MS
from raftmft.features.accounts.api.invitations import pending_invitation
from tests.support.accounts.password_links import OWN_URL, PUBLIC_URL, Site
from tests.support.node.api_world import MEMBERS

pytestmark = pytest.mark.slow

PATH = "/api/v1/users/ann/invitation"


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path)


async def test_an_invitation_is_mailed_and_the_state_never_has_its_token(site: Site) -> None:
    answer = await site.invite("newcomer")
    assert (answer["sent_to"], answer["url"], answer["warnings"]) == ("new@example.org", None, [])
    (message,) = site.waiting()
    letter = site.letter(message)
    assert letter.subject == "Your invitation to Acme" and "Your user name is newcomer." in letter.paragraphs
    assert message.expires_ms == site.now_ms + INVITATION_MS
    assert site.mailed_token() not in repr([*site.machine._db.iterdump(), site.commands])
    pending = pending_invitation(site.machine, site.machine.users.get("newcomer").uid)
    assert pending == {"sent_to": "new@example.org", "mail": "waiting", "expires": answer["expires"], "by": ANY}


async def test_the_administrator_gets_the_link_and_the_reason_if_it_cannot_be_mailed(site: Site) -> None:
    async def warnings(origin: str, **body: object) -> str:
        answer = await site.invite(**body)
        assert answer["url"].startswith(f"{origin}/#/invitation/") and not answer["sent_to"] and not site.waiting()
        return "; ".join(answer["warnings"])

    assert await warnings(PUBLIC_URL, link=True) == ""
    site.change("set", "user", "ann", email="")
    assert "has no email address" in await warnings(PUBLIC_URL)
    site.ok(c.ConfigSet("https.public_url", ""))
    assert "needs the option https.public_url" in await warnings(OWN_URL)
    site.ok(c.MailServerSet(""))
    assert "has no mail server" in await warnings(OWN_URL)


async def test_an_invitation_that_resets_a_password_warns_about_other_access(site: Site) -> None:
    for user in ("ann", "newcomer"):
        site.ok(c.ApiKeyAdd(user, "nightly", user.encode().hex().zfill(64), 0))
    assert (await site.invite())["warnings"][0].endswith("through 1 API key.")
    assert not (await site.invite("newcomer"))["warnings"]


async def test_a_paused_cluster_mails_no_invitation(site: Site) -> None:
    site.ok(c.ClusterPause("/backup", "s", 1, 1))
    answer = await site.invite()
    assert answer["url"] and not site.waiting() and "only after raftmft resume" in answer["warnings"][1]


async def test_a_user_who_could_not_sign_in_afterwards_is_refused_with_the_next_step(site: Site) -> None:
    site.change("add", "group", "web", protocols="https")
    for fields, advice in (
        ({"protocols": "sftp", "groups": ["web"]}, "user show --effective"),
        ({"expires": "2020-01-01T00:00:00Z"}, "--expires"),
        ({"enabled": False}, "user enable"),
        ({"directory": "corp"}, "LDAP directory corp"),
    ):
        site.change("set", "user", "ann", **fields)
        status, error = await site.api.refused("POST", PATH, {})
        assert status == 409 and advice in error
    for ttl in ("31d", "0s", "soon", "99999999999999y"):
        assert (await site.api.refused("POST", "/api/v1/users/newcomer/invitation", {"ttl": ttl}))[0] == 400
    assert (await site.api.refused("POST", "/api/v1/users/nobody/invitation", {}))[0] == 404
    site.https_urls = {}
    assert "https_port" in (await site.api.refused("POST", "/api/v1/users/newcomer/invitation", {}))[1]
    assert not site.tokens()


async def test_tokens_and_their_messages_end_with_changes_of_the_account(site: Site) -> None:
    restore = c.Refound("restore", MEMBERS[0], 5, "another", "first", "k", b"h", b"c")
    for change in (
        lambda: site.ok(c.UserSet("ann", "hash")),
        lambda: site.ok(c.UserSet("ann", enabled=False)),
        lambda: site.change("set", "user", "ann", password_hash="other"),
        lambda: site.change("set", "user", "ann", enabled=False),
        lambda: site.change("set", "user", "ann", directory="corp"),
        lambda: site.change("set", "user", "ann", email="other@example.org"),
        lambda: site.ok(c.UserInvitationWithdraw("ann")),
        lambda: site.ok(c.UserRemove("ann")),
    ):
        site.change("set", "user", "ann", email="ann@example.org", directory="", enabled=True)
        await site.invite()
        await site.invite()
        site.change("set", "user", "ann", email="ann@example.org", note="none of this matters", enabled=True)
        assert site.tokens() == len(site.waiting()) == 1
        change()
        assert site.tokens() == len(site.waiting()) == 0
    await site.invite("newcomer")
    site.ok(restore)
    assert site.tokens() == len(site.waiting()) == 0
    assert "no pending invitation" in (await site.api.refused("DELETE", "/api/v1/users/newcomer/invitation"))[1]


def test_a_manager_invites_only_its_own_users_and_within_limits(site: Site) -> None:
    site.ok(c.AdminTokenAdd("desk", "manager", "0" * 64))
    site.change("add", "group", "staff", managers=["token:desk"])
    site.change("set", "user", "ann", groups=["staff"])
    site.ok(c.ConfigSet("mail.per_user", "1"))
    site.ok(c.ConfigSet("mail.per_address", "2"))

    def refusal(user: str, actor: str = "admin token desk", sealed: bytes = b"sealed") -> str:
        outcome = site.apply(c.UserInvite(user, str(site.machine.applied), sealed, 1000, "id-n1", actor))
        return outcome.rejection.text if outcome.rejection else ""

    assert "no user newcomer" in refusal("newcomer") and not refusal("ann")
    assert "a manager can mail 1 invitations a day" in refusal("ann") and not refusal("ann", actor="")
    assert "too many messages" in refusal("ann", actor="") and site.tokens() == len(site.waiting()) == 1
    assert not refusal("ann", sealed=b"")
    assert site.apply(c.UserInvitationWithdraw("newcomer", "admin token desk")).rejection.code == "no_user"
