"""Creates and hashes the tokens of invitations and password resets (core/web_accounts/password_tokens.py)."""

from __future__ import annotations

import hashlib
import secrets

TOKEN_BYTES = 20


def new_token() -> str:
    """Returns a token. It is hexadecimal, because mail programs take a final "-" or "_" for punctuation."""
    return secrets.token_hex(TOKEN_BYTES)


def token_hash(token: str, cluster_id: str) -> str:
    """Returns the hash that is stored. It is salted with the cluster ID, which a restored cluster does not share."""
    return hashlib.sha256(f"{cluster_id} {token}".encode()).hexdigest()
