"""Turns rotate between addresses, and a full queue refuses the address that has the most waiting."""

import random

from raftmft.wire.fair_queue import FairQueue, Waiter, key_of


def join(queue: FairQueue, key: str, woken: list[Waiter]) -> Waiter:
    waiter = Waiter(key.encode(), lambda: woken.append(waiter))
    queue.join(waiter)
    return waiter


def test_turns_rotate_between_addresses():
    queue = FairQueue(1)
    woken = []
    for key in "aaaaabbc":
        join(queue, key, woken)
    for waiter in woken:
        queue.leave(waiter)
    assert b"".join(waiter.key for waiter in woken) == b"aabcabaa"


def test_a_full_queue_rejects_the_newest_waiter_of_the_busiest_address():
    queue = FairQueue(0, max_waiting=3)
    woken = []
    waiters = [join(queue, key, woken) for key in "aaabcd"]
    assert woken == [waiters[2], waiters[1], waiters[5]] and not any(waiter.has_place for waiter in woken)


def test_an_ipv6_network_is_one_address():
    assert key_of("[2001:db8::1]:1") == key_of("[2001:db8::2]:2") != key_of("[2001:db8:0:1::1]:1")
    assert key_of("[::ffff:192.0.2.1]:1") == key_of("192.0.2.1") != key_of("192.0.2.2:1")


def test_limits_apply_and_no_slot_leaks_when_clients_leave_at_random():
    queue = FairQueue(4, 2, 6)
    woken = []
    present = []
    draw = random.Random(1)
    for _ in range(1000):
        if len(present) > draw.randrange(24):
            queue.leave(present.pop(draw.randrange(len(present))))
        else:
            present.append(join(queue, draw.choice("aaabc"), woken))
        placed = [waiter.key for waiter in present if waiter.has_place]
        waiting = [waiter.key for waiter in set(present) - set(woken)]
        assert queue.taken == len(placed) <= 4 and queue.waiting == len(waiting) <= 6
        assert all(placed.count(key) <= 2 for key in placed) and len(set(woken)) == len(woken)
        assert len(placed) == 4 or all(placed.count(key) == 2 for key in waiting)
