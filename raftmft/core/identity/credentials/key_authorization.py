"""Decides from the replicated state whether a user may log in with a public key or certificate.

A node checks a key when the client offers it, so that an unacceptable key is refused like an unknown one.
`Sessions.login` makes the final decision by the same rules, in log order and at the access time. A restriction, a
revocation or the removal of an authority therefore applies on every node as soon as it is acknowledged.

The worker verifies the signatures of the client and of the authority (protocols/ssh/public_keys.py).
"""

from __future__ import annotations

from raftmft.core.identity.credentials.bans import Address, parse_host
from raftmft.core.identity.credentials.key_restrictions import admits
from raftmft.core.identity.credentials.public_keys import fingerprint_of
from raftmft.core.identity.credentials.user_certificates import (
    is_certificate,
    parse_certificate,
    problem_of,
    time_problem_of,
)
from raftmft.core.names import text_of
from raftmft.core.state import State
from raftmft.immutable import immutable
from raftmft.text.display import clipped

# Reasons for which a key is refused. They are part of the stored format, and cannot be reworded.
UNKNOWN_KEY = "no key of this user"
EXPIRED_KEY = "an expired key"
KEY_FROM_ELSEWHERE = "a key that does not count from there"
MAX_KEY_BYTES = 16_384
"""The maximum size of a key or certificate from a client. The key becomes part of the Login command."""


@immutable
class KeyDecision:
    """The decision about a key.

    `problem` says why the key is refused, or is "" if it is accepted. `description` identifies the key in the audit
    log. `is_timed` is True if the decision depends on the time.
    """

    problem: str
    description: str = ""
    is_timed: bool = False


def restriction_problem(sources: tuple[str, ...], expires_ms: int, address: Address | None, now_ms: int) -> str:
    """Returns why a key with these restrictions is refused from this address at this time, or ""."""
    if sources and not admits(sources, address):
        return KEY_FROM_ELSEWHERE
    return EXPIRED_KEY if expires_ms and now_ms >= expires_ms else ""


class KeyAuthorization:
    """Checks keys and certificates against the state."""

    def __init__(self, state: State) -> None:
        self._state = state

    def judge(self, uid: int, user: str, key: bytes, address: str) -> KeyDecision:
        """Decides whether the user may log in with this key or certificate from `address`, at the access time."""
        if len(key) > MAX_KEY_BYTES:
            return KeyDecision("a key that is too long")
        if is_certificate(key):
            try:
                return self._certificate(user, key, parse_host(address))
            except ValueError as error:
                return KeyDecision(clipped(str(error), 60))
        return self._key(uid, key, parse_host(address))

    def _key(self, uid: int, key: bytes, address: Address | None) -> KeyDecision:
        fingerprint = fingerprint_of(key)
        row = self._state.db.execute(
            "SELECT sources, expires_ms FROM user_keys WHERE uid = ? AND fingerprint = ?", (uid, fingerprint)
        ).fetchone()
        if row is None:
            return KeyDecision(UNKNOWN_KEY)
        sources, expires_ms = row
        networks = tuple(sources.split(",")) if sources else ()
        if problem := restriction_problem(networks, expires_ms, address, self._state.access_ms):
            return KeyDecision(problem, is_timed=problem == EXPIRED_KEY)
        return KeyDecision("", fingerprint, is_timed=bool(expires_ms))

    def _certificate(self, user: str, key: bytes, address: Address | None) -> KeyDecision:
        certificate = parse_certificate(key)
        authority = fingerprint_of(certificate.authority)
        row = self._state.db.execute("SELECT name FROM user_cas WHERE fingerprint = ?", (authority,)).fetchone()
        if row is None:
            return KeyDecision("a certificate of an unknown authority")
        fingerprint = fingerprint_of(certificate.key)
        problem = problem_of(certificate, user, address)
        if problem is None and self._is_revoked(authority, certificate.serial, certificate.key_id, fingerprint):
            problem = "a revoked certificate"
        if problem is not None:
            return KeyDecision(problem)
        description = (
            f"{fingerprint} id {clipped(text_of(certificate.key_id), 64)} serial {certificate.serial} ca {row[0]}"
        )
        return KeyDecision(time_problem_of(certificate, self._state.access_ms) or "", description, is_timed=True)

    def _is_revoked(self, authority: str, serial: int, key_id: bytes, fingerprint: str) -> bool:
        values = (authority, f"serial {serial}", f"id {text_of(key_id)}", f"key {fingerprint}")
        return (
            self._state.db.execute(
                "SELECT 1 FROM revoked_proofs WHERE authority = ? AND what IN (?, ?, ?)", values
            ).fetchone()
            is not None
        )
