"""The small structures of CMS, converted between pyasn1 and plain values.

Input comes from `ber.Reader.element`, which has bounded it. pyasn1 and its definitions are imported at their first
use, because that takes about 100 ms, and most processes never see an AS2 message.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from enum import IntEnum
from functools import cache, lru_cache
from typing import Any

from raftmft.as2 import ber
from raftmft.as2.algorithms import DIGESTS, DIGESTS_BY_OID, Digest
from raftmft.as2.certificates import KEY_ID, X509Certificate, name_text
from raftmft.as2.errors import As2Error, Malformed
from raftmft.immutable import immutable
from raftmft.text.display import clipped

NO_PARAMETERS = ber.element(ber.NULL)
MAX_ALGORITHM_BYTES = 256
"""Parameters may have any type, and pyasn1 decodes some types in quadratic time."""
MAX_SHOWN_DIGITS = 64


@contextmanager
def _decoded(data: bytes, name: str | None) -> Iterator[Any]:
    """Decodes the ASN.1 type `name`, or any universal type. Errors in reading the value also raise Malformed."""
    from pyasn1.codec.ber.decoder import decode
    from pyasn1.error import PyAsn1Error
    from pyasn1.type import univ
    from pyasn1_modules import rfc4055, rfc5280, rfc5652

    modules = (univ, rfc5652, rfc5280, rfc4055)
    definition = next((getattr(module, name)() for module in modules if name and hasattr(module, name)), None)
    try:
        yield decode(data, asn1Spec=definition)[0]
    except PyAsn1Error, AttributeError, LookupError, OverflowError, TypeError, ValueError:
        # pyasn1 raises built-in exceptions for some invalid input, and its messages quote the input.
        raise Malformed(f"invalid {name or 'parameters'}") from None


def _encode(value: Any) -> bytes:
    from pyasn1.codec.der.encoder import encode

    return bytes(encode(value))


@cache
def encode_oid(dotted: str) -> bytes:
    """Encodes one of our constant object identifiers."""
    from pyasn1.type.univ import ObjectIdentifier

    return _encode(ObjectIdentifier(dotted))


def encode_integer(value: int) -> bytes:
    """Encodes an INTEGER."""
    from pyasn1.type.univ import Integer

    return _encode(Integer(value))


def decode_octets(data: bytes) -> bytes:
    """Decodes an OCTET STRING."""
    with _decoded(data, "OctetString") as value:
        return bytes(value)


def decode_attributes(data: bytes) -> dict[str, list[bytes]]:
    """Returns the encoded values of each signed attribute, by its object identifier."""
    found: dict[str, list[bytes]] = {}
    with _decoded(data, "SignedAttributes") as attributes:
        for attribute in attributes:
            found.setdefault(str(attribute["attrType"]), []).extend(map(bytes, attribute["attrValues"]))
    return found


@immutable
class Algorithm:
    """An AlgorithmIdentifier, with its parameters still encoded."""

    oid: str
    parameters: bytes = b""

    @staticmethod
    @lru_cache(maxsize=32)
    def decode(data: bytes) -> Algorithm:
        """Decodes an identifier. The cache helps because most messages have the same few."""
        if len(data) > MAX_ALGORITHM_BYTES:
            raise Malformed("invalid AlgorithmIdentifier")
        with _decoded(data, "AlgorithmIdentifier") as value:
            parameters = value["parameters"]
            return Algorithm(str(value["algorithm"]), bytes(parameters) if parameters.isValue else b"")

    def encode(self) -> bytes:
        """Returns the DER."""
        return ber.element(ber.SEQUENCE, encode_oid(self.oid), self.parameters)

    def cipher_parameters(self) -> tuple[bytes, int | None]:
        """Returns the IV, and the tag length of GCM if it is given."""
        from pyasn1.type.univ import Integer, OctetString

        with _decoded(self.parameters, None) as value:
            fields = [value] if isinstance(value, OctetString) else [value[index] for index in range(len(value))]
            [iv] = [bytes(field) for field in fields if isinstance(field, OctetString)]
            return iv, next((int(field) for field in fields if isinstance(field, Integer)), None)

    def padding_digests(self, definition: str, absent: Digest) -> tuple[Digest, Digest]:
        """Returns the digests of PSS or OAEP and of its mask. Both are `absent` if the sender omits the parameters."""
        if self.parameters in (b"", NO_PARAMETERS):
            return absent, absent
        default = DIGESTS["sha1"].oid
        with _decoded(self.parameters, definition) as value:
            digest = str(value[0]["algorithm"]) if value[0].isValue else default
            mask = Algorithm.decode(bytes(value[1]["parameters"])).oid if value[1].isValue else default
            return DIGESTS_BY_OID[digest], DIGESTS_BY_OID[mask]


class Match(IntEnum):
    """How well a certificate matches. Some senders encode the issuer differently, so the serial number suffices."""

    NONE = 0
    SERIAL = 1
    EXACT = 2


@immutable
class CertificateId:
    """Names the certificate of a signer or recipient. It only selects a key to try, and proves nothing."""

    encoded: bytes
    serial: int | None = None
    key_id: bytes = b""

    @staticmethod
    @lru_cache(maxsize=32)
    def decode(data: bytes) -> CertificateId:
        """Decodes a SignerIdentifier or a RecipientIdentifier, which have the same definition."""
        with _decoded(data, "SignerIdentifier") as value:
            if value.getName() == "subjectKeyIdentifier":
                return CertificateId(data, key_id=bytes(value.getComponent()))
            return CertificateId(data, serial=int(value.getComponent()["serialNumber"]))

    def match(self, certificate: X509Certificate) -> Match:
        """Compares this identifier with a certificate."""
        if self.serial is None:
            return Match.EXACT if self.key_id == _key_id(certificate) else Match.NONE
        if self.serial != certificate.serial_number:
            return Match.NONE
        return Match.EXACT if self.encoded == certificate.issuer_and_serial else Match.SERIAL

    def __str__(self) -> str:
        if self.serial is None:
            return "key identifier " + self.key_id.hex().upper()[:MAX_SHOWN_DIGITS]
        text = "serial number " + f"{self.serial:02X}"[:MAX_SHOWN_DIGITS]
        with suppress(As2Error, LookupError, ValueError):
            text += f" of {clipped(name_text(ber.split(self.encoded)[0]), 100)}"
        return text


def _key_id(certificate: X509Certificate) -> bytes:
    """Without the extension, the identifier is the digest of the key's bits (RFC 5280, section 4.2.1.2)."""
    bits = ber.content(ber.split(certificate.key_info)[1])[1:]
    return certificate.extension(KEY_ID) or DIGESTS["sha1"].new(bits).digest()
