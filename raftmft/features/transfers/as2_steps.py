"""Adds AS2 messages and their receipts to a timeline. They come from the state, so they show its latest knowledge."""

from __future__ import annotations

import re
from collections.abc import Iterator
from heapq import merge

from raftmft.core.as2 import messages as as2
from raftmft.features.transfers.indexing.actions import ADDED_TEXT
from raftmft.features.transfers.model import FAILED, OK, Timeline, TimelineStep
from raftmft.text.display import counted

MAX_EVENTS = 20
MAX_MESSAGES = 50
_RECEIPTS = {
    as2.RECEIVED: (OK, "Issued a receipt (MDN) for message {id}, with the MIC {mic}"),
    as2.CONFIRMED: (OK, "The receipt (MDN) from {partner} confirms message {id}, with the MIC {mic}"),
    as2.SENDING: ("pending", "Message {id} has no answer yet, so the outcome is unknown"),
    as2.AWAITING: ("pending", "Message {id} awaits a receipt (MDN) from {partner}"),
    as2.SENT: (OK, "Message {id} was delivered without a receipt (MDN) that proves it"),
    as2.FAILED: (FAILED, "Message {id} is not confirmed"),
}


def with_messages(store: as2.MessageStore, timeline: Timeline) -> list[TimelineStep]:
    """Returns the timeline's steps, with those of the message that brought its file and of those that sent it."""
    first, *steps = timeline.steps
    found = store.select("id = ? AND direction = ?", first.raft_index, as2.IN)
    for event in sorted({step.event for step in steps if step.event})[-MAX_EVENTS:]:
        texts = " ".join(step.text for step in steps if step.event == event)
        if f"{ADDED_TEXT}{event}" in texts:  # a batch also sends other files, but this file's steps name its messages
            named = ",".join(re.findall(as2.MESSAGE_LABEL + "([0-9]{1,16})", texts)[-MAX_MESSAGES:])
            found += store.select(
                f"event > 0 AND event = ? AND (id IN ({named}) OR name = ? AND digest = ?) LIMIT ?",
                event,
                timeline.transfer.name,
                timeline.transfer.digest,
                MAX_MESSAGES,
            )
        else:
            found += store.select("event > 0 AND event = ? LIMIT ?", event, MAX_MESSAGES)
    added = [
        TimelineStep(time_ms, message.id, step, text, state, "", first.location, "", "", "", None, None)
        for message in found
        for time_ms, step, state, text in _steps_of(message)
    ]
    return [first, *merge(sorted(added, key=lambda step: step.time_ms), steps, key=lambda step: step.time_ms)]


def _steps_of(message: as2.As2Message) -> Iterator[tuple[int, str, str, str]]:
    is_incoming = message.direction == as2.IN
    yield (
        message.time_ms,
        "as2",
        OK,
        (
            f"AS2 message {message.id} {'from' if is_incoming else 'to'} {message.partner}: {message.name}, Message-ID "
            f"<{message.message_id}>" + (message.protection and f" ({message.protection})")
        ),
    )
    if message.state in _RECEIPTS and (message.mdn or not is_incoming):
        state, text = _RECEIPTS[message.state]
        detail = message.detail and f": {message.explanation}"
        yield message.state_ms, "mdn", state, text.format(**message._asdict()) + detail
    if message.repeats:
        yield (
            message.repeated_ms,
            "as2",
            OK,
            (
                f"Message {message.id} was repeated {counted(message.repeats, 'time')}"
                + ", and was not stored again" * is_incoming
            ),
        )
