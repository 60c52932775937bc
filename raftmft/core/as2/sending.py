"""Records outgoing messages before their first byte is sent, and what has become of them.

An attempt makes the outcome UNKNOWN until its answer says more. A message is *in doubt* once it is repeated in that
condition: the partner may have the file, so no later error proves the opposite. REFUSED is the end of a Message-ID.

An MDN that proves nothing is kept, to be judged again instead of sending the message again. Slot 0 is for a reply or a
verified MDN. Anyone can post the others, so they get further slots, and displace nothing.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from raftmft.core.as2 import messages as as2
from raftmft.core.as2.commands import As2Outcome, As2Sending, As2Settle
from raftmft.core.as2.messages import DELIVERED, FAILED, OUT, SENDING, SENT, As2Message, Body, MessageStore
from raftmft.core.command import Handlers, Proof
from raftmft.core.outcome import Code
from raftmft.core.rules.commands import EventProgress
from raftmft.core.rules.destinations.names import CONNECTION
from raftmft.core.rules.events import WAITING, Events
from raftmft.core.state import Refuse


class Sending:
    """Applies the commands for outgoing messages. `on_verdict` is called with a message that has a new verdict."""

    def __init__(self, messages: MessageStore, events: Events, on_verdict: Callable[[As2Message], None]) -> None:
        self._messages = messages
        self._events = events
        self._on_verdict = on_verdict
        self.handlers: Handlers = {
            As2Sending: self._begin,
            As2Outcome: self._outcome,
            As2Settle: self._settle,
        }

    def _begin(self, command: As2Sending) -> dict[str, Any]:
        event = self._events.in_turn(command.event, command.turn)
        store = self._messages
        file = self._events.with_result(event, command.result)
        if file is None or event.member != command.member:
            raise Refuse(Code.STALE_COMMAND, "another member has taken over the event")
        body = Body(file.content, file.tree) if file.file else None  # a private result has no inode
        audited = {"user": f"rule:{event.rule}", "member": event.member}
        contents = {
            "mic": command.mic,
            "name": command.name,
            "size_bytes": file.size,
            "digest": file.facts["digest"],
            "protection": command.protection,
        }
        message = store.find(OUT, command.our_id, command.their_id, command.message_id)
        if message is None:
            message = As2Message(
                OUT,
                command.partner,
                command.our_id,
                command.their_id,
                command.message_id,
                state=SENDING,
                event=event.id,
                connection=event.destination.removeprefix(CONNECTION),
                **contents,
            )
            message = store.add(message, command.signed, body, None, **audited)
        elif message.outcome == as2.REFUSED and store.has_outcomes:
            raise Refuse(Code.STALE_COMMAND, f"the partner has refused AS2 message {message.id} meanwhile")
        elif message.state not in DELIVERED:
            message = message._replace(is_in_doubt=message.outcome == as2.UNKNOWN)
            message = store.set_outcome(message, as2.UNKNOWN, "")
            stored = store.proofs.get(message.signed)
            revised = message._replace(**contents)
            if revised != message or not isinstance(stored, Proof) or stored.certificate != command.signed.certificate:
                message = store.revise(revised, command.signed, body, **audited)
            message = store.set_state(store.repeat(message, **audited), SENDING, "", None, **audited)
        if store.has_outcomes:  # in the format of outbound/push_link.py, since the connection may get another kind
            progress = json.dumps([message.message_id, {}])
            self._events.save_progress(EventProgress(event.id, event.turn, f"push {progress}"))
        return {"message": message.id, "state": message.state}

    def _outcome(self, command: As2Outcome) -> dict[str, Any]:
        store = self._messages
        message = store.get(command.message)
        state, outcome, mdn = command.state, command.outcome, command.mdn
        if message is None or not message.yields_to(state, outcome):
            return {}
        if mdn and outcome == as2.UNKNOWN:
            store.keep_receipt(message, command.slot, mdn.data)
            may_be_refusal = not mdn.certificate and not as2.SEEN_BEFORE.search(command.reason)
            mdn = mdn if mdn.certificate and not message.was_refused else None
            message = message._replace(was_refused=message.was_refused or may_be_refusal)
        if not state:
            store.set_outcome(message, message.outcome, message.reason or command.reason)
            return {}
        if (state, outcome) == (SENT, as2.UNKNOWN) and not store.may_trust_duplicate(message):
            state = FAILED
        message = message._replace(was_refused=message.was_refused or outcome == as2.REFUSED)
        is_only_attempt = command.repeats == message.repeats and not message.is_in_doubt
        if outcome != as2.MADE and (not is_only_attempt or as2.SEEN_BEFORE.search(command.reason)):
            outcome = as2.UNKNOWN
        message = store.set_outcome(message, outcome, command.reason)
        self._on_verdict(store.set_state(message, state, command.detail, mdn))
        return {}

    def _settle(self, command: As2Settle) -> dict[str, Any]:
        store = self._messages
        message = store.get(command.message)
        if message is None or message.outcome != as2.UNKNOWN:
            raise Refuse(Code.CONFLICT, "only an unknown outcome can be settled; see raftmft as2 message show")
        if message.state == SENDING and (event := self._events.get(message.event)) and event.state == WAITING:
            raise Refuse(Code.CONFLICT, f"event {event.id} is still sending the message; wait for its result")
        state, outcome, verb = (SENT, as2.MADE, "has") if command.has_arrived else (FAILED, as2.REFUSED, "lacks")
        message = store.set_outcome(message, outcome, message.reason)
        detail = f"an administrator has recorded that the partner {verb} the file"
        self._on_verdict(store.set_state(message, state, detail, user=command.actor))
        return {}
