"""Offers users a seed for one-time codes, and checks that their authenticator app has it.

An offered seed is not stored. The browser sends it back together with a code, so any node can finish an enrollment.
"""

from __future__ import annotations

import base64
import secrets
from dataclasses import field

import trio

from raftmft.core.identity.credentials.totp import STEP_MS
from raftmft.core.outcome import Code
from raftmft.immutable import immutable
from raftmft.node.auth import totp
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.wire.worker.accounts import WRONG_CODE, OfferedSeed


@immutable
class ConfirmedSeed:
    """A seed, and the time step of the code that confirmed it."""

    seed: bytes = field(repr=False)
    step: int


async def offer(issuer: str, user: str, threads: trio.CapacityLimiter) -> OfferedSeed:
    """Returns a new seed. The app shows it under the names of the issuer and the user."""
    secret = base64.b32encode(secrets.token_bytes(totp.SEED_BYTES)).decode()
    uri = totp.uri(issuer, user, secret)
    return OfferedSeed(secret, uri, await trio.to_thread.run_sync(totp.qr_code, uri, limiter=threads))


def confirmed(secret: str, code: str) -> ConfirmedSeed:
    """Raises Rejected unless `secret` is a seed in base32, and `code` is a current one-time code for it."""
    try:
        seed = totp.seed_of(secret)
    except BadRequest as error:
        raise Rejected(Code.INVALID, str(error)) from None
    if len(seed) < totp.SEED_BYTES:
        raise Rejected(Code.INVALID, f"the secret must have at least {totp.SEED_BYTES} bytes")
    step = totp.step_of(seed, "".join(code.split()), now_ms() // STEP_MS)
    if not step:
        raise Rejected(WRONG_CODE, "the one-time code is incorrect; check your device's clock, and try again")
    return ConfirmedSeed(seed, step)
