"""The disk space for messages that are not verified yet."""

import pytest
import trio

from raftmft.features.as2.spool_space import SpoolSpace
from raftmft.node.runtime.errors import Rejected
from raftmft.wire.worker.as2 import ReserveSpool

GIB = 1 << 30


def with_room(gib):
    async def make_room(_):
        return gib * GIB

    return make_room


def reserve(space, number, gib, *, partner="acme", is_known=True, worker="w1"):
    trio.run(space.reserve, worker, ReserveSpool(number, gib * GIB, partner, GIB, is_known))


def test_spool_limits_span_workers_and_are_separate_for_unknown_addresses():
    space = SpoolSpace(with_room(100), lambda: ["w1", "w2"])
    reserve(space, 1, 4, is_known=False)
    reserve(space, 2, 4)
    reserve(space, 3, 4, partner="other")
    for is_known in (True, False):
        with pytest.raises(Rejected, match="too many large messages"):
            reserve(space, 1, 1, is_known=is_known, worker="w2")


def test_unknown_addresses_cannot_use_the_spool_space_reserved_for_known_ones():
    space = SpoolSpace(with_room(4), lambda: ["w1"])
    reserve(space, 1, 2, is_known=False)
    with pytest.raises(Rejected, match="disk space"):
        reserve(space, 2, 1, partner="other", is_known=False)
    reserve(space, 3, 2)
    with pytest.raises(Rejected, match="disk space"):
        reserve(space, 4, 1)


def test_a_reservation_ends_with_its_message_or_its_worker():
    workers = ["w1", "w2"]
    space = SpoolSpace(with_room(100), lambda: workers)
    reserve(space, 1, 1)
    reserve(space, 1, 2, worker="w2")
    reserve(space, 1, 0)
    assert space.used_bytes() == 2 * GIB
    workers.remove("w2")
    assert space.used_bytes() == 0
