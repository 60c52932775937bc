"""Makes the key and the request for a certificate, and checks what the CA returns."""

from __future__ import annotations

from datetime import datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from raftmft.cluster.certificates import IssuedCertificate, common_name, key_pem, make_key
from raftmft.core.acme.state import UNUSABLE
from raftmft.errors import ConfigError
from raftmft.features.acme.client import AcmeError, base64url
from raftmft.node.listener.https_certificate import UNREADABLE, ServedCertificate, usable

MAX_COMMON_NAME_CHARS = 64
MAX_SKEW_S = 60


def new_key(key_type: str) -> bytes:
    """Returns a private key in PEM format. An RSA key takes long, so use a thread."""
    return key_pem(rsa.generate_private_key(65537, 2048)) if key_type == "rsa" else make_key()


def signing_request(key: bytes, names: list[str]) -> bytes:
    """Returns a CSR in DER format. It has a common name if possible, because older clients show or need one."""
    private = serialization.load_pem_private_key(key, None, unsafe_skip_rsa_key_validation=True)
    assert isinstance(private, rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey)
    subject = next((common_name(name) for name in names if len(name) <= MAX_COMMON_NAME_CHARS), x509.Name([]))
    request = x509.CertificateSigningRequestBuilder(subject).add_extension(
        x509.SubjectAlternativeName(map(x509.DNSName, names)), critical=not subject
    )
    return request.sign(private, hashes.SHA256()).public_bytes(serialization.Encoding.DER)


def renewal_id(chain: str) -> str:
    """Returns the name by which RFC 9773 refers to a certificate, or "" if it does not identify its issuer's key."""
    leaf = x509.load_pem_x509_certificate(chain.encode())
    serial = leaf.serial_number.to_bytes(leaf.serial_number.bit_length() // 8 + 1, signed=True)  # as in DER
    return next(
        (
            f"{base64url(one.value.key_identifier)}.{base64url(serial)}"
            for one in leaf.extensions
            if isinstance(one.value, x509.AuthorityKeyIdentifier) and one.value.key_identifier
        ),
        "",
    )


def begin_ms(chain: str) -> int:
    """Returns the time from which a certificate is valid."""
    return int(x509.load_pem_x509_certificate(chain.encode()).not_valid_before_utc.timestamp() * 1000)


def checked(chain: bytes, key: bytes, names: list[str], now: datetime) -> tuple[str, ServedCertificate]:
    """Returns the chain as PEM and its description, if it can replace a working certificate. Raises AcmeError."""
    advice = "see the CA's log, and then run raftmft https acme renew"
    try:
        certificate = usable(IssuedCertificate(chain, key))
        if missing := [name for name in names if name not in certificate.names]:
            raise ConfigError(f"it lacks the name {missing[0]}")
        if not certificate.begin_s - MAX_SKEW_S <= now.timestamp() < certificate.end_s:
            advice = "check the clocks of the members and of the CA"
            raise ConfigError("it has expired" if certificate.begin_s < now.timestamp() else "it is not valid yet")
    except UNREADABLE as error:
        raise AcmeError(f"the CA's certificate cannot be used: {error}", advice, kind=UNUSABLE) from None
    return certificate.chain_and_key.partition(b"-----BEGIN PRIVATE KEY-----")[0].decode(), certificate
