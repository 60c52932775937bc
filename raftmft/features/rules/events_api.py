"""Admin API operations for the events that rules create."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial
from itertools import batched
from typing import Any

from raftmft.cluster.walks import QUERY_COST, Walk
from raftmft.core.as2.messages import DELIVERED, UNKNOWN
from raftmft.core.audit.formats import iso
from raftmft.core.audit.packs import PackUnreadable
from raftmft.core.identity.access.catalog import missing
from raftmft.core.outcome import Code
from raftmft.core.rules.commands import BatchClose, EventRetry, EventsConfirm
from raftmft.core.rules.corrections.commands import PushConfirm
from raftmft.core.rules.corrections.reuploads import OUTDATED
from raftmft.core.rules.destinations.names import label_of
from raftmft.core.rules.detached import ORIGINAL_TIME, REQUEST
from raftmft.core.rules.event import HELD
from raftmft.core.rules.events import DONE, FAILED, HELD_MS, MAX_RETRIED, STATES, WAITING, Event, page_of
from raftmft.core.rules.tables import AWAITING
from raftmft.errors import RaftmftError
from raftmft.features.audit.reading import AuditReader
from raftmft.features.rules import batches, specs
from raftmft.features.rules.facts import placeholder_values
from raftmft.features.rules.history import ATTEMPT, attempts_of
from raftmft.features.rules.private_results import entry_progress
from raftmft.features.rules.retry_preview import RetryPreview, needs_decision
from raftmft.features.rules.reuse import ReuseChecks
from raftmft.features.rules.unpacking import progress_text
from raftmft.features.transfers.service import Transfers
from raftmft.node.api.fields import Field, limit_field
from raftmft.node.api.operations import OPERATOR, V1, ApiOperation, Call
from raftmft.node.config.impact import SHAPE, Impact, some_of
from raftmft.node.config.view import read_view
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import BadRequest, Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.text.display import counted

EVENT = {
    "id": int,
    "rule": str,
    "request": str,
    "state": str,
    "hold": str,
    "member": str,
    "actions_done": int,
    "attempts": int,
    "error": str,
    "due": (str, None),
    "waits_for": str,
    "blocks": int,
    "progress": str,
    "superseded": str,
    "facts": None,
    "batch": (batches.SUMMARY, None),
    "destination": str,
}
_ID = Field("id", "whole", "the event's id", low=1)
_RULE = Field("rule", "text", "only events of this rule")
_WHICH = (
    _ID,
    Field("rule", "text", "instead of id: select all failed events of this rule"),
    Field("waiting", "flag", "with rule: also select its waiting events"),
    Field("held", "flag", "with rule: select only the events that wait for a decision"),
)


class EventsApi:
    """The operations behind `raftmft event`."""

    def __init__(
        self,
        state: ReplicatedState,
        epoch: Epoch,
        checks: ReuseChecks,
        reader: AuditReader | None = None,
        transfers: Transfers | None = None,
    ) -> None:
        self._checks = checks
        self._reader = reader
        self._transfers = transfers
        self._machine = state.machine
        self._epoch = epoch

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        events = f"{V1}/events"
        return [
            ApiOperation(
                "GET",
                events,
                "List the events of rules, newest first",
                self._list,
                {"events": [EVENT], "more": bool, "missed": int},
                query=(
                    Field(
                        "state", "text", "only events in this state; held ones are also failed", choices=(*STATES, HELD)
                    ),
                    _RULE,
                    Field("before", "whole", "only events before this id"),
                    limit_field("events", 100),
                ),
            ),
            ApiOperation(
                "GET",
                f"{events}/{{id}}",
                "Show an event and its attempts",
                self._show,
                {**EVENT, "history": [ATTEMPT], "files": [batches.FILE], "next_file": (int, None)},
                where=(_ID,),
                query=(Field("start", "whole", "list a batch's files from this position", high=1 << 53),),
            ),
            ApiOperation(
                "POST",
                f"{events}/close",
                "Run a batch or a withheld marker with the files that it has",
                self._close,
                {"events": int},
                OPERATOR,
                body=(Field("id", "whole", "the event's id", required=True, low=1),),
            ),
            ApiOperation(
                "POST",
                f"{events}/retry",
                "Retry events immediately, using the current version of their rule",
                partial(self._retry, False),
                {"events": int, "held?": int},
                OPERATOR,
                body=(*_WHICH, Field("delivered", "flag", "the delivery whose outcome is unknown has arrived")),
            ),
            ApiOperation(
                "GET",
                f"{V1}/impact/event-retry",
                "Preview `raftmft event retry`: what each action would send, and which ones are not repeated",
                self._preview,
                SHAPE,
                OPERATOR,
                query=_WHICH,
            ),
            ApiOperation(
                "POST",
                f"{events}/drop",
                "Drop events permanently, without running their remaining actions",
                partial(self._retry, True),
                {"events": int},
                body=_WHICH,
            ),
        ]

    async def _list(self, call: Call) -> Any:
        await self._check_rule(call.query)
        limit = call.query.pop("limit", 100)
        events = await self._page(**call.query, limit=limit + 1)
        return {
            "events": [self._shown(event) for event in events[:limit]],
            "more": len(events) > limit,
            "missed": self._machine.rules.counts(call.query.get("rule"))["missed"],
        }

    async def _page(self, **query: Any) -> list[Event]:
        if query.get("state") == HELD and not self._machine.events.follow_rules:
            return []
        if query.get("rule") is None and query.get("state") != HELD:
            return self._machine.events.page(**query)
        return await read_view(self._machine.path, lambda view: page_of(view.db, **query))

    async def _show(self, call: Call) -> Any:
        await self._epoch.barrier()
        event = batches.with_senders(self._machine, self._known(call.path["id"]))
        shown = {
            **self._shown(event),
            "history": [],
            **batches.listed(self._machine, event, call.query.get("start", 0)),
        }
        if self._transfers and shown["batch"] and event.state == DONE:
            shown |= {"files": [], "next_file": None}  # its list may not be deleted completely yet
            with suppress(RaftmftError):  # without the index, the fact `names` remains
                shown |= await self._transfers.read(partial(batches.recorded, event, call.query.get("start", 0)))
        if self._reader is not None and event.turn:
            with suppress(PackUnreadable):  # the event itself is still worth showing
                shown["history"] = await self._reader.read(lambda audit: attempts_of(audit, event))
        return shown

    async def _close(self, call: Call) -> Any:
        await self._epoch.barrier()
        return await self._epoch.value(BatchClose(self._known(call.body["id"]).id, call.actor))

    async def _retry(self, drop: bool, call: Call) -> Any:
        body = call.body
        if (event := await self._chosen(body)) is not None:
            if body.get("delivered"):
                return await self._confirm(event, call.actor)
            if not drop and (refusal := self._not_started(event)):
                raise Rejected(Code.CONFLICT, refusal)
            if not drop and (errors := (await self._checks.retry([event]))[1]):
                raise errors[0]
            return await self._epoch.value(EventRetry((event.id,), drop, call.actor))
        if body.get("delivered"):
            return await self._confirm_all(body, call.actor)
        selected: list[int] = []
        reasons: list[str] = []
        async for page in self._pages(body):
            if drop:
                takes_held = body.get("held") or body.get("waiting")
                selected += [event.id for event in page if takes_held or not event.hold]
                continue
            omitted = {event.id: event for event in page if self._is_omitted(event, body)}
            ids, errors = await self._checks.retry([event for event in page if event.id not in omitted])
            selected += ids
            reasons += [
                f"event {event.id}: {self._reason(event)}" for event in omitted.values() if event.state == FAILED
            ]
            reasons += map(str, errors)
        selected.sort(reverse=drop)  # so that a marker never runs between two entries, without its data
        count = 0
        for start in range(0, len(selected), MAX_RETRIED):
            ids = tuple(selected[start : start + MAX_RETRIED])
            count += (await self._epoch.value(EventRetry(ids, drop, call.actor)))["events"]
        if reasons:
            total = counted(len(reasons) + count, "event")
            raise Rejected(Code.CONFLICT, f"{len(reasons)} of {total} not retried: {reasons[0]}")
        return {"events": count}

    async def _preview(self, call: Call) -> Any:
        preview = RetryPreview(self._machine)
        if (event := await self._chosen(call.query)) is not None:
            if refusal := self._not_started(event):
                return Impact(refusal=refusal).document()
            preview.add(event)
            return preview.impact().document()
        left_out: dict[str, list[str]] = {}
        async for page in self._pages(call.query):
            async for listed in Walk().over(page, QUERY_COST):
                if (event := self._machine.events.get(listed.id)) is None or event.state == DONE:
                    continue
                if not self._is_omitted(event, call.query):
                    preview.add(event)
                elif event.state == FAILED:
                    left_out.setdefault(self._reason(event), []).append(f"event {event.id}")
        impact = preview.impact()
        impact.lines += [f"Does not retry {some_of(events)}: {error}." for error, events in left_out.items()]
        return impact.document()

    async def _confirm_all(self, which: dict[str, Any], actor: str) -> Any:
        asking = [event async for page in self._pages(which) for event in page if event.asks_receiver]
        if not asking:
            raise BadRequest("with a rule, delivered applies only to held events that ask for it; give an id")
        return await self._confirm_held(sorted(asking), actor)

    async def _confirm_held(self, events: list[Event], actor: str) -> Any:
        async for event in Walk().over(events, QUERY_COST):
            if self._machine.holds.has_new_files(event):
                raise Rejected(
                    Code.CONFLICT,
                    f"batch {event.id} also has files that the receiver cannot have; retry it to send all, or drop it, "
                    "remove the files that have arrived, and give the others to raftmft rule run",
                )
        total = Counter[str]()
        for ids in batched((event.id for event in events), MAX_RETRIED, strict=False):
            total.update(await self._epoch.value(EventsConfirm(ids, actor)))
        return dict(total)

    async def _confirm(self, event: Event, actor: str) -> Any:
        if event.asks_receiver:
            return await self._confirm_held([event], actor)
        for message in self._machine.as2.messages.of_event(event.id):
            if message.outcome == UNKNOWN and message.state not in DELIVERED:
                raise Rejected(Code.CONFLICT, f"run raftmft as2 message settle {message.id} arrived, and then retry")
        if not needs_decision(self._machine, event):
            raise Rejected(Code.CONFLICT, f"event {event.id} has not failed at a push whose outcome is unknown")
        result = specs.inputs_of(self._machine.rules.spec_of(event.version))[event.step]
        return await self._epoch.value(PushConfirm(event.id, event.turn, result, actor))

    async def _chosen(self, which: dict[str, Any]) -> Event | None:
        """Returns the unfinished event that a request names, or None if it names a rule."""
        if ("id" in which) == ("rule" in which):
            raise BadRequest("give either an event's id or a rule")
        await self._check_rule(which)
        if "id" not in which:
            return None
        if (event := self._known(which["id"])).state == DONE:
            raise Rejected(Code.CONFLICT, f"event {event.id} is done")
        return event

    async def _pages(self, which: dict[str, Any]) -> AsyncIterator[list[Event]]:
        failed = HELD if which.get("held") else FAILED
        for state in (WAITING, failed) if which.get("waiting") else (failed,):
            before = 1 << 62
            while page := await self._page(state=state, rule=which["rule"], before=before, limit=MAX_RETRIED):
                yield page
                before = page[-1].id

    def _not_started(self, event: Event) -> str:
        if not self._machine.batches.store.unstarted(event.id):
            return ""
        return (
            f"event {event.id} is a batch that has not started; to run it with the files that it has, use raftmft "
            f"event close {event.id}"
        )

    def _is_omitted(self, event: Event, which: dict[str, Any]) -> bool:
        """Returns whether a retry of a whole rule omits an event. Only a request for held events releases them."""
        if self._machine.repeats.reuploads.is_outdated(event):
            return True
        if event.is_set_aside:
            return not which.get("held")
        return self._needs_id(event)

    def _reason(self, event: Event) -> str:
        return OUTDATED if self._machine.repeats.reuploads.is_outdated(event) else event.error

    def _needs_id(self, event: Event) -> bool:
        """A fragment, an incomplete batch, and a file that may have arrived are not retried with their whole rule."""
        is_partial = event.is_provisional or bool(self._not_started(event))
        return is_partial or event.blocked == AWAITING or needs_decision(self._machine, event)

    async def _check_rule(self, given: dict[str, Any]) -> None:
        await self._epoch.barrier()
        if "rule" in given and self._machine.rules.of_events(given["rule"]) is None:
            raise Rejected(Code.NOT_FOUND, missing("rule", given["rule"]))

    def _known(self, number: int) -> Event:
        if (event := self._machine.events.get(number)) is None:
            raise Rejected(Code.NOT_FOUND, missing("event", str(number)))
        return event

    def _waits_for(self, event: Event) -> str:
        predecessor = "" if self._machine.rules.is_disabled(event.rule) else self._machine.events.blocker(event)
        if blocker := predecessor or self._machine.outages.blocker(event, now_ms()):
            return blocker
        is_early = event.state == WAITING and event.is_provisional and now_ms() < event.due_ms
        return "the sender to leave the file alone" if is_early else ""

    def _shown(self, event: Event) -> dict[str, Any]:
        member = self._machine.members.get(event.member)
        is_scheduled = event.due_ms and event.state == WAITING and event.delay_ms != HELD_MS and not event.awaits
        return {
            "id": event.id,
            "rule": event.rule,
            "state": event.state,
            "hold": event.hold,
            "member": member.name if member else "",
            "actions_done": event.step,
            "attempts": event.attempts,
            "error": event.error,
            "due": iso(event.due_ms) if is_scheduled else None,
            "blocks": self._machine.events.order.blocked_by(event) if event.attempts else 0,
            "waits_for": self._waits_for(event),
            "destination": label_of(event.destination) if event.state != DONE else "",
            "progress": progress_text(event) or entry_progress(self._machine, event),
            "superseded": "; ".join(self._machine.skips.steps(event.id).values()),
            "request": event.facts.get(REQUEST, ""),
            "facts": placeholder_values(self._machine, event.rule, event.facts | {ORIGINAL_TIME: event.facts["time"]}),
            **batches.shown(self._machine, event, now_ms()),
        }
