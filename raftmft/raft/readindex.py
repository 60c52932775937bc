"""Linearizable reads without a log entry: ReadIndex (Ongaro's dissertation, 6.4).

A member asks the leader which index it must apply to see everything that was acknowledged before the request. The
leader records its commit index and has a majority of the voters confirm its term. This proves that no other leader had
committed more when the request arrived. The member proceeds once it has applied that index. One round of confirmations
serves all requests that arrived before it began, and later requests wait for the next round. Nothing is written, so
clients that poll a directory cause no disk writes.

Between distant members, rounds overlap (read_window.py). The answer to a member's request also serves its earlier ones,
so a leader may keep only the latest request of each member.

A request is itself a confirmation, because it carries the term that its sender had after the read arrived. If the
sender and the leader form a majority, as in a cluster of three, the leader answers immediately.

In a larger cluster, a follower collects the confirmations itself while it asks the leader. The read then takes one
round trip instead of two, and costs the leader one message however many voters there are. The leader answers at once if
both have the same voters, and otherwise runs its own round. If the follower's round is late, as when it can reach only
the leader, it leaves the rounds to the leader for a while.

No confirmation has to wait for a sync. A leader of a later term received votes from a majority, each of which was on
disk before it was sent, and every confirming majority includes one of those voters. It does not matter if a crashed
member forgets a term in which it did not vote. A leader answers only after an entry of its own term is committed,
because until then it does not know how much its predecessors committed.

If messages are lost, the leader repeats its request, and the member's driver abandons its request and sends a new one.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from hashlib import blake2b
from operator import attrgetter

from raftmft.raft import patches
from raftmft.raft.base import LEADER
from raftmft.raft.confirmations import Confirmations
from raftmft.raft.engine import Engine
from raftmft.raft.messages import CommitIndexRequest, Confirm, Confirmed, ReadIndexReply, ReadIndexRequest
from raftmft.raft.read_window import ReadWindow

ReadMessage = ReadIndexRequest | CommitIndexRequest | ReadIndexReply | Confirm | Confirmed
DELEGATE_S = 1.0
"""After a late round of its own, a follower leaves the rounds to the leader for this time."""
_INDEX = attrgetter("index")


@lru_cache(maxsize=4)
def digest_of(voters: tuple[str, ...]) -> int:
    """Returns a 48-bit hash of the voters' ids."""
    return int.from_bytes(blake2b("\0".join(voters).encode(), digest_size=6).digest())


@dataclass(slots=True)
class _Question:
    """A request of this member for a read index."""

    number: int
    notify: Callable[[int], None]
    asked_at: float
    index: int = 0
    """The leader's answer, or 0 until it arrives."""
    round: Confirm | None = None
    """This member's own round, until a majority of `voters` has confirmed it."""
    voters: tuple[str, ...] = ()
    late_at: float = math.inf


@dataclass(slots=True)
class _Round:
    """A round of the leader, with the latest question of each member that arrived before it began."""

    confirm: Confirm
    questions: dict[str, int]
    commit: int
    began_at: float
    late_at: float


class ReadIndex:
    """Handles this member's read requests (*questions*) and, on the leader, those of all members.

    `first` starts the numbering of questions. It should be unlikely to repeat a number from an earlier run.
    """

    def __init__(self, engine: Engine, first: int) -> None:
        self._engine = engine
        self._confirmations = Confirmations(engine, first)
        self._window = ReadWindow()
        self.may_ask = True
        """Whether the window has space for another question."""
        # This member's own questions, oldest first.
        self._open: list[_Question] = []
        self._last_asked = self._last_sent = first
        self._delegates_until = 0.0
        # The leader's state.
        self._waiting: dict[str, int] = {}  # each member's latest question that no round covers yet
        self._rounds: list[_Round] = []

    # --- asking ------------------------------------------------------------------------------------------------------
    def ask(self, notify: Callable[[int], None]) -> None:
        """Queues a question for the next tick.

        `notify(index)` is called once everything that was acknowledged anywhere before this call is applied locally.
        `notify(0)` is called if the question fails or expires.
        """
        self._last_asked += 1
        self._open.append(_Question(self._last_asked, notify, patches.monotonic()))
        self.may_ask = len(self._open) < self._window.rounds

    def expire(self, asked_by: float) -> None:
        """Fails the questions that were asked at or before this time."""
        while self._open and self._open[0].asked_at <= asked_by:
            self._end(self._open[0].number, index=0)

    def lost(self) -> None:
        """Fails the questions that await replies, because the leader changed or the peer link to it was lost."""
        if any(one.number <= self._last_sent and (one.round is not None or not one.index) for one in self._open):
            self._end(self._last_sent, index=0)

    def applied(self) -> None:
        """Completes the questions whose index has been applied. Call it after applying entries."""
        for question in self._open[::-1]:
            if question.index and question.round is None and self._engine.applied() >= question.index:
                self._end(question.number, question.index)
                return

    @property
    def is_behind(self) -> bool:
        """Whether a question has been answered with an index that is not applied yet."""
        if not self._open:
            return False
        return any(map(_INDEX, self._open))  # a generator would cost a call for each question

    def _end(self, number: int, index: int) -> None:
        """Ends a question and all earlier ones, for which its index is just as valid. Index 0 fails them."""
        while self._open and self._open[0].number <= number:
            question = self._open.pop(0)
            self.may_ask = not self._open or len(self._open) < self._window.rounds
            question.notify(index)

    # --- the rounds --------------------------------------------------------------------------------------------------
    def tick(self) -> None:
        """Sends this member's latest question. On the leader, starts or repeats a round of confirmations."""
        if not (self._open or self._waiting or self._rounds):
            return
        engine = self._engine
        leads = engine.state() == LEADER
        if not leads and (self._waiting or self._rounds):
            self._refuse_all()
        elif self._rounds and self._rounds[0].confirm.term != engine.term():  # it leads again, in a later term
            self._requeue_rounds()
        for question in self._open:
            if question.round is not None and patches.monotonic() >= question.late_at:
                self._delegate()
                break
        if self._open and self._open[0].index:
            self.applied()
        if self._open and self._last_sent < self._last_asked:
            if leads:
                self._last_sent = self._last_asked
                self._waiting[engine.member] = self._last_asked
            elif (leader := engine.leader()) is not None and engine.connected_to(leader):
                self._send_question(leader, self._open[-1])
        if leads:
            self._lead()

    def _send_question(self, leader: str, question: _Question) -> None:
        engine = self._engine
        self._last_sent = question.number
        voters = engine.configuration.voters
        if (
            engine.followers_needed > 1
            and engine.member in voters
            and (now := patches.monotonic()) >= self._delegates_until
        ):
            request = CommitIndexRequest(engine.term(), question.number, digest_of(voters))
            engine.outbox.early(leader, request, lost=self.lost)
            question.voters = voters
            question.late_at = now + self._window.late_s
            question.round = self._confirmations.begin((engine.member, leader), now)  # the leader's reply confirms
        else:
            engine.outbox.early(leader, ReadIndexRequest(engine.term(), question.number), lost=self.lost)

    def _delegate(self) -> None:
        """Leaves the rounds to the leader, beginning with a new question that covers all open ones."""
        self._confirmations.abandon()
        self._delegates_until = patches.monotonic() + DELEGATE_S
        for question in self._open:
            question.late_at = math.inf
        self.ask(_ignore_answer)

    def _lead(self) -> None:
        engine = self._engine
        rounds = self._rounds
        now = patches.monotonic()
        if rounds and now >= rounds[0].late_at:
            rounds[0].late_at = now + engine.timing.heartbeat_s
            self._confirmations.repeat(now)
            # If a voter was removed meanwhile, no further reply may be needed, and none may come.
            self._complete_rounds()
        if self._waiting and len(rounds) < self._window.rounds and self._knows_commit():
            confirm = self._confirmations.begin((engine.member,), now)
            late_at = now + self._window.late_s
            rounds.append(_Round(confirm, self._waiting, commit=engine.commit_index(), began_at=now, late_at=late_at))
            self._waiting = {}
            self._complete_rounds()

    def _take_question(self, member: str, message: ReadIndexRequest | CommitIndexRequest) -> None:
        voters = self._engine.configuration.voters
        if type(message) is CommitIndexRequest:
            is_confirmed = message.voters_digest == digest_of(voters)
        elif member in voters:
            is_confirmed = self._engine.followers_needed <= 1  # a voter's request is itself one confirmation
        else:
            is_confirmed = self._engine.followers_needed == 0
        if is_confirmed and self._knows_commit():
            self._answer(member, message.question, self._engine.commit_index())
        else:
            # It waits for the next round: one in progress may have been confirmed before this read arrived.
            self._waiting[member] = message.question

    def _knows_commit(self) -> bool:
        """Whether an entry of this leader's term is committed, so that its commit index covers all earlier terms."""
        engine = self._engine
        return engine.journal.term_at(engine.commit_index()) == engine.term()

    def _complete_rounds(self) -> None:
        """Completes the rounds that a majority of the current voters has confirmed."""
        voters = self._engine.configuration.voters
        while self._rounds and self._confirmations.missing(self._rounds[0].confirm, voters) <= 0:
            round_ = self._rounds.pop(0)
            self._window.record(round_.began_at, patches.monotonic())
            for member, question in round_.questions.items():
                self._answer(member, question, round_.commit)

    def _answer(self, member: str, question: int, index: int) -> None:
        if member == self._engine.member:
            self._take_answer(question, index)
            return
        if index:
            self._engine.expedite(member, index)
        self._engine.outbox.early(member, ReadIndexReply(self._engine.term(), question, index))

    def _take_answer(self, number: int, index: int) -> _Question | None:
        """Handles the answer to one of this member's questions. Returns that question if it has got an index."""
        if not index:
            self._end(number, index=0)
            return None
        for question in self._open:
            if question.number == number:
                question.index = index
                self.applied()
                return question
        return None

    def _requeue_rounds(self) -> None:
        """Abandons the leader's rounds. Their questions wait again, unless their member has asked a later one."""
        while self._rounds:
            self._waiting = self._rounds.pop().questions | self._waiting

    def _refuse_all(self) -> None:
        self._requeue_rounds()
        refused = self._waiting
        self._waiting = {}
        for member, question in refused.items():
            self._answer(member, question, index=0)

    # --- messages ----------------------------------------------------------------------------------------------------
    def receive(self, member: str, message: ReadMessage) -> bool:
        """Handles a message whose term the engine has already seen. Returns False if it is invalid and was dropped."""
        engine = self._engine
        term = engine.term()
        leads = engine.state() == LEADER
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
                self._answer(member, message.question, index=0)
        elif type(message) is Confirmed:
            if message.term == term and self._confirmations.receive(member, message):
                self._on_confirmed(leads)
        else:
            assert type(message) is ReadIndexReply
            if message.question <= self._last_sent and (asked := self._take_answer(message.question, message.index)):
                self._window.record(asked.asked_at, patches.monotonic())
        return True

    def _on_confirmed(self, leads: bool) -> None:
        if leads:
            self._complete_rounds()
            return
        for question in self._open:
            if question.round is not None and self._confirmations.missing(question.round, question.voters) <= 0:
                question.round = None
        self.applied()


def _ignore_answer(index: int) -> None:
    """The callback of a question for which no read waits."""
