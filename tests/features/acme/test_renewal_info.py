"""The requests for renewal information, with prepared responses instead of a network."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from raftmft.core import commands as c
from raftmft.core.acme.state import AcmeState
from raftmft.core.audit.formats import iso
from raftmft.core.validity import DAY_MS
from raftmft.features.acme import model, renewal_info
from raftmft.features.acme.health import headline, health_of, warnings_of
from raftmft.features.acme.poller import RenewalPoller
from raftmft.node.egress.http import Answer
from tests.support.node.document_world import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]

DIRECTORY = "https://ca.example/dir"


def chain_of(*period_ms):
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([])
    period = [datetime.fromtimestamp(one / 1000, UTC) for one in period_ms]
    builder = x509.CertificateBuilder(name, name, key.public_key(), 0x80, *period).add_extension(
        x509.AuthorityKeyIdentifier(b"\xff\xff", None, None), critical=False
    )
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


class Leader(Cluster):
    """Has a new certificate. `answer` is the CA's next response."""

    def __init__(self, folder, days=90):
        super().__init__(folder)
        period = self.now_ms, self.now_ms + days * DAY_MS
        self.ok(c.AcmeSet(json.dumps(model.changed({}, {"names": ["a.example"], "directory": DIRECTORY}))))
        self.ok(c.AcmeAssign(1, 1, "id-n1"))
        self.ok(c.AcmeSave(1, 1, order_url="order"))
        self.ok(c.AcmeIssued(1, 1, chain_of(*period), *period))
        self.epoch, self.driver = self, SimpleNamespace(cluster_time_ms=lambda: self.now_ms)
        self.poll = RenewalPoller(self, lambda _: renewal_info.read(self._send, self.acme.certificate)).poll_if_due
        self.requests = self.entries = 0

    @property
    def acme(self):
        return AcmeState.read(self.machine.settings)

    async def execute(self, command):
        self.entries += 1
        self.ok(command)

    async def _send(self, _, url, *__):
        if url == DIRECTORY:
            return Answer(200, {}, b'{"newNonce": "", "newAccount": "", "newOrder": "", "renewalInfo": "ari/"}')
        assert url == "ari/__8.AIA"
        self.requests += 1
        return self.answer

    def suggest(self, start_days, end_days, retry_after="", **more):
        window = {"start": iso(self.now_ms + start_days * DAY_MS), "end": iso(self.now_ms + end_days * DAY_MS)}
        self.answer = Answer(200, {"retry-after": retry_after}, json.dumps({"suggestedWindow": window} | more).encode())

    async def asks_after(self, minutes):
        before = self.requests
        for part, expected in ((0.99, before), (0.03, before + 1)):
            self.now_ms += int(minutes * 60_000 * part)
            await self.poll()
            assert self.requests == expected


@pytest.fixture
def w(tmp_path):
    return Leader(tmp_path)


@pytest.mark.parametrize(("header", "minutes"), [("", 360), ("7200", 120), ("1", 1), ("9999999", 1440)])
async def test_requests_follow_retry_after_and_an_unchanged_answer_costs_no_entry(w, header, minutes):
    w.suggest(30, 32, header)
    await w.poll()
    await w.asks_after(minutes)
    assert w.entries == 1 and w.acme.window.start_ms <= w.acme.renew_ms <= w.acme.window.end_ms


async def test_a_revoked_certificate_is_due_at_once_and_its_explanation_is_shown(w):
    w.suggest(58, 60)
    await w.poll()
    for _ in range(2):
        w.suggest(-2, -1, explanationURL="https://ca.example/why")
        await w.asks_after(360)
        assert health_of(w.acme, False, w.now_ms) == ("ordering", "") and w.entries == 2
    assert "see https://ca.example/why" in headline(w.acme, w.now_ms)


@pytest.mark.parametrize(
    ("status", "body", "minutes"),
    [
        (200, b"<html>", [360]),
        (404, b"", [360]),
        (503, b"", [1, 10, 100, 360]),
        (200, b'{"suggestedWindow": {"start": "2001-01-02T00:00:00Z", "end": "2001-01-01T00:00:00Z"}}', [360]),
    ],
)
async def test_a_broken_answer_keeps_the_schedule_and_is_reported_until_a_good_one(w, status, body, minutes):
    renew_ms = w.acme.renew_ms
    w.answer = Answer(status, {}, body)
    await w.poll()
    for wait in minutes:
        await w.asks_after(wait)
    assert w.acme.renew_ms == renew_ms and warnings_of(w.acme) and w.entries == 1
    w.suggest(30, 32, explanationURL="javascript:x")
    await w.asks_after(360)
    assert not warnings_of(w.acme) and not w.acme.window.explanation_url


async def test_nothing_is_asked_while_the_cluster_is_paused_or_after_the_expiry(w):
    w.ok(c.ClusterPause("backup", "snapshot", 1, 1))
    await w.poll()
    w.ok(c.ClusterResume())
    w.now_ms += 91 * DAY_MS
    await w.poll()
    assert w.requests == 0 and "overdue" in health_of(w.acme, False, w.now_ms).problem


async def test_a_hanging_order_is_reported_a_day_before_a_six_day_certificate_expires(tmp_path):
    w = Leader(tmp_path, days=6)
    w.suggest(5, 6)
    await w.poll()
    w.now_ms = w.acme.renew_ms
    w.ok(c.AcmeAssign(2, 1, "id-n1"))
    assert not health_of(w.acme, False, w.now_ms).problem
    assert "overdue" in health_of(w.acme, False, w.acme.certificate.end_ms - DAY_MS).problem


async def test_a_revoked_certificate_is_reported_while_recent_orders_delay_its_replacement(w):
    period = w.now_ms, w.now_ms + 90 * DAY_MS
    for command in (
        c.AcmeRenew(),
        c.AcmeAssign(2, 1, "id-n1"),
        c.AcmeSave(2, 1, order_url="order"),
        c.AcmeIssued(2, 1, chain_of(*period), *period),
    ):
        w.ok(command)
    w.suggest(-2, -1)
    await w.poll()
    assert "https acme renew" in health_of(w.acme, False, w.now_ms).problem
    assert "The CA wanted" in headline(w.acme, w.now_ms)
