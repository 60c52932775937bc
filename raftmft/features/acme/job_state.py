"""The replicated state and its secrets, as one attempt reads and changes them."""

from __future__ import annotations

from typing import Any

from raftmft.cluster.certificates import SealBroken
from raftmft.core.acme.commands import AcmeSave
from raftmft.core.acme.state import AcmeState
from raftmft.core.command import Command
from raftmft.features.base import Node
from raftmft.node.runtime.jobs import Assignment


class JobState:
    """`attempt` has the numbers with which each command of a job begins. Changes raise RaftmftError."""

    def __init__(self, node: Node, assignment: Assignment) -> None:
        self._node = node
        self._settings = node.state.machine.settings
        self.attempt = assignment.job, assignment.attempt
        self.seal = node.vault.seal
        self.now_ms = node.driver.cluster_time_ms

    def read(self) -> AcmeState:
        """Returns a copy of the current state."""
        return AcmeState.read(self._settings)

    def open(self, name: str, sealed: str) -> bytes | None:
        """Returns None if there is no such secret, or a restore without a key export has lost it. Raises KeyMissing."""
        try:
            return self._node.vault.open(name, bytes.fromhex(sealed)) if sealed else None
        except SealBroken:
            return None

    async def commit(self, command: Command) -> None:
        """Returns when the command has been applied."""
        await self._node.epoch.value(command)

    async def save(self, **fields: Any) -> None:
        """Commits these fields of AcmeSave."""
        await self.commit(AcmeSave(*self.attempt, **fields))
