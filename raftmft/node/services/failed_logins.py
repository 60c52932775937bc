"""A node's part of core/identity/brute_force.py: it tells the cluster of wrong attempts, and has passwords wait."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress

import trio

from raftmft.core.identity.commands import Guessed
from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.node.epoch import Epoch
from raftmft.node.errors import Rejected
from raftmft.node.host.clock import now_ms
from raftmft.node.services.batches import Batcher

WRONG = frozenset({"unknown user", "disabled", "wrong password", "wrong one-time code", "no key of this user"})
"""The reasons for a refusal that count. Who proved who they are, and met a limit, has not guessed."""
BY_DIRECTORY = "directory: "
"""Before the reason why a directory refuses a user whatever the proof. These count, too."""
TOLD_WITHIN_S, MAX_UNTOLD = 0.1, 1000
MAX_DELAYED, MAX_DELAYED_OF_ONE = 96, 16
"""Each holds a request of a worker's link, which sessions need too."""


class FailedLogins:
    """`run` must be running."""

    def __init__(self, machine: Machine, epoch: Epoch) -> None:
        self._brute_force, self._epoch = machine.brute_force, epoch
        self._delayed: Counter[str] = Counter()
        self._untold: Batcher[tuple[str, str]] = Batcher(
            self._tell, delay_s=TOLD_WITHIN_S, most_at_once=MAX_UNTOLD, most_waiting=MAX_UNTOLD)
        self.run = self._untold.run

    def refused(self, user: str, address: str, reason: str) -> None:
        """A login was refused."""
        if (reason in WRONG or reason.startswith(BY_DIRECTORY)) and self._brute_force.network_of(address):
            self._untold.add((address, user[:64]))

    async def delay(self, user: str, address: str) -> None:
        """Before a password is looked at, so that hanging up early tells nothing. Rejected if too many wait."""
        if not (delay_ms := self._brute_force.delay_ms(address, user[:64], now_ms())):
            return
        network = self._brute_force.network_of(address)
        if self._delayed.total() >= MAX_DELAYED or self._delayed[network] >= MAX_DELAYED_OF_ONE:
            raise Rejected(Code.LIMIT, "too many logins at once; try again")
        self._delayed[network] += 1
        try:
            await trio.sleep(delay_ms / 1000)
        finally:
            self._delayed -= Counter([network])

    async def _tell(self, attempts: list[tuple[str, str]]) -> None:
        with suppress(RaftmftError):  # without a quorum no password is checked either
            await self._epoch.execute(Guessed(tuple(attempts)))
