"""Issues certificates for the HTTPS port."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from raftmft.cluster import certificates
from raftmft.cluster.certificates import IssuedCertificate, load_key, make_key
from raftmft.node.host.tls_files import alternative_names


def issue(
    issuer: IssuedCertificate | None, subject: str, *names: str, days: float = 90, age_days: float = 10
) -> IssuedCertificate:
    """A site's certificate for these names, or without names a CA's. It is self-signed if there is no issuer."""
    key = make_key()
    name = certificates.common_name(subject)
    signer = load_key(issuer.key if issuer else key)
    builder = certificates.certificate_builder(
        name,
        x509.load_pem_x509_certificate(issuer.certificate).subject if issuer else name,
        load_key(key).public_key(),
        datetime.now(UTC) - timedelta(days=age_days),
        days + age_days,
        signer.public_key(),
    )
    extension = x509.SubjectAlternativeName(alternative_names(names)) if names else x509.BasicConstraints(True, None)
    return IssuedCertificate(
        certificates.certificate_pem(builder.add_extension(extension, False).sign(signer, hashes.SHA256())), key
    )
