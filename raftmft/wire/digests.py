"""The encoding of the state digests that members exchange over control links: msgpack with strict shapes and limits."""

from __future__ import annotations

from collections.abc import Sequence

import msgpack

from raftmft.core.machine.divergence import KEPT_POINTS, DigestClaim
from raftmft.wire.frames import FrameError, unpack

FORMAT = 1
DIGEST_BYTES = 32
MAX_BODY_BYTES = 1024
_MAX_POINT = 1 << 53


def encode_claims(claims: Sequence[DigestClaim]) -> bytes:
    """Returns the body of a message with these claims."""
    return bytes(msgpack.packb([FORMAT, [[claim.point, claim.chain, claim.rows] for claim in claims]]))


def decode_claims(body: bytes) -> list[DigestClaim]:
    """Decodes an untrusted body. Returns no claims if it has a later format. Raises only FrameError."""
    if len(body) > MAX_BODY_BYTES:
        raise FrameError(f"{len(body)} bytes of digests are over the limit of {MAX_BODY_BYTES}")
    value = unpack(body)
    if type(value) is list and value and type(value[0]) is int and value[0] > FORMAT:
        return []
    _need(type(value) is list and len(value) == 2 and type(value[0]) is int and value[0] == FORMAT, "an unknown format")
    _need(type(value[1]) is list and len(value[1]) <= KEPT_POINTS, "a malformed or oversized list")
    claims = []
    for item in value[1]:
        _need(type(item) is list and len(item) == 3, "an item that is not [point, chain, rows]")
        point, chain, rows = item
        _need(type(point) is int and 0 < point < _MAX_POINT, "a point out of range")
        _need(type(chain) is bytes and len(chain) == DIGEST_BYTES, "a malformed chain digest")
        _need(type(rows) is bytes and len(rows) in (0, DIGEST_BYTES), "a malformed row digest")
        claims.append(DigestClaim(point, chain, rows))
    return claims


def _need(holds: bool, text: str) -> None:
    if not holds:
        raise FrameError(f"a digest message has {text}")
