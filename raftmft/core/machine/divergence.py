"""Detects members whose state has diverged. A member that differs from a majority of the voters must replace it.

States are compared at *points*, which are the multiples of POINT_EVERY log entries. A point is reached just before the
first command at or beyond that index is applied. At each point, all members must have the same *chain*: a rolling
digest of each command's encoded outcome, the time, the counters and the head of the audit log, which is stored with the
clock. It costs about a microsecond per command regardless of the state's size, but reveals a difference only once that
difference affects an outcome or an audit record. Other differences are found by a digest of rows, which is computed in
a thread, on a reader that is pinned at the point. It covers a slice of each table (row_slices.py). Of a rejection, both
cover only the code. Below feature level 16 they also cover its text, so states are not compared there.

Members send each other their digests as *claims*. A member stops if its digest differs from the one that more than half
of the voters share. If no digest has a majority (two against two, or one against one while the third member is down),
the correct state cannot be determined. All members then report the difference and keep running: stopping all of them
would cause an outage, and stopping an arbitrary half might stop the correct one.
"""

from __future__ import annotations

from collections.abc import Collection

from raftmft.immutable import immutable

POINT_EVERY = 10_000
KEPT_POINTS = 8
"""The number of claims kept per member. A claim that arrives more points late than this is not compared."""
MAX_MEMBERS = 256
_DIGESTS = ("outcomes", "rows")


@immutable
class DigestClaim:
    """A member's digests at `point`. `rows` is empty if the member did not compute a digest of rows there."""

    point: int
    chain: bytes
    rows: bytes = b""


@immutable
class DigestMismatch:
    """A mismatch at `point`. The members in `agreeing` have this member's digest, and those in `differing` do not.

    `is_odd` is True if a majority of the voters share a digest that differs from this member's.
    """

    point: int
    what: str
    differing: tuple[str, ...]
    agreeing: tuple[str, ...]
    is_odd: bool


class DigestComparison:
    """Stores and compares the latest claims of all members, including this one."""

    def __init__(self, me: str, kept_points: int = KEPT_POINTS) -> None:
        self._me = me
        self._kept_points = kept_points
        self._claims: dict[str, dict[int, DigestClaim]] = {me: {}}
        self._reported: set[tuple[int, str, tuple[str, ...]]] = set()

    def add(self, member: str, claim: DigestClaim) -> bool:
        """Stores a claim, replacing any earlier one for its point. Keeps the newest `kept_points` of each member.

        Returns whether anything has changed.
        """
        if member not in self._claims and len(self._claims) >= MAX_MEMBERS:
            return False
        claims = self._claims.setdefault(member, {})
        is_new = claims.get(claim.point) != claim
        claims[claim.point] = claim
        while len(claims) > self._kept_points:
            del claims[min(claims)]
        return is_new and claim.point in claims

    def own(self) -> list[DigestClaim]:
        """Returns this member's claims, oldest first."""
        return [claim for _, claim in sorted(self._claims[self._me].items())]

    def judge(self, voters: Collection[str]) -> list[DigestMismatch]:
        """Returns the differences from this member's claims. Each is returned only once, unless it has `is_odd` set."""
        for member in self._claims.keys() - set(voters) - {self._me}:
            del self._claims[member]
        found: list[DigestMismatch] = []
        for claim in self.own():
            for what in _DIGESTS:
                if (difference := self._compare(claim, what, voters)) is not None:
                    key = (claim.point, what, difference.differing)
                    if difference.is_odd or key not in self._reported:
                        self._reported.add(key)
                        found.append(difference)
        points = self._claims[self._me]
        self._reported = {key for key in self._reported if key[0] in points}
        return found

    def differing(self) -> set[str]:
        """Returns the members with a kept claim that contradicts one of this member's."""
        return {
            member
            for claim in self.own()
            for what in _DIGESTS
            if (difference := self._compare(claim, what, ())) is not None
            for member in difference.differing
        }

    def is_awaited(self, point: int) -> bool:
        """Returns whether another member has a claim at `point`, and this one has none."""
        return point not in self._claims[self._me] and any(point in claims for claims in self._claims.values())

    def _compare(self, mine: DigestClaim, what: str, voters: Collection[str]) -> DigestMismatch | None:
        groups: dict[bytes, list[str]] = {}
        for member in sorted(self._claims):
            claim = self._claims[member].get(mine.point)
            if claim is not None and (value := _value(claim, what)):
                groups.setdefault(value, []).append(member)
        own_value = _value(mine, what)
        if not own_value or len(groups) < 2:
            return None
        agreeing = groups.pop(own_value)
        most_voters = max(len(set(group).intersection(voters)) for group in groups.values())
        differing = tuple(sorted(member for group in groups.values() for member in group))
        return DigestMismatch(mine.point, what, differing, tuple(agreeing), is_odd=2 * most_voters > len(voters))


def _value(claim: DigestClaim, what: str) -> bytes:
    return claim.chain if what == "outcomes" else claim.rows


def is_catching_up(point: int, committed: int) -> bool:
    """Returns True if a later point is already committed. A digest of rows would then only slow the member down."""
    return committed // POINT_EVERY > point // POINT_EVERY
