"""The node's part of brute-force protection (core/identity/brute_force.py): reports failures and delays passwords."""

from __future__ import annotations

from contextlib import suppress

import trio

from raftmft.core.identity.commands import Guessed
from raftmft.core.identity.credentials.totp import NO_TRIES_LEFT
from raftmft.core.identity.ftp_logins import FOREIGN_CERTIFICATE, NO_CERTIFICATE, NO_TLS
from raftmft.core.machine.state_machine import Machine
from raftmft.errors import RaftmftError
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.batches import Batcher
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.login_queue import Stage

NO_SECOND_FACTOR, MALFORMED_CODE = "password without second factor", "no one-time code"
UNCHECKED_CODE = frozenset({NO_SECOND_FACTOR, MALFORMED_CODE, NO_TRIES_LEFT})
"""These count as failures, because otherwise the delays would reveal that the password was correct."""
WRONG_RECOVERY_CODE = "wrong or used recovery code"
WRONG_SECRET = "unknown credential: "
"""The prefix of the reason for a guessed API key or other token."""
WRONG = frozenset({"unknown user", "disabled", "wrong password", "wrong one-time code", "no key of this user",
                   WRONG_RECOVERY_CODE, *UNCHECKED_CODE, NO_CERTIFICATE, FOREIGN_CERTIFICATE, NO_TLS})
"""The refusals that count as failed logins. A client that authenticates and then hits a limit is not counted."""
BY_DIRECTORY = "directory: "
"""The prefix of the reasons for which an LDAP directory refuses a user regardless of credentials. These count too."""
REPORT_DELAY_S, MAX_UNREPORTED = 0.1, 1000


class FailedLogins:
    """Reports failed logins to the cluster while `run` is running."""

    def __init__(self, machine: Machine, epoch: Epoch, penalty: Stage) -> None:
        self._brute_force, self._epoch = machine.brute_force, epoch
        self._penalty = penalty
        self._unreported: Batcher[tuple[str, str]] = Batcher(
            self._report, delay_s=REPORT_DELAY_S, most_at_once=MAX_UNREPORTED, most_waiting=MAX_UNREPORTED)
        self.run = self._unreported.run

    def refused(self, user: str, address: str, reason: str) -> None:
        """Records a refused login if it counts as a failed attempt."""
        is_guess = reason in WRONG or reason.startswith((BY_DIRECTORY, WRONG_SECRET))
        if is_guess and self._brute_force.network_of(address):
            self._unreported.add((address, user[:64]))

    async def delay(self, user: str, address: str) -> None:
        """Waits before a password is checked, so that disconnecting early reveals nothing. Raises Overloaded."""
        if self._brute_force.delay_ms(address, user[:64], now_ms()):
            async with self._penalty.turn(address):
                await trio.sleep(self._brute_force.delay_ms(address, user[:64], now_ms()) / 1000)

    async def _report(self, attempts: list[tuple[str, str]]) -> None:
        with suppress(RaftmftError):  # without a quorum, no password is checked either
            await self._epoch.execute(Guessed(tuple(attempts)))
