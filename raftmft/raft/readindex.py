"""Linearizable reads without a log entry: ReadIndex (Ongaro's dissertation, 6.4).

A member asks the leader which index it must apply to see everything that was acknowledged before the request. The
leader records its commit index and has a majority of the voters confirm its term. This proves that no other leader had
committed more when the request arrived. The member proceeds once it has applied that index. One round of confirmations
serves all requests that arrived before it began, and later requests wait for the next round. Nothing is written, so
clients that poll a directory cause no disk writes.

A request is itself a confirmation, because it carries the term that its sender had after the read arrived. If the
sender and the leader form a majority, as in a cluster of three, the leader answers immediately.

No confirmation has to wait for a sync. A leader of a later term received votes from a majority, each of which was on
disk before it was sent, and every confirming majority includes one of those voters. It does not matter if a crashed
member forgets a term in which it did not vote. A leader answers only after an entry of its own term is committed,
because until then it does not know how much its predecessors committed.

If messages are lost, the leader repeats its request after a heartbeat, and the member's driver abandons its request and
sends a new one.
"""

from __future__ import annotations

from collections.abc import Callable

from raftmft.raft import patches
from raftmft.raft.base import LEADER
from raftmft.raft.engine import Engine
from raftmft.raft.messages import Confirm, Confirmed, ReadIndexReply, ReadIndexRequest

ReadMessage = ReadIndexRequest | ReadIndexReply | Confirm | Confirmed


class ReadIndex:
    """Handles this member's read requests (*questions*) and, on the leader, those of all members.

    `first` starts the numbering of questions. It should be unlikely to repeat a number from an earlier run.
    """

    def __init__(self, engine: Engine, first: int) -> None:
        self._engine = engine
        # This member's own question.
        self._question = first
        self._notify: Callable[[int], None] = _nobody
        self._open = self._sent = False
        self._index = 0
        # The leader's state. Only the latest question of each member matters.
        self._waiting: dict[str, int] = {}
        self._under_way: dict[str, int] = {}
        self._term = self._round = self._commit = 0
        self._confirmed: set[str] = set()
        self._said_at = 0.0

    # --- asking ------------------------------------------------------------------------------------------------------
    def ask(self, notify: Callable[[int], None]) -> None:
        """Queues a question for the next tick, replacing any earlier one.

        `notify(index)` is called once everything that was acknowledged anywhere before this call is applied locally.
        `notify(0)` is called if the question fails. If neither happens, call `forget` and ask again.
        """
        self._question += 1
        self._notify, self._open, self._sent, self._index = notify, True, False, 0

    def forget(self) -> None:
        """Abandons the current question."""
        self._notify, self._open = _nobody, False

    def lost(self) -> None:
        """Fails a question that is awaiting its reply, because the leader changed or the link to it was lost."""
        if self._open and self._sent and not self._index:
            self._end(0)

    def applied(self) -> None:
        """Completes the question if its index has been applied. Call it after applying entries."""
        if self._open and self._index and self._engine.applied() >= self._index:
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
        self.applied()
        engine = self._engine
        leads = engine.state() == LEADER
        if not leads:
            self._refuse_all()
        elif self._term != engine.term():  # leader again: confirmations of an earlier term do not count
            self._term, self._waiting, self._under_way = engine.term(), self._under_way | self._waiting, {}
        leader = engine.leader()
        if self._open and not self._sent and leader is not None and (leads or engine.connected_to(leader)):
            self._sent = True
            if leads:
                self._waiting[engine.member] = self._question
            else:
                engine.outbox.early(leader, ReadIndexRequest(engine.term(), self._question), self.lost)
        if leads:
            self._lead()

    def _lead(self) -> None:
        engine, now = self._engine, patches.monotonic()
        if self._under_way:
            if now - self._said_at >= engine.timing.heartbeat_s:
                self._ask_voters()
        elif self._waiting and self._knows_commit():
            self._under_way, self._waiting = self._waiting, {}
            self._round += 1
            self._commit, self._confirmed = engine.commit_index(), set()
            self._ask_voters()
            self._judge()

    def _take_question(self, member: str, question: int) -> None:
        if self._is_majority_with({member}) and self._knows_commit():
            self._answer(member, question, self._engine.commit_index())
        else:
            self._waiting[member] = question

    def _knows_commit(self) -> bool:
        engine = self._engine
        return engine.journal.term_at(engine.commit_index()) == engine.term()

    def _is_majority_with(self, others: set[str]) -> bool:
        voters = self._engine.configuration.voters
        return 2 * len({self._engine.member, *others}.intersection(voters)) > len(voters)

    def _ask_voters(self) -> None:
        engine = self._engine
        self._said_at = patches.monotonic()
        message = Confirm(self._term, self._round)
        for voter in engine.configuration.voters:
            if voter != engine.member and voter not in self._confirmed and engine.connected_to(voter):
                engine.outbox.early(voter, message)

    def _judge(self) -> None:
        """Completes the round if a majority of the current voters has confirmed it."""
        if not self._is_majority_with(self._confirmed):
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
        elif type(message) is ReadIndexRequest:
            if leads and message.term == term:
                self._take_question(member, message.question)
            else:
                self._answer(member, message.question, 0)
        elif type(message) is Confirmed:
            if leads and message.term == term == self._term and message.round == self._round and self._under_way:
                self._confirmed.add(member)
                self._judge()
        else:
            assert type(message) is ReadIndexReply
            if self._sent and message.question == self._question:
                self._answer(engine.member, message.question, message.index)
        return True


def _nobody(_: int) -> None:
    """Ignores the answer."""


