"""The default certificate of the HTTPS port, and the certificate authority (CA) that issues it.

Workers face the internet and get this certificate's private key. It therefore has a CA of its own, which no member
trusts: the certificate is useless on a peer link, to a joining host, and to a client of the admin port.

Both ECDSA keys are derived from the key of the cluster's CA, and signatures are deterministic (RFC 6979),
so every member computes the same bytes. A client sees one certificate whichever member serves it, and an exception that
a browser has stored survives restarts. The server's key and certificate are replaced every PERIOD.
Only the key of its RSA counterpart is random and stored (node/listener/rsa_certificate.py).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import field
from datetime import UTC, datetime, timedelta

from blake3 import blake3
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID

from raftmft.cluster.certificates import (
    BACKDATED,
    NODE_DAYS,
    IssuedCertificate,
    certificate_builder,
    certificate_pem,
    common_name,
    key_pem,
    key_usage,
    load_key,
)
from raftmft.immutable import immutable

PERIOD = timedelta(days=30)
RSA_BITS = 2048
RSA_EXPONENT = 65537
ServerKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
_EPOCH = datetime.fromtimestamp(0, UTC)
_KEY_CONTEXT = "raftmft 2026-12 https key v1"
_SERIAL_BYTES = 16
_AUTHORITY_NAME_CHARS = 25
_P256_BYTES = 32
_P256_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551


@immutable
class Template:
    """What determines a server's certificate apart from its key. It is valid for NODE_DAYS from `begin`."""

    authority: IssuedCertificate = field(repr=False)
    names: Sequence[x509.GeneralName]
    begin: datetime

    @property
    def label(self) -> str:
        """Identifies the CA and the period. The key stays the same while only the names change."""
        serial = x509.load_pem_x509_certificate(self.authority.certificate).serial_number
        return f"{self.begin:%Y-%m-%d} for CA {serial:x}"


def https_authority(cluster_authority: IssuedCertificate) -> IssuedCertificate:
    """Returns the CA of the HTTPS port. It is valid for the same period as the cluster's CA."""
    parent = x509.load_pem_x509_certificate(cluster_authority.certificate)
    key = _derive_key(cluster_authority.key, b"authority")
    serial = _serial_of(key, names=[])
    # Trust stores need distinct names for distinct clusters, so the name ends with the first digits of the serial.
    name = common_name(f"raftmft HTTPS CA {serial:x}"[:_AUTHORITY_NAME_CHARS])
    begin = parent.not_valid_before_utc
    certificate = (
        certificate_builder(
            subject=name,
            issuer=name,
            key=key.public_key(),
            begin=begin,
            days=(parent.not_valid_after_utc - begin).days,
            signer=key.public_key(),
            serial=serial,
        )
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(key_usage(signs_certificates=True), critical=True)
        .sign(key, hashes.SHA256(), ecdsa_deterministic=True)
    )
    return IssuedCertificate(certificate_pem(certificate), key_pem(key))


def period_start(now: datetime) -> datetime:
    """Returns the beginning of the PERIOD that contains `now`."""
    return now - (now - _EPOCH) % PERIOD


def issue_https(template: Template) -> IssuedCertificate:
    """Returns the certificate with the derived ECDSA key."""
    key = _derive_key(template.authority.key, f"server {int(template.begin.timestamp())}".encode())
    return _issue(template, key)


def make_rsa_key() -> bytes:
    """Returns a new key in PEM format. It blocks for some tenths of a second."""
    return key_pem(rsa.generate_private_key(RSA_EXPONENT, RSA_BITS))


def issue_rsa(template: Template, pem: bytes) -> IssuedCertificate:
    """Returns the certificate for a key of `make_rsa_key`, which therefore needs no slow validation."""
    key = serialization.load_pem_private_key(pem, password=None, unsafe_skip_rsa_key_validation=True)
    assert isinstance(key, rsa.RSAPrivateKey)
    return _issue(template, key)


def _issue(template: Template, key: ServerKey) -> IssuedCertificate:
    """Returns the certificate for a key. The same arguments give the same bytes."""
    authority = template.authority
    names = template.names
    signer = load_key(authority.key)
    is_rsa = isinstance(key, rsa.RSAPrivateKey)
    issuer = x509.load_pem_x509_certificate(authority.certificate).subject
    certificate = (
        certificate_builder(
            subject=common_name("raftmft HTTPS port"),
            issuer=issuer,
            key=key.public_key(),
            begin=template.begin - BACKDATED,
            days=NODE_DAYS + BACKDATED.days,
            signer=signer.public_key(),
            serial=_serial_of(key, names),
        )
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(key_usage(signs_certificates=False, enciphers_keys=is_rsa), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .sign(signer, hashes.SHA256(), ecdsa_deterministic=True)
    )
    return IssuedCertificate(certificate_pem(certificate), key_pem(key))


def _derive_key(parent_key: bytes, purpose: bytes) -> ec.EllipticCurvePrivateKey:
    """Derives a P-256 key. The 128 extra bits make the bias of the reduction negligible (FIPS 186-5, A.2.1)."""
    secret = load_key(parent_key).private_numbers().private_value.to_bytes(_P256_BYTES)
    number = int.from_bytes(blake3(secret + purpose, derive_key_context=_KEY_CONTEXT).digest(_P256_BYTES + 128 // 8))
    return ec.derive_private_key(number % (_P256_ORDER - 1) + 1, ec.SECP256R1())


def _serial_of(key: ServerKey, names: Sequence[x509.GeneralName]) -> int:
    """Derives a serial number. Firefox rejects two different certificates of one issuer that have the same one."""
    if isinstance(key, rsa.RSAPrivateKey):
        public = key.public_key().public_bytes(serialization.Encoding.DER, serialization.PublicFormat.PKCS1)
    else:
        public = key.public_key().public_bytes(serialization.Encoding.X962, serialization.PublicFormat.CompressedPoint)
    return int.from_bytes(blake3(public + ",".join(str(name.value) for name in names).encode()).digest(_SERIAL_BYTES))
