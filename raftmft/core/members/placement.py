"""Who should hold a chunk: weighted rendezvous hashing. Every member computes the same answer from the same members.

Each member draws, per chunk, a number u in (0, 1) from a keyed hash and scores ln(u) / weight; the highest score owns
the chunk, and the order of scores is the order of stand-ins. A member's score depends on nothing but itself and the
chunk, so a member that comes takes only what it now owns, and one that goes leaves behind only what it owned. The
chance to be first is weight / sum of weights. (Thaler and Ravishankar 1998; weights: Schindelhauer and Schomaker 2005.)

**Zones.** What fails together (a rack, a site) should not hold all copies of a chunk. So no zone has a second copy
before each has its first: the best member of each zone comes first, then the second best of each, and so on; among
these the scores decide. Who has no zone is a zone of its own. Where nobody shares a zone the order is that of scores.

Still a member that comes takes at most one copy of a chunk from one other, and leaves the rest where it was. For it
puts each member of its zone that is behind it into a place that a worse one had: the zone has at most one owner more.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from functools import lru_cache
from math import inf, log
from typing import NamedTuple


class StorageMember(NamedTuple):
    """A member that stores. A weight of 0 or less: only when nobody else is left. `zone` "": none."""

    id: str
    weight: int
    zone: str = ""


Members = Sequence[StorageMember]
"""The members that store, in any order."""

HEIR = "~"
"""Stands in the id of a member that came back damaged: behind it the new part, before it the first id."""
_SCALE = 2.0**-53
_CACHED_MEMBERS = 1024


def owners(chunk_id: bytes, members: Members, replicas: int) -> tuple[str, ...]:
    """The min(replicas, members) member ids that should hold the chunk, best first."""
    return ranking(chunk_id, members)[:max(0, replicas)]


def ranking(chunk_id: bytes, members: Members) -> tuple[str, ...]:
    """All member ids in the chunk's rendezvous order: the owners of any number of replicas, then their stand-ins."""
    scored, has_zones = [], False
    for member, weight, zone in members:
        draw = _hasher(member).copy()
        draw.update(chunk_id)
        number = int.from_bytes(draw.digest(), "big")
        # 53 of the 64 bits fill a float's mantissa exactly; the half keeps u off 0. The id breaks a tie of equal draws.
        score = log(((number >> 11) + 0.5) * _SCALE) / weight if weight > 0 else -inf
        scored.append((score, number, member, zone))
        if zone:
            has_zones = True
    scored.sort(reverse=True)
    if has_zones:
        return _over_zones([(member, zone, score == -inf) for score, _, member, zone in scored])
    return tuple([member for _, _, member, _ in scored])


def _over_zones(ranked: list[tuple[str, str, bool]]) -> tuple[str, ...]:
    """The order that has the zones take turns, of (member, zone, whether it is for want of others), best first."""
    taken: dict[str, int] = {}
    turns = []
    for at, (member, zone, is_last_resort) in enumerate(ranked):
        turn = taken.get(zone, 0)
        if zone:
            taken[zone] = turn + 1
        turns.append((is_last_resort, turn, at, member))
    turns.sort()
    return tuple([member for _, _, _, member in turns])


def write_quorum(replicas: int) -> int:
    """How many of the effective replicas must have fsynced a chunk before it counts: more than half."""
    return replicas // 2 + 1


def least_holders(storing: int, voters: int) -> int:
    """How many of `storing` members are still there whichever minority of `voters` is gone, and at least one. Where all
    voters store that is a write quorum or more; where there are witnesses it may be less.
    """
    return max(1, storing - (voters - 1) // 2)


@lru_cache(maxsize=_CACHED_MEMBERS)
def _hasher(member: str) -> hashlib.blake2b:
    """The member's keyed hash, to be copied: its key schedule is the costly part. One that came back damaged owns what
    it owned before, and has that still.
    """
    name = member.partition(HEIR)[0].encode("utf-8", "surrogateescape")
    key = hashlib.blake2b(name, digest_size=32, person=b"raftmft place v1").digest()
    return hashlib.blake2b(digest_size=8, key=key)
