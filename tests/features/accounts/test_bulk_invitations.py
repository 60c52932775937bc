"""Administrators invite many users with one request, which they can preview and repeat."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from raftmft.core import commands as c
from raftmft.core.web_accounts.password_tokens import INVITATION_MS
from raftmft.errors import NoQuorum
from raftmft.features.accounts.api import bulk_invitations
from raftmft.features.accounts.importing.invitees import read_invitees
from raftmft.node.api.operations import Call, Caller
from tests.support.accounts.password_links import Site

pytestmark = pytest.mark.slow

PATH = "/api/v1/invitations"
DAY_MS = 86_400_000


@pytest.fixture
def site(tmp_path: Path) -> Site:
    site = Site(tmp_path)
    site.ok(c.AdminTokenAdd("desk", "manager", "0" * 64))
    site.change("add", "group", "partners", managers=["token:desk"])
    return site


async def invite(site: Site, actor: str = "root", **body: Any) -> dict[str, Any]:
    """Returns the report, after checking that its preview changed nothing and had the same results."""

    async def ask(**more: Any) -> Any:
        return await site.operations[-1].handler(Call({}, {}, body | more, Caller(actor, ""), None))

    applied = site.machine.applied
    preview = await ask(dry_run=True)
    assert site.machine.applied == applied
    report = await ask()
    assert results(preview) == results(report) and preview["warnings"] == report["warnings"]
    return report


def results(report: dict[str, Any]) -> list[str]:
    return ["+" * row["added"] + row["result"] for row in report["rows"]]


def addresses(count: int) -> str:
    return "\n".join(f"p{number}@example.org" for number in range(count))


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("E-Mail\r\na@example.org\r\n\r\na@example.org", "a@example.org"),
        ('"Lee, A" <a@example.org>;', "a@example.org"),
        ("First name,Last name,Email\nAnn,Lee,a@example.org", "a@example.org"),
        ("sep=;\nacme;a@example.org;;\n;;", "acme"),
        ("Email;Company\na@example.org;Acme\n#b@example.org;Beta", "a@example.org"),
        ("acme\ta@example.org", "acme"),
        ("\ufeffLogin;Mail;Firma\nacme;a@example.org;Acme", "acme"),
    ],
)
def test_a_list_has_addresses_or_pairs_or_a_header(text: str, name: str) -> None:
    assert {one.name: one.fields["email"] for one in read_invitees(text, ()).users.values()} == {name: "a@example.org"}


async def test_each_row_has_its_own_result_and_a_repeat_changes_nothing(site: Site) -> None:
    text = (
        "user,email,group\nacme,=x@example.org,\nsilent,,\nann,ann@example.org,\nnewcomer,other@example.org,\n"
        "lost,l@example.org,typo\n"
    )
    report = await invite(site, list=text, group="partners", protocols="sftp")
    assert results(report) == ["+mail", "+link", "skipped", "failed", "failed"]
    assert "'=x@example.org" in report["csv"] and report["rows"][1]["url"] in report["csv"]
    assert site.machine.profiles.protocols("acme") == ["sftp"]
    token = site.mailed_token()
    assert results(await invite(site, list=text))[:3] == ["skipped"] * 3
    assert "skipped" in site.ok(c.UserInviteOnce("acme", "concurrent", b"sealed", 1000, "id-n1"))
    assert site.mailed_token() == token
    assert results(await invite(site, group="partners", again=True)) == ["mail", "link"]
    assert site.mailed_token() != token and len(site.waiting()) == 1
    assert results(await invite(site, names=["ann", "ann@example.org", "nobody"], again=True)) == ["skipped", "failed"]


async def test_mail_beyond_the_limits_waits_and_keeps_its_full_validity(site: Site) -> None:
    site.ok(c.ConfigSet("mail.per_user", "1"))
    report = await invite(site, "admin token desk", list=addresses(10))
    assert results(report) == ["+mail"] * 8 + ["failed"] * 2 and "delay 7 messages" in report["warnings"][0]
    assert [round((one.expires_ms - site.now_ms - INVITATION_MS) / DAY_MS) for one in site.waiting()] == [*range(8)]
    assert site.machine.catalog.rows("SELECT count(*) FROM events WHERE due_ms > ?", site.now_ms) == [(7,)]


async def test_a_manager_reaches_only_its_own_groups_and_users(site: Site) -> None:
    site.change("add", "group", "board", protocols="all")
    report = await invite(site, "admin token desk", list="user,group\nmine,\nother,board\nnewcomer,\n")
    assert results(report) == ["+link", "failed", "failed"] and "new@example.org" not in repr(report)
    assert site.machine.catalog.groups_of("mine") == ["partners"]
    assert site.apply(c.UserInviteOnce("newcomer", "h", b"", 1000, "id-n1", "admin token desk")).rejection


async def test_a_bulk_invitation_cannot_reuse_the_sign_in_address_of_a_hidden_user(site: Site) -> None:
    assert results(await invite(site, "admin token desk", list="new@example.org")) == ["failed"]
    assert site.machine.catalog.user_for_sign_in("new@example.org") == "newcomer"


async def test_a_repeat_completes_a_request_that_was_cut_short(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail_later(command: Any, value: Any = site.value) -> Any:
        if site.tokens() >= 5:
            raise NoQuorum("there is no quorum")
        return await value(command)

    with monkeypatch.context() as outage:
        outage.setattr(site, "value", fail_later)
        report = await site.api.do("POST", PATH, {"list": addresses(40)})
    assert results(report).count("+mail") == site.tokens() < 40
    monkeypatch.setattr(bulk_invitations, "MAX_INVITED", 39 - site.tokens())
    assert sum("failed" in result for result in results(await invite(site, list=addresses(40)))) == 1
    await invite(site, list=addresses(40))
    assert sorted(message.to for message in site.waiting()) == sorted(addresses(40).split())


async def test_a_bad_request_changes_nothing(site: Site) -> None:
    applied = site.machine.applied
    for body, error in (
        ({}, "give either"),
        ({"list": "a@example.org\nnonsense"}, "line 2"),
        ({"list": ""}, "empty"),
        ({"list": "user,password\na,secret"}, "has passwords"),
        ({"group": "typo"}, "no group"),
        ({"list": "a@example.org", "ttl": "31d"}, "30d"),
        ({"list": "a@example.org", "protocols": "gopher"}, "protocols"),
    ):
        assert error in (await site.api.refused("POST", PATH, body))[1]
    assert site.machine.applied == applied
