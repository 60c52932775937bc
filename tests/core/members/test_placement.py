"""Every member computes the same owners; a change of members moves what it must, and nothing else."""

from __future__ import annotations

import hashlib
import subprocess
import sys
from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftmft.coordination.survival import write_quorum
from raftmft.core.members.placement import StorageMember, owners, ownership, ranking

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]

chunk_ids = st.binary(min_size=32, max_size=32)
names = st.text("abcdefnm0123456789", min_size=1, max_size=8)
member_lists = st.lists(
    st.builds(StorageMember, names, st.integers(1, 400)), min_size=1, max_size=8, unique_by=lambda m: m.id
)
zone_names = st.sampled_from(["", "x", "y", "z"])
zoned_lists = st.lists(
    st.builds(StorageMember, names, st.integers(0, 400), zone_names), min_size=1, max_size=9, unique_by=lambda m: m.id
)
RELEASED = "fe676b91b26d968d135ca54fb4ed552a76218953bf8de45bdef23b821f70c2ba"
"""SHA-256 of what the first release answers to the questions of the test that uses it."""


def many(count):
    return [n.to_bytes(32, "little") for n in range(count)]


def equal(names):
    return [StorageMember(name, 100) for name in names]


@given(chunk_ids, member_lists, st.integers(0, 9), st.randoms(use_true_random=False))
def test_owners_are_the_top_of_a_ranking_that_ignores_the_input_order(chunk_id, members, replicas, chance):
    order = ranking(chunk_id, members)
    assert sorted(order) == sorted(m.id for m in members)
    assert owners(chunk_id, members, replicas) == order[:replicas]
    shuffled = list(members)
    chance.shuffle(shuffled)
    assert ranking(chunk_id, shuffled) == order


@given(chunk_ids, member_lists, st.integers(1, 400))
def test_adding_a_member_does_not_reorder_the_others(chunk_id, members, weight):
    with_new = ranking(chunk_id, [*members, StorageMember("NEW", weight)])
    assert tuple(m for m in with_new if m != "NEW") == ranking(chunk_id, members)


@given(chunk_ids, member_lists, st.data())
def test_a_higher_weight_never_lowers_the_rank_of_a_member(chunk_id, members, data):
    at = data.draw(st.integers(0, len(members) - 1))
    name, weight, _ = members[at]
    heavier = [*members[:at], StorageMember(name, weight * 2), *members[at + 1 :]]
    assert ranking(chunk_id, heavier).index(name) <= ranking(chunk_id, members).index(name)


def test_shares_follow_the_weights():
    members = [StorageMember("a", 100), StorageMember("b", 100), StorageMember("c", 200), StorageMember("d", 50)]
    count = 20_000
    first = Counter(ranking(i, members)[0] for i in many(count))
    for name, weight, _ in members:
        assert first[name] / count == pytest.approx(weight / 450, abs=0.012)


def test_equal_members_share_evenly_at_every_rank():
    members = equal("abcde")
    ranks = [Counter() for _ in members]
    for i in many(10_000):
        for counter, name in zip(ranks, ranking(i, members), strict=True):
            counter[name] += 1
    assert all(abs(n - 2000) < 200 for counter in ranks for n in counter.values())


def test_a_new_member_takes_its_share_and_no_more():
    before = equal("abcd")
    after = equal("abcde")
    moved = sum(ranking(i, before)[0] != ranking(i, after)[0] for i in many(10_000))
    assert moved == pytest.approx(2000, abs=200)


def test_a_member_with_zero_weight_ranks_last():
    assert all(ranking(i, [StorageMember("a", 0), StorageMember("b", 1)]) == ("b", "a") for i in many(50))
    assert owners(bytes(32), [StorageMember("a", 0)], 3) == ("a",)
    assert owners(bytes(32), [StorageMember("a", -5), StorageMember("b", 1)], 1) == ("b",)


def test_a_chunk_has_no_owners_without_members():
    assert owners(bytes(32), [], 3) == ()


def test_the_write_quorum_is_a_majority_of_the_replicas():
    assert [write_quorum(r) for r in range(1, 6)] == [1, 2, 2, 3, 3]


@settings(max_examples=1, deadline=None)
@given(st.just(None))
def test_the_ranking_is_the_same_in_another_process(_):
    """And this very answer stands for ever: chunks lie where it says."""
    members = [StorageMember("n1", 100), StorageMember("n2", 100), StorageMember("n3", 250)]
    here = [ranking(i, members) for i in many(6)]
    code = (
        "from raftmft.core.members.placement import StorageMember, ranking\n"
        f"print([ranking(n.to_bytes(32, 'little'), {members!r}) for n in range(6)])"
    )
    said = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True, env={"PYTHONHASHSEED": "7"}
    ).stdout
    assert said.strip() == repr(here)


def test_without_zones_chunks_are_placed_as_in_the_released_version():
    lists = [[StorageMember(f"m{n}", 50 + n * 37 % 200) for n in range(count)] for count in range(1, 9)]
    answers = repr([ranking(i, members) for members in lists for i in many(100)])
    assert hashlib.sha256(answers.encode()).hexdigest() == RELEASED


# --- zones -----------------------------------------------------------------------------------------------------------
def spread(found, members):
    """How many of the members named in `found` each zone has; who has none is a zone of its own."""
    return Counter(m.zone or f"only {m.id}" for m in members if m.id in found)


@given(chunk_ids, zoned_lists, st.integers(1, 9))
def test_no_zone_has_a_second_copy_before_each_has_its_first(chunk_id, members, replicas):
    able = [m for m in members if m.weight]
    copies = spread(owners(chunk_id, able, replicas), able)
    room = spread({m.id for m in able}, able)
    for zone, count in room.items():
        assert copies[zone] == count or copies[zone] >= max(copies.values()) - 1, f"{zone} has room for another"
    assert owners(chunk_id, members, replicas)[: len(able)] == owners(chunk_id, able, replicas), "weight 0 comes last"


@given(chunk_ids, zoned_lists, st.integers(1, 9), st.integers(1, 400), zone_names)
def test_a_new_member_takes_at_most_one_copy_and_moves_no_other(chunk_id, members, replicas, weight, zone):
    before = set(owners(chunk_id, members, replicas))
    after = set(owners(chunk_id, [*members, StorageMember("NEW", weight, zone)], replicas))
    assert after - before <= {"NEW"} and len(before - after) <= 1


@given(chunk_ids, zoned_lists, st.integers(1, 9), st.data())
def test_a_member_keeps_its_chunks_when_its_weight_rises(chunk_id, members, replicas, data):
    chosen = data.draw(st.sampled_from(members))
    heavier = [m._replace(weight=m.weight * 2) if m is chosen else m for m in members]
    assert chosen.id not in owners(chunk_id, members, replicas) or chosen.id in owners(chunk_id, heavier, replicas)


@given(chunk_ids, member_lists, st.data())
def test_single_member_zones_or_one_common_zone_do_not_change_the_ranking(chunk_id, members, data):
    some = data.draw(st.sets(st.sampled_from(members)))
    own = [m._replace(zone=f"zone of {m.id}") if m in some else m for m in members]
    assert ranking(chunk_id, own) == ranking(chunk_id, members)
    assert ranking(chunk_id, [m._replace(zone="x") for m in members]) == ranking(chunk_id, members)


def copies_of(members, replicas, count=10_000):
    held = Counter(member for i in many(count) for member in owners(i, members, replicas))
    return {member: held[member] / count for member in (m.id for m in members)}


def test_within_its_zone_each_member_has_its_share_by_weight():
    members = [
        StorageMember("a1", 100, "a"),
        StorageMember("a2", 300, "a"),
        StorageMember("b1", 100, "b"),
        StorageMember("b2", 100, "b"),
        StorageMember("c1", 10, "c"),
    ]
    share = copies_of(members, 3)
    assert share == pytest.approx({"a1": 0.25, "a2": 0.75, "b1": 0.5, "b2": 0.5, "c1": 1.0}, abs=0.02)
    # Fewer copies than zones: a zone has its share by the weight of all its members.
    assert copies_of(members, 1) == pytest.approx({m.id: m.weight / 610 for m in members}, abs=0.02)


def test_two_zones_share_three_copies_evenly():
    members = [StorageMember(zone + n, 100, zone) for zone in "ab" for n in "123"]
    assert copies_of(members, 3) == pytest.approx({m.id: 0.5 for m in members}, abs=0.02)


@pytest.mark.parametrize(
    ("weights", "zones"),
    [([100] * 5, [""] * 5), ([0] * 5, "vwxyz"), ([100] * 5, "xxxyy"), ([1, 100, 400, 0, 100], [""] * 5)],
)
def test_a_member_knows_which_chunks_it_owns(weights, zones):
    members = list(map(StorageMember, ["a", "a~2", "b", "c", "d"], weights, zones, strict=True))
    for replicas in (1, 3, 5):
        tests = {name: ownership(name, members, replicas) for name in ("a", "a~2", "b", "c", "d", "witness")}
        for chunk_id in many(50):
            assert {name for name, owns in tests.items() if owns(chunk_id)} == set(owners(chunk_id, members, replicas))
