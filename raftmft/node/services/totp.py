"""One-time codes at a member: it makes and opens seeds, and finds the step of a code. core/identity/credentials/totp.py
has the rules.

To somebody who does not know the first factor, a right one with a wrong code must look and last like a wrong one. So
where any user needs codes, a wrong first factor (credential 0) goes the whole way, too: a TotpTry is committed, and
rejected.
"""

from __future__ import annotations

import base64
import binascii
import logging
import re
import secrets
from hmac import compare_digest
from typing import Any
from urllib.parse import parse_qsl, quote, urlencode, urlsplit

from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.totp import TOTP

from raftmft.cluster.certificates import SealBroken
from raftmft.core.commands import TotpTry, UserTotp
from raftmft.core.identity.credentials.totp import EARLY_LATE_STEPS, STEP_MS
from raftmft.core.outcome import Code
from raftmft.logs.lines import fields
from raftmft.node.epoch import Epoch
from raftmft.node.errors import BadRequest, Rejected
from raftmft.node.keys.vault import Vault
from raftmft.node.state import ReplicatedState

log = logging.getLogger(__name__)

DIGITS = 6
SEED_BYTES = 20
LEAST_SEED_BYTES, MAX_SEED_BYTES = 10, 64
"""Of seeds that other programs made. RFC 4226 wants 16, of which some that are in use know nothing."""
_URI = re.compile(r"otpauth://[^\s\"'<>]+", re.IGNORECASE)


class Codes:
    """Looks at codes, and gives users their seeds."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, vault: Vault, member: str) -> None:
        self._state, self._epoch, self._vault, self._member = state, epoch, vault, member

    @property
    def is_used(self) -> bool:
        """Whether any user needs codes."""
        return self._state.machine.totp.is_used

    def is_needed(self, user: str) -> bool:
        """Whether this one does."""
        return self._state.machine.totp.get(user) is not None

    async def check(self, user: str, address: str, credential: int, code: str) -> int:
        """The step of a code that a login may use, once. `credential`: against which the first factor was proven, 0 if
        it was wrong. Rejected with one line, which is for the audit log; RaftmftError.
        """
        code = "".join(code.split())
        if len(code) != DIGITS or not code.isascii() or not code.isdigit():
            raise Rejected(Code.INVALID, "no one-time code")  # whatever the first factor was; and no try is lost
        tried = await self._epoch.value(TotpTry(self._member, self._epoch.number, user, address, credential))
        row = self._state.machine.totp.get(user)
        if row is None:
            raise Rejected(Code.STALE_CREDENTIAL, "one-time codes were turned off meanwhile")
        try:
            seed = self._vault.open(sealed_as(user), row.sealed)
        except SealBroken as trouble:
            log.error("%s; give the user another seed: raftmft user totp enable", trouble, extra=fields(user=user))
            raise Rejected(Code.INVALID, "the seed of its one-time codes cannot be opened") from None
        step = step_of(seed, code, int(tried["time_ms"]) // STEP_MS)
        if not step:
            raise Rejected(Code.PERMISSION, "wrong one-time code")
        if step <= int(tried["step"]):
            raise Rejected(Code.PERMISSION, "one-time code used before")
        return step

    async def enable(self, user: str, secret: str | None, actor: str) -> dict[str, Any]:
        """The user needs codes from now on, of the seed `secret` (base32) or a new one. Gives that and its URI, which
        are kept nowhere in the clear. BadRequest, Rejected.
        """
        seed = secrets.token_bytes(SEED_BYTES) if secret is None else seed_of(secret)
        await self._epoch.barrier()
        if self._state.machine.users.get(user) is None:
            raise Rejected(Code.NO_USER, f"there is no user '{user[:64]}'; see raftmft user list")
        await self._epoch.value(UserTotp(user, await self._vault.seal(sealed_as(user), seed), actor))
        text = base64.b32encode(seed).decode().rstrip("=")
        return {"secret": text, "uri": uri(self._state.machine.settings.cluster, user, text)}

    async def disable(self, user: str, actor: str) -> dict[str, Any]:
        """The user needs no codes any more. Rejected."""
        return await self._epoch.value(UserTotp(user, b"", actor))


def step_of(seed: bytes, code: str, now: int) -> int:
    """The step around `now` whose code this is, the latest if several; 0 if none. All are computed, whatever fits."""
    totp = TOTP(seed, DIGITS, SHA1(), STEP_MS // 1000, enforce_key_length=False)
    found = 0
    for step in range(max(1, now - EARLY_LATE_STEPS), now + EARLY_LATE_STEPS + 1):
        if compare_digest(totp.generate(step * STEP_MS // 1000), code.encode()):
            found = step
    return found


def seed_of(secret: str) -> bytes:
    """The seed in base32, as people and programs write it: in groups, in small letters, without padding, or in an
    otpauth:// URI. BadRequest.
    """
    if (found := _URI.search(secret)) is not None:
        secret = _secret_of(found[0])
    text = "".join(secret.split()).replace("-", "").rstrip("=").upper()
    try:
        seed = base64.b32decode(text + "=" * (-len(text) % 8))
    except (binascii.Error, ValueError):
        raise BadRequest("a seed for one-time codes is base32 text: the letters A to Z and digits 2 to 7") from None
    if not LEAST_SEED_BYTES <= len(seed) <= MAX_SEED_BYTES:
        raise BadRequest(f"a seed for one-time codes has {LEAST_SEED_BYTES} to {MAX_SEED_BYTES} bytes, not "
                         f"{len(seed)}")
    return seed


def _secret_of(uri: str) -> str:
    """The secret in a URI as authenticator apps read it. BadRequest if codes of another kind are meant."""
    parts = urlsplit(uri)
    given = {name.lower(): value for name, value in parse_qsl(parts.query)}
    kind = (parts.netloc.lower(), given.get("algorithm", "SHA1").upper().replace("-", ""), given.get("digits", "6"),
            given.get("period", "30"))
    if kind != ("totp", "SHA1", str(DIGITS), str(STEP_MS // 1000)):
        raise BadRequest(f"the otpauth:// URI is of codes of another kind; taken are totp with SHA1, {DIGITS} digits "
                         f"and a period of {STEP_MS // 1000}")
    return given.get("secret", "")


def uri(cluster: str, user: str, secret: str) -> str:
    """What authenticator apps read out of a QR code. The colon between the two names stands as it is, others do not."""
    given = urlencode({"secret": secret, "issuer": cluster, "algorithm": "SHA1", "digits": DIGITS,
                       "period": STEP_MS // 1000}, quote_via=quote)
    return f"otpauth://totp/{quote(cluster, safe='')}:{quote(user, safe='')}?{given}"


def sealed_as(user: str) -> str:
    """Returns the name under which a user's seed is sealed."""
    return f"totp {user}"
