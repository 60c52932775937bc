"""The node's part of brute-force protection (core/identity/brute_force.py): reports failures and delays passwords.

A failure is reported with a *fingerprint* of everything that the client presented, so that a repetition counts once.

- A refused password may be almost or even exactly the real one. Its fingerprint therefore costs as much as a stored
  hash. The salt is derived from the cluster key, the network and the name, whether or not that user exists.
- It includes the one-time code, and does not depend on the reason for the refusal. If a wrong password with different
  codes counted once, the delays would reveal which password is correct.

A client that keeps repeating a secret waits in a separate queue, and its failures are committed once a minute.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import NamedTuple

import trio
from argon2 import PasswordHasher, Type

from raftmft.core.identity.brute_force import FREE_ATTEMPTS, delay_after_ms
from raftmft.core.identity.commands import SecretsRefused
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.identity.credentials.key_authorization import UNKNOWN_KEY
from raftmft.core.identity.credentials.totp import NO_TRIES_LEFT
from raftmft.core.identity.ftp_logins import FOREIGN_CERTIFICATE, NO_CERTIFICATE, NO_TLS, NO_USAGE
from raftmft.core.identity.refusals import UNKNOWN_USER, WRONG_CODE, WRONG_PASSWORD
from raftmft.core.machine.state_machine import Machine
from raftmft.errors import RaftmftError
from raftmft.node.auth.recent_secrets import RecentSecrets, keyed_hash
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.batches import Batcher
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.login_queue import LoginQueue

HASHER = PasswordHasher(time_cost=2, memory_cost=19 * 1024, parallelism=1, type=Type.ID)
NO_SECOND_FACTOR = "password without second factor"
MALFORMED_CODE = "no one-time code"
UNCHECKED_CODE = frozenset({NO_SECOND_FACTOR, MALFORMED_CODE, NO_TRIES_LEFT})
"""These count as failures, because otherwise the delays would reveal that the password was correct."""
WRONG_RECOVERY_CODE = "wrong or used recovery code"
WRONG_SECRET = "unknown credential: "
"""The prefix of the reason for a guessed API key or other token. It is part of the stored format, and cannot be
reworded.
"""
WRONG = frozenset(
    {
        UNKNOWN_USER,
        "disabled",
        WRONG_PASSWORD,
        WRONG_CODE,
        UNKNOWN_KEY,
        WRONG_RECOVERY_CODE,
        *UNCHECKED_CODE,
        NO_CERTIFICATE,
        FOREIGN_CERTIFICATE,
        NO_TLS,
    }
)
"""The refusals that count as failed logins. A client that authenticates and then hits a limit is not counted."""
BY_DIRECTORY = "directory: "
"""The prefix of the reasons for which an LDAP directory refuses a user regardless of credentials. These count too. It
is part of the stored format, and cannot be reworded.
"""
REPORT_DELAY_S = 0.1
MAX_UNREPORTED = 1000
MAX_REPEAT_DELAY_MS = 1000
FINGERPRINT_BYTES = 16

Secret = tuple[str, ...]
"""A password and the separate one-time code or "", or else a key. It is empty if unknown, which always counts."""


class _Seen(NamedTuple):
    fingerprint: bytes = b""
    failures: int = 0


def slow_fingerprint(salt: bytes, secret: Secret) -> bytes:
    """Returns the fingerprint of a password. It takes tens of milliseconds, so call it in a thread."""
    return keyed_hash(salt, HASHER.hash(ascii(secret), salt=salt))[:FINGERPRINT_BYTES]


class FailedLogins:
    """Reports failed logins to the cluster while `run` is running."""

    def __init__(self, machine: Machine, epoch: Epoch, queue: LoginQueue, cluster_key: Callable[[], bytes]) -> None:
        self._brute_force = machine.brute_force
        self._epoch = epoch
        self._queue = queue
        self._cluster_key = cluster_key
        self._seen: RecentSecrets[_Seen] = RecentSecrets()
        self._deferred: Counter[tuple[str, str, bytes]] = Counter()
        self._unreported: Batcher[tuple[str, str, bytes, int]] = Batcher(
            self._report, delay_s=REPORT_DELAY_S, most_at_once=MAX_UNREPORTED, most_waiting=MAX_UNREPORTED
        )

    async def run(self) -> None:
        """Runs until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._unreported.run)
            nursery.start_soon(self._seen.run)

    def salt(self, account: str, address: str) -> bytes:
        """Returns the salt of fingerprints, or b"" without the cluster key."""
        with suppress(RaftmftError):
            return keyed_hash(self._cluster_key(), "wrong secret", self._brute_force.network_of(address), account)
        return b""

    async def prepare(self, user: str, address: str, secret: Secret, hashing: Callable[..., Awaitable[bytes]]) -> None:
        """Computes the fingerprint that `refused` needs for a password. `hashing` is a method of LoginQueue."""
        if (network := self._brute_force.network_of(address)) and (salt := self.salt(user, address)):
            seen = self._seen.get(network, user, secret) or _Seen(await hashing(slow_fingerprint, salt, secret))
            self._seen.put(seen, network, user, secret)

    def refused(self, user: str, address: str, reason: str, secret: Secret = (), *, is_key: bool = False) -> bool:
        """Records a refused login if it is a failed attempt. Returns True if that awaits `report_deferred`.

        With `is_key`, the secret is random or public, so a fast hash protects it.
        """
        is_guess = reason in WRONG or reason.startswith((BY_DIRECTORY, WRONG_SECRET, NO_USAGE))
        if not is_guess or not (network := self._brute_force.network_of(address)):
            return False
        fingerprint, failures = self._seen.get(network, user, secret) or _Seen()
        if is_key and secret and not fingerprint and (salt := self.salt(user, address)):
            fingerprint = keyed_hash(salt, secret)[:FINGERPRINT_BYTES]
        if fingerprint:
            self._seen.put(_Seen(fingerprint, failures + 1), network, user, secret)
        attempt = (str(parse_host(address)), user[:64], fingerprint)
        has_space = attempt in self._deferred or len(self._deferred) < MAX_UNREPORTED
        if failures >= FREE_ATTEMPTS and has_space and self._brute_force.is_repeated(*attempt):
            self._deferred[attempt] += 1
            return True
        self._unreported.add((*attempt, 1))
        return False

    def repeat_delay_ms(self, user: str, address: str, secret: Secret) -> int:
        """Returns the delay for a client whose secret this node keeps refusing, and otherwise 0."""
        seen = self._seen.get(self._brute_force.network_of(address), user, secret)
        return 0 if seen is None else min(delay_after_ms(seen.failures), MAX_REPEAT_DELAY_MS)

    async def delay(self, user: str, address: str, least_ms: int = 0) -> None:
        """Waits before a password is checked, so that disconnecting early reveals nothing. Raises Overloaded."""
        if least_ms or self._brute_force.delay_ms(address, user[:64], now_ms()):
            async with (self._queue.repeated if least_ms else self._queue.penalty).turn(address):
                await trio.sleep(max(least_ms, self._brute_force.delay_ms(address, user[:64], now_ms())) / 1000)

    async def report_deferred(self) -> None:
        """Commits the repetitions since the last call."""
        deferred = self._deferred
        self._deferred = Counter()
        if deferred:
            await self._report([(*attempt, times) for attempt, times in deferred.items()])

    async def _report(self, attempts: list[tuple[str, str, bytes, int]]) -> None:
        with suppress(RaftmftError):  # without a quorum, no password is checked either
            await self._epoch.execute(SecretsRefused(tuple(attempts)))
