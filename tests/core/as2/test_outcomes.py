"""The outcome of an outgoing message follows from all of its attempts."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Proof
from raftmft.core.levels import RELEASE_0_5
from raftmft.core.outcome import Code
from tests.support.core.rules_world import Ruled

pytestmark = [pytest.mark.slow, pytest.mark.contract(14)]

REFUSAL = Proof(b"refusal", b"theirs")
ANSWERS = {
    "lost": ("failed", "unknown"),
    "denied": ("failed", "not_made"),
    "refusal": ("failed", "refused", "no", "no", REFUSAL),
    "known": ("failed", "refused", "no", "it has been already processed", REFUSAL),
    "duplicate": ("sent", "unknown", "again", "again", Proof(b"duplicate", b"theirs")),
    "receipt": ("confirmed", "made", "", "", Proof(b"receipt", b"theirs")),
}


def upload(r):
    r.ok(c.ConnectionSet("acme", '{"url": "https://example.com"}'))
    r.rule(actions=[{"line": "push connection=acme"}, {"line": "delete"}], attempts=1)
    r.put(r.ann, "f/a", 5)


def sending(r):
    event = r.machine.events.get(1)
    return c.As2Sending(1, event.turn, event.member, 0, "acme", "US", "ACME", "1@us", "mic", "a", "", Proof())


def message(r):
    (one,) = r.machine.as2.messages.of_event(1)
    return one


def attempt(r, *answers):
    """Each word is an attempt with its answer, or with "+" a further answer. "died" has none."""
    for word in answers:
        if not word.startswith("+"):
            r.ok(sending(r))
        if word != "died":
            r.ok(c.As2Outcome(message(r).id, message(r).repeats, *ANSWERS[word.lstrip("+")]))
    return message(r).state, message(r).outcome


@pytest.mark.parametrize(
    ("answers", "state", "outcome"),
    [
        ("died", "sending", "unknown"),
        ("denied denied", "failed", "not_made"),
        ("denied refusal", "failed", "refused"),
        ("lost denied", "failed", "unknown"),
        ("lost denied refusal", "failed", "unknown"),
        ("died refusal", "failed", "unknown"),
        ("known", "failed", "unknown"),
        ("lost +refusal", "failed", "refused"),
        ("lost refusal receipt", "confirmed", "made"),
        ("refusal +lost +duplicate", "failed", "refused"),
        ("refusal +receipt +refusal", "confirmed", "made"),
        ("lost duplicate +lost", "sent", "unknown"),
        ("lost duplicate +refusal", "failed", "unknown"),
        ("lost refusal duplicate", "failed", "unknown"),
        ("denied duplicate", "failed", "unknown"),
        ("duplicate", "failed", "unknown"),
    ],
)
def test_the_outcome_of_a_series_of_attempts(r, answers, state, outcome):
    upload(r)
    assert attempt(r, *answers.split()) == (state, outcome)
    assert ("the outcome is unknown" in message(r).explanation) == (outcome == "unknown")


def test_a_refused_id_is_never_sent_again(r):
    upload(r)
    attempt(r, "refusal")
    assert r.refused(sending(r)) == Code.STALE_COMMAND


def test_a_late_report_does_not_decide_a_later_attempt(r):
    upload(r)
    attempt(r, "denied", "died")
    r.ok(c.As2Outcome(message(r).id, 0, *ANSWERS["denied"]))
    assert message(r).outcome == "unknown"


def test_a_duplicate_is_not_trusted_if_the_file_is_the_only_copy(r):
    r.ok(c.ConfigSet("as2.keep_content_s", "0"))
    upload(r)
    assert attempt(r, "lost", "duplicate") == ("failed", "unknown")


def test_neither_a_duplicate_nor_an_unverified_receipt_displaces_evidence(r):
    upload(r)
    attempt(r, "lost", "refusal", "duplicate")
    for data in (b"first", b"second"):
        r.ok(c.As2Outcome(message(r).id, 0, "", "unknown", "", "forged", Proof(data), 1))
    store = r.machine.as2.messages
    assert store.receipts(message(r)) == {0: b"duplicate", 1: b"first"}
    assert (store.proofs.get(message(r).mdn), message(r).reason) == (REFUSAL, "again")


@pytest.mark.parametrize(("has_arrived", "outcome", "step"), [(True, "made", 1), (False, "refused", 0)])
def test_an_administrator_settles_only_an_unknown_outcome(r, has_arrived, outcome, step):
    upload(r)
    attempt(r, "died")
    settle = c.As2Settle(message(r).id, has_arrived, "root")
    assert r.refused(settle) == Code.CONFLICT
    r.ok(c.As2Await(1, 0, message(r).id, 1000, "push"))
    r.now_ms += 1000
    r.ok(c.EventsTimeOut())
    assert r.machine.events.get(1).error.count("the outcome is unknown") == 1
    r.ok(settle)
    assert (message(r).outcome, r.machine.events.get(1).step) == (outcome, step)
    assert r.refused(settle) == Code.CONFLICT


def test_a_record_does_not_expire_before_its_event_ends(r):
    upload(r)
    attempt(r, "duplicate")
    first = message(r)
    store = r.machine.as2.messages
    r.ok(c.ConfigSet("as2.keep_messages_s", "604800"))
    r.ok(c.EventStep(1, 0, "failed"))
    for _ in range(7 * 24 * 6 + 2):  # the retention clock advances by at most ten minutes
        r.now_ms += 600_000
        r.ok(c.As2Expire())
    assert store.receipts(message(r))
    r.ok(c.EventRetry((1,), drop=True))
    r.ok(c.As2Expire())
    assert not store.exist() and not store.receipts(first)


class AtLevel14(Ruled):
    def rise(self):
        super().rise(RELEASE_0_5)


@pytest.mark.parametrize(("attempts", "outcome"), [(1, "refused"), (2, "unknown")])
def test_a_refusal_at_level_14_still_counts(tmp_path, attempts, outcome):
    r = AtLevel14(tmp_path / "state")
    upload(r)
    for _ in range(attempts):
        number = r.ok(sending(r))["message"]
        r.ok(c.As2Verdict(number, "mic", "failed", "the partner refused the message: 'processed/error'", REFUSAL))
    Ruled.rise(r)
    assert message(r).outcome == outcome
    assert attempt(r, "duplicate" if outcome == "unknown" else "+duplicate") == ("failed", outcome)
