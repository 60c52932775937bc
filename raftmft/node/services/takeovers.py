"""Notifies a worker that another session has taken over its upload, as soon as this node applies the takeover.

The state machine rejects the commands of such an upload in any case. The notification makes the old writer fail at its
next write instead of its next checkpoint, and lets its session see the name as other sessions do.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence

import trio

from raftmft.core.commands import (
    AdminDiscardUpload,
    BeginUpload,
    DiscardUpload,
    ReserveSpace,
    ResumableCreate,
    ResumableDelete,
    ResumableOpen,
    ResumableRevoke,
)
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.outcome import Outcome
from raftmft.errors import RaftmftError
from raftmft.logs.lines import fields
from raftmft.node.workers.workers import Worker
from raftmft.wire.worker.uploads import RevokeUpload

log = logging.getLogger(__name__)

NOTIFY_LIMIT_S = 5.0
_DISCARDING = (DiscardUpload, AdminDiscardUpload)
REVOKING = (*_DISCARDING, ReserveSpace, BeginUpload, ResumableCreate, ResumableOpen, ResumableRevoke, ResumableDelete)


class Takeovers:
    """Notifies workers of takeovers. Subscribe `applied` to the replicated state, and keep `run` running.

    `worker_of` returns the worker on this node that writes an upload, or None.
    """

    def __init__(self, worker_of: Callable[[int], Worker | None]) -> None:
        self._worker_of = worker_of
        self._revoked: list[RevokeUpload] = []  # bounded by the uploads that are open on this node
        self._wake = trio.Event()

    def applied(self, entries: Sequence[CommittedEntry], outcomes: Sequence[Outcome]) -> None:
        """Records which uploads of this node were revoked."""
        for entry, outcome in zip(entries, outcomes, strict=True):
            if type(entry.envelope.command) in REVOKING and outcome.ok and "revoked" in outcome.value:
                upload = int(outcome.value["revoked"])
                if self._worker_of(upload) is not None:
                    self._revoked.append(RevokeUpload(upload, type(entry.envelope.command) in _DISCARDING))
                    self._wake.set()

    async def run(self) -> None:
        """Notifies workers until cancelled. A worker that cannot be reached finds out at its next checkpoint."""
        while True:
            await self._wake.wait()
            self._wake = trio.Event()
            revoked = self._revoked
            self._revoked = []
            for request in revoked:
                upload = request.upload
                worker = self._worker_of(upload)
                if worker is None:
                    continue
                try:
                    with trio.move_on_after(NOTIFY_LIMIT_S):
                        await worker.link.request(request)
                except (OSError, RaftmftError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
                    log.debug(
                        "could not notify the worker that upload %d was taken over: %s",
                        upload,
                        error,
                        extra=fields(upload=upload, worker=worker.number),
                    )
