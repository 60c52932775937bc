"""Checks and describes the CAs of the option `ftp.client_cas`, which the state machine stores without parsing them."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime

from raftmft.immutable import immutable
from raftmft.text import certificate_lists


@immutable
class ClientCa:
    """A trusted CA, or a client's own certificate. `subject` is in the form of RFC 4514."""

    fingerprint: str
    subject: str
    expires: datetime
    begins: datetime
    is_ca: bool
    is_self_issued: bool
    has_client_usage: bool


def describe(certificate: bytes) -> ClientCa:
    """Describes a DER certificate. Raises ValueError."""
    from cryptography import x509  # imported here, because commands that do not need it import the options' model

    try:
        parsed = x509.load_der_x509_certificate(certificate)
        extensions = []
        with suppress(ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):  # OpenSSL is less strict
            extensions = [one.value for one in parsed.extensions]
        is_ca = any(one.ca for one in extensions if isinstance(one, x509.BasicConstraints))
        has_usage = all(x509.OID_CLIENT_AUTH in one for one in extensions if isinstance(one, x509.ExtendedKeyUsage))
        return ClientCa(
            certificate_lists.fingerprint_of(certificate),
            parsed.subject.rfc4514_string(),
            parsed.not_valid_after_utc,
            parsed.not_valid_before_utc,
            is_ca,
            parsed.subject == parsed.issuer,
            has_usage,
        )
    except ValueError, x509.InvalidVersion:
        raise ValueError("a certificate is damaged; export it again in PEM format") from None


def check_client_cas(text: str) -> None:
    """Raises ValueError unless the text is a valid value of the option, so that no private key reaches the log."""
    if "PRIVATE KEY-----" in text:
        raise ValueError("the text contains a private key; give only the CA's certificate")
    try:
        certificates = certificate_lists.parse(text)
    except ValueError:
        raise ValueError(f"give at most {certificate_lists.MAX_CERTIFICATES} certificates in PEM format") from None
    for certificate in certificates:
        describe(certificate)
