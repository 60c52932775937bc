"""The text form of a join token, which contains what a new host needs to authenticate the cluster and itself.

    "rmft1." + base64url( body + checksum (4) )
    body = msgpack [cluster id, CA fingerprint, secret, expiry ms, [address, ...], proof key]

The checksum only detects copying mistakes. Only the cluster can verify that a token is genuine, by the hash of its
secret.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import re
from dataclasses import field

import msgpack

from raftmft.errors import ConfigError
from raftmft.immutable import immutable
from raftmft.text.addresses import address_of
from raftmft.wire.frames import FrameError, unpack

PREFIX = "rmft1."
SECRET_BYTES = FINGERPRINT_BYTES = 32
PROOF_KEY_BYTES = 32
CHECKSUM_BYTES = 4
MAX_ADDRESSES = 8
MAX_CHARS = 4096
MAX_FOUND = 16
"""How many candidates `find_token` tries in one text."""
_CODED = re.compile(r"[A-Za-z0-9_-]*")
_BROKEN = (
    "the join token is truncated or altered; copy the whole line that raftmft token create printed, starting "
    "with rmft1."
)


@immutable
class JoinToken:
    """The cluster's id, the fingerprint (hex) of its CA certificate, the secret, the expiry, and members' addresses.

    With `proof_key`, the host verifies that its peer is currently a member (wire/joining.py). The certificate alone
    does not prove that, because a removed member still has one.
    """

    cluster_id: str
    ca_fingerprint: str
    secret: bytes = field(repr=False)
    expires_ms: int
    addresses: tuple[str, ...]
    proof_key: bytes = field(default=bytes(PROOF_KEY_BYTES), repr=False)

    @property
    def hash(self) -> str:
        """The hash under which the cluster stores the token."""
        return hash_of(self.secret)


def hash_of(secret: bytes) -> str:
    """Returns a token's name in the replicated state, which is the SHA-256 of its secret in hex."""
    return hashlib.sha256(secret).hexdigest()


def encode_token(token: JoinToken) -> str:
    """Returns the token's text form."""
    body = msgpack.packb(
        [
            token.cluster_id,
            bytes.fromhex(token.ca_fingerprint),
            token.secret,
            token.expires_ms,
            list(token.addresses[:MAX_ADDRESSES]),
            token.proof_key,
        ],
        use_bin_type=True,
    )
    return PREFIX + base64.urlsafe_b64encode(body + _checksum(body)).decode().rstrip("=")


def find_token(text: str) -> JoinToken:
    """Returns the last valid token in a text, even if a mail program has wrapped or quoted it. Raises ConfigError, like
    `decode_token`, if there is none.
    """
    for start in [match.end() for match in re.finditer(re.escape(PREFIX), text)][: -MAX_FOUND - 1 : -1]:
        coded = ""
        for word in re.split(r"[\s>]+", text[start : start + 2 * MAX_CHARS]):
            part = found[0] if (found := _CODED.match(word)) else ""
            coded += part
            try:
                return decode_token(PREFIX + coded)
            except ConfigError:
                if part != word.removesuffix("="):  # the token cannot continue after this word
                    break
    return decode_token(text[max(0, text.rfind(PREFIX[:4])) :])


def decode_token(text: str) -> JoinToken:
    """Decodes a token. Raises ConfigError, with a message that does not quote the text, if it is invalid."""
    text = text.strip()
    if not text.startswith(PREFIX):
        if text.startswith("rmft"):
            raise ConfigError(
                "the join token is truncated or comes from another version; create one with raftmft "
                "token create, using the same version as on this host"
            )
        raise ConfigError("this is not a join token: a token begins with rmft1. and is printed by raftmft token create")
    try:
        if len(text) > MAX_CHARS:
            raise ValueError
        coded = text[len(PREFIX) :].encode("ascii")
        data = base64.b64decode(coded + b"=" * (-len(coded) % 4), b"-_", validate=True)
        body = data[:-CHECKSUM_BYTES]
        if _checksum(body) != data[-CHECKSUM_BYTES:]:
            raise ValueError
        cluster_id, fingerprint, secret, expires_ms, addresses, proof_key = unpack(body)
        if not (
            type(cluster_id) is str
            and type(fingerprint) is bytes
            and len(fingerprint) == FINGERPRINT_BYTES
            and type(secret) is bytes
            and len(secret) == SECRET_BYTES
            and type(expires_ms) is int
            and type(proof_key) is bytes
            and len(proof_key) == PROOF_KEY_BYTES
            and type(addresses) is list
            and 1 <= len(addresses) <= MAX_ADDRESSES
            and all(type(address) is str for address in addresses)
        ):
            raise ValueError
        for address in addresses:
            address_of(address)
    except ValueError, TypeError, binascii.Error, FrameError, ConfigError:
        raise ConfigError(_BROKEN) from None
    return JoinToken(cluster_id, fingerprint.hex(), secret, expires_ms, tuple(addresses), proof_key)


def _checksum(body: bytes) -> bytes:
    return hashlib.sha256(b"raftmft join token" + body).digest()[:CHECKSUM_BYTES]
