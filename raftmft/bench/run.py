"""Runs sessions against a cluster. They are opened one at a time, and each uploads and downloads continuously.

A lost session is reopened at the next address, as a real client would do. A run must end near the requested time even
on a slow cluster, so the measurement does not wait for late logins. It must also leave no failed transfers in the audit
log, so at its end, uploads are closed at the size that they have reached, and downloads are completed.

Transfers are aborted only after an interruption or FINISH_LIMIT_S. Removing the directory also removes the partial
uploads in it, and makes any late publish fail.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import count
from typing import Protocol

from raftmft.bench.bottleneck import UsageSample
from raftmft.bench.figures import Figures
from raftmft.bench.mix import Mix
from raftmft.bench.session import BenchSession, OperationRefused, SessionLost, Took, UploadedFile
from raftmft.errors import RaftmftError
from raftmft.immutable import immutable

KEPT = 4
"""The number of files that each session keeps for downloading. Older ones are overwritten."""
PAUSE_S = 0.5
"""The delay before a lost session is reopened."""
LOGINS_SHARE = 0.25
"""The measurement waits for the logins for at most this share of its duration. Later sessions join while it runs."""
LEAST_LOGINS_S = 5.0
"""Even a short measurement waits up to this long for the logins."""
WARM_UP_SHARE = 0.1
"""The load runs for this share of the duration before it is measured, so that the servers' buffers are already full."""
MAX_WARM_UP_S = 2.0
"""The longest warm-up, whatever the duration."""
ANSWER_LIMIT_S = 10.0
"""How long a request to create or remove something may take. A node that is running responds within 5 s."""
FINISH_LIMIT_S = 60.0
"""How long the transfers in progress may continue after the measurement, unless that took even longer."""
FILES_PER_CLEANER = 32
MAX_CLEANERS = 8
CLEAN_ATTEMPTS = 3
TELL_EVERY_S = 0.5


@immutable
class BenchPlan:
    """A benchmark. `commands` has an ssh command line per address. `folder` is a directory in the user's home."""

    commands: Sequence[Sequence[str]]
    folder: str
    sessions: int
    mix: Mix
    read_share: float
    duration_s: float
    seed: int = 0


def file_name(session: int, upload: int) -> str:
    """Returns the name under which a session stores its upload with this number."""
    return f"{session}-{upload % KEPT}"


class Observer(Protocol):
    """What a run learns from outside its sessions. The methods may block, but only for a few seconds."""

    def member_of_newest(self) -> str:
        """Returns the member that serves the most recently opened session."""

    def sample(self, client_pids: Sequence[int]) -> UsageSample:
        """Returns the usage counters of the cluster, and of this process and its ssh clients."""

    def cpu_s(self) -> float:
        """Returns the CPU time of the servers, or 0 if it is unknown. Does not block."""


class Load:
    """One run of a plan. `samples` are the usage counters at the start and at the end of the measurement."""

    def __init__(self, plan: BenchPlan, observer: Observer, tell: Callable[[str], None]) -> None:
        self._plan = plan
        self._observer = observer
        self._tell = tell
        self._figures = Figures(observer.cpu_s)
        self._addresses = count()
        self._opening = asyncio.Lock()
        self._started = asyncio.Event()
        self._all_tried = asyncio.Event()
        self._ended = asyncio.Event()
        self._tried = set[int]()
        self._paths = set[str]()
        self._open = set[BenchSession]()
        self.samples: list[UsageSample] = []

    async def run(self) -> Figures:
        """Measures, and then removes the uploads. Raises RaftmftError if no session can be opened."""
        plan = self._plan
        await self._with_any(lambda session: _answered(session.make_folder(plan.folder)))
        tasks = [asyncio.create_task(self._work(number)) for number in range(plan.sessions)]
        try:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._all_tried.wait(), max(LEAST_LOGINS_S, LOGINS_SHARE * plan.duration_s))
            self._started.set()
            await asyncio.sleep(min(MAX_WARM_UP_S, WARM_UP_SHARE * plan.duration_s))
            await self._measure()
            self._ended.set()
            self._tell("finishing the last transfers")
            await asyncio.wait(tasks, timeout=max(FINISH_LIMIT_S, plan.duration_s))
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            self._tell("removing what was uploaded")
            await self._clean()
        return self._figures

    async def _measure(self) -> None:
        figures = self._figures
        duration_s = self._plan.duration_s
        await self._sample()
        figures.begin(len(self._open))
        while figures.elapsed_s < duration_s:
            await asyncio.sleep(min(TELL_EVERY_S, max(0.0, duration_s - figures.elapsed_s)))
            self._tell(figures.line())
        figures.end()
        await self._sample()

    async def _sample(self) -> None:
        self.samples.append(await asyncio.to_thread(self._observer.sample, [session.pid for session in self._open]))

    @asynccontextmanager
    async def _session(self, took: Took = lambda *_: None) -> AsyncIterator[BenchSession]:
        """Opens a session at the next address, and aborts it at the end of the block. Raises SessionLost."""
        commands = self._plan.commands
        session = await BenchSession.open(commands[next(self._addresses) % len(commands)], took)
        try:
            yield session
        finally:
            await session.abort()

    async def _work(self, number: int) -> None:
        chance = random.Random(f"{self._plan.seed}/{number}")
        while not self._ended.is_set():
            try:
                await self._run_session(number, chance)
            except (SessionLost, OperationRefused) as error:
                self._figures.failed(str(error))
                self._has_tried(number)
                await asyncio.sleep(PAUSE_S)

    async def _run_session(self, number: int, chance: random.Random) -> None:
        def took(operation: str, seconds: float, size: int) -> None:
            self._figures.took(member, operation, seconds, size)

        member = ""
        async with AsyncExitStack() as stack:
            async with self._opening:  # otherwise the newest session could be another task's
                if self._ended.is_set():
                    return
                session = await stack.enter_async_context(self._session(took))
                member = await asyncio.to_thread(self._observer.member_of_newest)
            self._open.add(session)
            stack.callback(self._open.remove, session)
            self._figures.opened(member)
            self._has_tried(number)
            await self._started.wait()
            await self._transfer(session, member, number, chance)
            await session.close()

    def _has_tried(self, number: int) -> None:
        self._tried.add(number)
        if not self._started.is_set():
            self._tell(f"{len(self._tried)} of {self._plan.sessions} sessions")
        if len(self._tried) == self._plan.sessions:
            self._all_tried.set()

    async def _transfer(self, session: BenchSession, member: str, number: int, chance: random.Random) -> None:
        stored = dict[str, UploadedFile]()
        uploads = count()
        while not self._ended.is_set():
            if stored and chance.random() < self._plan.read_share:
                path = chance.choice(list(stored))
                with self._figures.transfer(member, "get"):
                    await session.get(path, stored[path])
            else:
                path = f"{self._plan.folder}/{file_name(number, next(uploads))}"
                self._paths.add(path)
                stored.pop(path, None)
                with self._figures.transfer(member, "put"):
                    stored[path] = await session.put(path, self._plan.mix.pick(chance), self._ended.is_set)

    async def _clean(self) -> None:
        """Removes the directory. That fails, and is repeated, if an aborted session's last CLOSE was still queued."""
        for attempts_left in reversed(range(CLEAN_ATTEMPTS)):
            try:
                return await self._with_any(self._remove_all)
            except RaftmftError as error:
                if not attempts_left or isinstance(error, SessionLost):
                    raise RaftmftError(
                        "the uploaded files could not be removed; delete the directory "
                        f"{self._plan.folder} manually: {error}"
                    ) from None

    async def _remove_all(self, session: BenchSession) -> None:
        """Removes the files, with the help of further sessions if there are many, and then the directory."""

        async def remove_files(remover: BenchSession) -> None:
            while left:
                path = left.pop()
                try:
                    await _answered(remover.remove(path))
                except BaseException:
                    left.append(path)
                    raise

        async def assist() -> None:
            with suppress(RaftmftError):
                async with self._session() as other:
                    await remove_files(other)

        left = sorted(self._paths)
        cleaners = min(MAX_CLEANERS, len(left) // FILES_PER_CLEANER)
        assistants = [asyncio.create_task(assist()) for _ in range(cleaners - 1)]
        try:
            await remove_files(session)
        finally:
            for task in assistants:
                task.cancel()
            await asyncio.gather(*assistants, return_exceptions=True)
        await remove_files(session)  # those that the assistants have put back
        await _answered(session.remove(self._plan.folder, is_folder=True))

    async def _with_any(self, work: Callable[[BenchSession], Awaitable[None]]) -> None:
        """Runs `work` in a session at the first address that accepts one."""
        for left in reversed(range(len(self._plan.commands))):
            try:
                async with self._session() as session:
                    await work(session)
                    return await session.close()
            except SessionLost:
                if not left:
                    raise


async def _answered(request: Awaitable[None]) -> None:
    """Waits for a request. Raises SessionLost after ANSWER_LIMIT_S."""
    try:
        async with asyncio.timeout(ANSWER_LIMIT_S):
            await request
    except TimeoutError:
        raise SessionLost("the server did not answer") from None
