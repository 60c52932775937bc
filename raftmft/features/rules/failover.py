"""Passes an event to another member if this one cannot perform its action (node/runtime/failover.py).

An attempt that has delivered nothing does not count while there is another member to try. Its turn continues there, so
the event keeps its place in the order. That member then serves the destination, and the other events follow in bulk.
"""

from __future__ import annotations

from contextlib import suppress

from raftmft.core.connections.commands import PushHandOver
from raftmft.core.machine.state_machine import Machine
from raftmft.core.rules.destinations.health import BROKEN, KEEP_MEMBER_MS, REACHED, UNREACHABLE
from raftmft.core.rules.destinations.names import CONNECTION, ActionTarget
from raftmft.core.rules.events import WAITING
from raftmft.core.rules.store import kind_of
from raftmft.errors import RaftmftError
from raftmft.features.connections import reachability
from raftmft.features.rules.dispatcher import Slot
from raftmft.features.rules.inspection import NotInspected, scanner_of
from raftmft.node.egress.errors import Failed
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.failover import Failover, Service

ACTION = "action"
GPG = "program gpg"
FIRST_MOVES = (2, 4)
"""After so many failures that count, the next member makes the following attempts. Each move costs a log entry."""
MOVE_EVERY = 10
"""The attempts also move after each multiple of this number of failures."""


def service_of(rule: str, kind: str, target: ActionTarget) -> Service | None:
    """Returns what an action of this kind needs from its member, apart from the cluster's files."""
    if target.name.startswith(CONNECTION):
        return reachability.service_of(target.name.removeprefix(CONNECTION))
    name = GPG if kind in ("encrypt", "decrypt") else target.name
    return Service(ACTION, name, rule) if name else None


class EventFailover:
    """Decides what follows an attempt of this member."""

    def __init__(self, me: str, machine: Machine, epoch: Epoch, failover: Failover) -> None:
        self._me = me
        self._machine = machine
        self._epoch = epoch
        self._failover = failover
        self._store = machine.events.destinations
        self.has_failures = failover.has_failures

    def service(self, slot: Slot) -> Service | None:
        """Returns the service that an attempt is going to use."""
        event = slot.event
        if slot.target.name:
            return service_of(event.rule, "", slot.target)
        actions = self._machine.rules.spec_of(event.version)["actions"][event.step :]
        return service_of(event.rule, kind_of(actions[0]), slot.target) if actions else None

    async def hand_over(self, slot: Slot, service: Service | None, error: str, may_move: bool) -> bool:
        """Returns whether another member repeats an attempt that has failed. Raises RaftmftError."""
        failure = slot.failure
        event = slot.event
        if isinstance(failure, NotInspected):
            service = scanner_of(failure.rule)
        if not (service and isinstance(failure, Failed) and (failure.is_local or slot.result == UNREACHABLE)):
            return False
        if (
            failure.final
            or failure.retry_after_s
            or not may_move
            or (service.kind == reachability.KIND and reachability.is_mount(self._machine, service.detail))
        ):
            return False
        own = self._failover.own(service)
        if own and not own.is_confirmed and self._store.get(slot.target.name).failures:
            return False  # the members take turns with the probes anyway
        if heir := await self._failover.failed(service, error, event.facts["index"], rest_ms=KEEP_MEMBER_MS):
            await self._epoch.execute(PushHandOver(event.id, event.turn, self._me, heir))
        return bool(heir)

    async def note_success(self, slot: Slot, service: Service) -> None:
        """Records it if an attempt has shown that this member can use the service."""
        is_local = isinstance(slot.failure, Failed) and slot.failure.is_local
        if (slot.result == REACHED and not is_local) or (service.name == GPG and slot.failure is None):
            await self._failover.succeeded(service)

    async def move_retry(self, slot: Slot, service: Service) -> None:
        """Gives an event that keeps failing to the next member. It still waits for its delay."""
        event = self._machine.events.get(slot.event.id)
        name = slot.target.name
        if (
            event is None
            or event.state != WAITING
            or not event.attempts
            or self._store.get(name).failures
            or (event.attempts not in FIRST_MOVES and event.attempts % MOVE_EVERY)
        ):
            return
        if self._store.needs_member(slot.target) and (slot.result != BROKEN or self._store.limit(name)):
            return
        failures = self._machine.local_failures.of_service(service.name)
        others = [
            member
            for member in self._failover.candidates()
            if member not in failures or not failures[member].is_confirmed
        ]
        if others:
            with suppress(RaftmftError):
                await self._epoch.execute(PushHandOver(event.id, event.turn, self._me, others[0]))
