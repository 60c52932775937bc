"""Streams the evidence of a message as a ZIP archive, with a README that checks it with `openssl`.

Signatures are exported apart from the exact bytes that they cover, because the S/MIME reader of `openssl` does not
preserve every line end. No text from a partner becomes a file name or part of a command.
"""

from __future__ import annotations

import io
import time
import zipfile
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, suppress

from raftmft.as2.certificates import load_certificate
from raftmft.as2.errors import As2Error
from raftmft.as2.mdn import RawMdn, parse_mdn, verify_mdn
from raftmft.as2.mime import Base64Encoder, CanonicalLines
from raftmft.core.as2.messages import IN, As2Message
from raftmft.core.audit.formats import iso
from raftmft.core.command import Proof
from raftmft.text.certificate_lists import pem_of
from raftmft.text.display import one_line

_SIGNATURE = """Check the signature of the {what}. The options accept only {stem}.pem, even after its expiry,
so compare its fingerprint with the one that you have from its owner:

    openssl cms -verify -binary -inform DER -in {stem}.p7s -content {stem}.mime \\
        -nointern -certfile {stem}.pem -noverify -out /dev/null
    openssl x509 -in {stem}.pem -noout -subject -dates -fingerprint -sha256"""
_NO_CONTENT = """The content is {why}.
To check the message, save your own copy of the file as message.body. This works unless a
partner has compressed or encoded the file before signing it, which message.head shows:

    {convert} message.body | cat message.head - > message.mime"""
_MIC = """Check that the message has this digest (MIC):

    openssl dgst -{algorithm} -binary message.mime | openssl base64 -A | grep -F '{digest}'"""
_RECEIPT = """Check that the receipt has the same digest, and read its result. If the sender of the receipt
has encoded its parts, open mdn.eml in a mail program instead:

    tr -d ' \\t\\r\\n' < mdn.mime | grep -aoF '{digest}'
    grep -aiE '^(Original-Message-ID|Disposition):' mdn.mime"""


class _Output(io.RawIOBase):
    """Collects what `zipfile` writes. It cannot seek, so `zipfile` never goes back."""

    def __init__(self) -> None:
        self._pieces: list[bytes] = []

    def write(self, data: bytes) -> int:  # type: ignore[override]
        self._pieces.append(data)
        return len(data)

    def take(self) -> bytes:
        pieces = self._pieces
        self._pieces = []
        return b"".join(pieces)


async def evidence_zip(
    message: As2Message,
    signed: Proof | None,
    mdn: Proof | None,
    body: AsyncGenerator[bytes] | None,
    why_missing: str,
) -> AsyncIterator[bytes]:
    """Yields the archive. `why_missing` completes "The content is" if there is no `body`."""
    signed = signed or Proof()
    output = _Output()
    convert = CanonicalLines().convert if signed.is_canonical else bytes
    head = convert(signed.data)
    files = _mdn_files(mdn) if mdn else {}
    if signed.signature:
        files |= {"message.p7s": signed.signature, "message.pem": pem_of(signed.certificate).encode()}
    if body is None:
        files["message.head"] = head
    files["README.txt"] = ("\n\n".join(_readme(message, signed, set(files), why_missing)) + "\n").encode()
    with zipfile.ZipFile(output, "w") as archive:
        for name, data in files.items():
            archive.writestr(name, data)
        if body is not None:
            with archive.open(zipfile.ZipInfo("message.mime", time.localtime()[:6]), "w", force_zip64=True) as entry:
                entry.write(head)
                encoder = Base64Encoder()
                async with aclosing(body):
                    async for piece in body:
                        entry.write(encoder.encode(piece) if signed.is_base64 else convert(piece))
                        yield output.take()
                entry.write(encoder.encode(b"", last=True))
    yield output.take()


def _mdn_files(mdn: Proof) -> dict[str, bytes]:
    files = {"mdn.eml": mdn.data}
    with suppress(As2Error):  # an invalid MDN is exported only as it was received
        parsed = parse_mdn(RawMdn.from_bytes(mdn.data))
        if parsed.signature and mdn.certificate:
            _, part = verify_mdn(parsed, [load_certificate(mdn.certificate)], legacy_algorithms=True)
            files |= {"mdn.mime": part, "mdn.p7s": parsed.signature, "mdn.pem": pem_of(mdn.certificate).encode()}
    return files


def _conversion(signed: Proof) -> str:
    """Returns the command that turns a copy of the file into the body that was signed."""
    if signed.is_base64:
        return r"""perl -MMIME::Base64 -e 'print encode_base64($_, "\r\n") while read STDIN, $_, 57' <"""
    return r"perl -pe 's/\r\n?|\n/\r\n/'" if signed.is_canonical else "cat"


def _readme(message: As2Message, signed: Proof, files: set[str], why_missing: str) -> Iterator[str]:
    ids = (message.their_id, message.our_id) if message.direction == IN else (message.our_id, message.their_id)
    facts = {
        "AS2-From": ids[0],
        "AS2-To": ids[1],
        "Message-ID": f"<{message.message_id}>",
        "File": message.name,
        "Time": iso(message.time_ms),
        "State": message.state + (message.detail and f": {message.detail}"),
    }
    digest, _, algorithm = message.mic.partition(",")
    yield f"Evidence of AS2 message {message.id}"
    yield "\n".join(f"{label}: {one_line(value)}" for label, value in facts.items())
    yield "The lines above are from the cluster's record. Only what the commands below check is signed."
    if "message.head" in files:
        yield _NO_CONTENT.format(why=why_missing, convert=_conversion(signed))
    yield _SIGNATURE.format(what="message", stem="message") if signed.signature else "The message was not signed."
    if signed.signature or message.direction != IN:  # the header of an unsigned incoming message is not kept
        yield _MIC.format(algorithm="".join(filter(str.isalnum, algorithm.lower())), digest=digest)
    if "mdn.p7s" in files:
        yield _SIGNATURE.format(what="receipt (MDN)", stem="mdn")
        yield _RECEIPT.format(digest=digest.rstrip("="))
    else:
        yield "The receipt (MDN) in mdn.eml has no valid signature." if "mdn.eml" in files else "There is no receipt."
