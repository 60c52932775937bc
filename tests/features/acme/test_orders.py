"""Orders at a real Pebble, which validates the names against the real TLS code of a worker, or against its DNS."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
import trio

from raftmft.cluster.keyring import KeyMissing
from raftmft.core import commands as c
from raftmft.core.acme.state import UNUSABLE, WEEK_MS
from raftmft.features.acme import certificates, needs
from raftmft.features.acme.client import AcmeClient, AcmeError, Directory, Resource, read_directory
from raftmft.features.acme.health import health_of
from raftmft.node.egress.http import Answer
from tests.support.https.acme_member import refusal
from tests.support.https.certificates import issue

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]


async def test_attempts_that_die_after_each_step_get_one_certificate_from_one_order(member, ca):
    await member.enable("a.example", contact="ops@example.org")
    texts = "accounts in memory", "Added order", "Issued certificate"
    before = [ca.count(text) for text in texts]
    for step in ("sign-me-up", "authZ", "chalZ", "finalize-order", "certZ"):
        await member.order(dies_after=step)
        assert member.acme.job and not member.acme.certificate
    assert await member.order() == "" and member.served().names == ("a.example",)
    assert [ca.count(text) - count for text, count in zip(texts, before, strict=True)] == [1, 1, 1]
    assert b"PRIVATE KEY" not in member.machine.settings.get("acme", "").encode()


async def test_a_failed_order_names_the_cause_and_keeps_the_working_certificate(member):
    await member.enable("b.example")
    await member.order()
    working = member.served()
    member.answers = False
    await member.enable("c.example", contact="new@example.org")
    problem = await member.order()
    assert "could not validate c.example" in problem and "check that port 443" in problem
    assert member.served() == working and member.acme.order is None


async def test_a_finalized_order_is_polled_although_it_is_still_shown_as_ready(member):
    await member.enable("g.example")
    member.quirks = {"finalize-order": {}, "my-order": {"status": "ready"}}
    assert await member.order() == "" and not member.quirks


async def test_a_failed_challenge_ends_the_order_although_its_authorization_stays_pending(member):
    await member.enable("h.example")
    failed = {"type": "tls-alpn-01", "url": "", "status": "invalid", "error": {"detail": "wrong digest"}}
    member.quirks = {"chalZ": {}, "authZ": {"status": "pending", "challenges": [failed]}}
    assert "could not validate h.example: wrong digest" in await member.order() and member.acme.order is None


async def test_an_order_that_became_invalid_after_a_failure_does_not_fail_the_next_job(member):
    await member.enable("i.example")
    member.quirks = {"authZ": {"challenges": []}}
    assert "does not offer" in await member.order()
    member.ok(c.AcmeRenew())
    member.quirks = {"my-order": {"status": "invalid"}}
    stale = member.acme.order.url
    await member.order(dies_after="authZ")
    assert member.acme.order.url != stale and await member.order() == ""


@pytest.mark.parametrize(("delay_ms", "is_the_reason"), [(1000, False), (WEEK_MS, True)])
async def test_a_delay_that_the_ca_asks_for_is_named_only_if_it_exceeds_the_backoff(member, delay_ms, is_the_reason):
    await member.enable("j.example")
    member.ok(c.AcmeAssign(1, 1, "id-n1"))
    member.ok(c.AcmeFailed(1, 1, "busy", retry_after_ms=delay_ms))
    assert ("asked to wait" in health_of(member.acme, False, member.now_ms).problem) == is_the_reason


@pytest.mark.parametrize(
    ("name", "fields", "problem"),
    [
        ("d.example", {"agree_terms": False}, "again with --agree-terms"),
        ("d.example", {"ca": ""}, "give --ca-file"),
        ("d.example", {"eab_kid": ""}, "with --eab-kid and"),
        ("blocked.example", {}, "(rejectedIdentifier); give only"),
        ("d.example", {"dns_program": "/opt/other"}, "n1 does not allow this program"),
    ],
)
async def test_a_mistake_is_reported_with_its_next_step(member, name, fields, problem):
    await member.enable(name, **fields)
    assert problem in await member.order()


async def test_a_wildcard_is_validated_by_dns_and_its_records_are_removed(member, ca):
    await member.enable("e.example", "*.e.example", dns_program=str(ca.dns_program))
    assert await member.order() == "" and member.served().covers("files.e.example")
    calls = [line.split() for line in ca.dns_program.with_suffix(".log").read_text().splitlines()[-4:]]
    assert [call[:2] for call in calls] == [
        [verb, "_acme-challenge.e.example."] for verb in ("present", "present", "cleanup", "cleanup")
    ]


async def test_after_the_loss_of_the_sealed_keys_a_new_account_orders(member):
    await member.enable("f.example")
    await member.order()
    account = member.acme.account_url
    member.machine.settings.put("sealed_vault", b"")  # as a restore without a key export does
    assert member.served() is None
    member.ok(c.AcmeRenew())
    assert "give it with --eab-key-file" in await member.order()
    await member.enable("f.example")
    assert await member.order() == "" and member.served() and member.acme.account_url != account


@pytest.mark.parametrize(
    ("names", "days", "has_its_key", "problem"),
    [
        (["a.example"], 0, False, "key does not match"),
        (["a.example", "b.example"], 0, True, "lacks the name b.example"),
        (["a.example"], 91, True, "has expired"),
        (["a.example"], -11, True, "not valid yet"),
    ],
)
def test_a_wrong_certificate_is_not_used(names, days, has_its_key, problem):
    issued = issue(None, "site", "a.example")
    key = issued.key if has_its_key else certificates.new_key("ecdsa")
    with pytest.raises(AcmeError, match=problem) as caught:
        certificates.checked(issued.certificate, key, names, datetime.now(UTC) + timedelta(days))
    assert caught.value.kind == UNUSABLE


@pytest.mark.parametrize(
    ("status", "header", "body", "delay_s"),
    [
        (429, "122400", b'{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too\\nmany"}', 122_400),
        (429, "Fri, 01 Jan 2100 00:00:00 GMT", b"", WEEK_MS / 1000),
        (429, "", b"<html>", 3600),
        (503, "999999999", b"[]", WEEK_MS / 1000),
        (200, "", b'{"newNonce": 1}', 0),
    ],
)
async def test_any_refusal_is_one_line_with_the_delay_that_the_ca_asks_for(status, header, body, delay_s):
    async def send(*_):
        return Answer(status, {"retry-after": header}, body)

    with pytest.raises(AcmeError, match=r"^the CA[^\n]*$") as caught:
        await read_directory(send, "")
    assert caught.value.retry_after_s == delay_s and caught.value.advice


async def test_polling_continues_despite_a_long_retry_after_and_then_reports_the_cause(autojump_clock):
    async def send(*_):
        times.append(trio.current_time())
        return Answer(
            200,
            {"retry-after": "86400", "replay-nonce": "n"},
            b'{"status": "pending", "error": {"detail": "no route"}}',
        )

    times = []
    client = AcmeClient(send, Directory(newNonce="", newAccount="", newOrder=""), certificates.new_key("ecdsa"))
    with pytest.raises(AcmeError, match="still pending: no route") as caught:
        await client.get(Resource, "", wait_while={"pending"})
    assert 10 < len(times) < 30 and caught.value.retry_after_s == 0


@pytest.mark.parametrize(("status", "delay_s"), [(200, 120), (503, 20), (429, 5)])
async def test_the_next_request_waits_for_retry_after(autojump_clock, status, delay_s):
    async def send(method, *_):
        if method == "POST":
            times.append(trio.current_time())
        if method == "POST" and len(times) < 3:
            return Answer(status, {"retry-after": str(delay_s)}, b'{"status": "pending"}')
        return Answer(200, {}, b'{"status": "valid"}')

    times = []
    client = AcmeClient(send, Directory(newNonce="", newAccount="", newOrder=""), certificates.new_key("ecdsa"))
    await client.get(Resource, "", wait_while={"pending"})
    assert times == [0, delay_s, 2 * delay_s]


async def test_a_profile_is_ordered_only_if_the_ca_offers_it(member):
    for profile, problem in (("shrot", "give --profile classic or short or none"), ("short", "")):
        await member.enable("k.example", profile=profile)
        member.quirks = {"/dir": {"meta": {"profiles": {"short": "", "classic": ""}}}}
        member.instead = lambda url, _: "order-plz" in url and refusal(400, "invalidProfile")
        assert (problem or "give another profile") in await member.order()
    assert [fields["profile"] for fields in member.sent_to("order-plz")] == ["short"]


async def test_a_renewal_names_its_predecessor_unless_the_ca_objects(member):
    await member.enable("l.example")
    await member.order()
    name = certificates.renewal_id(member.acme.certificate.chain)
    member.ok(c.AcmeRenew())
    member.quirks = {"/dir": {"renewalInfo": member.ca.directory}}
    member.instead = lambda _, fields: "replaces" in fields and refusal(409, "alreadyReplaced")
    assert await member.order() == ""
    assert [fields.get("replaces") for fields in member.sent_to("order-plz")] == [None, name, None]


async def test_an_order_moves_to_another_member_after_a_local_failure_but_not_a_ca_refusal(member, ca, monkeypatch):
    def lacks_the_key(*_):
        raise KeyMissing("no key")

    await member.enable("m.example", dns_program=str(ca.dns_program))
    member.successor = "id-n2"
    for owner, name, broken in (
        (member, "settings", replace(member.settings, commands=())),
        (member, "settings", replace(member.settings, proxy=f"http://{ca.server}")),
        (member.vault, "open", lacks_the_key),
    ):
        with monkeypatch.context() as patch:
            patch.setattr(owner, name, broken)
            assert await member.order() == "" and member.acme.job.member == "id-n2"
    assert member.local_failures == [needs.DNS_PROGRAM.name, needs.CA.name, needs.KEYS.name]
    assert await member.order() == "" and member.served() and len(member.sent_to("order-plz")) == 1
    await member.enable("blocked.example")
    assert "rejectedIdentifier" in await member.order() and member.acme.job is None
