"""Commits the ends of this member's sessions, also those that could not be committed when they happened.

A session in the replicated state counts toward the session limits and keeps its uploads and reserved names. It can
outlast its client in two ways: its Logout fails for lack of a quorum, or its Login is committed after the client was
told that it had failed. Both leave an *orphan*, a session of this member that no worker serves. `run` finds orphans by
comparing the state with the workers, so there is no queue of logouts that could overflow.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable

from raftmft.core.commands import Logout
from raftmft.core.machine.state_machine import Machine
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.tasks import note_run
from raftmft.node.services.failures import Failures
from raftmft.node.services.files import Files
from raftmft.node.workers.workers import Worker
from raftmft.wakeups import beat

log = logging.getLogger(__name__)

CHECK_EVERY_S = 5.0
"""A session is an orphan if two consecutive checks find it unserved, since a new one is applied before it is served."""
LOGIN_INCOMPLETE = "login not completed"
"""The reason in the audit log for a session whose login no client was told of."""


class Logouts:
    """Ends sessions in the replicated state. `workers` returns the workers that are running."""

    def __init__(
        self,
        machine: Machine,
        epoch: Epoch,
        member: str,
        files: Files,
        failures: Failures,
        workers: Callable[[], Iterable[Worker]],
    ) -> None:
        self._machine = machine
        self._epoch = epoch
        self._member = member
        self._files = files
        self._failures = failures
        self._workers = workers
        self._reasons: dict[int, str] = {}

    def note(self, session: int, reason: str) -> None:
        """Records why a session has ended. Unless `commit` succeeds first, `run` commits its end with this reason."""
        self._reasons[session] = reason

    async def commit(self, session: int) -> None:
        """Commits a session's end after the records of its failures. Raises RaftmftError if that is not confirmed."""
        reason = self._reasons.get(session, LOGIN_INCOMPLETE)
        await self._failures.end_session(session)
        outcome = await self._epoch.execute(Logout(session, reason))
        self._reasons.pop(session, None)
        if outcome.rejection is not None and outcome.rejection.code not in (Code.NO_SESSION, Code.STALE_EPOCH):
            log.warning(
                "session %d: %s", session, outcome.rejection.text, extra=fields(session=session, index=outcome.index)
            )

    async def run(self) -> None:
        """Ends orphans until cancelled."""
        unserved: set[int] = set()
        while True:
            await beat(CHECK_EVERY_S)
            before = unserved
            unserved = self._unserved()
            if orphans := before & unserved:
                await self._end_orphans(sorted(orphans))
            note_run()

    def _unserved(self) -> set[int]:
        """Returns this member's sessions that no worker serves, and drops the reasons of those that have ended."""
        recorded = self._machine.sessions.ids_on(self._member)
        self._reasons = {session: reason for session, reason in self._reasons.items() if session in recorded}
        return recorded.difference(*(worker.sessions for worker in self._workers()))

    async def _end_orphans(self, orphans: list[int]) -> None:
        await self._files.finish()  # their reads are recorded before their ends
        try:
            for session in orphans:
                await self.commit(session)
        except RaftmftError as error:
            log.debug("the ends of sessions cannot be committed yet: %s", error, extra=fields(count=len(orphans)))
