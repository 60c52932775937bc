"""Lists of X.509 certificates as one line of text: the base64 of each, separated by commas. Nothing here parses DER."""

from __future__ import annotations

import base64
import hashlib
import re
import textwrap
from datetime import datetime

MAX_CERTIFICATES = 32
_BEGIN = "-----BEGIN CERTIFICATE-----"
_END = "-----END CERTIFICATE-----"
_BASE64 = re.compile(r"M[A-Za-z0-9+/]{3}([A-Za-z0-9+/]{4})+([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?")
"""A DER sequence begins with "M". The pattern is strict, because Python versions differ in what they decode."""


def parse(text: str) -> tuple[bytes, ...]:
    """Returns the distinct DER certificates in PEM text or in the result of `render`. Raises ValueError."""
    blocks = [block.partition(_END)[0] for block in text.split(_BEGIN)[1:]] or text.split(",")
    encoded = [re.sub(r"[ \t\r\n]", "", block) for block in blocks] if text else []
    if len(encoded) > MAX_CERTIFICATES or not all(map(_BASE64.fullmatch, encoded)):
        raise ValueError("this is not a list of certificates")
    return tuple(dict.fromkeys(map(base64.b64decode, encoded)))


def render(certificates: tuple[bytes, ...]) -> str:
    """Returns the one line that `parse` reads."""
    return ",".join(base64.b64encode(certificate).decode() for certificate in certificates)


def pem_of(certificate: bytes) -> str:
    """Returns a DER certificate in PEM format."""
    return "\n".join([_BEGIN, *textwrap.wrap(base64.b64encode(certificate).decode(), 64), _END, ""])


def fingerprint_of(certificate: bytes) -> str:
    """Returns the fingerprint of a DER certificate, as SHA256:HEX."""
    return f"SHA256:{hashlib.sha256(certificate).hexdigest()}"


def fingerprints_of(text: str) -> str:
    """Normalizes a list of SHA-256 fingerprints, also in OpenSSL's spelling, or PEM certificates. Raises ValueError."""
    if _BEGIN in text:
        return ",".join(map(fingerprint_of, parse(text)))
    bare = re.sub(r"sha-?256( fingerprint)? ?[:=]|:", "", text.lower())
    digests = re.findall(r"[^\s,;]+", bare)
    if not all(re.fullmatch("[0-9a-f]{64}", digest) for digest in digests):
        raise ValueError("give SHA-256 fingerprints, as 'openssl x509 -noout -fingerprint -sha256' prints them")
    return ",".join(dict.fromkeys(f"SHA256:{digest}" for digest in digests))


def id_of(fingerprint: str, expires: datetime) -> str:
    """Returns the id by which a certificate is accepted for a user. `expires` is in UTC."""
    return f"{fingerprint}@{expires:%Y-%m-%dT%H:%M:%SZ}"


def parts_of_id(text: str) -> tuple[str, str]:
    """Returns the fingerprint and the expiry in an id. The expiry of a bare fingerprint is ""."""
    fingerprint, _, expires = text.partition("@")
    return fingerprint, expires
