"""Chooses which members vote when their number is limited (`raft.max_voters`). Pure: the caller supplies the time.

The leader takes one step at a time. It promotes a member while there are too few voters, and demotes one while there
are too many. The limit is odd, so neither kind of exchange lowers the number of tolerated failures:

- A failed voter is demoted first, provided that a successor is ready. The majority stays the same throughout, so the
  quorum never depends on the successor.
- A working voter is demoted after its successor was promoted, which raises the majority by one and adds one vote. This
  happens only while all voters are caught up, and only if it strictly lowers their `_Cost`. The steps therefore come to
  an end, and a member that returns does not take its vote back without a reason.

Nothing is stored. A new leader continues from the configuration, and only has to observe the members again.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple

from raftmft.immutable import immutable
from raftmft.raft.replica import RaftStatus

FRESH_S = 1.0
CAUGHT_UP_ENTRIES = 256
"""A member is *caught up* if it answered within FRESH_S, and either lacks at most this many entries or has all that
were committed FRESH_S ago. The second case applies under load, when a single batch is larger."""
REPLACE_AFTER_S = 10.0
"""A member has *failed* if it has not been caught up for this long. An ordinary restart takes less."""
STABLE_S = 3.0
"""A member replaces a working voter only after it has been caught up for this long."""
PROBATION_S = 60.0
"""Applies instead of STABLE_S to a member that had failed."""
NOMINATION_S = 3.0
"""How long a request to transfer the leadership entitles a member to a vote."""


class VoterCandidate(NamedTuple):
    """A listed member. `is_retiring` means that it is draining or leaving."""

    id: str
    zone: str = ""
    is_retiring: bool = False
    is_witness: bool = False
    has_booted: bool = True
    is_avoided: bool = False
    """Whether it is behind, slow or stalled (coordination/health.py). It then never counts as caught up."""
    is_outlying: bool = False
    """Whether it is far from most members, or behind a slow line (coordination/distance.py)."""


@immutable
class VoterPlan:
    """The next step: at most one member in `promote` and `demote` together. `in_place` has the members that need no
    further step to join: the voters and, if there are enough of them, the others that are caught up.
    """

    promote: tuple[str, ...]
    demote: tuple[str, ...]
    in_place: frozenset[str]


class _Cost(NamedTuple):
    """The drawbacks of a set of voters, most important first. Only sets of the same size are compared."""

    beyond_minority: int
    """By how many voters the fullest zone exceeds what the cluster can lose."""
    retiring: int
    concentration: int
    """The sum of the squares of the zones' votes, which is lowest if they are spread evenly."""
    outlying: int
    non_witnesses: int
    """Voting is a witness's only purpose."""
    in_small_zones: int
    """Of two zones, the larger one gets the majority, as it does without a limit."""


class VoterPolicy:
    """Observes the members on the leader, and plans promotions and demotions. Call `plan` several times per FRESH_S."""

    def __init__(
        self, *, replace_after_s: float = REPLACE_AFTER_S, stable_s: float = STABLE_S, probation_s: float = PROBATION_S
    ) -> None:
        self._replace_after_s = replace_after_s
        self._stable_s = stable_s
        self._probation_s = probation_s
        self._term = 0
        self._leads_since_s = 0.0
        self._commits: deque[tuple[float, int]] = deque()  # (time, commit index) during the last FRESH_S
        self._caught_up_since_s: dict[str, float] = {}
        self._behind_since_s: dict[str, float] = {}
        self._on_probation: set[str] = set()
        self._nominee = ""
        self._nominated_until_s = -math.inf

    def nominate(self, member: str, now_s: float) -> None:
        """Gives `member` a vote as soon as it is caught up, so that it can become the leader."""
        self._nominee = member
        self._nominated_until_s = now_s + NOMINATION_S

    def plan(self, status: RaftStatus, members: Sequence[VoterCandidate], limit: int, now_s: float) -> VoterPlan:
        """Returns the next step for the leader whose status this is. A `limit` of 0 lets all members vote."""
        self._observe(status, members, now_s)
        everyone = tuple(members)
        voters = frozenset(member.id for member in members).intersection(status.configuration.voters)
        ready = frozenset(self._caught_up_since_s).intersection(status.configuration.learners)
        failed = frozenset(m for m, since_s in self._behind_since_s.items() if now_s - since_s >= self._replace_after_s)
        stable = frozenset(
            m
            for m, since_s in self._caught_up_since_s.items()
            if now_s - since_s >= (self._probation_s if m in self._on_probation else self._stable_s)
        )
        self._on_probation = (self._on_probation | failed) - stable
        nominee = self._nominee if now_s < self._nominated_until_s else ""
        replaceable = voters - {status.member, nominee}
        behind = voters.intersection(self._behind_since_s)

        if not limit or len(voters) < limit:
            choices = (ready & stable) or ready
            return VoterPlan(promote=_best_change(everyone, voters, choices), demote=(), in_place=voters)
        promote: tuple[str, ...] = ()
        demote: tuple[str, ...] = ()
        if nominee in ready:
            promote = (nominee,)
        elif len(voters) > limit:
            if now_s - self._leads_since_s >= FRESH_S:  # until then, a working voter may not have answered yet
                # Failed voters are demoted first, then those that are behind, and only then working ones.
                demote = _best_change(everyone, voters, (voters & failed) or behind or replaceable)
        elif not behind:
            promote = _best_successor(everyone, voters, ready & stable, replaceable)
        elif ready:
            demote = _best_change(everyone, voters, voters & failed)
        return VoterPlan(promote, demote, in_place=voters | ready)

    def _observe(self, status: RaftStatus, members: Sequence[VoterCandidate], now_s: float) -> None:
        """Records since when each other member has been caught up, or behind."""
        commits = self._commits
        if status.term != self._term:
            self._term = status.term
            self._leads_since_s = now_s
            self._caught_up_since_s = {}
            self._behind_since_s = {}
            commits.clear()
        if status.is_settled:  # a new leader's commit index may be far too low
            commits.append((now_s, status.commit_index))
        while commits and now_s - commits[0][0] > FRESH_S:
            commits.popleft()
        required = status.last_index - CAUGHT_UP_ENTRIES
        if commits:
            _, earlier_commit = commits[0]
            required = min(required, earlier_commit)
        required = max(1, required)
        others = {member.id for member in members} - {status.member}
        members = [member for member in members if not member.is_avoided]
        answering = {m.id for m in members if m.has_booted and status.contacts.get(m.id, math.inf) < FRESH_S}
        caught_up = {member for member in answering if status.matched.get(member, 0) >= required}
        self._caught_up_since_s = {member: self._caught_up_since_s.get(member, now_s) for member in caught_up}
        self._behind_since_s = {member: self._behind_since_s.get(member, now_s) for member in others - caught_up}
        self._on_probation &= others


def _best_change(
    members: tuple[VoterCandidate, ...], voters: frozenset[str], choices: frozenset[str]
) -> tuple[str, ...]:
    """Returns the one of `choices` whose promotion or demotion leaves the best voters, or () if there are none."""
    if not choices:
        return ()
    is_demotion = choices <= voters
    # Among equals, the members with the lowest ids vote. `^` removes a voter, and adds any other member.
    ordered = sorted(choices, reverse=is_demotion)
    return (min(ordered, key=lambda member: _cost(members, voters ^ {member})),)


@lru_cache(maxsize=1)  # the arguments rarely change
def _best_successor(
    members: tuple[VoterCandidate, ...], voters: frozenset[str], successors: frozenset[str], replaceable: frozenset[str]
) -> tuple[str, ...]:
    """Returns the successor whose exchange for a replaceable voter gains the most, or () if none gains anything."""
    exchanges = [(_cost(members, voters ^ {new, old}), new) for new in successors for old in replaceable]
    if not exchanges:
        return ()
    cost, successor = min(exchanges)
    return (successor,) if cost < _cost(members, voters) else ()


def _cost(members: tuple[VoterCandidate, ...], voters: frozenset[str]) -> _Cost:
    voting = [member for member in members if member.id in voters]
    sizes = Counter(map(_zone, members))
    votes = Counter(map(_zone, voting))
    return _Cost(
        beyond_minority=max(0, max(votes.values()) - (len(voting) - 1) // 2),
        retiring=sum(member.is_retiring for member in voting),
        concentration=sum(count * count for count in votes.values()),
        outlying=sum(member.is_outlying and not member.is_witness for member in voting),
        non_witnesses=sum(not member.is_witness for member in voting),
        in_small_zones=-sum(sizes[zone] * count for zone, count in votes.items()),
    )


def _zone(member: VoterCandidate) -> str:
    """A member without a zone is a zone of its own, as in the placement of chunks."""
    return member.zone or f"\0{member.id}"
