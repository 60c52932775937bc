"""Stores a verified message: one log entry publishes its file, and records its ID, its evidence and its MDN.

The whole payload is known before it is stored, so no upload is ever open for it. Its chunks are staged or are part of
the entry, and the entry applies BeginUpload and Publish with all their layers. Whether the message is a duplicate and
which name is free are therefore decided in the order of the log, and a failed attempt leaves nothing in the state.

A known Message-ID takes precedence over every refusal of the file, because a negative MDN would then be untrue.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from raftmft.core.as2.commands import Arrival, As2Receive, As2Repeat
from raftmft.core.as2.messages import IN, RECEIVED, As2Message, Body, MessageStore
from raftmft.core.as2.outbox import MdnOutbox
from raftmft.core.as2.profiles import Partner, ProfileStore
from raftmft.core.command import Attrs, Handlers, TypedHandlers
from raftmft.core.fs.admission import Space, check_name, check_size, check_space
from raftmft.core.fs.commands import BeginUpload, Publish
from raftmft.core.fs.namespace import FILE_MODE, LINK, Resolved
from raftmft.core.fs.uploads import Upload
from raftmft.core.fs.wiring import FsDomain
from raftmft.core.identity.access.permissions import Principal, session_of
from raftmft.core.inspection.commands import ScreenedPublish
from raftmft.core.inspection.scope import Case
from raftmft.core.inspection.verdicts import Inspection
from raftmft.core.manifest import Manifest
from raftmft.core.names import MAX_NAME_BYTES, check_path, text_of
from raftmft.core.outcome import Code
from raftmft.core.pulls.jobs import RENAME, REPLACE
from raftmft.core.state import Refuse
from raftmft.core.values import InspectedValue, PublishValue
from raftmft.core.wiring import Context

MAX_NUMBERED_NAMES = 20
"""After this many names with consecutive numbers, a file gets the entry's index as its number."""
FINAL_SUFFIX = b".as2"
KNOWN = "a message with this Message-ID was already received"
"""Callers recognize the rejection by this replicated text, so it cannot be reworded."""
_CHANGED = "the settings of the AS2 partner were changed meanwhile; send the message again"


class ArrivalTarget(NamedTuple):
    """Where a new message would be stored now. `unnumbered` is its name without the number that makes it unique."""

    who: Principal
    partner: Partner
    resolved: Resolved
    unnumbered: bytes


class Arrivals:
    """Checks and applies As2Receive and As2Repeat. `dispatch` is the machine's table of handlers, with all layers."""

    def __init__(
        self,
        context: Context,
        fs: FsDomain,
        inspection: Inspection,
        profiles: ProfileStore,
        messages: MessageStore,
        outbox: MdnOutbox,
        dispatch: TypedHandlers,
    ) -> None:
        self._state = context.state
        self._namespace = fs.namespace
        self._uploads = fs.uploads
        self._renaming = fs.renaming
        self._inspection = inspection
        self._dispatch = dispatch
        self._profiles = profiles
        self._messages = messages
        self._outbox = outbox
        self.handlers: Handlers = {As2Receive: self._receive, As2Repeat: self._repeat}

    def check_login(self, uid: int, name: str) -> str:
        """Returns the name of a partner. Raises Refuse unless its messages are uploads of this user."""
        if (partner := self._profiles.partner(name)) is None or partner.uid != uid:
            raise Refuse(Code.STALE_CREDENTIAL, _CHANGED)
        return name

    def target_of(self, session: int, arrival: Arrival) -> ArrivalTarget:
        """Returns where a message would be stored. Raises Refuse, whose text is KNOWN for a repeated Message-ID."""
        who, partner = self._sender(session, arrival)
        if self._known(arrival) is not None:
            raise Refuse(Code.EXISTS, KNOWN)
        sent = arrival.name.encode()
        check_path((sent,))
        check_name(self._namespace.profiles.of(who.user), sent)  # another name must not make it acceptable
        name = self._final_name(sent)
        if self._profiles.has_lost_folder(partner, self._namespace.view(who.user)):
            raise Refuse(Code.CONFLICT, "the AS2 partner's user no longer has the shared folder for its messages")

        def find(candidate: bytes) -> Resolved:
            return self._namespace.find(who.user, (*partner.path, candidate), follow=False)

        resolved = find(name)
        if partner.if_exists == RENAME and not self._is_free(resolved):
            # Outside `apply`, the index is that of the previous entry, which may have used it.
            numbers = (*range(2, MAX_NUMBERED_NAMES + 1), self._state.index, self._state.index + 1)
            if not (free := self._renaming.free_name(who.user, name, numbers, lambda one: self._is_free(find(one)))):
                raise Refuse(Code.CONFLICT, "no name is free for the file now; send the message again")
            resolved = find(free)
        elif resolved.kind == LINK or (resolved.kind is not None and partner.if_exists != REPLACE):
            raise Refuse(Code.EXISTS, f"{text_of(name)} already exists; send the file under another name")
        return ArrivalTarget(who, partner, resolved, name)

    def check_upload(self, target: ArrivalTarget, size_bytes: int) -> None:
        """Raises the refusals that can be foreseen before any content is stored."""
        who = target.who
        resolved = target.resolved
        self._uploads.check_open(BeginUpload(who.session, resolved.path, truncate=True))
        check_size(self._namespace.profiles.of(who.user), size_bytes)
        old = self._namespace.content(resolved.inode)
        check_space(Space(self._namespace.quota(who, resolved.tree), size_bytes, replaced=old[1].size if old else 0))

    def case_of(self, target: ArrivalTarget, content: Manifest, digest: str) -> Case | None:
        """Returns the case whose verdict As2Receive needs, or None if no inspection rule matches."""
        who = target.who
        resolved = target.resolved
        scope = self._inspection.scope
        if not scope.is_on:
            return None
        upload = Upload(
            0,
            who.session,
            who.uid,
            resolved.parent,
            resolved.name,
            resolved.inode,
            base=0,
            truncate=1,
            exclusive=0,
            append=0,
            mode=FILE_MODE,
        )
        sent_names = [] if target.unnumbered == resolved.name else [target.unnumbered]
        case = scope.of_upload(who, upload, content, digest, sent_names)
        return self._inspection.awaited(Publish(who.session, 0, content, 0), upload, case) if case.rules else None

    # --- apply ---------------------------------------------------------------------------------------------------
    def _receive(self, command: As2Receive) -> InspectedValue:
        arrival = command.arrival
        body = command.body or command.manifest
        target = self.target_of(command.session, arrival)
        self._uploads.check_content(body, command.placement)
        if "refused" in (value := self._publish(command, target)):
            return value
        message = As2Message(
            IN,
            target.partner.name,
            arrival.our_id,
            arrival.their_id,
            arrival.message_id,
            arrival.mic,
            arrival.name,
            command.manifest.size,
            command.digest,
            RECEIVED,
            protection=arrival.protection,
        )
        kept = Body(body, target.resolved.tree) if command.keeps_body else None
        self._messages.add(message, arrival.signed, kept, command.mdn, **_audited(target.who))
        self._profiles.note_folder(target.partner, self._namespace.view(target.who.user))
        self._queue_mdn(command, target.who, target.partner)
        return {}

    def _publish(self, command: As2Receive, target: ArrivalTarget) -> PublishValue:
        resolved = target.resolved
        self._namespace.sent_names.put(resolved.parent, resolved.name, [target.unnumbered])
        try:
            upload = self._dispatch[BeginUpload](BeginUpload(command.session, resolved.path, truncate=True))["upload"]
            fields = (command.session, upload, command.manifest, command.placement, command.digest, Attrs(), 0, False)
            publish = Publish(*fields) if command.verdict is None else ScreenedPublish(*fields, command.verdict)
            return self._dispatch[type(publish)](publish)
        except Refuse as refusal:
            refusal.cleanup = None  # the rollback also removes the upload
            raise

    def _repeat(self, command: As2Repeat) -> dict[str, Any]:
        who, partner = self._sender(command.session, command.arrival)
        if (message := self._known(command.arrival)) is None:
            raise Refuse(Code.CONFLICT, "the record of this Message-ID has just expired; send the message again")
        if message.digest != command.digest:
            raise Refuse(Code.EXISTS, f"{KNOWN}, but with other content; send this file with a new Message-ID")
        self._messages.repeat(message, **_audited(who))
        self._queue_mdn(command, who, partner)
        return {}

    def _queue_mdn(self, command: As2Receive | As2Repeat, who: Principal, partner: Partner) -> None:
        if command.arrival.is_async and command.mdn is not None:
            self._outbox.add(partner.name, command.arrival.message_id, command.mdn.data, who.member)

    # --- helpers -------------------------------------------------------------------------------------------------
    def _sender(self, session: int, arrival: Arrival) -> tuple[Principal, Partner]:
        """Raises Refuse if the partner has lost its user or the signer's certificate while the message arrived."""
        who = session_of(self._state, session)
        partner = self._profiles.find(arrival.our_id, arrival.their_id)
        if partner is None or partner.uid != who.uid:
            raise Refuse(Code.CONFLICT, _CHANGED)
        is_trusted = (
            partner.allow_unsigned
            if arrival.signed is None
            else any(one.der == arrival.signed.certificate for one in partner.certificates)
        )
        if not is_trusted:
            raise Refuse(Code.CONFLICT, _CHANGED)
        return who, partner

    def _known(self, arrival: Arrival) -> As2Message | None:
        return self._messages.find(IN, arrival.our_id, arrival.their_id, arrival.message_id)

    def _is_free(self, resolved: Resolved) -> bool:
        return resolved.kind is None and not self._namespace.sent_names.is_arriving(resolved.parent, resolved.name)

    def _final_name(self, sent: bytes) -> bytes:
        """Changes a temporary name, because rules would wait for a rename that an AS2 sender cannot make."""
        short = sent[: MAX_NAME_BYTES - len(FINAL_SUFFIX) - 1].decode(errors="ignore").encode()
        for name in (sent, b"_" + sent, short + FINAL_SUFFIX, b"_" + short + FINAL_SUFFIX):
            if len(name) <= MAX_NAME_BYTES and not self._namespace.fresh.is_temporary(name):
                return name
        raise Refuse(Code.BAD_NAME, f"{text_of(sent)} is a name for unfinished files; send the file under another name")


def _audited(who: Principal) -> dict[str, Any]:
    return {"user": who.user, "member": who.member, "address": who.address, "session": who.session}
