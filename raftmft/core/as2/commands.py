"""Commands for AS2."""

from __future__ import annotations

from raftmft.core.command import RELEASE_0_5, RELEASE_0_6, Command, Frees, InPlan, Proof, TypedCommand, Verdict, command
from raftmft.core.manifest import Manifest
from raftmft.core.values import InspectedValue
from raftmft.immutable import immutable

ANY_VERSION = -1


# --- identities and partners -----------------------------------------------------------------------------------------
@command(1070, RELEASE_0_5, Frees.NEVER, in_plan=InPlan.BATCHED)
class As2ProfileSet(Command):
    """Sets a profile of the `kind` "identity" or "partner" to `spec` (profiles.py), or removes it if `spec` is "".
    `version` must be its current version, ANY_VERSION, or 0 for a new one. Value: {}.
    """

    kind: str
    name: str
    spec: str
    version: int = 0
    actor: str = ""


# --- received messages -----------------------------------------------------------------------------------------------
@immutable
class Arrival:
    """A verified message, with the fields of `As2Message`. With `is_async`, its MDN is queued for the partner's URL."""

    our_id: str
    their_id: str
    message_id: str
    mic: str
    name: str
    protection: str
    signed: Proof | None
    is_async: bool


@command(1075, RELEASE_0_5, Frees.RARELY)
class As2Receive(TypedCommand[InspectedValue]):
    """Publishes the file of a new message, and records the message with its positive MDN (arrivals.py).

    `stored` is as in PutFile, or empty if the chunks are staged. `body` is the signed body if that is not the file.
    """

    session: int
    arrival: Arrival
    manifest: Manifest
    stored: bytes
    digest: str
    body: Manifest | None
    keeps_body: bool
    placement: int
    verdict: Verdict | None
    mdn: Proof | None


@command(1076, RELEASE_0_5, Frees.NEVER)
class As2Repeat(Command):
    """Records that a message has arrived again. It is refused unless the payload has the same `digest`. Value: {}."""

    session: int
    arrival: Arrival
    digest: str
    mdn: Proof | None


# --- sent messages ---------------------------------------------------------------------------------------------------
@command(1089, RELEASE_0_5, Frees.RARELY)
class As2Sending(Command):
    """Records that `member` is about to send the file of an event's current step, which is the result of the step
    `result` or with 0 the source. This does not end the turn. Value: the `message`, and its `state`.
    """

    event: int
    turn: int
    member: str
    result: int
    partner: str
    our_id: str
    their_id: str
    message_id: str
    mic: str
    name: str
    protection: str
    signed: Proof


@command(1135, RELEASE_0_6, Frees.RARELY)
class As2Outcome(Command):
    """Records a result. `outcome` is what one reply or MDN proves about the attempt with this number of `repeats`.

    An MDN whose outcome is unknown is kept in `slot` (sending.py). Without a `state`, nothing else changes. Value: {}.
    """

    message: int
    repeats: int
    state: str
    outcome: str
    detail: str = ""
    reason: str = ""
    mdn: Proof | None = None
    slot: int = 0


@command(1136, RELEASE_0_6, Frees.RARELY)
class As2Settle(Command):
    """Replaces an unknown outcome by what an administrator has learned from the partner. Value: {}."""

    message: int
    has_arrived: bool
    actor: str = ""


# --- asynchronous MDNs -----------------------------------------------------------------------------------------------
@command(1092, RELEASE_0_5)
class As2MdnQueue(Command):
    """Queues our MDN for a verified message that stores no file. `member` should send it. Value: {}."""

    partner: str
    message_id: str
    mdn: bytes
    member: str


@command(1093, RELEASE_0_5)
class As2Await(Command):
    """Ends an event's turn after the partner has accepted the `message` with this number. The step is completed by the
    message's MDN. `action` and `result` are as in EventAttempt. Value: {}.
    """

    event: int
    turn: int
    message: int
    timeout_ms: int
    action: str = ""
    result: int = 0


@command(1094, RELEASE_0_5)
class As2MdnIgnored(Command):
    """Shows on the event that awaits the MDN of a `message` why one was not trusted. Value: {}."""

    event: int
    message: int
    reason: str


# --- evidence --------------------------------------------------------------------------------------------------------
@command(1098, RELEASE_0_5, Frees.NEVER)
class As2Pack(Command):
    """Replaces the proofs up to the number `through` by a stored pack (proofs.py). Value: {}."""

    through: int
    content: Manifest
    placement: int


@command(1099, RELEASE_0_5, Frees.RARELY)
class As2Expire(Command):
    """Advances the retention clock, and deletes some expired evidence. Value: {"more": whether more may be due}."""


@command(1100, RELEASE_0_5, Frees.NEVER)
class As2Export(Command):
    """Records that an administrator exports the evidence of a message. Value: {}."""

    message: int
    has_content: bool
    actor: str = ""
