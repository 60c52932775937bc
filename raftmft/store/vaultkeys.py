"""The layout of the unsealed vault (node/keys/vault.py), and the keys for stored content that are derived from it.

The vault is a sequence of keys, oldest first. One of them may be a *marker*, which is derived from the key that follows
it. The keys after the marker use GMAC nonces (contentkeys.py).
"""

from __future__ import annotations

import secrets
from itertools import pairwise

from blake3 import blake3

from raftmft.store.contentkeys import WITH_GMAC_NONCES

VAULT = "vault"
"""The name under which the cluster key seals the vault."""
KEY_SIZE = 32
_CONTENT_CONTEXT = "raftmft 2026-12 key of stored content v1"
_MARKER_CONTEXT = "raftmft 2026-12 marker of keys with GMAC nonces v1"


def content_keys(joined: bytes) -> list[bytes]:
    """Returns the secrets for ContentKeys, oldest first, given the unsealed vault."""
    keys = split_keys(joined)
    marker = _marker_position(keys)
    return [
        blake3(key, derive_key_context=_CONTENT_CONTEXT).digest() + (WITH_GMAC_NONCES if number > marker else b"")
        for number, key in enumerate(keys)
        if number != marker
    ]


def with_new_key(joined: bytes) -> bytes:
    """Appends a random key to the unsealed vault, preceded by a marker if the vault has none."""
    keys = split_keys(joined)
    new = secrets.token_bytes(KEY_SIZE)
    has_marker = _marker_position(keys) < len(keys)
    return joined + new if has_marker else joined + _marker_for(new) + new


def split_keys(joined: bytes) -> list[bytes]:
    """Returns the keys of the unsealed vault, including its marker."""
    return [joined[at : at + KEY_SIZE] for at in range(0, len(joined), KEY_SIZE)]


def _marker_for(key: bytes) -> bytes:
    return blake3(key, derive_key_context=_MARKER_CONTEXT).digest(KEY_SIZE)


def _marker_position(keys: list[bytes]) -> int:
    """Returns the index of the marker, or the number of keys if there is none."""
    for number, (key, following) in enumerate(pairwise(keys)):
        if secrets.compare_digest(key, _marker_for(following)):
            return number
    return len(keys)
