"""A worker is notified that one of its uploads was taken over once that is applied, and only then."""

from __future__ import annotations

from typing import Any

import trio
import trio.testing

from raftmft.core import commands as c
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.outcome import Code, Outcome, Rejection
from raftmft.node.services.takeovers import Takeovers
from raftmft.wire.worker.uploads import RevokeUpload


class FakeWorker:
    """Keeps what it was told; `trouble` is raised instead."""

    def __init__(self, trouble: Exception | None = None) -> None:
        self.told: list[RevokeUpload] = []
        self.link = self
        self.trouble = trouble
        self.number = 0

    async def request(self, message: RevokeUpload) -> Any:
        self.told.append(message)
        if self.trouble is not None:
            raise self.trouble
        return {}


def applied(takeovers: Takeovers, command: c.Command, value: dict[str, Any], no: Rejection | None = None) -> None:
    takeovers.applied([CommittedEntry(7, 0, c.Envelope(command))], [Outcome(7, value, no)])


BEGIN = c.BeginUpload(1, (b"f",))


async def test_the_local_worker_is_notified_when_its_upload_is_taken_over(
    autojump_clock: trio.testing.MockClock,
) -> None:
    worker = FakeWorker()
    gone = FakeWorker(trio.BrokenResourceError())
    workers: dict[int, Any] = {5: worker, 6: worker, 8: gone}
    takeovers = Takeovers(workers.get)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(takeovers.run)
        applied(takeovers, BEGIN, {"upload": 7})
        applied(takeovers, BEGIN, {"revoked": 9})  # another node's
        applied(takeovers, c.Remove(1, (b"f",)), {"revoked": 5})
        applied(takeovers, BEGIN, {"revoked": 5}, Rejection(Code.QUOTA, "no"))
        await trio.sleep(1)
        assert worker.told == []
        applied(takeovers, BEGIN, {"revoked": 8})
        applied(takeovers, BEGIN, {"revoked": 6})
        applied(takeovers, BEGIN, {"revoked": 5})
        del workers[6]  # it ended before it could be told
        await trio.sleep(1)
        assert gone.told == [RevokeUpload(8)]
        assert worker.told == [RevokeUpload(5)], "and the loop outlives a worker that is gone"
        nursery.cancel_scope.cancel()
