"""Short forms of the two tables of `./scripts/bench load-balance`."""

import pytest

from bench.cluster import gossip_simulation, routing_simulation


@pytest.mark.parametrize("case", [
    "long and short, 5 equal", pytest.param("all at once, 9", marks=pytest.mark.slow)])
@pytest.mark.slow
def test_the_busiest_member_is_within_five_percent_of_what_is_possible(case):
    found = routing_simulation.measure(routing_simulation.CASES[case], 2, ("raftmft", "round robin"))
    assert found["raftmft"] <= 1.05 < found["round robin"]


@pytest.mark.slow
def test_ten_times_the_members_know_of_a_death_as_soon_and_say_little_more():
    few, many = (gossip_simulation.measure(count, 0.5, 5) for count in (5, 50))
    assert max(few["longest_s"], many["longest_s"]) <= 3 and few["false_deaths"] == many["false_deaths"] == 0
    assert many["bytes_per_s"] < 1.5 * few["bytes_per_s"]
