"""One-time codes for tests that sign in."""

import base64
import hmac
import time


def code(seed: str, ahead: int = 0) -> str:
    """As an authenticator app computes it (RFC 6238), so many half minutes from now."""
    digest = hmac.digest(base64.b32decode(seed.replace(" ", "")), (int(time.time()) // 30 + ahead).to_bytes(8), "sha1")
    return f"{(int.from_bytes(digest[digest[-1] & 15 :][:4]) & 0x7FFFFFFF) % 10**6:06d}"
