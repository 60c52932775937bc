"""Runs sessions against a cluster. They are opened one at a time, and each uploads and downloads continuously.

A lost session is reopened at the next address, as a real client would do. All uploads are removed at the end.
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
"""The number of files that each session keeps for downloading. Older ones are overwritten."""
PAUSE_S = 0.5
"""The delay before a lost session is reopened."""
LAST_FILE_S = 10.0
"""How long transfers in progress may take to finish at the end, before they are canceled."""
TELL_EVERY_S = 0.5


@dataclass(frozen=True, slots=True)
class Plan:
    """A benchmark. `commands` has an ssh command line per address. `folder` is a directory in the user's home."""

    commands: Sequence[Sequence[str]]
    folder: str
    sessions: int
    mix: Mix
    read_share: float
    duration_s: float
    seed: int = 0


class Load:
    """One run of a plan. `member_of_newest()` returns the member of the newest session; `cpu_s` is as in Figures."""

    def __init__(self, plan: Plan, member_of_newest: Callable[[], Awaitable[str]], tell: Callable[[str], None],
                 cpu_s: Callable[[], float]) -> None:
        self._plan, self._member_of_newest, self._tell = plan, member_of_newest, tell
        self._figures, self._addresses, self._opening = Figures(cpu_s), count(), asyncio.Lock()
        self._over, self._paths = asyncio.Event(), set[str]()

    async def run(self) -> Figures:
        """Measures, and then removes the uploads. Raises RaftmftError if no session can be opened."""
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
        """Opens a session at the next address, and returns it with its member. Raises SessionLost."""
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
            except (SessionLost, Refused) as error:
                self._figures.errors[str(error)] += 1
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
        except RaftmftError as error:
            raise RaftmftError(f"the uploaded files could not be removed; delete the directory {self._plan.folder} "
                               f"manually: {error}") from None

    async def _with_any(self, work: Callable[[Session], Awaitable[None]]) -> None:
        """Runs `work` in a session at the first address that accepts one."""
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
