"""Gives a fake driver with an async `propose` the callback form that a Proposer uses."""

from __future__ import annotations

import trio

from raftmft.core.commands import Envelope
from raftmft.core.outcome import Outcome
from raftmft.errors import RaftmftError
from raftmft.raft.proposer import Done


class CallbackDriver:
    """Runs each call of `propose` in a task."""

    async def propose(self, envelope: Envelope, *, timeout_s: float) -> Outcome:
        raise NotImplementedError

    def submit(self, envelope: Envelope, timeout_s: float, done: Done) -> trio.CancelScope:
        async def run() -> None:
            with scope:
                try:
                    done(await self.propose(envelope, timeout_s=timeout_s))
                except RaftmftError as error:
                    done(error)

        scope = trio.CancelScope()
        trio.lowlevel.spawn_system_task(run)
        return scope

    def withdraw(self, proposal: trio.CancelScope) -> None:
        proposal.cancel()
