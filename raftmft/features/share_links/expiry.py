"""Proposes the deletion of sendings (core/links/sendings/expiry.py), also while no client is active."""

from __future__ import annotations

import trio

from raftmft.core.identity.access.fields import SHARE
from raftmft.core.links.sendings.commands import SendingDelete, SendingsExpire
from raftmft.core.machine.state_machine import Machine
from raftmft.node.config.impact import Impact
from raftmft.node.config.view import ConfigView
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.tasks import Task, every
from raftmft.node.services.files import own_session
from raftmft.node.workers.workers import Worker
from raftmft.wire.worker.drafts import DeleteSending
from raftmft.wire.worker.routing import handles

LOOK_EVERY_S = 5.0
MAX_STEPS_PER_ROUND = 200
REST_FACTOR = 3
"""The pause after a step is this many times as long as the step, so that clients have priority."""


class SendingDeletion:
    """An owner's request performs the first step of a deletion, and the leader's task all others."""

    def __init__(self, machine: Machine, epoch: Epoch) -> None:
        self._expiry = machine.sendings.expiry
        self._epoch = epoch
        self.task = Task("sending-expiry", self._round, every(LOOK_EVERY_S), leader_only=True)

    @handles
    async def _delete(self, worker: Worker, request: DeleteSending) -> None:
        await self._epoch.value(SendingDelete(own_session(worker, request.session), request.draft, request.link))

    async def _round(self) -> None:
        for _ in range(MAX_STEPS_PER_ROUND):
            if not self._expiry.has_work(now_ms()):
                return
            began_s = trio.current_time()
            await self._epoch.value(SendingsExpire())
            await trio.sleep(min(LOOK_EVERY_S, REST_FACTOR * (trio.current_time() - began_s)))


def add_resumed_deletions(impact: Impact, view: ConfigView, time_ms: int) -> None:
    """Adds the sendings that have become due during the pause after a restore."""
    due = view.total("sendings WHERE delete_ms <= ? AND kind = ?", time_ms, SHARE)
    impact.lose("sendings", due, "Unless they are protected, deletes the files of")
