"""Creates recovery codes, and reads typed ones. The rules are in core/identity/credentials/recovery_codes.py."""

from __future__ import annotations

import hashlib
import secrets

from raftmft.core.identity.credentials.recovery_codes import CODES_PER_USER

ALPHABET = "0123456789abcdefghjkmnpqrstvwxyz"
"""Crockford's base 32, which omits the letters that look like digits."""
GROUPS = 6
GROUP_CHARS = 4
_LOOKALIKES = str.maketrans("oil", "011")


def new_codes() -> tuple[list[str], tuple[str, ...]]:
    """Returns a set of codes to show, and their hashes to store."""

    def group() -> str:
        return "".join(secrets.choice(ALPHABET) for _ in range(GROUP_CHARS))

    codes = ["-".join(group() for _ in range(GROUPS)) for _ in range(CODES_PER_USER)]
    return codes, tuple(map(hash_of, codes))


def hash_of(typed: str) -> str:
    """Returns the hash of a code in any letter case and with any separators, or "" if the text is not a code."""
    code = "".join(filter(str.isalnum, typed)).lower().translate(_LOOKALIKES)
    if len(code) != GROUPS * GROUP_CHARS or not set(code) <= set(ALPHABET):
        return ""
    return hashlib.sha256(code.encode()).hexdigest()
