"""Certificates with and without the clientAuth usage."""

from __future__ import annotations

import ssl
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from raftmft.memory_file import memory_file
from raftmft.text.certificate_lists import fingerprint_of, id_of


class Certificate:
    """It is self-signed without an `issuer`, and valid between `days` from now. `chain` omits the root."""

    def __init__(
        self,
        name: str,
        issuer: Certificate | None = None,
        *,
        has_usage: bool = False,
        is_ca: bool = False,
        days: tuple[int, int] = (-1, 10),
    ) -> None:
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.issuer = issuer
        self.name = x509.Name([x509.NameAttribute(x509.OID_COMMON_NAME, name)])
        begins, expires = (datetime.now(UTC) + timedelta(days=count) for count in days)
        usages = [x509.OID_SERVER_AUTH, *[x509.OID_CLIENT_AUTH] * has_usage]
        signed = (
            x509.CertificateBuilder()
            .subject_name(self.name)
            .issuer_name((issuer or self).name)
            .public_key(self.key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(begins)
            .not_valid_after(expires)
            .add_extension(x509.ExtendedKeyUsage(usages), False)
            .add_extension(x509.BasicConstraints(is_ca, None), True)
            .sign((issuer or self).key, SHA256())
        )
        self.der = signed.public_bytes(Encoding.DER)
        self.chain: bytes = signed.public_bytes(Encoding.PEM) + (issuer.chain if issuer and issuer.issuer else b"")
        self.with_key = self.chain + self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        self.fingerprint = fingerprint_of(self.der)
        self.id = id_of(self.fingerprint, expires)

    def client_context(self, server_ca: str) -> ssl.SSLContext:
        """`server_ca` is PEM text."""
        context = ssl.create_default_context(cadata=server_ca)
        with memory_file(self.with_key) as path:
            context.load_cert_chain(path)
        return context
