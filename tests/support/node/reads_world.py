"""A cluster of one member, for tests of how opens are recorded."""

from __future__ import annotations

from typing import Any

import trio
import trio.testing

from raftmft.core import commands as c
from raftmft.core.outcome import Outcome
from raftmft.errors import RaftmftError
from raftmft.node.runtime.errors import value_of
from raftmft.node.services.reads import Reads
from tests.support.core.machine_world import World
from tests.support.node.serving import CallbackEpoch, responded

ME = "id-n1"


class Log(CallbackEpoch):
    """A cluster of one for Reads: its state and its epoch. `trouble` is raised instead of, or after, applying."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.machine = world.machine
        self.trouble: RaftmftError | None = None
        self.applies = True
        self.commands: list[c.Command] = []
        self.at_barrier = lambda: None
        self.barriers = 0

    @property
    def applied(self) -> int:
        return self.machine.applied

    async def barrier(self) -> None:
        await trio.lowlevel.checkpoint()
        self.barriers += 1
        self.at_barrier()

    async def execute(self, command: c.Command) -> Outcome:
        await trio.sleep(0.01)
        if self.applies:
            self.commands.append(command)
            outcome = self.world.apply(command)
        if self.trouble is not None:
            raise self.trouble
        return outcome

    async def value(self, command: c.Command) -> dict[str, Any]:
        return value_of(await self.execute(command))

    def batches(self) -> list[int]:
        """How many opens each batch had."""
        return [len(command.opens) for command in self.commands if isinstance(command, c.RecordReads)]

    def records(self, kind: str = "open") -> list[dict[str, Any]]:
        return [r for r in self.machine.audit.query(kind=kind) if r["outcome"] != "ok, to write"]


async def open_file(reads: Reads, session: int, name: c.Path) -> dict[str, Any]:
    return await responded(lambda reply: reads.open(session, name, reply, reply.send, reply.fail))


def until(condition: Any, within_s: float) -> Any:
    """Waits in the loop's own time."""

    async def wait() -> None:
        with trio.fail_after(within_s):
            while not condition():
                await trio.sleep(0.005)

    return wait()
