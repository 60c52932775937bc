"""Reads the few fields of an X.509 certificate that AS2 needs, as tolerantly as OpenSSL does.

A partner's certificate is trusted because an administrator has added it, and often cannot be reissued. The parser of
`cryptography` refuses many that are in use, for example for a character in a name, so it only gets the public key.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicNumbers
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, load_der_public_key

from raftmft.as2 import ber
from raftmft.as2.errors import As2Error
from raftmft.immutable import immutable
from raftmft.text.certificate_lists import pem_of

KEY_ID, KEY_USAGE, CONSTRAINTS = (bytes.fromhex(f"0603551d{last}") for last in ("0e", "0f", "13"))
_RSA = bytes.fromhex("06092a864886f70d010101")
_EXTENSIONS = 0xA3
_CODECS = {0x14: "latin-1", 0x1C: "utf-32-be", 0x1E: "utf-16-be"}
"""Of T61String, UniversalString and BMPString. The other types of strings are read as UTF-8."""


@immutable
class X509Certificate:
    """`der`, `key_info` and `issuer_and_serial` have the original bytes. The names are text as in RFC 4514."""

    der: bytes
    key_info: bytes
    issuer_and_serial: bytes
    serial_number: int
    issuer: str
    subject: str
    begin: datetime
    end: datetime
    extensions: tuple[bytes, ...]

    def public_bytes(self, encoding: Encoding) -> bytes:
        """Returns the certificate in DER or PEM."""
        return self.der if encoding == Encoding.DER else pem_of(self.der).encode()

    def public_key(self) -> PublicKeyTypes:
        """Raises ValueError or UnsupportedAlgorithm."""
        with suppress(As2Error, LookupError):
            algorithm, bits = ber.split(self.key_info)
            if ber.split(algorithm)[0] == _RSA:  # some generators omit the zero byte that makes the modulus positive
                modulus, exponent = (int.from_bytes(ber.content(one)) for one in ber.split(ber.content(bits)[1:]))
                return RSAPublicNumbers(exponent, modulus).public_key()
        return load_der_public_key(self.key_info)

    def extension(self, oid: bytes) -> bytes:
        """Returns the content of the first such extension's value, or b"" if it is missing or malformed."""
        with suppress(As2Error, LookupError):
            for fields in map(ber.split, self.extensions):
                if fields[0] == oid:
                    return ber.content(ber.content(fields[-1]))
        return b""


@lru_cache(maxsize=256)
def load_certificate(der: bytes) -> X509Certificate:
    """Parses a certificate, and ignores any data after it. Raises ValueError."""
    try:
        signed, algorithm, signature = ber.split(der)
        fields = ber.split(signed)
        serial, _, issuer, validity, subject, key_info, *rest = fields[1:] if fields[0][0] == ber.CONTEXT_0 else fields
        begin, end = map(_time, ber.split(validity))
        return X509Certificate(
            ber.element(ber.SEQUENCE, signed, algorithm, signature),
            key_info,
            ber.element(ber.SEQUENCE, issuer, serial),
            int.from_bytes(ber.content(serial), signed=True),
            name_text(issuer),
            name_text(subject),
            begin,
            end,
            tuple(one for field in rest if field[0] == _EXTENSIONS for one in ber.split(ber.content(field))),
        )
    except As2Error, LookupError, ValueError:
        raise ValueError("a certificate is damaged; ask for the file again") from None


def _time(element: bytes) -> datetime:
    text = ber.content(element).decode()
    if element[0] == ber.UTC_TIME:
        text = ("19" if text >= "50" else "20") + text
    time = datetime.fromisoformat(f"{text[:8]}T{text[8:]}")
    return time if time.tzinfo else time.replace(tzinfo=UTC)


def name_text(element: bytes) -> str:
    """Formats a name as in RFC 4514. Raises As2Error, LookupError or ValueError."""
    return ",".join("+".join(map(_attribute, ber.split(part))) for part in reversed(ber.split(element)))


def _attribute(element: bytes) -> str:
    oid, value = ber.split(element)
    text = ber.content(value).decode(_CODECS.get(value[0], "utf-8"), "replace")
    label = x509.NameAttribute(_identifier(oid), "XX").rfc4514_attribute_name
    unlimited = x509.NameOID.ORGANIZATION_NAME  # `cryptography` escapes the text, but limits its length for some types
    return x509.NameAttribute(unlimited, text).rfc4514_string({unlimited: label})


def _identifier(element: bytes) -> x509.ObjectIdentifier:
    numbers = [0]
    for byte in ber.content(element):
        numbers[-1] = numbers[-1] << 7 | byte & 0x7F
        if byte < 0x80:
            numbers.append(0)
    root = min(numbers[0] // 40, 2)
    return x509.ObjectIdentifier(".".join(map(str, [root, numbers[0] - 40 * root, *numbers[1:-1]])))
