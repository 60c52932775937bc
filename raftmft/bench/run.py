"""Runs sessions against a cluster for a while: they come one after the other, and each uploads and downloads on and on.

A session that is lost is opened anew at the next address, as a partner's client would be. At the end all that was
uploaded is removed.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from itertools import count

from raftmft.bench.figures import Figures
from raftmft.bench.mix import Mix
from raftmft.bench.session import Refused, Session, SessionLost, Stored
from raftmft.errors import RaftmftError

KEPT = 4
"""Files of each session that stay to be downloaded; older ones are overwritten."""
PAUSE_S = 0.5
"""After a session was lost."""
LAST_FILE_S = 10.0
"""How long what is under way at the end may take; then it is cut off."""
TELL_EVERY_S = 0.5


@dataclass(frozen=True, slots=True)
class Plan:
    """`commands`: a command line of ssh for each address. `folder`: where the files lie in the user's home."""

    commands: Sequence[Sequence[str]]
    folder: str
    sessions: int
    mix: Mix
    read_share: float
    duration_s: float
    seed: int = 0


class Load:
    """One run of a plan. `member_of_newest()` names the member of the session that was opened last; `cpu_s` as in
    Figures.
    """

    def __init__(self, plan: Plan, member_of_newest: Callable[[], Awaitable[str]], tell: Callable[[str], None],
                 cpu_s: Callable[[], float]) -> None:
        self._plan, self._member_of_newest, self._tell = plan, member_of_newest, tell
        self._figures, self._addresses, self._opening = Figures(cpu_s), count(), asyncio.Lock()
        self._over, self._paths = asyncio.Event(), set[str]()

    async def run(self) -> Figures:
        """Returns once all is measured and removed. RaftmftError if no session can be had."""
        plan, tasks = self._plan, list[asyncio.Task[None]]()
        await self._with_any(lambda session: session.make_folder(plan.folder))
        try:
            for number in range(plan.sessions):
                ready = asyncio.Event()
                tasks.append(asyncio.create_task(self._work(number, ready)))
                await ready.wait()
                self._tell(f"{number + 1} of {plan.sessions} sessions")
            self._figures.begin()
            while self._figures.elapsed_s < plan.duration_s:
                await asyncio.sleep(min(TELL_EVERY_S, max(0.0, plan.duration_s - self._figures.elapsed_s)))
                self._tell(self._figures.line())
            self._figures.end()
            self._over.set()
            await asyncio.wait(tasks, timeout=LAST_FILE_S)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            self._tell("removing what was uploaded")
            await self._clean()
        return self._figures

    async def _opened(self) -> tuple[Session, str]:
        """A session at the next address, and its member. SessionLost."""
        async with self._opening:
            member, commands = "", self._plan.commands
            session = await Session.open(
                commands[next(self._addresses) % len(commands)],
                lambda operation, seconds, size: self._figures.took(member, operation, seconds, size))
            member = await self._member_of_newest()
            return session, member

    async def _work(self, number: int, ready: asyncio.Event) -> None:
        chance = random.Random(f"{self._plan.seed}/{number}")
        while not self._over.is_set():
            try:
                session, member = await self._opened()
            except SessionLost as lost:
                self._figures.errors[str(lost)] += 1
                ready.set()
                await asyncio.sleep(PAUSE_S)
                continue
            self._figures.members[member].sessions += 1
            ready.set()
            try:
                await self._transfer(session, member, f"{self._plan.folder}/{number}", chance)
            except (SessionLost, Refused) as trouble:
                self._figures.errors[str(trouble)] += 1
                await asyncio.sleep(PAUSE_S)
            finally:
                await session.close()

    async def _transfer(self, session: Session, member: str, prefix: str, chance: random.Random) -> None:
        stored, numbers = dict[str, Stored](), count()
        while not self._over.is_set():
            began = time.perf_counter()
            if stored and chance.random() < self._plan.read_share:
                path = chance.choice(list(stored))
                await session.get(path, stored[path])
                self._figures.took(member, "get", time.perf_counter() - began, 0)
            else:
                path = f"{prefix}-{next(numbers) % KEPT}"
                self._paths.add(path)
                stored.pop(path, None)
                stored[path] = await session.put(path, self._plan.mix.pick(chance))
                self._figures.took(member, "put", time.perf_counter() - began, 0)

    async def _clean(self) -> None:
        async def remove(session: Session) -> None:
            for path in sorted(self._paths):
                await session.remove(path)
            await session.remove(self._plan.folder, is_folder=True)

        try:
            await self._with_any(remove)
        except RaftmftError as trouble:
            raise RaftmftError(f"what was uploaded is still there, remove the folder {self._plan.folder}: "
                               f"{trouble}") from None

    async def _with_any(self, work: Callable[[Session], Awaitable[None]]) -> None:
        """Does it in a session at the first address that gives one."""
        for left in reversed(range(len(self._plan.commands))):
            try:
                session, _ = await self._opened()
                try:
                    return await work(session)
                finally:
                    await session.close()
            except SessionLost:
                if not left:
                    raise
