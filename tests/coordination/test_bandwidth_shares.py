"""Shares keep every limit, waste nothing, and are fair; buckets give their rate and no more."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftmft.coordination.bandwidth import BURST_S, BandwidthClaim, Buckets, share

pytestmark = pytest.mark.slow

SIZES = st.integers(0, 20) | st.integers(0, 10**9)
CLAIMS = st.lists(
    st.builds(BandwidthClaim, SIZES, st.lists(st.sampled_from("abcd"), unique=True).map(tuple)), max_size=10
)


@settings(deadline=None, derandomize=True, max_examples=200)
@given(CLAIMS, st.fixed_dictionaries(dict.fromkeys("abcd", SIZES)))
def test_bandwidth_shares_are_max_min_fair(claims: list[BandwidthClaim], room: dict[str, int]) -> None:
    shares = list(zip(claims, share(claims, room), strict=True))
    under = {key: [size for claim, size in shares if key in claim.keys] for key in room}
    assert all(sum(under[key]) <= room[key] for key in room)
    for claim, size in shares:
        assert 0 <= size <= claim.size
        if size < claim.size:
            assert any(sum(under[key]) == room[key] for key in claim.keys)
            odd = len(claims)  # bytes that cannot be divided
            assert any(sum(under[key]) >= room[key] - odd and max(under[key]) <= size + odd for key in claim.keys)


@settings(deadline=None, derandomize=True)
@given(st.integers(1, 10**7), st.lists(st.tuples(st.floats(0, 3), st.sampled_from("xy"), SIZES, st.booleans())))
def test_no_interval_exceeds_the_rate_plus_the_burst(rate: int, rounds: list[tuple[float, str, int, bool]]) -> None:
    buckets = Buckets(lambda user: {user: rate}, 0)
    now = 0.0
    used = []
    for pause_s, user, wanted, gives_back in rounds:
        now += pause_s
        (size,) = buckets.lease([(user, wanted)], now)
        buckets.take_back(user, unused := size // 2 * gives_back)
        used.append((now, size - unused if user == "x" else 0))
        assert sum(size for _, size in used) <= rate * now + 0.01, "buckets begin empty"
        for first, (then, _) in enumerate(used):
            assert sum(size for _, size in used[first:]) <= rate * (now - then + BURST_S) + 1.01


@pytest.mark.parametrize("rate", [1, 7, 1000, 10**10])
def test_the_whole_rate_is_leased(rate: int) -> None:
    buckets = Buckets(lambda _: {"all": rate}, 0)
    assert sum(sum(buckets.lease([(user, 10**12) for user in "xyz"], n / 16)) for n in range(161)) == 10 * rate


def test_more_channels_do_not_increase_the_share_of_a_user() -> None:
    buckets = Buckets(lambda _: {"all": 2400}, 0)
    assert buckets.lease([("x", 999), ("y", 999), ("y", 999), ("y", 20)], 0.25) == [300, 140, 140, 20]


def test_returned_bandwidth_is_available_to_other_users() -> None:
    buckets = Buckets(lambda _: {"all": 400}, 0)
    assert buckets.lease([("x", 999)], 0.25) == [100]
    buckets.take_back("x", 60)
    assert buckets.lease([("y", 999)], 0.25) == [60]
