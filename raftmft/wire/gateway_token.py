"""The text form of a gateway's token, with which the gateway and the members authenticate each other.

    "rmftgw1." + base64url( body + checksum (4) )
    body = msgpack [gateway's name, secret, members' certificate in DER]

The checksum only detects copying mistakes. core/gateways/registry.py describes the enrollment.
"""

from __future__ import annotations

import base64
import hashlib
from dataclasses import field

import msgpack

from raftmft.errors import ConfigError
from raftmft.immutable import immutable
from raftmft.wire import token as join_token
from raftmft.wire.frames import FrameError, unpack

PREFIX = "rmftgw1."
SECRET_BYTES = 32
CHECKSUM_BYTES = 4
MAX_CHARS = 4096


@immutable
class GatewayToken:
    """The gateway's name, the one-time secret, and the certificate (DER) with which members identify themselves."""

    name: str
    secret: bytes = field(repr=False)
    member_certificate: bytes = field(repr=False)


def encode(token: GatewayToken) -> str:
    """Returns the token's text form."""
    body = msgpack.packb([token.name, token.secret, token.member_certificate], use_bin_type=True)
    return PREFIX + base64.urlsafe_b64encode(body + _checksum(body)).decode().rstrip("=")


def decode(text: str) -> GatewayToken:
    """Decodes a token, which may be quoted or wrapped. Raises ConfigError, which does not quote the text."""
    text = "".join(text.split()).strip("\ufeff\"'")
    if text.startswith(join_token.PREFIX):
        raise ConfigError(
            "this is a join token, which must not be on a gateway; use the token that raftmft gateway add prints"
        )
    if not text.startswith(PREFIX):
        raise ConfigError(
            f"this is not a gateway token: one begins with {PREFIX} and is printed by raftmft gateway add"
        )
    try:
        if len(text) > MAX_CHARS:
            raise ValueError
        coded = text[len(PREFIX) :].encode("ascii")
        data = base64.b64decode(coded + b"=" * (-len(coded) % 4), b"-_", validate=True)
        body = data[:-CHECKSUM_BYTES]
        if _checksum(body) != data[-CHECKSUM_BYTES:]:
            raise ValueError
        name, secret, certificate = unpack(body)
        if not (
            type(name) is str and type(secret) is bytes and len(secret) == SECRET_BYTES and type(certificate) is bytes
        ):
            raise ValueError
    except ValueError, TypeError, FrameError:
        raise ConfigError(
            "the gateway token is truncated or altered; copy all of it, or create a new one with raftmft "
            "gateway token NAME"
        ) from None
    return GatewayToken(name, secret, certificate)


def _checksum(body: bytes) -> bytes:
    return hashlib.sha256(b"raftmft gateway token" + body).digest()[:CHECKSUM_BYTES]
