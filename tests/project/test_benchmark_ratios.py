"""The rounds and the statistics of `bench compare`, with simulated subjects."""

from __future__ import annotations

import argparse
import random
from collections import Counter
from contextlib import nullcontext
from itertools import count, pairwise

import pytest

from bench.common.ratios import order_of, paired_ratio
from bench.transfer.compare import MIN_ROUNDS, Row, measure
from bench.transfer.workloads import Figure


def compared(cost_of, rounds=None, max_seconds=3600):
    """Returns the result of a row in which each turn costs `cost_of(side)`."""

    def workload(side, local, scale):
        return nullcontext([lambda: {"work": Figure(1 / (cost := cost_of(side)), cost)}])

    options = argparse.Namespace(rounds=rounds, max_seconds=max_seconds, scale=1)
    (result,) = measure(Row("simulated", workload), {"ours": "ours", "release": "release"}, options)
    return result


@pytest.mark.parametrize("rounds", [2, 10, 40])
def test_the_interval_contains_the_true_ratio_in_95_percent_of_runs(rounds):
    chance = random.Random(1)
    hits = 0
    for _ in range(1000):
        slowness = [chance.uniform(1, 3) for _ in range(rounds)]
        ours, theirs = ([cost * slow * chance.lognormvariate(0, 0.1) for slow in slowness] for cost in (0.8, 1))
        ratio = paired_ratio(ours, theirs)
        hits += ratio.low <= 0.8 <= ratio.high
    assert 930 <= hits <= 970


def test_a_single_round_has_no_interval_and_a_missing_figure_no_ratio():
    assert str(paired_ratio([3, 5], [2, 0])) == "1.500"
    assert not paired_ratio([3], [2]).is_within(5)
    assert paired_ratio([3, 4], [0, 0]) is None


def test_both_versions_follow_the_peer_equally_often():
    turns = [side for number in range(1, 12) for side in order_of(["ours", "release", "theirs"], number)]
    followers = Counter(after for before, after in pairwise(turns) if before == "theirs")
    assert followers == {"ours": 5, "release": 5}


def test_a_cold_start_and_a_drifting_machine_do_not_change_the_ratio():
    turns = count()

    def cost_of(side):
        turn = next(turns)
        return (0.8 if side == "ours" else 1) * 1.04**turn * (10 if turn == 0 else 1)

    result = compared(cost_of)
    assert result["ratios"]["release"]["cpu_ms"].value == pytest.approx(0.8)
    assert result["is_precise"] and result["rounds"] == MIN_ROUNDS


def test_rounds_continue_until_the_interval_is_narrow_or_a_limit_is_reached():
    def noisy(**limits):
        chance = random.Random(1)
        result = compared(lambda side: chance.lognormvariate(0, 0.15), **limits)
        return result["rounds"], result["is_precise"]

    rounds, is_precise = noisy()
    assert is_precise and 40 < rounds < 120 and rounds % 2 == 0
    assert noisy(max_seconds=0) == (MIN_ROUNDS, False)
    assert noisy(rounds=3) == (3, False)
