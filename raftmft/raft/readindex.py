"""Linearizable reads without a log entry: ReadIndex (Ongaro's dissertation, 6.4).

A member asks the leader which index it must apply to see everything that was acknowledged before the request. The
leader records its commit index and has a majority of the voters confirm its term. This proves that no other leader had
committed more when the request arrived. The member proceeds once it has applied that index. One round of confirmations
serves all requests that arrived before it began, and later requests wait for the next round. Nothing is written, so
clients that poll a directory cause no disk writes.

A request is itself a confirmation, because it carries the term that its sender had after the read arrived. If the
sender and the leader form a majority, as in a cluster of three, the leader answers immediately.

In a larger cluster at feature level 8, a follower collects the confirmations itself while it asks the leader. The read
then takes one round trip instead of two, and costs the leader one message however many voters there are. The leader
answers at once if both have the same voters, and otherwise runs its own round. If the follower's round is late, as when
it can reach only the leader, it leaves the rounds to the leader for a while.

No confirmation has to wait for a sync. A leader of a later term received votes from a majority, each of which was on
disk before it was sent, and every confirming majority includes one of those voters. It does not matter if a crashed
member forgets a term in which it did not vote. A leader answers only after an entry of its own term is committed,
because until then it does not know how much its predecessors committed.

If messages are lost, the leader repeats its request, and the member's driver abandons its request and sends a new one.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from hashlib import blake2b

from raftmft.raft import patches
from raftmft.raft.base import LEADER
from raftmft.raft.confirmations import Confirmations
from raftmft.raft.engine import Engine
from raftmft.raft.messages import CommitIndexRequest, Confirm, Confirmed, ReadIndexReply, ReadIndexRequest

ReadMessage = ReadIndexRequest | CommitIndexRequest | ReadIndexReply | Confirm | Confirmed
DELEGATE_S = 1.0
"""After a late round of its own, a follower leaves the rounds to the leader for this time."""


@lru_cache(maxsize=4)
def digest_of(voters: tuple[str, ...]) -> int:
    """Returns a 48-bit hash of the voters' ids."""
    return int.from_bytes(blake2b("\0".join(voters).encode(), digest_size=6).digest())


class ReadIndex:
    """Handles this member's read requests (*questions*) and, on the leader, those of all members.

    `first` starts the numbering of questions. It should be unlikely to repeat a number from an earlier run.
    """

    def __init__(self, engine: Engine, first: int) -> None:
        self._engine = engine
        self._confirmations = Confirmations(engine, first)
        self.may_confirm_itself: Callable[[], bool] = lambda: False
        """Whether every member understands a CommitIndexRequest."""
        # This member's own question.
        self._question = first
        self._notify: Callable[[int], None] = _nobody
        self._open = self._sent = False
        self._index = 0
        self._confirming: tuple[str, ...] = ()  # the voters, until a majority of them has confirmed this member's round
        self._delegates_until = 0.0
        # The leader's state. Only the latest question of each member matters.
        self._waiting: dict[str, int] = {}
        self._under_way: dict[str, int] = {}
        self._term = self._commit = 0

    # --- asking ------------------------------------------------------------------------------------------------------
    def ask(self, notify: Callable[[int], None]) -> None:
        """Queues a question for the next tick, replacing any earlier one.

        `notify(index)` is called once everything that was acknowledged anywhere before this call is applied locally.
        `notify(0)` is called if the question fails. If neither happens, call `forget` and ask again.
        """
        self._question += 1
        self._notify, self._open, self._sent, self._index = notify, True, False, 0
        self._confirming = ()

    def forget(self) -> None:
        """Abandons the current question."""
        self._notify, self._open, self._confirming = _nobody, False, ()

    def lost(self) -> None:
        """Fails a question that is awaiting its reply, because the leader changed or the link to it was lost."""
        if self._open and self._sent and (self._confirming or not self._index):
            self._end(0)

    def applied(self) -> None:
        """Completes the question if its index has been applied. Call it after applying entries."""
        if self._open and self._index and not self._confirming and self._engine.applied() >= self._index:
            self._end(self._index)

    @property
    def is_behind(self) -> bool:
        """Whether the question has been answered with an index that is not applied yet."""
        return self._open and self._index > 0

    def _end(self, index: int) -> None:
        notify = self._notify
        self.forget()
        notify(index)

    # --- the rounds --------------------------------------------------------------------------------------------------
    def tick(self) -> None:
        """Sends this member's question. On the leader, starts or repeats a round of confirmations."""
        if not (self._open or self._waiting or self._under_way):
            return
        engine = self._engine
        leads = engine.state() == LEADER
        if self._index:
            self.applied()
        if not leads and (self._waiting or self._under_way):
            self._refuse_all()
        elif leads and self._term != engine.term():  # leader again: confirmations of an earlier term do not count
            self._term, self._waiting, self._under_way = engine.term(), self._under_way | self._waiting, {}
        if self._confirming and patches.monotonic() >= self._confirmations.late_at:
            self._confirmations.abandon()
            self._delegates_until = patches.monotonic() + DELEGATE_S
            self.ask(self._notify)
        if self._open and not self._sent:
            if leads:
                self._sent, self._waiting[engine.member] = True, self._question
            elif (leader := engine.leader()) is not None and engine.connected_to(leader):
                self._send_question(leader)
        if leads:
            self._lead()

    def _send_question(self, leader: str) -> None:
        engine, self._sent = self._engine, True
        voters = engine.configuration.voters
        if (engine.followers_needed > 1 and engine.member in voters and patches.monotonic() >= self._delegates_until
                and self.may_confirm_itself()):
            self._confirming = voters
            engine.outbox.early(leader, CommitIndexRequest(engine.term(), self._question, digest_of(voters)), self.lost)
            self._confirmations.begin({engine.member, leader})  # the leader confirms with its reply
        else:
            engine.outbox.early(leader, ReadIndexRequest(engine.term(), self._question), self.lost)

    def _lead(self) -> None:
        if self._under_way:
            if patches.monotonic() >= self._confirmations.late_at:
                self._confirmations.repeat()
        elif self._waiting and self._knows_commit():
            self._under_way, self._waiting = self._waiting, {}
            self._commit = self._engine.commit_index()
            self._confirmations.begin({self._engine.member})
            self._judge()

    def _take_question(self, member: str, message: ReadIndexRequest | CommitIndexRequest) -> None:
        voters = self._engine.configuration.voters
        if type(message) is CommitIndexRequest:
            is_confirmed = message.voters_digest == digest_of(voters)
        else:
            is_confirmed = self._engine.followers_needed <= (1 if member in voters else 0)
        if is_confirmed and self._knows_commit():
            self._answer(member, message.question, self._engine.commit_index())
        else:
            self._waiting[member] = message.question

    def _knows_commit(self) -> bool:
        engine = self._engine
        return engine.journal.term_at(engine.commit_index()) == engine.term()

    def _judge(self) -> None:
        """Completes the round if a majority of the current voters has confirmed it."""
        if self._confirmations.missing(self._engine.configuration.voters) > 0:
            return
        under_way, self._under_way = self._under_way, {}
        for member, question in under_way.items():
            self._answer(member, question, self._commit)

    def _answer(self, member: str, question: int, index: int) -> None:
        if member != self._engine.member:
            if index:
                self._engine.expedite(member, index)
            self._engine.outbox.early(member, ReadIndexReply(self._engine.term(), question, index))
        elif self._open and question == self._question:
            if not index:
                self._end(0)
            else:
                self._index = index
                self.applied()

    def _refuse_all(self) -> None:
        refused = [*self._under_way.items(), *self._waiting.items()]
        self._under_way, self._waiting = {}, {}
        for member, question in refused:
            self._answer(member, question, 0)

    # --- messages ----------------------------------------------------------------------------------------------------
    def receive(self, member: str, message: ReadMessage) -> bool:
        """Handles a message whose term the engine has already seen. Returns False if it is invalid and was dropped."""
        engine = self._engine
        term, leads = engine.term(), engine.state() == LEADER
        if type(message) is Confirm:
            if message.term < term:
                engine.outbox.late(member, Confirmed(term, message.round))  # so that a deposed leader learns of it
            elif leads:
                return False
            else:
                engine.outbox.early(member, Confirmed(term, message.round))
        elif type(message) is ReadIndexRequest or type(message) is CommitIndexRequest:
            if leads and message.term == term:
                self._take_question(member, message)
            else:
                self._answer(member, message.question, 0)
        elif type(message) is Confirmed:
            if message.term == term and self._confirmations.receive(member, message):
                self._on_confirmed(leads)
        else:
            assert type(message) is ReadIndexReply
            if self._sent and message.question == self._question:
                self._answer(engine.member, message.question, message.index)
        return True

    def _on_confirmed(self, leads: bool) -> None:
        if leads and self._under_way:
            self._judge()
        elif self._confirming and self._confirmations.missing(self._confirming) <= 0:
            self._confirming = ()
            self.applied()


def _nobody(_: int) -> None:
    """Ignores the answer."""
