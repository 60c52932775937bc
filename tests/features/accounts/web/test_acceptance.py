"""A partner who may not use the web client accepts an invitation."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from raftmft.core import commands as c
from raftmft.node.host.clock import now_ms
from raftmft.wire.worker import password_links as m
from raftmft.wire.worker.accounts import WRONG_CODE
from tests.support.accounts.password_links import Site
from tests.support.core.machine_world import key_line
from tests.support.one_time_codes import code

pytestmark = pytest.mark.slow

ADDRESS = "192.0.2.7:1"
PASSWORD = "a long enough password"


@pytest.fixture
def site(tmp_path: Path) -> Site:
    site = Site(tmp_path)
    site.ok(c.ConfigSet("login.protocols", "sftp"))
    return site


async def invited(site: Site, **fields: Any) -> tuple[str, m.PasswordLink]:
    site.change("set", "user", "newcomer", note="invited", **fields)
    await site.invite("newcomer")
    return site.mailed_token(), await site.ask(m.ShowPasswordLink(site.mailed_token(), ADDRESS))


async def accept(site: Site, token: str, **given: str) -> Any:
    return await site.ask(m.AcceptInvitation(token, ADDRESS, **given))


async def test_submitting_a_key_uses_up_the_invitation_and_gives_no_web_access(site: Site) -> None:
    token, link = await invited(site)
    assert link.choices == ["key", "password"] and "by SFTP" in site.letter(site.waiting()[0]).paragraphs[0]
    for wrong in ({}, {"key": "-----BEGIN OPENSSH PRIVATE KEY-----"}, {"key": key_line(), "new_password": PASSWORD}):
        assert await accept(site, token, **wrong) == "invalid"
    assert await site.ask(m.RedeemPasswordLink(token, ADDRESS, PASSWORD, "")) == "conflict"
    sheet = json.loads(await accept(site, token, key=key_line()))
    assert sheet["protocols"] == ["sftp"] and "warnings" not in sheet
    assert await accept(site, token, key=key_line(1)) == "not_found"
    assert len(site.machine.users.keys("newcomer")) == 1
    assert not site.machine.catalog.rows("SELECT 1 FROM user_sign_ins")


async def test_an_ftps_user_chooses_a_password_by_the_policy_and_gets_no_reset(site: Site) -> None:
    site.ok(c.ConfigSet("password.min_chosen_length", "12"))
    site.ok(c.ConfigSet("https.password_reset", "on"))
    token, _ = await invited(site, protocols="ftps")
    assert await accept(site, token, key=key_line()) == await accept(site, token, new_password="short") == "invalid"
    await accept(site, token, new_password=PASSWORD)
    user = site.machine.users.get("newcomer")
    assert user.password_hash and not site.tokens()
    assert "web client" in site.machine.password_tokens.reset_problem(user, site.now_ms)


async def test_a_required_second_factor_is_enrolled_and_guards_later_invitations(site: Site) -> None:
    site.change("add", "group", "strict", totp_required=True)
    token, link = await invited(site, groups=["strict"], keys=[key_line()])
    secret = link.seed.secret
    assert link.choices[0] == "keep" and await accept(site, token, key=key_line(1)) == "conflict"
    assert await accept(site, token, secret=secret, code=code(secret, 9)) == WRONG_CODE
    assert json.loads(await accept(site, token, secret=secret, code=code(secret)))["has_totp"]

    token, link = await invited(site)
    assert link.needs_code and await accept(site, token, key=key_line(1)) == WRONG_CODE
    assert await accept(site, token, key=key_line(1), secret=secret, code=code(secret)) == "conflict"
    site.now_ms = now_ms()
    await accept(site, token, key=key_line(1), code=code(secret, 1))
    assert len(site.machine.users.keys("newcomer")) == 2


async def test_an_invitation_keeps_the_networks_of_the_existing_keys(site: Site) -> None:
    token, _ = await invited(site, keys=[f'from="198.51.100.0/24" {key_line()}'])
    assert await accept(site, token, new_password=PASSWORD) == "invalid"
    assert await accept(site, token, key=key_line()) == "exists"
    await accept(site, token, key=f'from="0.0.0.0/0" {key_line(1)}')
    assert [list(key.sources) for key in site.machine.users.keys("newcomer")] == [["198.51.100.0/24"]] * 2
