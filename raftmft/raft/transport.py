"""A pysyncobj Transport that collects messages in an outbox instead of sending them.

Messages that do not depend on the local disk (entries to append, forwarded commands and their log positions) may be
sent immediately. Votes, vote requests and acknowledgments wait for the journal's next sync.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol, TypedDict

from raftmft.raft.library import Node, Transport
from raftmft.raft.messages import AppendEntries, AppendReply, RaftMessage, RequestVote, encode


class RaftPeer(str, Node):
    """A member id as pysyncobj's Node. It equals the plain id, so ids can be used in the library's sets and maps."""


class LibraryMessage(TypedDict):
    """A vote request, which is the only message that pysyncobj still sends by itself."""

    type: str
    term: int
    last_log_index: int
    last_log_term: int


class _Candidacy(Protocol):
    """What a vote request needs from the engine (elections.py)."""

    is_transfer_candidate: bool


@dataclass(slots=True)
class Outgoing:
    """An encoded message for a member. `lost` is called if the peer link does not accept it."""

    member: str
    body: bytes
    lost: Callable[[], None] | None = None


_Queued = tuple[str, RaftMessage, Callable[[], None] | None]
"""An Outgoing whose message is not encoded yet."""


class RaftOutbox(Transport):
    """Collects messages. `take_early` returns those to send before the sync, and `take_late` those to send after it."""

    def __init__(self, sync_obj: _Candidacy, self_node: RaftPeer, other_nodes: set[RaftPeer]) -> None:
        super().__init__(sync_obj, self_node, other_nodes)
        self._engine = sync_obj
        self.clock_ms: Callable[[], int] = lambda: 0
        """Returns this member's wall clock, which is included in every acknowledgment."""
        self._early: list[_Queued] = []
        self._late: list[_Queued] = []
        self._held: dict[str, list[RaftMessage]] = {}
        """The replies that wait for the end of a paced round, by member."""

    @property
    def ready(self) -> bool:
        """Always True, because the outbox does not manage links."""
        return True

    @property
    def is_pending(self) -> bool:
        """Whether any message is waiting for a round, because it depends on the local disk."""
        return bool(self._late)

    def send(self, node: RaftPeer, message: LibraryMessage) -> bool:
        """Queues pysyncobj's vote requests. The engine overrides the code that sends its other messages."""
        assert message["type"] == "request_vote", f"pysyncobj sent {message['type']!r} by itself"
        request = RequestVote(
            term=message["term"],
            last_index=message["last_log_index"],
            last_term=message["last_log_term"],
            handed_over=self._engine.is_transfer_candidate,
        )
        self.late(node.id, request)
        return True

    def early(self, member: str, message: RaftMessage, lost: Callable[[], None] | None = None) -> None:
        """Queues a message that does not depend on the local disk."""
        if self._held and (held := self._held.pop(member, None)):
            self._early += [(member, reply, None) for reply in held]
        self._early.append((member, message, lost))

    def hold(self, member: str, message: RaftMessage) -> None:
        """Like `early`, but waits for `release` or for the next message to this member, which never overtakes it."""
        self._held.setdefault(member, []).append(message)

    def release(self) -> None:
        """Queues the held messages."""
        held = self._held
        self._held = {}
        self._early += [(member, reply, None) for member, replies in held.items() for reply in replies]

    def late(self, member: str, message: RaftMessage) -> None:
        """Queues a message that may be sent only after all changes so far are on disk."""
        self._late.append((member, message, None))

    def take_early(self) -> list[Outgoing]:
        """Takes the messages that may be sent now."""
        box = self._early
        self._early = []
        return self._encoded(box) if box else []

    def take_late(self) -> list[Outgoing]:
        """Takes the messages that may be sent once the journal batch that is taken with them is durable."""
        box = self._late
        self._late = []
        return self._encoded(box) if box else []

    def connected(self, member: str) -> None:
        """Notifies the engine that a peer link to `member` was established."""
        self._onNodeConnected(RaftPeer(member))

    def disconnected(self, member: str) -> None:
        """Notifies the engine that the peer link to `member` was lost."""
        self._onNodeDisconnected(RaftPeer(member))

    def _encoded(self, box: list[_Queued]) -> list[Outgoing]:
        out = []
        for member, message, lost in box:
            if type(message) is AppendEntries:
                if not message.body:
                    message.body = encode(message)
                body = message.body
            else:
                if type(message) is AppendReply:
                    message.clock_ms = self.clock_ms()
                body = encode(message)
            out.append(Outgoing(member, body, lost))
        return out
