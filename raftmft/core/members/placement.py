"""Chooses the owners of a chunk by weighted rendezvous hashing. Every member computes the same result.

For each chunk, a keyed hash gives each member a number u in (0, 1), and the member's score is ln(u) / weight. The
members with the highest scores own the chunk, and the rest are its stand-ins, in order of score. A score depends only
on the member and the chunk. Adding a member therefore moves only the copies that it then owns, and removing one moves
only the copies that it owned. The probability of ranking first is weight / sum of weights. (Thaler and Ravishankar
1998; for weights, Schindelhauer and Schomaker 2005.)

**Zones.** Members that can fail together, such as those in one rack or site, should not store all copies of a chunk. No
zone gets a second copy until every zone has one. The ranking starts with the best member of each zone, continues with
the second best of each, and so on; within each round, the scores decide. A member without a zone counts as its own
zone. If no members share a zone, the ranking is simply by score.

Even with zones, a new member takes over at most one copy of a chunk, and the other copies stay in place. Each
lower-ranked member of its zone moves back by one round, to a position that a worse member had, so the zone gains at
most one owner.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from functools import lru_cache
from math import inf, log
from typing import NamedTuple


class StorageMember(NamedTuple):
    """A member that stores chunks. With a weight of 0 or less, it is a last resort. `zone` is "" for no zone."""

    id: str
    weight: int
    zone: str = ""


Members = Sequence[StorageMember]
"""The storing members, in any order."""

HEIR = "~"
"""In the id of a member that rejoined after damage, this separates its original id from the new suffix."""
_SCALE = 2.0**-53
_CACHED_MEMBERS = 1024


def owners(chunk_id: bytes, members: Members, replicas: int) -> tuple[str, ...]:
    """Returns the ids of the members that should store the chunk, best first, up to `replicas` of them."""
    return ranking(chunk_id, members)[: max(0, replicas)]


def ownership(member: str, members: Members, replicas: int) -> Callable[[bytes], bool]:
    """Returns a fast test for whether `member` is among the `owners` of a chunk."""
    is_storing = replicas > 0 and any(one.id == member for one in members)
    if not is_storing or len(members) <= replicas:
        return lambda chunk_id: is_storing
    zones = [one.zone for one in members if one.zone]
    if len({one.weight for one in members}) > 1 or len(set(zones)) < len(zones):
        return lambda chunk_id: member in owners(chunk_id, members, replicas)
    own = _hasher(member)
    others = [(_hasher(one.id), one.id > member) for one in members if one.id != member]

    def owns(chunk_id: bytes) -> bool:
        # With equal weights, the scores are in the order of the hashes.
        draw = own.copy()
        draw.update(chunk_id)
        mine = draw.digest()
        places = replicas
        for hasher, wins_ties in others:
            draw = hasher.copy()
            draw.update(chunk_id)
            if (draw.digest() >= mine) if wins_ties else (draw.digest() > mine):
                places -= 1
                if not places:
                    return False
        return True

    return owns


def ranking(chunk_id: bytes, members: Members) -> tuple[str, ...]:
    """Returns all member ids in the chunk's rendezvous order: first its owners, then their stand-ins."""
    scored = []
    has_zones = False
    for member, weight, zone in members:
        draw = _hasher(member).copy()
        draw.update(chunk_id)
        number = int.from_bytes(draw.digest(), "big")
        # 53 of the 64 bits fill a float's mantissa, and adding 0.5 keeps u above 0. The member id breaks ties.
        score = log(((number >> 11) + 0.5) * _SCALE) / weight if weight > 0 else -inf
        scored.append((score, number, member, zone))
        if zone:
            has_zones = True
    scored.sort(reverse=True)
    if has_zones:
        return _over_zones([(member, zone, score == -inf) for score, _, member, zone in scored])
    return tuple([member for _, _, member, _ in scored])


def _over_zones(ranked: list[tuple[str, str, bool]]) -> tuple[str, ...]:
    """Reorders `ranked`, a list of (member, zone, is_last_resort) by descending score, so that zones alternate."""
    taken: dict[str, int] = {}
    turns = []
    for at, (member, zone, is_last_resort) in enumerate(ranked):
        turn = taken.get(zone, 0)
        if zone:
            taken[zone] = turn + 1
        turns.append((is_last_resort, turn, at, member))
    turns.sort()
    return tuple([member for _, _, _, member in turns])


@lru_cache(maxsize=_CACHED_MEMBERS)
def _hasher(member: str) -> hashlib.blake2b:
    """Returns the member's keyed hash object, which callers copy because the key setup is expensive.

    A member that rejoined after damage is keyed by its original id, so it owns the chunks that are still on its disk.
    """
    name = member.partition(HEIR)[0].encode("utf-8", "surrogateescape")
    key = hashlib.blake2b(name, digest_size=32, person=b"raftmft place v1").digest()
    return hashlib.blake2b(digest_size=8, key=key)
