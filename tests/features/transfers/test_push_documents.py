"""A partner who is only a connection gets receipts and reports, which reveal nothing about anyone else."""

import json
from types import SimpleNamespace

import pytest
from blake3 import blake3

from raftmft.core import commands as c
from raftmft.core.rules.commands import EventAttempt, RuleSet
from raftmft.features.rules.actions import mail, report
from raftmft.features.transfers.reports import receipts
from tests.support.core.rules_world import READ_HERE
from tests.support.node.transfer_documents import MANAGER, ManagedPartners

pytestmark = pytest.mark.slow
REPORT = "/reports/transfers"
CONNECTION = json.dumps({"url": "sftp://u@partner.example"})


@pytest.fixture
def site(tmp_path):
    """A rule has pushed acme's file `sent` to rival and to bank, and `late` only to rival."""
    site = ManagedPartners(tmp_path)
    for name in ("rival", "bank"):
        site.ok(c.ConnectionSet(name, CONNECTION))
    actions = [{"line": f"push connection={name}", "sealed": ""} for name in ("rival", "bank")]
    site.ok(RuleSet("secret-rule", json.dumps({**READ_HERE, "on": ["upload"], "actions": actions}), 0))
    site.sent = site.put("acme", "sent")
    site.late = site.put("acme", "late")
    for number, connection in ((1, "rival"), (1, "bank"), (2, "rival")):
        event = site.machine.events.get(number)
        answer = f"stored as /{connection}-in/{event.facts['name']}"
        site.ok(EventAttempt(number, event.turn, "", 0, f"push to u@partner.example (connection {connection})", answer))
    return site


async def files(site):
    found = await site.get(REPORT, connection="bank", date="2023-10-01")
    return [(one["file"], one["state"]) for one in found["connection"]["files"]]


async def test_the_receipt_of_a_push_proves_the_remote_file(site):
    answer = await site.get(f"/transfers/{site.sent}/receipt", connection="bank")
    proven = receipts.verified(answer["html"].encode(), (await site.get("/audit/key"))["key"])["transfer"]
    assert (proven["kind"], proven["path"], proven["size"]) == ("push", "/bank-in/sent", 7)
    assert proven["digest"] == blake3(b"content").hexdigest()
    assert proven["pushed_to"] == {"connection": "bank", "confirmation": "stored as /bank-in/sent"}


async def test_a_file_that_has_not_arrived_has_no_receipt(site):
    refusal = await site.api.refused("GET", f"/api/v1/transfers/{site.late}/receipt?connection=bank")
    assert "was not pushed to bank" in refusal[1]


async def test_a_report_lists_the_pushed_and_the_undelivered_files(site):
    assert await files(site) == [("/bank-in/sent", "pushed"), ("late", "undelivered")]


async def test_the_documents_name_no_sender_rule_or_other_connection(site):
    texts = [json.dumps((await site.get(f"/transfers/{site.sent}/receipt", connection="bank"))["receipt"])]
    for form in ("json", "csv", "html"):
        texts.append((await site.api.ask("GET", f"/api/v1{REPORT}?connection=bank&date=2023-10-01&format={form}")).body)
    assert all("/bank-in/sent" in str(text) for text in texts)
    assert [word for word in ("acme", "secret-rule", "rival") if word in str(texts)] == []


async def test_a_new_connection_does_not_inherit_the_pushes_of_its_name(site):
    site.ok(c.EventRetry((2,), drop=True))
    site.ok(RuleSet("secret-rule", "", site.machine.rules.all["secret-rule"].version))
    site.ok(c.ConnectionSet("bank", "", version=site.machine.connections.get("bank").version))
    site.ok(c.ConnectionSet("bank", CONNECTION))
    assert await files(site) == []
    assert (await site.api.refused("GET", f"/api/v1/transfers/{site.sent}/receipt?connection=bank"))[0] == 409


async def test_a_manager_gets_no_documents_of_a_connection(site):
    site.caller = MANAGER
    for route in (REPORT, f"/transfers/{site.sent}/receipt"):
        assert (await site.api.refused("GET", f"/api/v1{route}?connection=bank"))[0] == 403


async def test_the_report_on_a_connection_is_mailed(site, monkeypatch):
    async def deliver(options, job, subject, message):
        return subject, [part.get_payload(decode=True).decode() for part in message.walk() if not part.is_multipart()]

    monkeypatch.setattr(mail, "deliver", deliver)
    facts = {"rule": "daily", "event": "schedule", "detail": "2023-10-02T07:00:00Z"}
    job = SimpleNamespace(machine=site.machine, transfers=site.transfers, facts=facts)
    options = {"partner": "connection:bank", "period": "day", "zone": "", "body": "", "subject": ""}
    subject, (text, page, table) = await report.KIND.perform(options, job)
    assert subject == "Daily transfer report, 2023-10-01: bank"
    assert "Pushed: 1 file\nUndelivered: 1 file" in text
    assert "/bank-in/sent" in page and '"late","undelivered"' in table
