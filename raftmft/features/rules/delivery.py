"""Performs the actions of the events that this member owns, which include the cluster's own mail and AS2 receipts.

Every attempt starts with a read barrier, so that a member that is partitioned or lagging does not repeat an action. The
outcome of an action is committed before the next action starts. If the member dies before that commit, the action is
performed again with the same idempotency key.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace

import trio

from raftmft.core.outcome import Code
from raftmft.core.rules.commands import EventAttempt, MarkersPark
from raftmft.core.rules.destinations.health import KEY_REFUSED, REFUSED
from raftmft.core.rules.events import MAX_REQUESTED_DELAY_MS, Event
from raftmft.core.rules.file_lists import BATCH
from raftmft.core.rules.marker_check import WITHHELD, first_lost
from raftmft.core.rules.markers import withheld_text
from raftmft.core.rules.store import MAIL, MDN
from raftmft.errors import RaftmftError
from raftmft.features.rules.attempt import Attempt, Services
from raftmft.features.rules.dispatcher import Dispatcher, Slot
from raftmft.features.rules.failover import EventFailover
from raftmft.features.rules.mail_attempt import MessageAttempt
from raftmft.features.rules.mdn_attempt import MdnAttempt
from raftmft.features.rules.series import EventSeries
from raftmft.logs.lines import fields
from raftmft.node.egress.answers import sanitized, without_secrets
from raftmft.node.egress.errors import Failed
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.backoff import delay_ms
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.failover import Failover
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import contain, note_run
from raftmft.text.display import clipped

log = logging.getLogger(__name__)

LOOK_EVERY_S = 1.0


def _is_bad_input(error: Exception) -> bool:
    return (isinstance(error, Failed) and error.bad_input) or (
        isinstance(error, Rejected) and error.code in (Code.BAD_NAME, Code.NAME_TOO_LONG)
    )


class Delivery:
    """Delivers this member's events while `run` is running."""

    def __init__(
        self,
        me: str,
        state: ReplicatedState,
        services: Services,
        *,
        look_every_s: float = LOOK_EVERY_S,
        hand_over: Callable[[Event], Awaitable[bool]] | None = None,
        available: Callable[[], Sequence[str]] = tuple,
        failover: Failover | None = None,
    ) -> None:
        """`hand_over` returns True if it has given an event to a member that is better able to perform it."""
        self._me = me
        self._machine = state.machine
        self._epoch = services.epoch
        self._services = services
        self.look_every_s = look_every_s
        self._hand_over = hand_over
        self._dispatcher = Dispatcher(me, state, services.epoch, self._deliver, available)
        self._series = EventSeries(services)
        self.on_silent: Callable[[set[str]], None] = lambda names: None
        """Gets the destinations at which a push has made no progress for SILENT_S."""
        self._failover = EventFailover(me, state.machine, services.epoch, failover) if failover else None

    async def run(self) -> None:
        """Starts due events until cancelled."""
        while self._machine.settings.is_paused:  # Only a restore pauses a cluster, so it cannot happen again later.
            await trio.sleep(self.look_every_s)
        await self._dispatcher.run(self.look_every_s, self.on_silent)

    async def _deliver(self, slot: Slot) -> None:
        event = slot.event
        try:
            self._dispatcher.reserve(slot, await self._series.followers(event))
            await self._epoch.barrier()
            if (
                self._machine.events.get(event.id) == event
                and not await self._park(event)
                and not (self._hand_over and await self._hand_over(event))
                and self._dispatcher.confirm(slot)
            ):
                await self._perform(slot)
                await self._series.finish(event, slot.followers)
        except RaftmftError:
            await trio.sleep(self.look_every_s)
        except Exception as error:
            await self._fail(event.id, contain(error, f"event {event.id} of rule {event.rule}"))
        note_run()

    async def _park(self, event: Event) -> bool:
        """Takes a marker that must wait for files out of its queue, and returns whether it has done so."""
        if must_wait := bool(self._machine.batches.check.of_event(event, now_ms()).waits_for):
            await self._epoch.value(MarkersPark((event.id,), True))
        return must_wait

    async def _perform(self, slot: Slot) -> None:
        event = slot.event
        failover = self._failover
        service = failover.service(slot) if failover else None
        has_failures = failover and service and failover.has_failures(service)
        outcome = await self._attempt(event, slot)
        if (
            failover
            and outcome.error
            and await failover.hand_over(slot, service, outcome.error, self._dispatcher.may_move(slot))
        ):
            return
        is_refused_probe = slot.capacity == "probe" and slot.result == REFUSED and event.attempts
        if is_refused_probe and self._machine.events.destinations.refusal(slot.target) == KEY_REFUSED:
            # These probes are too frequent to count as attempts. EventsExpire ends the event's wait.
            return await self._report_destination(slot, outcome.answer)
        if outcome.error and not outcome.delay_ms:
            (log.info if slot.concerns_only_user else log.warning)(
                "giving up on event %d of rule %s: %s",
                event.id,
                event.rule,
                outcome.error,
                extra=fields(index=event.facts["index"]),
            )
        await self._report_destination(slot, outcome.answer)
        await self._report(event, outcome)
        if failover and service:
            if has_failures:
                await failover.note_success(slot, service)
            if outcome.error and self._dispatcher.may_move(slot):
                await failover.move_retry(slot, service)

    async def _report_destination(self, slot: Slot, error: str) -> None:
        """Waits out an election, because the next event would otherwise repeat a login that was refused."""
        while command := self._dispatcher.report(slot, error.encode(errors="replace").decode()):
            with suppress(RaftmftError):
                await self._epoch.execute(command)
                return
            await trio.sleep(self.look_every_s)

    async def _fail(self, number: int, text: str) -> None:
        """Fails an event after a bug outside its action. Trying again could repeat an action without end."""
        if (event := self._machine.events.get(number)) is not None and event.member == self._me:
            await self._report(event, EventAttempt(event.id, event.turn, text))

    async def _attempt(self, event: Event, slot: Slot | None = None) -> EventAttempt:
        spec = self._machine.rules.spec_of(event.version)
        least_ms = 0
        attempt = None
        answer = ""
        try:
            if earlier := self._machine.events.failed_before(event):
                remedy = f"retry both events, or drop event {earlier} first"
                if (data := self._machine.events.get(earlier)) and data.is_provisional:  # a retry sends the fragment
                    remedy = "its upload is incomplete, so have the sender repeat that file and the marker"
                raise Failed(
                    f"this {'file' if event.size else 'empty file'} {withheld_text(earlier)}; {remedy}", final=True
                )
            if lost := self._machine.batches.check.of_event(event, now_ms()).lost:
                raise Failed(
                    f"{WITHHELD}{first_lost(lost)}; have the sender repeat that file and the marker, or deliver it as "
                    f"it is with raftmft event close {event.id}",
                    final=True,
                )
            attempt = self._attempt_at(event)
            if slot:
                attempt.on_connected = slot.connected
                if isinstance(attempt, Attempt):
                    attempt.on_progress = slot.progressed
            await attempt.run()
            return EventAttempt(event.id, event.turn, "", 0, attempt.label, attempt.answer, attempt.input_step)
        except (Failed, RaftmftError, OSError) as error:
            if slot:
                slot.failure = error
            text = str(error) or type(error).__name__
            answer = getattr(error, "answer", "")
            is_final = getattr(error, "final", isinstance(error, Rejected) and error.code == Code.INVALID)
            is_final = is_final or (_is_bad_input(error) and self._machine.events.order.is_by_sender(event.rule))
            least_ms = int(min(1000 * getattr(error, "retry_after_s", 0), MAX_REQUESTED_DELAY_MS))
        except Exception as error:
            contain(error, f"event {event.id} of rule {event.rule}", index=event.facts["index"])
            text = "internal error; see the log of the member that ran the event"
            is_final = False
        failure = EventAttempt(event.id, event.turn, text[:500], answer=sanitized(text))
        if attempt is not None:
            failure = replace(
                failure, action=attempt.label, answer=attempt.sanitized(answer or text), result=attempt.input_step
            )
        if isinstance(attempt, Attempt):  # failure actions pass the error on
            file = self._machine.events.files.current(event, attempt.input_step) if BATCH in event.facts else None
            if file and file != event:
                text = f"{clipped(file.facts['name'])}: {text}"
            failure = replace(failure, error=without_secrets(text, attempt.secrets)[:500])
        if is_final or event.attempts + 1 >= spec["attempts"]:
            if slot:
                slot.concerns_only_user = isinstance(attempt, MessageAttempt) and attempt.concerns_only_user
            return failure
        return replace(failure, delay_ms=max(delay_ms(event.attempts + 1), least_ms))

    def _attempt_at(self, event: Event) -> Attempt | MessageAttempt | MdnAttempt:
        services = self._services
        if event.rule == MDN:
            return MdnAttempt(services, event)
        if event.rule != MAIL:
            return Attempt(services, event)
        assert services.mailer is not None
        return MessageAttempt(self._machine, self._epoch, services.vault, services.mailer, event)

    async def _report(self, event: Event, step: EventAttempt) -> None:
        """Commits the outcome, retrying while the event's turn lasts, so that an election causes no second delivery."""
        step = replace(step, error=step.error.encode(errors="replace").decode())
        while (now := self._machine.events.get(event.id)) is not None and now.turn == event.turn:
            if step.error and now.member != self._me:  # this would end the turn, and the claim, of the new owner
                return
            with suppress(RaftmftError):
                if (await self._epoch.execute(step)).ok:
                    return
            await trio.sleep(self.look_every_s)
