"""TLS between members and a gateway. Each side pins the other's self-signed certificate, so no CA is involved.

core/gateways/registry.py describes the enrollment. Certificates are in DER, and keys in PEM.
"""

from __future__ import annotations

import ssl
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from raftmft.memory_file import memory_file
from raftmft.wire.peer import VERIFY_NO_CHECK_TIME


def new_identity(common_name: str) -> tuple[bytes, bytes]:
    """Returns a certificate and its key. It is minimal, because a token contains one, and no clock invalidates it."""
    key = Ed25519PrivateKey.generate()
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)])
    certificate = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject)
        .serial_number(1)
        .public_key(key.public_key())
        .not_valid_before(datetime(2000, 1, 1, tzinfo=UTC))
        .not_valid_after(datetime(9999, 12, 31, tzinfo=UTC))
        .sign(key, None)
    )
    return certificate.public_bytes(Encoding.DER), key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def gateway_context(certificate: bytes, key: bytes, member_certificate: bytes) -> ssl.SSLContext:
    """Returns the context of a gateway's member port. It has no tickets, which would skip the check of a member."""
    context = _context(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), certificate, key)
    context.verify_mode = ssl.CERT_REQUIRED
    context.num_tickets = 0
    context.verify_flags |= VERIFY_NO_CHECK_TIME
    context.load_verify_locations(cadata=member_certificate)
    return context


def member_context(certificate: bytes, key: bytes) -> ssl.SSLContext:
    """Returns the context with which members dial a gateway. The caller must check the gateway's certificate."""
    context = _context(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), certificate, key)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def _context(context: ssl.SSLContext, certificate: bytes, key: bytes) -> ssl.SSLContext:
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    with memory_file(ssl.DER_cert_to_PEM_cert(certificate).encode() + key) as path:
        context.load_cert_chain(path)
    return context
