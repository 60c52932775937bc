"""Creates what a gateway needs to enroll: the members' key for it, and its token."""

from __future__ import annotations

import secrets
from typing import NamedTuple

from raftmft.cluster.gateway_tls import new_identity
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
    certificate, key = new_identity("member")
    secret = secrets.token_bytes(SECRET_BYTES)
    sealed = await vault.seal(SEALED_AS, key)
    return Credentials(certificate, sealed, token_hash(secret), encode(GatewayToken(name, secret, certificate)))
