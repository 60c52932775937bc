"""Builds, parses and judges receipts (MDNs; RFC 4130 section 7, RFC 8098).

Parsing is tolerant and proves nothing. It only finds the message to which an MDN refers; `judge_mdn` then decides what
the MDN means. All fields of a signed MDN are taken from its signed part.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from enum import StrEnum

from raftmft.as2 import mime
from raftmft.as2.algorithms import DIGESTS, KeyPair, find_digest
from raftmft.as2.certificates import X509Certificate
from raftmft.as2.errors import As2Error, LimitExceeded, Modifier
from raftmft.as2.headers import (
    MdnRequest,
    MessageHeaders,
    address_headers,
    decode_text,
    message_key,
    new_message_id,
    parse_message_id,
    quote_as2_id,
)
from raftmft.as2.mime import Headers
from raftmft.as2.signatures import Signature, sign
from raftmft.as2.signed_parts import SignedFrame, signature_in
from raftmft.immutable import immutable
from raftmft.text.display import clipped, one_line
from raftmft.text.wording import PARTNER_REFUSED

MAX_MDN_BYTES = 256 << 10
MDN_SNIFF_BYTES = 4096
MAX_TEXT_CHARACTERS = 500
DUPLICATE = "duplicate-document"

_STORED_HEADERS = (
    "as2-version",
    "as2-from",
    "as2-to",
    "message-id",
    "mime-version",
    "date",
    "subject",
    "content-type",
    "content-transfer-encoding",
)
_POSITIVE = re.compile(r"processed *(/ *warning\b.*)?", re.IGNORECASE)
_DETAILS = re.compile(rb"^(?:error|failure|warning):(.*(?:\n[ \t].*)*)", re.IGNORECASE | re.MULTILINE)
_FURTHER_ERROR = re.compile(r"[,;/] *(error|failure) *([:=,]|$)", re.IGNORECASE)


@immutable
class RawMdn:
    """An MDN as HTTP transfers it. The names of the headers may have any case."""

    headers: dict[str, str]
    body: bytes

    def to_bytes(self) -> bytes:
        """Returns one MIME file. Headers that only concern HTTP are omitted, since they may contain credentials."""
        kept = {name: value for name, value in self.headers.items() if name.lower() in _STORED_HEADERS}
        return mime.format_head(kept) + self.body

    @classmethod
    def from_bytes(cls, data: bytes) -> RawMdn:
        """Reverses `to_bytes`."""
        head, _, body = (b"\r\n" + data).partition(b"\r\n\r\n")
        fields = (line.partition(": ") for line in head.decode("latin-1").split("\r\n") if line)
        return cls({name: value for name, _, value in fields}, body)


@immutable
class Mdn:
    """The unverified content of an MDN. `disposition` lacks the mode; an example is "processed/error: ..."."""

    original_message_id: str
    disposition: str
    mic: str | None
    text: str
    signed_part: bytes | None
    signature: bytes | None


class Outcome(StrEnum):
    """What an MDN proves."""

    CONFIRMED = "confirmed"
    UNTRUSTED = "untrusted"
    """Nothing: it is unsigned, forged, or for another message."""
    REFUSED = "refused"
    MISMATCH = "mismatch"
    """It is positive, but its MIC is wrong or missing."""
    DUPLICATE = "duplicate"
    """The partner has seen the Message-ID before, but does not say with which content."""


@immutable
class MdnVerdict:
    """An outcome, its reason (for CONFIRMED a warning, or ""), and the certificate that verified the MDN."""

    outcome: Outcome
    reason: str
    certificate: X509Certificate | None = None


def build_mdn(
    message: MessageHeaders,
    signer: KeyPair | None,
    *,
    mic: str | None = None,
    error: str | None = None,
    warning: str | None = None,
    text: str = "",
    legacy_algorithms: bool = False,
) -> RawMdn:
    """Returns the MDN for a message. It is signed if the sender has requested that and there is a `signer`."""
    request = message.mdn or MdnRequest(signed=False)
    disposition = "processed"
    if error:
        disposition += f"/error: {error}"
    elif warning:
        disposition += f"/warning: {warning}"
    recipient = f"rfc822; {quote_as2_id(message.as2_to)}"
    fields = {
        "Reporting-UA": "raftmft",
        "Original-Recipient": recipient,
        "Final-Recipient": recipient,
        "Original-Message-ID": message.message_id,
        "Disposition": f"automatic-action/MDN-sent-automatically; {_printable(disposition)}",
    }
    if mic and not error:
        # Some senders compare the MIC as text, so the algorithm is spelled as in their request.
        value, _, algorithm = mic.partition(", ")
        spelling = next((name for name in request.algorithms if find_digest(name) == find_digest(algorithm)), algorithm)
        fields["Received-Content-MIC"] = f"{value}, {spelling}"
    default_text = "The message was not accepted." if error else "The message was received and stored."
    headers, body = _report(text or default_text, fields)
    if signer and request.signed:
        requested = filter(None, map(find_digest, request.algorithms))
        digest = next((digest for digest in requested if legacy_algorithms or not digest.legacy), DIGESTS["sha256"])
        part = mime.format_head(headers) + body
        signature = sign(digest.new(part).digest(), digest, signer, datetime.now(UTC))
        frame = SignedFrame(digest)
        headers = frame.headers
        body = frame.opening + part + frame.closing(signature)
    addressing = address_headers(message.as2_to, message.as2_from, new_message_id())
    return RawMdn(addressing | {"Subject": "Message Disposition Notification"} | headers, body)


def _report(text: str, fields: Headers) -> tuple[dict[str, str], bytes]:
    boundary = mime.new_boundary()
    parts = {
        "text/plain": _printable(text).encode() + b"\r\n",
        "message/disposition-notification": mime.format_head(fields),
    }
    body = b""
    for content_type, content in parts.items():
        head = mime.format_head(
            {"Content-Type": content_type, "Content-Transfer-Encoding": "7bit" if content.isascii() else "8bit"}
        )
        body += f"--{boundary}\r\n".encode() + head + content + b"\r\n"
    headers = {"Content-Type": f'multipart/report; report-type=disposition-notification; boundary="{boundary}"'}
    return headers, body + f"--{boundary}--\r\n".encode()


def _printable(text: str) -> str:
    return re.sub(r"[^ -~]", "?", text[:MAX_TEXT_CHARACTERS])


def may_be_mdn(headers: Headers) -> bool:
    """Returns whether `is_mdn` can be true for a request with these headers."""
    return mime.media_type(headers) in ("multipart/report", "multipart/signed")


def is_mdn(headers: Headers, start: bytes) -> bool:
    """Distinguishes an MDN from a message by the first MDN_SNIFF_BYTES of the body, or all of a shorter body."""
    if mime.media_type(headers) == "multipart/signed":
        with suppress(As2Error, StopIteration):
            body = mime.body_decoder(headers, start).decode(start[:MDN_SNIFF_BYTES], last=False)
            _, part, _ = next(mime.MultipartSplitter(headers).split(body, last=False))
            headers, _ = mime.split_entity(bytes(part))
    return mime.media_type(headers) == "multipart/report"


def parse_mdn(raw: RawMdn) -> Mdn:
    """Parses an MDN without verifying it. Raises As2Error if it is malformed, or is not an MDN."""
    if len(raw.body) > MAX_MDN_BYTES:
        raise LimitExceeded(f"the MDN exceeds {MAX_MDN_BYTES} bytes")
    headers = mime.header_map(raw.headers.items())
    body = raw.body
    signed_part = signature = None
    if mime.media_type(headers) == "multipart/signed":
        parts = _parts(headers, body)
        if len(parts) != 2:
            raise As2Error(f"a signed MDN must have 2 parts, but this one has {len(parts)}")
        signed_part = parts[0]
        signature = signature_in(parts[1])
        headers, body = mime.split_entity(signed_part)
    if mime.media_type(headers) != "multipart/report":
        raise As2Error(f"an MDN was expected, but the content has the type {mime.media_type(headers)}")
    contents: dict[str, bytes] = {}
    for part_headers, content in map(mime.split_entity, _parts(headers, body)):
        part_headers.setdefault("content-type", "text/plain")
        contents.setdefault(mime.media_type(part_headers), mime.decode_body(part_headers, content))
    report = contents.get("message/disposition-notification", b"")
    fields = mime.parse_head(report, strict=False)
    if "disposition" not in fields:
        raise As2Error("the MDN has no Disposition field")
    disposition = re.sub(r"(?i)\A(automatic|manual)[^;:]*;", "", fields["disposition"])
    readable = next((content for kind, content in contents.items() if not kind.startswith("message/")), b"")
    text = " ".join(map(decode_text, [*_DETAILS.findall(report), contents.get("text/plain", readable)]))
    return Mdn(
        parse_message_id(fields, "Original-Message-ID"),
        _summary(disposition).rstrip("; "),
        _summary(fields.get("received-content-mic", "")) or None,
        _summary(text),
        signed_part,
        signature,
    )


def _parts(headers: Headers, body: bytes) -> list[bytes]:
    # Since the body is complete, each part is one piece.
    pieces = mime.MultipartSplitter(headers).split(mime.decode_body(headers, body), last=True)
    return [bytes(part) for _, part, _ in pieces]


def _summary(text: str) -> str:
    return one_line(" ".join(text.split()))


def verify_mdn(
    mdn: Mdn, certificates: Sequence[X509Certificate], *, legacy_algorithms: bool = False
) -> tuple[X509Certificate, bytes]:
    """Returns the signer's certificate and the exact bytes that were signed. Raises As2Error.

    Those bytes may differ from the transmitted part in ways that change no field: in their line ends, or, with libas2,
    by lacking the line end after the closing boundary.
    """
    if mdn.signed_part is None or mdn.signature is None:
        raise As2Error("it is not signed", Modifier.INSUFFICIENT_SECURITY)
    signature = Signature(mdn.signature)

    def check(part: bytes) -> tuple[X509Certificate, bytes]:
        values = {digest.name: digest.new(part).digest() for digest in signature.digests}
        return signature.verify(values, certificates, allow_legacy=legacy_algorithms).certificate, part

    try:
        return check(mdn.signed_part)
    except As2Error:
        for variant in (mdn.signed_part.removesuffix(b"\r\n"), re.sub(rb"\r?\n", b"\r\n", mdn.signed_part)):
            with suppress(As2Error):
                return check(variant)
        raise


def judge_mdn(
    mdn: Mdn,
    message_id: str,
    mic: str,
    certificates: Sequence[X509Certificate],
    *,
    require_signature: bool = True,
    require_mic: bool = True,
    legacy_algorithms: bool = False,
) -> MdnVerdict:
    """Decides whether the MDN confirms the message with this Message-ID and MIC.

    A signature or a MIC that is present must be correct even if it is not required. Many products return no MIC for an
    unsigned message or in an unsigned MDN, which is the purpose of `require_mic`.
    """
    statement = f"'{mdn.disposition}'" + (f" ({mdn.text})" if mdn.text else "")
    certificate = None
    if require_signature or mdn.signature is not None:
        try:
            certificate, _ = verify_mdn(mdn, certificates, legacy_algorithms=legacy_algorithms)
        except As2Error as error:
            return MdnVerdict(Outcome.UNTRUSTED, f"the MDN cannot be trusted: {error.reason}; it reports {statement}")
    if message_key(mdn.original_message_id) != message_key(message_id):
        return MdnVerdict(Outcome.UNTRUSTED, f"the MDN is for another message, {clipped(mdn.original_message_id)}")
    if not is_positive(mdn):
        return MdnVerdict(Outcome.REFUSED, f"{PARTNER_REFUSED} the message: {statement}", certificate)
    warnings = [f"the partner reports {statement}"] if "/" in mdn.disposition else []
    if mdn.mic is None:
        if "duplicate" in mdn.disposition.lower():
            return MdnVerdict(
                Outcome.DUPLICATE,
                f"the MDN has no MIC to prove that the partner has this file, but reports a duplicate: {statement}",
                certificate,
            )
        warnings.append("the MDN has no MIC, so it does not prove which content the partner received")
        if require_mic:
            return MdnVerdict(Outcome.MISMATCH, "; ".join(warnings), certificate)
    elif _mic_value(mdn.mic) != _mic_value(mic):
        return MdnVerdict(
            Outcome.MISMATCH,
            f"the MDN has the MIC '{mdn.mic}' instead of '{mic}'; check that the partner "
            f"uses the same digest and does not convert line ends; it reports {statement}",
            certificate,
        )
    return MdnVerdict(Outcome.CONFIRMED, "; ".join(warnings), certificate)


def is_positive(mdn: Mdn) -> bool:
    """Returns whether an MDN claims that the message was processed, with or without a warning."""
    return bool(_POSITIVE.fullmatch(mdn.disposition) and not _FURTHER_ERROR.search(mdn.disposition))


def _mic_value(mic: str) -> str:
    """Returns the digest alone. Equal digests imply equal algorithms, however those are spelled."""
    return mic.partition(",")[0].replace(" ", "").rstrip("=")
