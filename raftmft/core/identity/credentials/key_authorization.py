"""Which public keys and certificates let a user in, from where, and when: judged by the state alone.

A node asks when a client offers a key, so that what does not count is refused as an unknown key is. `Sessions.login`
has the last word, by the same rules, in the order and time of the log: so a limit, a revocation or the removal of an
authority holds on every node as soon as it is acknowledged. That the client holds the key, and the authority signed, is
the worker's to check (protocols/ssh/public_keys.py).
"""

from __future__ import annotations

from dataclasses import dataclass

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
from raftmft.text.display import clipped

MAX_KEY_BYTES = 16_384
"""Of a key or certificate as a client shows it; it becomes part of the Login command."""


@dataclass(frozen=True, slots=True)
class KeyDecision:
    """`problem`: why the key does not count, "" if it does; `told`: the key for the audit log; `is_timed`: at another
    time it could be another verdict.
    """

    problem: str
    told: str = ""
    is_timed: bool = False


class KeyAuthorization:
    """Judges keys and certificates."""

    def __init__(self, state: State) -> None:
        self._state = state

    def judge(self, uid: int, user: str, key: bytes, address: str) -> KeyDecision:
        """Whether this blob, a plain key or a certificate, lets the user in from the address at the state's time."""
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
        row = self._state.db.execute("SELECT sources, expires_ms FROM user_keys WHERE uid = ? AND fingerprint = ?",
                                     (uid, fingerprint)).fetchone()
        if row is None:
            return KeyDecision("no key of this user")
        sources, expires_ms = row
        if not admits(tuple(sources.split(",")) if sources else (), address):
            return KeyDecision("a key that does not count from there")
        if expires_ms and self._state.now_ms >= expires_ms:
            return KeyDecision("an expired key", is_timed=True)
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
        told = f"{fingerprint} id {clipped(text_of(certificate.key_id), 64)} serial {certificate.serial} ca {row[0]}"
        return KeyDecision(time_problem_of(certificate, self._state.now_ms) or "", told, is_timed=True)

    def _is_revoked(self, authority: str, serial: int, key_id: bytes, fingerprint: str) -> bool:
        values = (authority, f"serial {serial}", f"id {text_of(key_id)}", f"key {fingerprint}")
        return self._state.db.execute("SELECT 1 FROM revoked_proofs WHERE authority = ? AND what IN (?, ?, ?)",
                                      values).fetchone() is not None
