"""Answers the challenge TLS-ALPN-01 (RFC 8737), with which a CA verifies that this cluster controls a name.

The CA offers only the application protocol `acme-tls/1`, and expects a certificate with a digest that it has given to
the member that orders. `ssl` cannot choose a certificate by that protocol, so the handshake searches the bytes of each
hello for it. Only then does the worker ask its node, which reads the digests behind a barrier.
"""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from functools import lru_cache

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from raftmft.protocols.tls_contexts import Offer, base_context

MAX_CONTEXTS = 16
_ACME_IDENTIFIER = x509.ObjectIdentifier("1.3.6.1.5.5.7.1.31")
_OCTET_STRING = b"\x04\x20"


def challenge_context(digests: Mapping[str, bytes]) -> ssl.SSLContext:
    """Returns a context that completes a handshake only for these names. It asks for no client certificate."""

    def choose(connection: ssl.SSLObject | ssl.SSLSocket, name: str | None, _: object) -> int | None:
        if (name := (name or "").lower()) not in digests:
            return ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
        connection.context = _context_for(name, digests[name])
        return None

    context = base_context(Offer(()))
    context.sni_callback = choose
    return context


@lru_cache(MAX_CONTEXTS)
def _context_for(name: str, digest: bytes) -> ssl.SSLContext:
    key = ec.generate_private_key(ec.SECP256R1())
    now = datetime.now(UTC)
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "ACME challenge")])
    certificate = (
        x509.CertificateBuilder(subject, subject, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=7))
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
        .add_extension(x509.UnrecognizedExtension(_ACME_IDENTIFIER, _OCTET_STRING + digest), critical=True)
        .sign(key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    context = base_context(
        Offer(
            (
                certificate.public_bytes(pem)
                + key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()),
            )
        )
    )
    context.set_alpn_protocols(["acme-tls/1"])
    return context
