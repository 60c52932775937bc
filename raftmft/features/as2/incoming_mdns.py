"""Matches an asynchronous MDN with the message that we have sent, and commits its verdict.

Anyone can post an MDN, or post one again. Untrusted ones therefore cause at most MAX_UNTRUSTED log entries for each
message and one for each wait, and a repeated one causes none.
"""

from __future__ import annotations

from dataclasses import replace

import trio

from raftmft.as2.errors import As2Error
from raftmft.as2.headers import message_key
from raftmft.as2.mdn import RawMdn, parse_mdn
from raftmft.core.as2.commands import As2MdnIgnored, As2Outcome
from raftmft.core.as2.messages import MADE, OUT, UNKNOWN, As2Message
from raftmft.core.as2.profiles import PARTNER, missing
from raftmft.core.as2.terms import ASYNC, Terms
from raftmft.core.command import Proof
from raftmft.core.machine.state_machine import Machine
from raftmft.features.connections import specs
from raftmft.node.egress.answers import without_secrets
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.outbound.as2.verdicts import judged
from raftmft.text.display import clipped

MAX_UNTRUSTED = 4


async def accept(machine: Machine, epoch: Epoch, vault: specs.Opener, name: str, raw: RawMdn) -> str:
    """Returns "" once the MDN of the partner `name` is committed, or else why it is ignored. Raises RaftmftError."""
    try:
        mdn = await trio.to_thread.run_sync(parse_mdn, raw)
    except As2Error as error:
        return f"the MDN is malformed: {error.reason}"
    await epoch.barrier()  # another member may have sent the message a moment ago
    if (partner := machine.as2.profiles.partner(name)) is None:
        return missing(PARTNER, name)
    our_id = machine.as2.profiles.identity_of(partner).as2_id
    message = machine.as2.messages.find(OUT, our_id, partner.as2_id, message_key(mdn.original_message_id))
    if message is None:
        return f"the MDN is for {clipped(mdn.original_message_id, 200)}, which is no message to this partner"
    trust = (_terms_of(message, machine), partner.verifiers(now_ms()), partner.legacy_algorithms)
    verdict = await trio.to_thread.run_sync(judged, raw.to_bytes(), message.message_id, message.mic, *trust)
    connection = machine.connections.get(message.connection)
    secrets = list(((connection and specs.secrets_of(connection, vault)) or {}).values())  # it may quote our headers
    verdict = verdict._replace(
        detail=without_secrets(verdict.detail, secrets), reason=without_secrets(verdict.reason, secrets)
    )
    store = machine.as2.messages
    kept = store.receipts(message)
    is_known = verdict.outcome == UNKNOWN and verdict.mdn in kept.values()
    is_new = not is_known and message.yields_to(verdict.state, verdict.outcome)
    if not verdict.is_trusted:
        slot = max(kept, default=0) + 1
        if is_new and slot <= (MAX_UNTRUSTED if mdn.signature else 1):
            await epoch.value(As2Outcome(message.id, 0, "", UNKNOWN, "", verdict.reason, Proof(verdict.mdn), slot))
        if (event := machine.waits.find(message.event, message.id)) is not None and not event.error:
            await epoch.execute(As2MdnIgnored(event.id, message.id, verdict.detail))
        return verdict.detail
    if is_new and (verdict.outcome == MADE or verdict.detail != message.detail):
        await epoch.value(verdict.command(message))
    return ""


def _terms_of(message: As2Message, machine: Machine) -> Terms:
    """Returns the current terms of the message's connection, or the strictest ones if that is gone."""
    connection = machine.connections.get(message.connection)
    terms = Terms.of(connection.spec if connection else {})
    return replace(terms, mdn=ASYNC) if terms.partner == message.partner else Terms()
