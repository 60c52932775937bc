"""An MDN confirms a message only if its signature, Message-ID, disposition and MIC all agree."""

from __future__ import annotations

from dataclasses import replace

import pytest

from raftmft.as2.errors import As2Error, Modifier
from raftmft.as2.headers import MdnRequest
from raftmft.as2.mdn import MdnVerdict, Outcome, RawMdn, build_mdn, is_mdn, judge_mdn, parse_mdn, verify_mdn
from raftmft.as2.mime import split_entity
from tests.support.as2.cms import key_pair
from tests.support.as2.messages import ADDRESS, mic_of, multipart, part, signature_part, signed

pytestmark = pytest.mark.slow

MIC = mic_of(b"order")


def report(disposition: str = "processed", mic: str = MIC, message_id: str = "1@example.com") -> bytes:
    fields = (
        f"\r\noriginal-message-id: {message_id}\r\nReceived-content-MIC: {mic}\r\n"
        f"Disposition: automatic-action/MDN-sent-automatically;\r\n {disposition}"
    )
    return multipart("report", b"\r\nSome\r\ntext", part(fields.encode(), "7bit", "message/disposition-notification"))


def judge(entity: bytes, **options: bool) -> MdnVerdict:
    mdn = parse_mdn(RawMdn(*split_entity(entity)))
    return judge_mdn(mdn, ADDRESS.message_id, MIC, [key_pair("receiver").certificate], **options)


@pytest.mark.parametrize(
    ("disposition", "mic", "outcome"),
    [
        ("Processed", MIC.replace(", sha256", ",SHA-256"), Outcome.CONFIRMED),
        ("processed/warning: duplicate-document", MIC, Outcome.CONFIRMED),
        ("processed/Warning: duplicate-document", "", Outcome.DUPLICATE),
        ("processed/warning: duplicate-document", mic_of(b"other"), Outcome.MISMATCH),
        ("processed", "", Outcome.MISMATCH),
        ("processed/error: duplicate-document", MIC, Outcome.REFUSED),
        ("processed/warning, error: rejected", MIC, Outcome.REFUSED),
        ("failed/failure=not; processed", MIC, Outcome.REFUSED),
        ("deleted", MIC, Outcome.REFUSED),
    ],
)
def test_the_outcome_depends_on_the_disposition_and_the_mic(disposition, mic, outcome) -> None:
    verdict = judge(signed(report(disposition, mic), "receiver"))
    assert (verdict.outcome, verdict.certificate) == (outcome, key_pair("receiver").certificate)


def test_unsigned_forged_and_replayed_mdns_prove_nothing() -> None:
    for entity in (
        report(),
        report("failed"),
        signed(report(), "sender"),
        signed(report(), "receiver", "sha1"),
        signed(report(message_id="2@example.com"), "receiver"),
        signed(report("failed"), "receiver").replace(b" failed", b" processed"),
    ):
        assert judge(entity).outcome is Outcome.UNTRUSTED
    assert "'failed' (Some text)" in judge(report("failed")).reason


def test_an_optional_mic_or_signature_is_verified_if_it_is_present() -> None:
    optional = {"require_signature": False, "require_mic": False}
    verdict = judge(report(mic=""), **optional)
    assert verdict.outcome is Outcome.CONFIRMED and "no MIC" in verdict.reason
    assert judge(report(mic=mic_of(b"other")), **optional).outcome is Outcome.MISMATCH
    assert judge(signed(report(), "sender"), **optional).outcome is Outcome.UNTRUSTED


def test_verification_returns_the_bytes_that_were_signed() -> None:
    for sent in (report() + b"\r\n", report().replace(b"\r\n", b"\n")):
        mdn = parse_mdn(RawMdn(*split_entity(multipart("signed", sent, signature_part(report())))))
        assert verify_mdn(mdn, [key_pair("sender").certificate])[1] == report()


@pytest.mark.parametrize("sign", [False, True])
def test_our_mdn_follows_the_request(sign) -> None:
    raw = build_mdn(replace(ADDRESS, mdn=MdnRequest(sign, ("md5", "SHA-256"))), key_pair("receiver"), mic=MIC)
    mdn = parse_mdn(raw)
    assert (raw.headers["AS2-To"], bool(mdn.signature), mdn.mic[-7:]) == ("SENDER", sign, "SHA-256")
    assert is_mdn(*split_entity(raw.to_bytes()))
    assert judge(raw.to_bytes(), require_signature=sign).outcome is Outcome.CONFIRMED


def test_our_negative_mdn_has_no_mic_and_only_printable_text() -> None:
    mdn = parse_mdn(build_mdn(ADDRESS, None, mic=MIC, error=Modifier.DECRYPTION_FAILED, text="a\r\nb"))
    assert (mdn.disposition, mdn.mic, mdn.text) == ("processed/error: decryption-failed", None, "a??b")


@pytest.mark.parametrize("content_type", ["text/plain", "text/html"])
def test_all_of_the_partners_text_is_kept_as_one_safe_line(content_type) -> None:
    fields = b"Original-Message-ID: 1@a\r\nDisposition: processed/error\r\nError: one\r\n two\r\nError: three\r\n"
    text = part(b"word\r\n" * 1000 + b"\x1b[2J", "7bit", content_type)
    entity = multipart("report", text, part(fields, "7bit", "message/disposition-notification"))
    assert parse_mdn(RawMdn(*split_entity(entity))).text == "one two three " + "word " * 1000 + "\\u001b[2J"


def test_a_stored_mdn_has_no_credentials() -> None:
    raw = build_mdn(ADDRESS, None)
    assert RawMdn.from_bytes(RawMdn(raw.headers | {"Authorization": "secret"}, raw.body).to_bytes()) == raw


def test_a_file_that_contains_an_mdn_is_not_an_mdn() -> None:
    for entity in (part(report()), signed(part(report()))):
        assert not is_mdn(*split_entity(entity))
        with pytest.raises(As2Error, match="an MDN was expected"):
            judge(entity)
