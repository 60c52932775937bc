"""The records of received and sent messages, which recognize duplicates, match MDNs and serve as evidence.

A message is identified by its direction, both AS2 IDs and its Message-ID, so it does not depend on the partner's
configuration. The signed bytes are a header (proofs.py) followed by a *body*. The body is normally the file itself, so
the record refers to the file's chunks and takes no further space until the file is deleted.

A body is *withheld* from exports while its file has not passed inspection, and after the file has been recalled.
"""

from __future__ import annotations

import hashlib
import re
from typing import Any, NamedTuple

from raftmft.core.as2.proofs import MDN, SIGNED_PART, ProofStore
from raftmft.core.audit.kinds import AS2
from raftmft.core.audit.query import END
from raftmft.core.command import RELEASE_0_5, RELEASE_0_6, Proof
from raftmft.core.manifest import EMPTY, Manifest
from raftmft.core.options import AS2_KEEP_CONTENT_KEY
from raftmft.core.retention.enforcement.policies import Policies
from raftmft.core.wiring import Context
from raftmft.text.display import clipped
from raftmft.text.wording import PARTNER_REFUSED

IN = "in"
OUT = "out"
RECEIVED = "received"
SENDING = "sending"
AWAITING = "awaiting"
CONFIRMED = "confirmed"
SENT = "sent"
FAILED = "failed"
STATES = (RECEIVED, SENDING, AWAITING, CONFIRMED, SENT, FAILED)
"""An incoming message is always RECEIVED. SENT means delivered without an MDN that proves it."""
DELIVERED = (CONFIRMED, SENT)
"""A message in one of these states completes its push, and is not sent again."""
NOT_MADE, MADE, REFUSED, UNKNOWN = OUTCOMES = ("not_made", "made", "refused", "unknown")
SEEN_BEFORE = re.compile(r"duplicate|already (been )?(processed|received)", re.IGNORECASE)
"""Some servers answer a known Message-ID with an error, which then does not say that they lack the file."""
KEPT = "kept"
NOT_KEPT = "none"
UNINSPECTED = "uninspected"
RECALLED = "recalled"
CONTENT_STATES = {
    KEPT: "kept as evidence",
    NOT_KEPT: "not kept (it has expired, or was a private result of a rule)",
    UNINSPECTED: "withheld because the file has not passed inspection",
    RECALLED: "withheld because an administrator has removed the file",
}
MAX_DETAIL_CHARS = 500
MAX_RECALLED = 1000
MAX_RESEND_GAP_MS = 30 * 60_000
MESSAGE_LABEL = "AS2 message "
"""Precedes the ID in the audit record of an action. It is part of the stored format, and cannot be reworded."""
OTHER_MIC = "MIC requested in "
"""Precedes a digest at the end of `protection`, if the sender has requested another one than our MIC has. It is part of
the stored format, and cannot be reworded.
"""
MAX_SEARCHED = 10_000


class As2Message(NamedTuple):
    """One message. `message_id` has no angle brackets, and `digest` is the file's BLAKE3 in hex, if it is known.

    `detail` explains the state, and `protection` names the algorithms. `event` and `connection` are the delivery
    that sends it. The store sets the fields after these: `id` is the Raft index that has added the message, `signed`
    and `mdn` are numbers of proofs, and `clock_ms` is its time on the retention clock.

    Only outgoing messages have the last four fields (sending.py). `reason` is the partner's answer in full.
    """

    direction: str
    partner: str
    our_id: str
    their_id: str
    message_id: str
    mic: str
    name: str
    size_bytes: int
    digest: str
    state: str
    detail: str = ""
    protection: str = ""
    event: int = 0
    connection: str = ""
    id: int = 0
    time_ms: int = 0
    state_ms: int = 0
    repeats: int = 0
    repeated_ms: int = 0
    signed: int = 0
    mdn: int = 0
    clock_ms: int = 0
    outcome: str = ""
    is_in_doubt: bool = False
    was_refused: bool = False
    reason: str = ""

    @property
    def explanation(self) -> str:
        """`detail`, with the outcome if that is unknown, and the commands that help."""
        text = self.detail.replace("\u2026", f"\u2026 (see raftmft as2 message show {self.id})", 1)
        advice = f"if it remains unknown, ask the partner, and run raftmft as2 message settle {self.id}"
        return f"the outcome is unknown: {text}; {advice}" if self.outcome == UNKNOWN else text

    def yields_to(self, state: str, outcome: str) -> bool:
        """Returns whether a verdict may replace the present one."""
        if outcome == MADE:
            return self.outcome != MADE or (self.state, state) == (SENT, CONFIRMED)
        return self.outcome not in (MADE, REFUSED) and (self.state != SENT or outcome == REFUSED)


class Body(NamedTuple):
    """The body of a signed part, and the home or folder of its file. The store sets `withheld`."""

    content: Manifest
    tree: int
    withheld: str = ""


_LEVEL_14_FIELDS = As2Message._fields[: As2Message._fields.index("outcome")]


class MessageStore:
    """Reads and writes messages, and audits each change. Below feature level 14, there are none."""

    def __init__(self, context: Context) -> None:
        self._state, self._settings, self._options, self._audit = context
        self._policies = Policies(context.state, context.settings)
        self.proofs = ProofStore(context.state)

    @property
    def has_outcomes(self) -> bool:
        """Whether outcomes and inconclusive MDNs are stored."""
        return self._settings.level >= RELEASE_0_6

    def get(self, number: int) -> As2Message | None:
        """Returns the message with this `id`, unless it has expired."""
        return next(iter(self.select("id = ?", number)), None)

    def find(self, direction: str, our_id: str, their_id: str, message_id: str) -> As2Message | None:
        """Returns the message with these IDs."""
        where = "message_id = ? AND their_id = ? AND our_id = ? AND direction = ?"
        return next(iter(self.select(where, message_id, their_id, our_id, direction)), None)

    def of_event(self, event: int) -> list[As2Message]:
        """Returns the messages that an event has sent, oldest first."""
        return self.select("event > 0 AND event = ? ORDER BY id", event)

    def is_unanswered(self, event: int) -> bool:
        """Returns whether the outcome of one of an event's messages is unknown."""
        return any(message.outcome == UNKNOWN and message.state not in DELIVERED for message in self.of_event(event))

    def is_unsettled(self, event: int, state: str) -> bool:
        """Returns whether the partner may have a message that an event in this state does not count as delivered."""
        outcomes = [message.outcome for message in self.of_event(event)]
        return UNKNOWN in outcomes or (state != FAILED and outcomes[-1:] == [MADE])

    def select(self, where: str, *values: Any) -> list[As2Message]:
        """Returns the messages that match an SQL condition."""
        columns = ", ".join(As2Message._fields if self.has_outcomes else _LEVEL_14_FIELDS)
        rows = self._rows(f"SELECT {columns} FROM as2_messages WHERE {where}", *values)
        return [_with_outcome(As2Message(*row)) for row in rows]

    def receipts(self, message: As2Message) -> dict[int, bytes]:
        """Returns the MDNs that have left a message's outcome unknown, by slot. Slot 0 is the last."""
        query = "SELECT slot, data FROM as2_receipts WHERE message = ? ORDER BY slot DESC"
        return dict(self._rows(query, message.id)) if self.has_outcomes else {}

    def may_trust_duplicate(self, message: As2Message) -> bool:
        """Returns whether a lost answer explains a duplicate warning, and the content would outlive its file."""
        return message.is_in_doubt and not message.was_refused and self.body_of(message) is not None

    def page(self, limit: int, before: int = END, name: str = "*", **equal: str) -> tuple[list[As2Message], int | None]:
        """Returns the newest matches among MAX_SEARCHED messages, and the next value of `before` if there is one.

        `equal` has the wanted values of columns. Only the most selective of them is looked up in its index.
        """
        if "message_id" in equal:
            equal["message_id"] = equal["message_id"].strip().removeprefix("<").removesuffix(">")
        indexed = [column for column in ("message_id", "partner", "state") if column in equal][:1]
        scope = "".join(f"{column} = ? AND " for column in indexed) + "id < ?"
        values = (*map(equal.pop, indexed), before)
        ((last,),) = self._rows(
            f"SELECT id FROM as2_messages WHERE {scope} ORDER BY id DESC LIMIT 1 OFFSET ?", *values, MAX_SEARCHED
        ) or [(0,)]
        others = "".join(f" AND +{column} = ?" for column in equal)
        found = self.select(
            f"{scope}{others} AND id >= ? AND (name = ? OR lower(name) GLOB lower(?)) ORDER BY id DESC LIMIT ?",
            *values,
            *equal.values(),
            last,
            name,
            name,
            limit + 1,
        )
        return found[:limit], found[limit - 1].id if len(found) > limit else last or None

    def last_resent(self, partner: str) -> As2Message | None:
        """Returns the first message of the partner's latest series that has a repeat; see `_join_series`."""
        latest = "SELECT max(first) FROM as2_series WHERE partner = ? AND first < message"
        found = self.select(f"id = ({latest})", partner) if self._settings.level >= RELEASE_0_6 else []
        return next(iter(found), None)

    def has_body(self, digest: str) -> bool:
        """Returns whether an export could contain the file with this digest."""
        return bool(
            digest
            and self._rows("SELECT 1 FROM as2_contents WHERE mark = ? AND withheld = '' LIMIT 1", _mark(EMPTY, digest))
        )

    def carrying(self, ids: bytes, digest: str) -> list[int]:
        """Returns the messages whose bodies have the file with these chunk ids or this digest, even if withheld."""
        marks = (_mark(Manifest(0, 0, ids), one) for one in (digest, ""))
        return [message for (message,) in self._rows("SELECT message FROM as2_contents WHERE mark IN (?, ?)", *marks)]

    def remaining_in(self, path: str) -> list[str]:
        """Returns a line for a preview if bodies outlive the files of a home or folder."""
        is_kept = self._rows(
            "SELECT 1 FROM as2_contents WHERE tree IN (SELECT uid FROM users WHERE name = ?1 UNION "
            "SELECT id FROM folders WHERE ':' || name = ?1) LIMIT 1",
            path.strip("/"),
        )
        line = "The content of AS2 messages is kept as evidence, even after its files are deleted"
        return [f"{line}; see the option {AS2_KEEP_CONTENT_KEY}."] if is_kept else []

    def exist(self) -> bool:
        """Returns whether there is any message."""
        return bool(self._rows("SELECT 1 FROM as2_messages LIMIT 1"))

    def content_bytes(self) -> int:
        """Returns the size of all bodies and packs, including the bodies that share their chunks with a file."""
        return sum(size for (size,) in self._rows("SELECT content_bytes FROM as2_totals"))

    def body_of(self, message: As2Message) -> Body | None:
        """Returns a message's body, if it is kept."""
        for tree, withheld, *content in self._rows(
            "SELECT tree, withheld, size, depth, ids FROM as2_contents WHERE message = ?", message.id
        ):
            return Body(Manifest(*content), tree, withheld)
        return None

    # --- apply ---------------------------------------------------------------------------------------------------
    def add(
        self, message: As2Message, signed: Proof | None, body: Body | None, mdn: Proof | None = None, **audited: Any
    ) -> As2Message:
        """Adds a message that `find` does not know. An entry can add only one, after it has stored the file.

        `audited` has further fields of the audit record, such as `user`, `member` and `address`.
        """
        state = self._state
        message = message._replace(
            id=state.index,
            time_ms=state.now_ms,
            state_ms=state.now_ms,
            signed=self.proofs.add(signed, SIGNED_PART),
            mdn=self.proofs.add(mdn, MDN),
            clock_ms=self._policies.clock_ms(),
        )
        if message.direction == IN and mdn and message.size_bytes and self._settings.level >= RELEASE_0_6:
            message = self._join_series(message)
        columns = ", ".join(_LEVEL_14_FIELDS)  # the others are derived until they are first set
        row = message[: len(_LEVEL_14_FIELDS)]
        self._rows(f"INSERT INTO as2_messages ({columns}) VALUES ({','.join('?' * len(row))})", *row)
        self._keep(message, body)
        self.record(message, f"{message.state}: MIC {message.mic}", **audited)
        return message

    def revise(self, message: As2Message, signed: Proof | None, body: Body | None, **audited: Any) -> As2Message:
        """Stores the changed MIC and file of an outgoing message that keeps its Message-ID."""
        self.proofs.remove(message.signed)
        if body and (former := self.body_of(message)):
            body = body._replace(withheld=former.withheld)
        self._rows("DELETE FROM as2_contents WHERE message = ?", message.id)
        self._keep(message, body)
        self.record(message, f"changed: MIC {message.mic}", **audited)
        return self._update(
            message,
            mic=message.mic,
            name=message.name,
            size_bytes=message.size_bytes,
            digest=message.digest,
            protection=message.protection,
            signed=self.proofs.add(signed, SIGNED_PART),
        )

    def repeat(self, message: As2Message, **audited: Any) -> As2Message:
        """Records that a message was received or sent again."""
        self.record(message, "repeated", **audited)
        return self._update(message, repeats=message.repeats + 1, repeated_ms=self._state.now_ms)

    def set_state(
        self, message: As2Message, state: str, detail: str = "", mdn: Proof | None = None, **audited: Any
    ) -> As2Message:
        """Changes a message's state. `mdn` replaces the stored MDN."""
        detail = clipped(detail, MAX_DETAIL_CHARS)
        if mdn is not None:
            self.proofs.remove(message.mdn)
            message = self._update(message, mdn=self.proofs.add(mdn, MDN))
        elif (state, detail) == (message.state, message.detail):
            return message
        self.record(message, state + (detail and f": {detail}"), **audited)
        return self._update(message, state=state, detail=detail, state_ms=self._state.now_ms)

    def set_outcome(self, message: As2Message, outcome: str, reason: str) -> As2Message:
        """Stores an outcome with the message's two flags, from feature level 15."""
        flags = {"is_in_doubt": message.is_in_doubt, "was_refused": message.was_refused}
        return self._update(message, outcome=outcome, reason=reason, **flags) if self.has_outcomes else message

    def keep_receipt(self, message: As2Message, slot: int, data: bytes) -> None:
        """Stores an inconclusive MDN. Only the one in slot 0 is ever replaced."""
        if data not in self.receipts(message).values():
            conflict = "IGNORE" if slot else "REPLACE"
            self._rows(f"INSERT OR {conflict} INTO as2_receipts VALUES (?,?,?)", message.id, slot, data)

    def record(self, message: As2Message, outcome: str, **audited: Any) -> None:
        """Writes an audit record about a message."""
        party = f"{'from' if message.direction == IN else 'to'} {message.partner}"
        self._audit.record(
            AS2,
            target=f"message {message.id} {party}: <{message.message_id}>",
            outcome=outcome,
            size=message.size_bytes,
            digest=message.digest,
            **audited,
        )

    def release(self, pending: int) -> None:
        """Notes that a pending file, which may have come in a message, has passed its inspection."""
        self._rows("UPDATE as2_contents SET withheld = '' WHERE message = ? AND withheld = ?", pending, UNINSPECTED)

    def recall(self, content: Manifest, digest: str) -> None:
        """Withholds the bodies of the latest messages that have carried a recalled file."""
        if not self._state.cache.may_have_rows["as2_contents"]:
            return
        for mark in (_mark(content, digest), _mark(content, "")):
            self._rows(
                "UPDATE as2_contents SET withheld = ? WHERE version IN (SELECT version FROM as2_contents "
                "WHERE mark = ? ORDER BY version DESC LIMIT ?)",
                RECALLED,
                mark,
                MAX_RECALLED,
            )

    def _join_series(self, message: As2Message) -> As2Message:
        """Marks a message as a repeat if it closely follows one with the same name and content, but another ID."""
        name = "" if message.name.startswith("as2-") else message.name  # a nameless file is named after its ID
        mark = _mark(EMPTY, f"{message.partner}/{name}/{message.digest}")
        ((first,),) = self._rows(
            "SELECT first FROM as2_series JOIN as2_messages ON id = message "
            "WHERE message = (SELECT max(message) FROM as2_series WHERE mark = ?) AND time_ms >= ?",
            mark,
            message.time_ms - MAX_RESEND_GAP_MS,
        ) or [(message.id,)]
        self._rows("INSERT INTO as2_series VALUES (?,?,?,?)", message.id, message.partner, mark, first)
        return message if first == message.id else message._replace(detail=f"repeat of message {first}")

    def _keep(self, message: As2Message, body: Body | None) -> None:
        if body is not None and self._options.get(AS2_KEEP_CONTENT_KEY):
            content = body.content
            withheld = UNINSPECTED if self._rows("SELECT 1 FROM held WHERE id = ?", message.id) else body.withheld
            self._rows(
                "INSERT INTO as2_contents VALUES (?,?,?,?,?,?,?,?,?)",
                self._state.index,
                message.id,
                body.tree,
                message.clock_ms,
                _mark(content, message.digest),
                withheld,
                content.size,
                content.depth,
                content.ids,
            )

    def _update(self, message: As2Message, **columns: Any) -> As2Message:
        self._rows(
            f"UPDATE as2_messages SET {', '.join(f'{column} = ?' for column in columns)} WHERE id = ?",
            *columns.values(),
            message.id,
        )
        return message._replace(**columns)

    def _rows(self, query: str, *values: Any) -> list[Any]:
        return self._state.db.execute(query, values).fetchall() if self._settings.level >= RELEASE_0_5 else []


def _with_outcome(message: As2Message) -> As2Message:
    """Derives what feature level 14 has not stored. Any MDN of an undelivered message may have replaced a refusal."""
    if message.outcome or message.direction == IN:
        return message
    is_in_doubt = bool(message.repeats or SEEN_BEFORE.search(message.detail))
    is_refused = message.detail.startswith(PARTNER_REFUSED) and not is_in_doubt
    outcome = MADE if message.state in DELIVERED else REFUSED if is_refused else UNKNOWN
    return message._replace(outcome=outcome, is_in_doubt=is_in_doubt, was_refused=bool(message.mdn))


def _mark(content: Manifest, digest: str) -> bytes:
    return hashlib.sha256(digest.encode() or content.ids).digest()[:16]
