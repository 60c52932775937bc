"""The account at Pebble, and at CAs that are stricter about lookups and bindings."""

from __future__ import annotations

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import CURRENT, RELEASE_0_4
from raftmft.features.acme.health import VALID, health_of
from raftmft.features.acme.job_state import JobState
from raftmft.node.egress.http import Answer
from tests.support.https.acme_member import Member, decoded, refusal
from tests.support.https.pebble import EAB_KID, NAME, OTHER_EAB_KID
from tests.support.node.api_world import MEMBERS

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]


def bindings(member):
    """Fails for a request without one."""
    return [decoded(fields["externalAccountBinding"]["protected"])["kid"] for fields in member.sent_to("sign-me-up")]


def is_settled(member):
    return health_of(member.acme, False, member.now_ms).state == VALID


async def ordered(member, **fields):
    await member.enable(NAME, **fields)
    assert await member.order() == "" and is_settled(member)
    return member.acme


async def commit_as_0_4(state, command, commit=JobState.commit):
    """Stores an account as 0.4.0 did, without a record of its binding."""
    if isinstance(command, c.AcmeNextKey):
        command = c.AcmeSave(*state.attempt, sealed_account_key=command.sealed_key)
    elif isinstance(command, c.AcmeAccountSave):
        command = c.AcmeSave(*state.attempt, account_url=command.url)
    await commit(state, command)


async def test_an_account_of_0_4_is_kept_until_its_binding_changes(tmp_path, ca, port, monkeypatch):
    member = Member(tmp_path, ca, port, RELEASE_0_4)
    with monkeypatch.context() as patch:
        patch.setattr(JobState, "commit", commit_as_0_4)
        first = await ordered(member, contact="ops@example.org")
    for one in MEMBERS:
        member.ok(c.MemberBoot(one.id, b"again", "2", CURRENT.newest))
    member.ok(c.FeatureRaise(CURRENT.newest))
    member.ok(c.AcmeRenew())
    assert await member.order() == "" and member.acme.account_url == first.account_url
    assert (await ordered(member, eab_kid=OTHER_EAB_KID)).account_url != first.account_url
    assert bindings(member) == [EAB_KID, OTHER_EAB_KID]


async def test_the_account_is_found_after_an_interrupted_attempt_has_used_up_its_binding(member):
    await member.enable(NAME)
    await member.order(dies_after="sign-me-up")
    member.instead = lambda _, fields: "externalAccountBinding" in fields and refusal(401, "unauthorized")
    assert await member.order() == "" and is_settled(member)


async def test_a_mistyped_binding_is_reported_while_the_working_account_renews(member):
    first = await ordered(member)
    await member.enable(NAME, eab_kid="mistyped")
    assert "the previous account renews" in await member.order() and member.acme.certificate == first.certificate
    member.now_ms = first.renew_ms
    await member.order()
    assert member.acme.certificate != first.certificate and "refused a new account" in await member.order()
    await member.enable(NAME)
    assert is_settled(member) and member.acme.account_url == first.account_url


async def test_a_mistyped_directory_or_a_removed_binding_keeps_the_account(member, ca):
    first = await ordered(member)
    await member.enable(NAME, directory=f"{ca.directory}x")
    assert "--directory" in await member.order()
    assert (await ordered(member, eab_kid="", key_type="rsa")).account_url == first.account_url
    assert bindings(member) == [EAB_KID]


async def test_a_contact_change_neither_causes_nor_blocks_a_certificate_order(member):
    first = await ordered(member, contact="old@example.org")
    for contact in ("new@example.org", ""):
        assert (await ordered(member, contact=contact)).certificate == first.certificate
    assert member.sent_to("my-account") == [{"contact": ["mailto:new@example.org"]}, {"contact": []}]
    member.instead = lambda _, fields: "contact" in fields and refusal(400, "invalidContact")
    await member.enable(NAME, "other.example", contact="bad@example.org")
    await member.order()
    assert member.acme.certificate != first.certificate and "give another address" in await member.order()


async def test_an_unknown_account_is_registered_again_but_a_deactivated_one_only_on_request(member):
    acme = await ordered(member)
    url = acme.account_url
    acme.account_url = acme.account_url + "000"
    acme.write(member.machine.settings)
    member.ok(c.AcmeRenew())
    assert await member.order() == "" and member.acme.account_url == url
    member.instead = lambda _, fields: fields and refusal(403, "unauthorized")
    member.ok(c.AcmeRenew())
    assert "renew --new-account" in await member.order()
    member.ok(c.AcmeRenew(is_new_account=True))
    assert await member.order() and member.acme.account_url == url
    member.instead = lambda *_: None
    assert (await ordered(member)).account_url != url


@pytest.mark.parametrize("change", [{"eab_kid": OTHER_EAB_KID}, {"contact": "new@example.org"}])
async def test_an_internal_error_about_a_change_of_the_account_does_not_prevent_the_renewal(member, change):
    first = await ordered(member)
    member.instead = lambda _, fields: "contact" in fields and refusal(500, "serverInternal")
    await member.enable(NAME, **change)
    member.now_ms = first.renew_ms
    await member.order()
    assert member.acme.certificate != first.certificate and "serverInternal" in await member.order()


async def test_a_deactivated_account_that_the_ca_still_shows_is_explained(member):
    shown = Answer(200, {"location": (await ordered(member)).account_url}, b'{"status": "deactivated"}')
    member.instead = lambda url, fields: fields and (shown if "sign-me-up" in url else refusal(403, "unauthorized"))
    member.ok(c.AcmeRenew())
    assert "renew --new-account" in await member.order()


async def test_a_refused_new_account_is_retried_until_it_is_withdrawn(member):
    first = await ordered(member)
    member.instead = lambda url, _: "sign-me-up" in url and refusal(401, "unauthorized")
    for is_new_account in (True, False):
        member.ok(c.AcmeRenew(is_new_account))
        assert "renew --keep-account" in await member.order()
    member.ok(c.AcmeKeepAccount())
    assert await member.order() == "" and is_settled(member) and member.acme.account_url == first.account_url
    assert not member.apply(c.AcmeKeepAccount()).ok
    await member.enable(NAME, eab_kid="mistyped")
    assert f"give --eab-kid {EAB_KID}" in await member.order()
