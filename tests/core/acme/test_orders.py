"""When an order may begin: renewal, backoff, the CA's rate limits, and the pause of a restored cluster."""

from __future__ import annotations

import json

import pytest

from raftmft.core import commands as c
from raftmft.core.acme.state import HOUR_MS, REFUSED, UNUSABLE, WEEK_MS, AcmeState
from raftmft.core.levels import RELEASE_0_4, RELEASE_0_5
from tests.support.node.api_world import MEMBERS, World

pytestmark = pytest.mark.slow

DAY_MS = 24 * HOUR_MS
PRIVATE = "https://ca.example/dir"
PUBLIC = "https://public.example/dir"


class Orders(World):
    """Only the state machine runs, so no directory is ever contacted."""

    def __init__(self, folder):
        super().__init__(folder)
        for member in MEMBERS:
            self.ok(c.MemberBoot(member.id, b"nonce", "1", RELEASE_0_5))
        self.ok(c.FeatureRaise(RELEASE_0_4))
        self.enable()

    @property
    def acme(self):
        return AcmeState.read(self.machine.settings)

    @property
    def wait_ms(self):
        return max(0, self.acme.next_order_ms(self.now_ms) - self.now_ms)

    def enable(self, *names, directory=PRIVATE, **more):
        self.ok(
            c.AcmeSet(json.dumps({"names": names or ["a.example"], "directory": directory, "key_type": "rsa", **more}))
        )

    def begins(self):
        return self.apply(c.AcmeAssign(self.acme.last_job + 1, 1, "id-n1")).ok

    def begin(self):
        assert self.begins()
        if self.acme.order is None:
            self.ok(c.AcmeSave(self.acme.last_job, 1, order_url="https://ca.example/order", sealed_key=b"key"))
        return self.acme.last_job, 1

    def issue(self, days=90, age_days=0):
        begin_ms = self.now_ms - age_days * DAY_MS
        self.ok(c.AcmeIssued(*self.begin(), "chain", begin_ms, begin_ms + int(days * DAY_MS)))

    def suggest(self, start_days, end_days):
        """Reports the CA's window for a certificate that was issued just now."""
        self.ok(
            c.AcmeRenewalInfo(
                self.acme.certificate.digest,
                self.now_ms,
                self.now_ms + start_days * DAY_MS,
                self.now_ms + end_days * DAY_MS,
            )
        )

    def fail(self, kind="", retry_after_ms=0):
        self.ok(c.AcmeFailed(*self.begin(), "error", "advice", kind, retry_after_ms))


@pytest.fixture
def w(tmp_path):
    return Orders(tmp_path)


@pytest.fixture
def upgraded(w):
    w.ok(c.FeatureRaise(RELEASE_0_5))
    return w


def test_a_certificate_is_renewed_after_two_thirds_of_its_lifetime_or_for_other_names(w):
    w.issue()
    w.enable()
    assert w.wait_ms == 60 * DAY_MS and not w.begins()
    w.enable("b.example")
    assert w.wait_ms == 0 and w.acme.certificate.names == ["a.example"]
    w.issue(age_days=80)
    assert w.wait_ms == 5 * DAY_MS


def test_only_one_job_runs_and_only_its_current_attempt_reports(w):
    job, _ = w.begin()
    assert not w.begins() and not w.apply(c.AcmeAssign(job, 1, "id-n2")).ok
    w.ok(c.AcmeAssign(job, 2, "id-n2"))
    assert w.acme.order and not w.apply(c.AcmeIssued(job, 1, "chain", 1, 2)).ok
    w.enable("b.example")
    assert not w.apply(c.AcmeIssued(job, 2, "chain", 1, 2)).ok and w.acme.order is None


def test_retries_slow_down_and_a_command_skips_one_wait_without_resetting_them(w):
    minutes = []
    for _ in range(7):
        w.fail()
        minutes.append(w.wait_ms // 60_000)
        assert not w.begins()
        w.enable()
    assert minutes == [15, 30, 60, 120, 240, 360, 360]


def test_five_failed_validations_stop_all_orders_for_the_rest_of_the_hour(w):
    for _ in range(5):
        w.ok(c.AcmeRenew())
        w.fail(REFUSED)
        w.now_ms += 60_000
    assert "5 validations have failed" in w.apply(c.AcmeRenew()).rejection.text
    w.ok(c.AcmeSet(""))
    w.enable("a.example", "b.example")
    assert w.wait_ms == 55 * 60_000 and not w.begins()
    w.enable(directory="https://other.example/dir")
    assert w.begins()


def test_a_retry_after_delay_cannot_be_skipped_unless_the_clock_was_wrong(w):
    w.fail(retry_after_ms=2 * DAY_MS)
    w.enable()
    assert w.wait_ms == 2 * DAY_MS and not w.apply(c.AcmeRenew()).ok
    w.now_ms -= 365 * DAY_MS
    assert w.begins()


@pytest.mark.parametrize(("directory", "wait_ms"), [(PUBLIC, WEEK_MS), (PRIVATE, 0)])
def test_lets_encrypt_is_asked_for_at_most_five_certificates_a_week(w, monkeypatch, directory, wait_ms):
    monkeypatch.setattr("raftmft.core.acme.state.LETS_ENCRYPT", PUBLIC)
    w.enable(directory=directory)
    for _ in range(3):  # Automatic retries download the same certificate.
        w.now_ms += w.wait_ms
        w.fail(UNUSABLE)
    first_ms = w.acme.history[0].time_ms
    for _ in range(4):
        w.ok(c.AcmeRenew())
        w.issue()
    w.ok(c.AcmeSet(""))
    w.enable(directory=directory)
    assert w.acme.next_order_ms(w.now_ms) == (wait_ms and first_ms + wait_ms)


def test_a_restored_cluster_abandons_its_order_and_begins_none_until_it_is_resumed(w):
    w.begin()
    w.ok(c.ClusterPause("backup", "snapshot", 1, 1))
    assert (w.acme.job, w.acme.order) == (None, None) and not w.begins()
    assert "raftmft resume" in w.apply(c.AcmeRenew()).rejection.text
    w.ok(c.ClusterResume())
    assert w.begins()


@pytest.mark.parametrize(
    ("hours", "renewal_hours", "minutes"),
    [(2160, 1440, [1, 10, 100, 1440, 1440]), (160, 80, [1, 10, 100, 300, 300]), (24, 12, [1, 10, 60, 60, 60])],
)
def test_renewal_and_retries_scale_with_the_lifetime(upgraded, hours, renewal_hours, minutes):
    w = upgraded
    w.issue(hours / 24)
    assert 0.98 < w.wait_ms / HOUR_MS / renewal_hours < 1
    w.now_ms += renewal_hours * HOUR_MS
    for expected in minutes:
        w.fail()
        assert expected <= w.wait_ms / 60_000 <= expected * 1.1
        w.enable()


@pytest.mark.parametrize(("window", "days"), [((10, 12), (10.01, 11.99)), ((-2, -1), (0, 0)), ((85, 89), (63, 63))])
def test_renewal_follows_the_window_but_precedes_the_warnings(upgraded, window, days):
    upgraded.issue()
    upgraded.suggest(*window)
    assert days[0] <= upgraded.wait_ms / DAY_MS <= days[1]
    assert not upgraded.apply(c.AcmeRenewalInfo("another certificate", 0, 1, 2)).ok


def test_early_renewals_are_exempt_from_the_weekly_limit_but_cause_no_loop(upgraded, monkeypatch):
    monkeypatch.setattr("raftmft.core.acme.state.LETS_ENCRYPT", PRIVATE)
    w = upgraded
    minutes = []
    for _ in range(6):
        w.issue()
        w.suggest(-2, -1)
        minutes.append(w.wait_ms // 60_000)
        w.now_ms += w.wait_ms
    assert minutes == [0, 1, 10, 100, 1440, 1440]


def test_another_profile_needs_another_certificate(upgraded):
    for more in ({}, {"profile": "short"}, {}):
        upgraded.enable(**more)
        upgraded.issue()
        assert not upgraded.begins()


def test_a_stuck_order_is_replaced_long_before_a_short_certificate_expires(upgraded):
    w = upgraded
    orders = set()
    w.issue(160 / 24)
    w.suggest(5, 6)
    while w.now_ms < w.acme.certificate.end_ms - DAY_MS:
        w.now_ms += w.wait_ms
        w.fail()
        orders.add(w.acme.order)
    assert len(orders) == 2


@pytest.mark.parametrize(("kind", "hours"), [("", 1), (REFUSED, 24)])
def test_a_missing_or_requested_certificate_is_retried_hourly_unless_its_validation_fails(upgraded, kind, hours):
    w = upgraded
    for cause in (w.enable, lambda: w.enable("b.example"), lambda: w.ok(c.AcmeRenew())):
        cause()
        for _ in range(5):
            w.now_ms += w.wait_ms
            w.fail(kind)
        assert hours <= w.wait_ms / HOUR_MS <= hours * 1.1
        w.now_ms += w.wait_ms
        w.issue()
