"""Creates and decrypts the seeds of one-time codes, and checks codes. The rules are in
core/identity/credentials/totp.py.

A correct first factor with a wrong code must be indistinguishable from a wrong first factor, including in its timing.
If any user needs codes, a wrong first factor (credential 0) therefore takes the same path: a TotpTry is committed and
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
from raftmft.core.identity.refusals import WRONG_CODE
from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import PUBLIC_URL_KEY, SITE_NAME_KEY
from raftmft.core.outcome import Code
from raftmft.core.protocols import HTTPS
from raftmft.logs.lines import fields
from raftmft.node.auth import recovery_codes
from raftmft.node.auth.failed_logins import MALFORMED_CODE, WRONG_RECOVERY_CODE
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState

log = logging.getLogger(__name__)

DIGITS = 6
SEED_BYTES = 20

# The accepted sizes of imported seeds. RFC 4226 requires 16 bytes, but some programs use fewer.
LEAST_SEED_BYTES = 10
MAX_SEED_BYTES = 64

_URI = re.compile(r"otpauth://[^\s\"'<>]+", re.IGNORECASE)


class Codes:
    """Checks one-time codes, and enables and disables them for users."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, vault: Vault, member: str) -> None:
        self._state = state
        self._epoch = epoch
        self._vault = vault
        self._member = member

    @property
    def is_used(self) -> bool:
        """Whether any user needs codes."""
        return self._state.machine.totp.is_used

    def is_needed(self, user: str) -> bool:
        """Returns whether this user needs codes."""
        return self._state.machine.totp.get(user) is not None

    async def check(self, user: str, address: str, credential: int, code: str, protocol: str = HTTPS) -> int:
        """Checks a code and returns its time step, which one login may use.

        HTTPS also accepts a recovery code, whose step is negative.

        `credential` is the number that the first factor was verified against, or 0 if it was wrong. Raises Rejected
        with a one-line reason for the audit log, or another RaftmftError.
        """
        code = "".join(code.split())
        recovery = self._state.machine.totp.recovery
        recovery_hash = recovery_codes.hash_of(code) if protocol == HTTPS else ""
        if not recovery_hash and (len(code) != DIGITS or not code.isascii() or not code.isdigit()):
            raise Rejected(Code.INVALID, MALFORMED_CODE)  # for any first factor; it does not use up an attempt
        tried = await self._epoch.value(TotpTry(self._member, self._epoch.number, user, address, credential))
        row = self._state.machine.totp.get(user)
        if row is None:
            raise Rejected(Code.STALE_CREDENTIAL, "one-time codes were turned off meanwhile")
        if recovery_hash:
            if not (number := recovery.number_of(user, recovery_hash)):
                raise Rejected(Code.PERMISSION, WRONG_RECOVERY_CODE)
            return -number
        try:
            seed = self._vault.open(sealed_as(user), row.sealed)
        except SealBroken as error:
            log.error("%s; give the user a new seed with: raftmft user totp enable", error, extra=fields(user=user))
            raise Rejected(Code.INVALID, "the seed of its one-time codes cannot be opened") from None
        step = step_of(seed, code, int(tried["time_ms"]) // STEP_MS)
        if not step:
            raise Rejected(Code.PERMISSION, WRONG_CODE)
        if step <= int(tried["step"]):
            raise Rejected(Code.PERMISSION, "one-time code used before")
        return step

    async def enable(self, user: str, secret: str | None, actor: str) -> dict[str, Any]:
        """Requires codes for a user, with the base32 seed `secret` or a new one. Raises BadRequest or Rejected.

        Returns the seed and its URI. Neither is stored unencrypted.
        """
        seed = secrets.token_bytes(SEED_BYTES) if secret is None else seed_of(secret)
        await self._epoch.barrier()
        if self._state.machine.users.get(user) is None:
            raise Rejected(Code.NO_USER, f"there is no user '{user[:64]}'; see raftmft user list")
        await self._epoch.value(UserTotp(user, await self.seal(user, seed), actor))
        text = base64.b32encode(seed).decode().rstrip("=")
        return {"secret": text, "uri": uri(issuer_of(self._state.machine), user, text)}

    async def seal(self, user: str, seed: bytes) -> bytes:
        """Encrypts a user's seed for the state."""
        return await self._vault.seal(sealed_as(user), seed)

    async def disable(self, user: str, actor: str) -> dict[str, Any]:
        """Stops requiring codes for a user. Raises Rejected."""
        return await self._epoch.value(UserTotp(user, b"", actor))


def step_of(seed: bytes, code: str, now: int) -> int:
    """Returns the latest step near `now` that has this code, or 0.

    It computes all steps, so that its time is constant.
    """
    totp = TOTP(seed, DIGITS, SHA1(), STEP_MS // 1000, enforce_key_length=False)
    found = 0
    for step in range(max(1, now - EARLY_LATE_STEPS), now + EARLY_LATE_STEPS + 1):
        if compare_digest(totp.generate(step * STEP_MS // 1000), code.encode()):
            found = step
    return found


def seed_of(secret: str) -> bytes:
    """Decodes a base32 seed, which may be grouped, lowercase, unpadded or in an otpauth:// URI. Raises BadRequest."""
    if (found := _URI.search(secret)) is not None:
        secret = _secret_of(found[0])
    text = "".join(secret.split()).replace("-", "").rstrip("=").upper()
    try:
        seed = base64.b32decode(text + "=" * (-len(text) % 8))
    except binascii.Error, ValueError:
        raise BadRequest("a seed for one-time codes must be base32: the letters A to Z and digits 2 to 7") from None
    if not LEAST_SEED_BYTES <= len(seed) <= MAX_SEED_BYTES:
        raise BadRequest(
            f"a seed for one-time codes must have {LEAST_SEED_BYTES} to {MAX_SEED_BYTES} bytes, not {len(seed)}"
        )
    return seed


def _secret_of(uri: str) -> str:
    """Returns the secret in an otpauth:// URI. Raises BadRequest if the URI describes an unsupported kind of code."""
    try:
        parts = urlsplit(uri)
    except ValueError:
        raise BadRequest("the otpauth:// URI is malformed; copy it again, or give only its secret") from None
    given = {name.lower(): value for name, value in parse_qsl(parts.query)}
    kind = (
        parts.netloc.lower(),
        given.get("algorithm", "SHA1").upper().replace("-", ""),
        given.get("digits", "6"),
        given.get("period", "30"),
    )
    if kind != ("totp", "SHA1", str(DIGITS), str(STEP_MS // 1000)):
        raise BadRequest(
            f"the otpauth:// URI has unsupported parameters; it must specify totp with SHA1, {DIGITS} "
            f"digits and a period of {STEP_MS // 1000}"
        )
    return given.get("secret", "")


def issuer_of(machine: Machine) -> str:
    """Returns the name under which authenticator apps list the site. They would split it at a colon."""
    name = machine.options.get(SITE_NAME_KEY) or urlsplit(machine.options.get(PUBLIC_URL_KEY)).hostname or ""
    return " ".join(name.replace(":", " ").split()) or machine.settings.cluster


def uri(issuer: str, user: str, secret: str) -> str:
    """Returns the otpauth:// URI for authenticator apps. Only the colon between the two names is not escaped."""
    given = urlencode(
        {"secret": secret, "issuer": issuer, "algorithm": "SHA1", "digits": DIGITS, "period": STEP_MS // 1000},
        quote_via=quote,
    )
    return f"otpauth://totp/{quote(issuer, safe='')}:{quote(user, safe='')}?{given}"


def qr_code(text: str) -> str:
    """Returns the data: URI of a picture. This takes some milliseconds, so call it in a thread."""
    import segno  # imported here to keep node startup fast

    return str(segno.make_qr(text).svg_data_uri(scale=4, light="white"))


def sealed_as(user: str) -> str:
    """Returns the name under which a user's seed is sealed."""
    return f"totp {user}"
