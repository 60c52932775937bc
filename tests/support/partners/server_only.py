"""A certificate whose only usage is serverAuth, as public CAs issue them."""

from __future__ import annotations

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ed25519


def server_only(certificate: bytes, ca_key: bytes) -> bytes:
    """Issues a certificate again, without the usage clientAuth. All values are in PEM format."""
    old = x509.load_pem_x509_certificate(certificate)
    key = serialization.load_pem_private_key(ca_key, None)
    builder = x509.CertificateBuilder(
        old.issuer, old.subject, old.public_key(), old.serial_number, old.not_valid_before_utc, old.not_valid_after_utc
    )
    builder = builder.add_extension(x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
    digest = None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    return builder.sign(key, digest).public_bytes(serialization.Encoding.PEM)
