"""Creates what a gateway needs to enroll: the members' key for it, and its token."""

from __future__ import annotations

import secrets
from datetime import UTC, datetime
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from raftmft.core.gateways.registry import SEALED_AS, token_hash
from raftmft.node.keys.vault import Sealer
from raftmft.wire.gateway_token import SECRET_BYTES, GatewayToken, encode


class Credentials(NamedTuple):
    """`token` is shown once. The other fields go into the state."""

    member_certificate: bytes
    sealed_member_key: bytes
    token_hash: bytes
    token: str


async def create(name: str, vault: Sealer) -> Credentials:
    """Returns new credentials for a gateway."""
    key, secret = Ed25519PrivateKey.generate(), secrets.token_bytes(SECRET_BYTES)
    # The certificate is part of the token, so it is minimal. It is pinned, so no clock should invalidate it.
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "member")])
    certificate = (x509.CertificateBuilder().subject_name(subject).issuer_name(subject).serial_number(1)
                   .public_key(key.public_key()).not_valid_before(datetime(2000, 1, 1, tzinfo=UTC))
                   .not_valid_after(datetime(9999, 12, 31, tzinfo=UTC)).sign(key, None).public_bytes(Encoding.DER))
    sealed = await vault.seal(SEALED_AS, key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    return Credentials(certificate, sealed, token_hash(secret), encode(GatewayToken(name, secret, certificate)))
