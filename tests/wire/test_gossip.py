"""A datagram is accepted only once, and only if a member wrote it for this member since both last started."""

from __future__ import annotations

import math
import random

import msgpack
import pytest
from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st

from raftmft.coordination.swim import (
    MAX_INCARNATION,
    ActivityReport,
    DiskStatus,
    Liveness,
    LoadReport,
    Reach,
    Rumour,
    SwimMessage,
    SwimMessageKind,
    SyncTimes,
    WorkReport,
    member_tag,
)
from raftmft.wire import gossip
from raftmft.wire.gossip import MAX_DATAGRAM, GossipCodec

pytestmark = [pytest.mark.slow, pytest.mark.contract(9)]

KEY = b"the cluster's secret"
MEMBERS = {"a", "b", "c"}
LOAD = LoadReport(
    3,
    1 << 40,
    0.25,
    1 << 44,
    "active",
    99,
    7,
    "0.1.0",
    True,
    missing_bytes=1 << 50,
    copied_bytes_per_s=9,
    ftps_audience=7,
    is_wrapped=True,
    work=WorkReport(SyncTimes(1, 2, 3), SyncTimes(4, 5, 6), True, 7, 8),
)
PING = SwimMessage(
    SwimMessageKind.PING, 7, "b", (Rumour("a", Liveness.ALIVE, 5, 2, LOAD), Rumour("c", Liveness.DEAD, 9))
)


def encoded_load() -> list[object]:
    return msgpack.unpackb(msgpack.packb(gossip._load_out(LOAD)))


class Net:
    """Two or more members; every datagram is kept, as by somebody who listens."""

    def __init__(self, *names, seed=1):
        self.chance = random.Random(seed)
        self.at: dict[str, GossipCodec] = {}
        self.now = 0.0
        self.captured: list[tuple[str, bytes]] = []
        for name in names or ("a", "b"):
            self.boot(name)

    def boot(self, name):
        self.at[name] = GossipCodec(name, KEY, random_bytes=self.chance.randbytes)

    def send(self, sender, to, message=PING):
        """Delivers a message and all the answers it causes; returns the messages that were believed, by receiver."""
        return self.deliver(to, self.at[sender].encode(to, message))

    def deliver(self, to, datagram):
        believed = []
        queue = [(to, datagram)]
        while queue:
            assert len(queue) + len(believed) < 20, "they never stop answering one another"
            to, datagram = queue.pop(0)
            self.captured.append((to, datagram))
            received = self.at[to].decode(datagram, MEMBERS, self.now)
            if received.message is not None:
                believed.append((to, received.sender, received.message))
            queue += received.replies
        return believed

    def acquaint(self, a="a", b="b"):
        self.send(a, b)
        assert self.send(a, b) == [(b, a, PING)] and self.send(b, a) == [(a, b, PING)]


def test_the_first_message_to_a_new_peer_is_lost_and_all_later_ones_are_accepted():
    net = Net()
    assert net.send("a", "b") == []
    assert len(net.captured) == 4, "PING, HELLO, HELLO, WELCOME"
    assert net.send("a", "b") == [("b", "a", PING)]
    assert net.send("b", "a") == [("a", "b", PING)]
    assert len(net.captured) == 6


def test_both_members_may_send_their_first_message_at_once():
    net = Net()
    first = net.at["a"].encode("b", PING)
    second = net.at["b"].encode("a", PING)
    net.deliver("b", first)
    net.deliver("a", second)
    assert net.send("a", "b") and net.send("b", "a")


@pytest.mark.parametrize("lost", range(4))
def test_the_next_ping_recovers_from_any_lost_handshake_datagram(lost):
    net = Net()
    queue = [("b", net.at["a"].encode("b", PING))]
    n = 0
    while queue:
        to, datagram = queue.pop(0)
        if n != lost:
            queue += net.at[to].decode(datagram, MEMBERS, 0.0).replies
        n += 1
    net.now = 0.3
    net.send("a", "b")
    net.send("b", "a")
    assert net.send("a", "b") and net.send("b", "a")


def test_a_datagram_is_accepted_once():
    net = Net()
    net.acquaint()
    datagram = net.at["a"].encode("b", PING)
    assert net.deliver("b", datagram)
    for _ in range(3):
        assert net.deliver("b", datagram) == []
    assert net.at["b"].dropped["replayed"] == 3


def test_reordered_datagrams_are_each_accepted_once_within_the_window():
    net = Net()
    net.acquaint()
    datagrams = [net.at["a"].encode("b", PING) for _ in range(100)]
    newest_first = [bool(net.deliver("b", d)) for d in reversed(datagrams)]
    assert newest_first == [True] * gossip.WINDOW + [False] * (100 - gossip.WINDOW)
    assert not any(net.deliver("b", d) for d in datagrams)


def test_nothing_captured_before_the_receivers_restart_is_accepted_after_it():
    net = Net()
    net.acquaint()
    withheld = [net.at["a"].encode("b", PING) for _ in range(5)]
    before = list(net.captured)
    net.boot("b")
    for to, datagram in [*before, *(("b", d) for d in withheld)]:
        if to == "b":
            assert net.deliver("b", datagram) == []
    net.now = 10
    net.acquaint()
    for datagram in withheld:
        assert net.deliver("b", datagram) == []


def test_nothing_captured_before_the_senders_restart_is_accepted_once_it_has_sent_again():
    net = Net()
    net.acquaint()
    withheld = [net.at["a"].encode("b", PING) for _ in range(5)]
    net.boot("a")
    net.acquaint()
    for datagram in withheld:
        assert net.deliver("b", datagram) == []


@pytest.mark.parametrize("restarted", ["a", "b"])
def test_a_restart_of_either_side_costs_one_lost_message_at_most(restarted):
    net = Net()
    net.acquaint()
    net.boot(restarted)
    assert net.send("a", "b") == []
    assert net.send("a", "b") == [("b", "a", PING)]
    assert net.send("b", "a") == [("a", "b", PING)]


@pytest.mark.parametrize("seed", range(10))
def test_replayed_datagrams_are_never_accepted_and_do_not_break_communication(seed):
    net = Net("a", "b", seed=seed)
    number = 0
    for step in range(60):
        net.now += 0.3
        number += 1
        sender, to = net.chance.sample(["a", "b"], 2)
        message = SwimMessage(SwimMessageKind.PING, number, to)
        fresh = net.at[sender].encode(to, message)
        for target, old in net.chance.sample(net.captured, min(4, len(net.captured))):
            assert net.deliver(target, old) == [], f"step {step}"
        believed = net.deliver(to, fresh)
        assert believed in ([], [(to, sender, message)])
        if step % 15 == 14:
            net.boot(net.chance.choice(["a", "b"]))
    net.now += 1
    net.send("a", "b")
    assert net.send("a", "b") and net.send("b", "a")


def test_established_members_are_not_disturbed_by_replayed_handshakes():
    net = Net()
    for _ in range(3):
        net.boot("a")
        net.now += 1
        net.acquaint()
    old = list(net.captured)
    for to, datagram in old:
        assert net.deliver(to, datagram) == []
        assert net.send("a", "b") == [("b", "a", PING)] and net.send("b", "a") == [("a", "b", PING)]


def test_answers_to_unproven_datagrams_are_few_small_and_go_to_the_members_own_address():
    net = Net()
    datagram = net.at["a"].encode("b", PING)
    replies = [reply for _ in range(1000) for reply in net.at["b"].decode(datagram, MEMBERS, 5.0).replies]
    assert 1 <= len(replies) <= gossip.HELLO_BURST
    assert {to for to, _ in replies} == {"a"}
    assert all(len(reply) < len(datagram) for _, reply in replies)
    later = [r for n in range(1000) for r in net.at["b"].decode(datagram, MEMBERS, 6.0 + n / 1000).replies]
    assert len(later) <= gossip.HELLO_BURST + gossip.HELLO_RATE_PER_S + 1


def test_the_state_per_peer_is_bounded():
    net = Net()
    for _ in range(100):
        net.boot("a")
        net.now += 1
        net.at["b"].decode(net.at["a"].encode("b", PING), MEMBERS, net.now)
    assert len(net.at["b"]._peers) == 1
    assert len(net.at["b"]._peers["a"].pending) <= gossip.MAX_PENDING


# --- forgery and nonsense --------------------------------------------------------------------------
def acquainted():
    net = Net()
    net.acquaint()
    return net


@settings(max_examples=200)
@given(st.data())
def test_any_change_to_a_datagram_is_noticed(data):
    net = acquainted()
    datagram = bytearray(net.at["a"].encode("b", PING))
    how = data.draw(st.sampled_from(["flip", "cut", "extend", "swap"]))
    at = data.draw(st.integers(0, len(datagram) - 1))
    if how == "flip":
        datagram[at] ^= 1 << data.draw(st.integers(0, 7))
    elif how == "cut":
        del datagram[at:]
    elif how == "extend":
        datagram += data.draw(st.binary(min_size=1, max_size=20))
    else:
        datagram[4:20] = net.at["a"].encode("b", PING)[4:20]
    received = net.at["b"].decode(bytes(datagram), MEMBERS, 0.0)
    assert received == gossip.NOTHING
    assert net.at["b"].dropped["mac"] + net.at["b"].dropped["version"] == 1


@given(st.binary(max_size=2000))
def test_noise_is_dropped_and_counted(noise):
    codec = GossipCodec("a", KEY)
    assert codec.decode(noise, MEMBERS, 0.0) == gossip.NOTHING
    assert sum(codec.dropped.values()) == 1


def test_a_datagram_signed_with_another_key_is_dropped():
    net = Net()
    other = GossipCodec("a", KEY + b"!")
    assert net.deliver("b", other.encode("b", PING)) == []
    assert net.at["b"].dropped == {"mac": 1}


def test_the_addressee_and_the_sender_are_part_of_what_is_signed_and_checked():
    net = Net("a", "b", "c")
    net.acquaint()
    datagram = net.at["a"].encode("b", PING)
    assert net.deliver("c", datagram) == [] and net.at["c"].dropped == {"misaddressed": 1}
    assert net.deliver("a", net.at["a"].encode("a", PING)) == [] and net.at["a"].dropped["stranger"] == 1
    assert net.at["b"].decode(datagram, {"c"}, 0.0) == gossip.NOTHING and net.at["b"].dropped["stranger"] == 1


def test_a_later_version_is_dropped_not_misread():
    net = acquainted()
    datagram = bytearray(net.at["a"].encode("b", PING))
    datagram[3] = gossip.VERSION + 1
    assert net.deliver("b", bytes(datagram)) == []
    assert net.at["b"].dropped["version"] == 1


GOOD = ["a", "b", b"B" * 8, b"", 1, b"", b"", 0, 1, "b", [["a", 0, 1, 1, encoded_load()]]]
HUGE = 1 << 63


def signed(body: bytes) -> bytes:
    prefix = b"RMG" + bytes([gossip.VERSION])
    key = blake3(KEY, derive_key_context=gossip._MAC_CONTEXT).digest()
    return prefix + blake3(prefix + body, key=key).digest(16) + body


def changed(at, value, *inner):
    body = msgpack.unpackb(msgpack.packb(GOOD))
    spot = body
    path = [at, *inner]
    for step in path[:-1]:
        spot = spot[step]
    spot[path[-1]] = value
    return body


MALFORMED = [
    None,
    [],
    {},
    GOOD[:-1],
    [*GOOD, 1],
    *[changed(at, value) for at in (0, 1, 9) for value in (None, 5, b"a", "x" * 65, [])],
    changed(0, ""),
    *[changed(at, value) for at in (2, 3, 5, 6) for value in (None, "x", b"x", b"x" * 99, 0)],
    changed(2, b""),
    *[changed(at, value) for at in (4, 7, 8) for value in (-1, HUGE, None, "1", 1.0, True)],
    changed(7, 3),
    changed(7, 15),
    *[changed(10, value) for value in (None, {}, [None], [[]], [GOOD[10][0]] * 6, "x", [GOOD[10][0][:4]])],
    *[changed(10, value, 0, 0) for value in ("", 5, b"a", "x" * 65)],
    *[changed(10, value, 0, 1) for value in (3, -1, None, True)],
    *[changed(10, value, 0, 2) for value in (-1, MAX_INCARNATION + 1, None, 0.5)],
    *[changed(10, value, 0, 3) for value in (-1, HUGE, None)],
    *[changed(10, value, 0, 4) for value in (5, "x", [0] * 29)],
    *[changed(10, value, 0, 4, n) for n in (0, 1, 3, 5, 6, 9, 10, 19, 22, 23) for value in (-1, HUGE, None, 0.5, "0")],
    *[changed(10, value, 0, 4, 2) for value in (math.nan, math.inf, None, "1")],
    *[changed(10, value, 0, 4, 4) for value in (None, 1, "x" * 17)],
    *[changed(10, value, 0, 4, 7) for value in (None, 1, "x" * 33)],
    *[changed(10, value, 0, 4, 8) for value in (None, 1, "yes")],
    *[changed(10, value, 0, 4, n) for n in (20, 21, 27) for value in (5, [1], [-1] * 10)],
    changed(10, 0, 0, 4, 22),
]


@pytest.mark.parametrize("body", MALFORMED)
def test_a_malformed_body_is_dropped_despite_a_valid_signature(body):
    codec = GossipCodec("b", KEY)
    assert codec.decode(signed(msgpack.packb(body)), MEMBERS, 0.0) == gossip.NOTHING
    assert codec.dropped == {"malformed": 1}


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\xc1",
        b"\x91" * 500,
        msgpack.packb(GOOD) + b"\0",
        b"\xc7\x05\x01hello",
        b"\xdd\xff\xff\xff\xff",
        b"\xa2\xff\xfe",
    ],
)
def test_invalid_msgpack_is_dropped(body):
    codec = GossipCodec("b", KEY)
    assert codec.decode(signed(body), MEMBERS, 0.0) == gossip.NOTHING
    assert codec.dropped == {"malformed": 1}


def test_the_sample_body_parses_even_with_extra_load_and_rumour_fields():
    for body in (GOOD, changed(10, [*GOOD[10][0][4], "news"], 0, 4), changed(10, [*GOOD[10][0], "news"], 0)):
        codec = GossipCodec("b", KEY)
        codec.decode(signed(msgpack.packb(body)), MEMBERS, 0.0)
        assert codec.dropped == {"unproven": 1}


def test_the_replay_window_handles_huge_jumps_of_the_sequence_number():
    net = acquainted()
    for seq in (1 << 62, 1, (1 << 62) - 1, (1 << 63) - 1):
        net.at["a"]._seq = seq - 1
        net.send("a", "b")
    net.at["a"]._seq = 1 << 62
    assert net.send("a", "b") == []


# --- what goes in comes out ------------------------------------------------------------------------
texts = st.text(max_size=20)
loads = st.builds(
    LoadReport,
    st.integers(0, 1 << 30),
    st.integers(0, 1 << 50),
    st.floats(0, 1),
    st.integers(0, 1 << 60),
    st.sampled_from(["active", "draining"]),
    st.integers(0, 1 << 62),
    st.integers(0, 1 << 40),
    st.text(max_size=10),
    st.booleans(),
    st.sampled_from(DiskStatus),
    *[st.integers(0, (1 << 32) - 1)] * 5,
)
messages = st.builds(
    SwimMessage,
    st.sampled_from(SwimMessageKind),
    st.integers(0, (1 << 63) - 1),
    texts,
    st.lists(
        st.builds(
            Rumour,
            st.text("abc", min_size=1, max_size=20),
            st.sampled_from(Liveness),
            st.integers(0, MAX_INCARNATION),
            st.integers(0, 1 << 62),
            st.none() | loads,
        ),
        max_size=5,
    ).map(tuple),
)


@given(messages)
def test_every_message_round_trips(message):
    net = acquainted()
    assert net.send("a", "b", message) == [("b", "a", message)]


def test_the_largest_message_fits():
    name = "\N{LATIN SMALL LETTER A WITH DIAERESIS}" * 20 + "x" * 24
    most = (1 << 63) - 1
    full = LoadReport(
        most, most, 1 / 3, most, "w" * 16, most, most, "v" * 32, True, DiskStatus.STUCK, most, most, most, most, most
    )
    message = SwimMessage(
        SwimMessageKind.PING,
        (1 << 63) - 1,
        "x" * 64,
        tuple(Rumour("x" * 63 + str(n), Liveness.DEAD, MAX_INCARNATION, (1 << 62), full) for n in range(5)),
    )
    codec = GossipCodec("a" * 64, KEY)
    codec._seq = 1 << 60
    assert len(codec.encode("b" * 64, message)) <= MAX_DATAGRAM
    assert len(codec.encode(name, message)) <= MAX_DATAGRAM


def test_rumours_that_do_not_fit_are_left_out_from_the_end():
    net = acquainted()
    wide = "\N{GRINNING FACE}" * 64
    message = SwimMessage(SwimMessageKind.ACK, 1, "a", tuple(Rumour(wide, Liveness.ALIVE, n) for n in range(1, 9)))
    ((_, _, got),) = net.send("a", "b", message)
    assert 1 <= len(got.rumours) <= 5 and got.rumours == message.rumours[: len(got.rumours)]
    narrow = SwimMessage(SwimMessageKind.ACK, 1, "a", tuple(Rumour("c", Liveness.ALIVE, n) for n in range(1, 9)))
    ((_, _, got),) = net.send("a", "b", narrow)
    assert got.rumours == narrow.rumours[:5]


def test_a_members_activity_arrives_and_may_be_extended():
    rumour = Rumour("a", Liveness.ALIVE, 1, 1, LoadReport(activity=ActivityReport(*range(10))))
    ((_, _, got),) = acquainted().send("a", "b", SwimMessage(SwimMessageKind.PING, 1, "b", (rumour,)))
    assert got.rumours == (rumour,)
    assert gossip._activity_in([*range(10), "later"]) == ActivityReport(*range(10))


def test_a_members_position_arrives_and_an_invalid_one_is_ignored():
    rumour = Rumour("a", Liveness.ALIVE, 1, 1, LoadReport(position=gossip.DistanceReport(1, 2, (3,))))
    ((_, _, got),) = acquainted().send("a", "b", SwimMessage(SwimMessageKind.PING, 1, "b", (rumour,)))
    assert got.rumours == (rumour,)
    assert {gossip._position_in(more) for more in (None, [1], [-1, 1, []], [1, 1, ["x"]])} == {None}


def test_an_invalid_load_is_sent_as_a_valid_one():
    net = acquainted()
    odd = LoadReport(-5, 1 << 80, math.nan, -1, "m" * 99, 3.7, 0, "v" * 99, True)  # type: ignore[arg-type]
    ((_, _, got),) = net.send(
        "a", "b", SwimMessage(SwimMessageKind.PING, 1, "b", (Rumour("a", Liveness.ALIVE, 1, 1, odd),))
    )
    assert got.rumours[0].load == LoadReport(0, (1 << 63) - 1, 1.0, 0, "m" * 16, 3, 0, "v" * 32, True)


def test_a_later_version_may_extend_a_load_report() -> None:
    load = encoded_load()
    assert gossip._load_in([*load, "later"]) == LOAD
    load[9] = 99
    assert gossip._load_in(load).disk is DiskStatus.STUCK, "worse than any that is known"


def test_a_rumor_with_an_incomplete_load_report_is_used_without_it() -> None:
    load = encoded_load()
    without_reach = [*load[:27], None, *load[28:]]  # as 0.6.0 passes on the report of a release that is refused
    for incomplete in (load[:9], load[:-1], without_reach):
        assert gossip._rumour_in(["a", 0, 5, 2, incomplete], lambda *_: True) == Rumour("a", Liveness(0), 5, 2)


def test_a_known_load_report_is_not_decoded_but_its_rumor_is():
    net = Net()
    net.at["b"] = GossipCodec("b", KEY, is_new_load=lambda *report: report != ("a", 5, 2))
    net.send("a", "b")
    ((_, _, message),) = net.send("a", "b")
    assert message.rumours == (Rumour("a", Liveness.ALIVE, 5, 2), PING.rumours[1])


def test_a_report_about_a_partition_of_the_largest_cluster_fits_in_a_datagram():
    tags = tuple(member_tag(f"m{number}") for number in range(63))
    message = SwimMessage(
        SwimMessageKind.PING,
        1,
        "b",
        (Rumour("a", Liveness.ALIVE, 1, 1, LoadReport(reach=Reach(tags, tags, True, True, 9))),),
    )
    ((_, _, got),) = acquainted().send("a", "b", message)
    assert got == message
    assert {gossip._reach_in(more) for more in (None, [[], []], [["x"], [], True, True, 0])} == {None}
