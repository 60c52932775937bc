"""Writes an AS2 message in two passes over the file, in constant memory.

The first pass gives the MIC, which is recorded before anything is sent, and the exact Content-Length, because some
products reject chunked requests. The second pass produces the body.

The order is: sign, compress, encrypt. The signed part is thus always a header block and the file, in binary or base64,
so its MIC is the same in every attempt, whichever version of zlib a member has.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Protocol

from raftmft.as2 import compression
from raftmft.as2.algorithms import CIPHERS, DIGESTS, Buffer, KeyPair
from raftmft.as2.certificates import X509Certificate
from raftmft.as2.envelopes import Encryptor
from raftmft.as2.errors import As2Error
from raftmft.as2.headers import MessageHeaders, address_headers, check_content_type, content_disposition
from raftmft.as2.mime import BASE64_LINE_BYTES, Base64Encoder, base64_lines, format_head
from raftmft.as2.signatures import sign
from raftmft.as2.signed_parts import DEFAULT_MIC_DIGEST, SignedFrame, format_mic
from raftmft.immutable import immutable


@immutable
class Protection:
    """How a message is sent. `base64` encodes the file, and also an encrypted or compressed HTTP body."""

    signer: KeyPair | None
    digest: str
    recipient: X509Certificate | None
    cipher: str | None
    compress: bool = False
    oaep: bool = False
    base64: bool = False


@immutable
class PreparedMessage:
    """The result of the first pass. The MIC and the signature cover `head`, followed by the encoded file."""

    headers: dict[str, str]
    mic: str
    head: bytes
    signature: bytes | None


class MessageWriter:
    """Pass the file to `measure` and call `prepare`. Then pass the same pieces to `feed`, and call `finish`."""

    def __init__(self, message: MessageHeaders, name: str, content_type: str, protection: Protection) -> None:
        check_content_type(content_type)
        if protection.cipher and protection.recipient is None:
            raise As2Error("the partner has no certificate to encrypt to; add one")
        self._message = message
        self._protection = protection
        self._layers: list[_Layer] = []
        self._file_bytes = self._deflated_bytes = self._unsent_bytes = 0
        self._file_encoder = Base64Encoder()
        self._headers = {
            "Content-Type": content_type,
            "Content-Transfer-Encoding": "base64" if protection.base64 else "binary",
            "Content-Disposition": content_disposition(name),
        }
        in_cms = protection.compress or protection.cipher
        self._head = format_head(self._headers) if protection.signer or in_cms else b""
        names_digest = protection.signer or (message.mdn and message.mdn.signed)
        self._digest = DIGESTS[protection.digest] if names_digest else DEFAULT_MIC_DIGEST
        self._hash = self._digest.new(self._head)
        self._frame = SignedFrame(self._digest)
        self._opening = self._head
        self._closing = b""
        if protection.signer:
            self._headers = self._frame.headers
            self._opening = (format_head(self._headers) if in_cms else b"") + self._frame.opening + self._head
        self._deflater = compression.Deflater() if protection.compress else None
        self._measure_deflated(self._opening)

    def measure(self, data: Buffer) -> None:
        """Takes the next piece of the file in the first pass."""
        self._measure_file(data, last=False)

    def prepare(self) -> PreparedMessage:
        """Ends the first pass."""
        self._measure_file(b"", last=True)
        signature = None
        if self._protection.signer:
            signature = sign(self._hash.digest(), self._digest, self._protection.signer, datetime.now(UTC))
            self._closing = self._frame.closing(signature)
        self._measure_deflated(self._closing)
        size = self._unsent_bytes = self._add_layers()
        headers = self._request_headers() | self._headers | {"Content-Length": str(size)}
        return PreparedMessage(headers, format_mic(self._hash.digest(), self._digest), self._head, signature)

    def feed(self, data: Buffer) -> Iterator[Buffer]:
        """Takes the next piece of the file in the second pass, and yields pieces of the HTTP body."""
        return self._write_file(data, last=False)

    def finish(self) -> Iterator[Buffer]:
        """Yields the rest of the HTTP body. Raises As2Error instead if the two passes differ in size."""
        yield from self._write_file(b"", last=True)
        yield from self._encode(self._closing, last=True)

    def _measure_file(self, data: Buffer, last: bool) -> None:
        if self._protection.base64:
            data = self._file_encoder.encode(data, last)
        self._file_bytes += len(data)
        self._hash.update(data)
        self._measure_deflated(data)

    def _write_file(self, data: Buffer, last: bool) -> Iterator[Buffer]:
        if self._protection.base64:
            data = self._file_encoder.encode(data, last)
        self._file_bytes -= len(data)
        return self._encode(data, last=False)

    def _measure_deflated(self, data: Buffer) -> None:
        if self._deflater:
            self._deflated_bytes += len(self._deflater.compress(data))

    def _add_layers(self) -> int:
        """Creates the layers around the signed message, and returns the size of the outermost."""
        protection = self._protection
        size = len(self._opening) + self._file_bytes + len(self._closing)
        if self._deflater:
            self._deflated_bytes += len(self._deflater.flush())
            self._headers = _cms_headers("compressed-data", "smime.p7z")
            head = format_head(self._headers) if protection.cipher else b""
            prefix = head + compression.header(self._deflated_bytes)
            self._layers.append(_Compression(prefix))
            size = len(prefix) + self._deflated_bytes
        if protection.cipher and protection.recipient:
            encryptor = Encryptor(protection.recipient, CIPHERS[protection.cipher], size, oaep=protection.oaep)
            self._headers = _cms_headers(encryptor.smime_type, "smime.p7m")
            self._layers.append(encryptor)
            size = encryptor.size
        if protection.base64 and self._layers:
            self._headers["Content-Transfer-Encoding"] = "base64"
            self._layers.append(Base64Encoder())
            lines, rest = divmod(size, BASE64_LINE_BYTES)
            size = lines * len(base64_lines(bytes(BASE64_LINE_BYTES))) + len(base64_lines(bytes(rest)))
        return size

    def _request_headers(self) -> dict[str, str]:
        message = self._message
        headers = address_headers(message.as2_from, message.as2_to, message.message_id) | {"Subject": "AS2 message"}
        if message.mdn:
            headers["Disposition-Notification-To"] = "as2@raftmft.invalid"  # required, but never used as an address
            if message.mdn.signed:
                headers["Disposition-Notification-Options"] = (
                    "signed-receipt-protocol=optional, pkcs7-signature; "
                    f"signed-receipt-micalg=optional, {self._digest.micalg}"
                )
            if message.mdn.url:
                headers["Receipt-Delivery-Option"] = message.mdn.url
        return headers

    def _encode(self, data: Buffer, last: bool) -> Iterator[Buffer]:
        if opening := self._opening:
            self._opening = b""
            yield from self._encode(opening, last=False)
        for layer in self._layers:
            data = layer.encode(data, last)
        self._unsent_bytes -= len(data)
        if any(count < 0 or (last and count) for count in (self._file_bytes, self._unsent_bytes)):
            raise As2Error("the file changed while it was being sent; send it again")
        if data:
            yield data


def _cms_headers(smime_type: str, name: str) -> dict[str, str]:
    return {
        "Content-Type": f"application/pkcs7-mime; smime-type={smime_type}; name={name}",
        "Content-Transfer-Encoding": "binary",
        "Content-Disposition": content_disposition(name),
    }


class _Layer(Protocol):
    def encode(self, data: Buffer, last: bool) -> bytes:
        """Returns the output for the next piece. `last` is true in the final call."""


class _Compression:
    def __init__(self, prefix: bytes) -> None:
        self._prefix = prefix
        self._deflater = compression.Deflater()

    def encode(self, data: Buffer, last: bool) -> bytes:
        prefix = self._prefix
        self._prefix = b""
        return prefix + self._deflater.compress(data) + (self._deflater.flush() if last else b"")
