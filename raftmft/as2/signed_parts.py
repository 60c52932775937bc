"""What messages and MDNs share: the framing of multipart/signed (RFC 1847), and the digests of a signed part.

The MIC (message integrity check) is the digest that an MDN reports. It is passed around as text, "BASE64, sha256".
"""

from __future__ import annotations

import base64
from collections.abc import Iterable, Sequence

from raftmft.as2.algorithms import DIGESTS, Buffer, Digest, Hash
from raftmft.as2.certificates import X509Certificate
from raftmft.as2.errors import As2Error, Modifier
from raftmft.as2.mime import CanonicalLines, base64_lines, decode_body, format_head, new_boundary, split_entity
from raftmft.as2.signatures import Signature, Signer

RETAINED_BYTES = 256 << 10
DEFAULT_MIC_DIGEST = DIGESTS["sha1"]
"""RFC 4130 prescribes this digest for an unsigned message that requests no other."""


def format_mic(value: bytes, digest: Digest) -> str:
    """Returns a digest as the text of a MIC."""
    return f"{base64.b64encode(value).decode()}, {digest.name}"


def signature_in(part: bytes) -> bytes:
    """Returns the signature in the second part of a multipart/signed body, whatever type that part declares."""
    headers, body = split_entity(part)
    return decode_body(headers | {"content-type": "application/pkcs7-signature"}, body)


class SignedFrame:
    """The headers of a multipart/signed entity, and the bytes before and after its signed part."""

    def __init__(self, digest: Digest) -> None:
        boundary = new_boundary()
        self._delimiter = f"--{boundary}".encode()
        self.headers = {
            "Content-Type": 'multipart/signed; protocol="application/pkcs7-signature"; '
            f'micalg={digest.micalg}; boundary="{boundary}"'
        }
        self.opening = self._delimiter + b"\r\n"

    def closing(self, signature: bytes) -> bytes:
        """Returns everything that follows the signed part."""
        head = format_head(
            {
                "Content-Type": "application/pkcs7-signature; name=smime.p7s",
                "Content-Transfer-Encoding": "base64",
                "Content-Disposition": "attachment; filename=smime.p7s",
            }
        )
        return b"\r\n" + self.opening + head + base64_lines(signature) + self._delimiter + b"--\r\n"


class PartVerifier:
    """Hashes a signed part as it arrives, and then verifies its signature.

    The signature names its digest, but comes last, and the digest that is announced before the part may be wrong. A
    small part is therefore retained and hashed at the end. A large one is hashed with the `expected` digests.

    Some senders sign text with CRLF line ends, and transmit it unchanged. While the part may be text, a second set of
    hashes covers that canonical form, from the first difference onward. A NUL byte ends this, unless the part is
    declared as text: OpenAS2 with the encoding 8bit treats even binary files in this way.

    The MIC uses `mic_digest`, or else the signature's digest.
    """

    def __init__(self, expected: Iterable[Digest], mic_digest: Digest | None = None) -> None:
        self.may_be_text = True
        self.is_declared_text = False
        self._expected = expected
        self._mic_digest = mic_digest
        self._retained: bytearray | None = bytearray()
        self._lines = CanonicalLines()
        self._exact: dict[str, Hash] = {}
        self._canonical: dict[str, Hash] = {}

    def update(self, data: Buffer) -> None:
        """Adds the next piece of the part."""
        if self._retained is not None and len(self._retained) + len(data) <= RETAINED_BYTES:
            self._retained += data
        else:
            self._start(self._expected)
            self._hash(data)

    def verify(
        self, signature: Signature, certificates: Sequence[X509Certificate], allow_legacy: bool
    ) -> tuple[Signer, str, bool]:
        """Returns the signer, the MIC, and whether the canonical form was signed. Raises As2Error."""

        def check(hashes: dict[str, Hash]) -> tuple[Signer, str, bool]:
            values = {name: state.digest() for name, state in hashes.items()}
            signer = signature.verify(values, certificates, allow_legacy=allow_legacy)
            digest = self._mic_digest or signer.digest
            return signer, format_mic(values[digest.name], digest), hashes is self._canonical

        self._start(signature.digests)
        try:
            return check(self._exact)
        except As2Error as error:
            if not (self.may_be_text and self._canonical and error.modifier is Modifier.INTEGRITY_CHECK_FAILED):
                raise
        return check(self._canonical)

    def _start(self, digests: Iterable[Digest]) -> None:
        if self._retained is not None:
            self._exact = {digest.name: digest.new() for digest in (*digests, self._mic_digest) if digest}
            self._hash(memoryview(self._retained))
            self._retained = None

    def _hash(self, data: Buffer) -> None:
        if self.may_be_text:
            converted = self._lines.convert(data)
            self.may_be_text = self.is_declared_text or b"\0" not in converted
            if not self._canonical and converted != bytes(data):
                self._canonical = {name: state.copy() for name, state in self._exact.items()}
            for state in self._canonical.values():
                state.update(converted)
        for state in self._exact.values():
            state.update(data)
