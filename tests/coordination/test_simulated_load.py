"""Short forms of the two tables of `./scripts/bench load-balance`."""

import pytest

from bench.cluster import gossip_simulation, routing_simulation

pytestmark = [pytest.mark.slow, pytest.mark.contract(8)]


def test_peak_load_is_within_five_percent_of_the_optimum_when_clients_use_one_address():
    case = routing_simulation.CASES["one address, long and short, 5"]
    found = routing_simulation.measure(case, 2, ("raftmft", "round robin"))
    assert found["raftmft"] <= 1.05 < found["round robin"]


@pytest.mark.parametrize(
    ("case", "busiest", "relayed", "to_last"),
    [
        ("in turn, busy, 5", 1.2, 0.02, (0.18, 0.22)),
        ("in turn, bursts, 5", 1.1, 0.02, (0.18, 0.22)),
        ("random, steady, 5 unequal", 1.1, 0.35, (0.35, 0.45)),
        ("one saturated, 3", 1.6, 0.45, (0, 0.1)),
        ("busy leader, 9", 1.25, 0.15, (0, 0.04)),
    ],
)
def test_routing_balances_the_load_with_a_bounded_share_of_relayed_sessions(case, busiest, relayed, to_last):
    workload = routing_simulation.CASES[case]
    seconds = max(10, 2 * max(workload.lives_s))
    found = routing_simulation.simulate(workload, seconds, warm_s=seconds)
    assert found.busiest <= busiest and found.relayed <= relayed and to_last[0] <= found.to_last <= to_last[1]


def test_fifty_members_detect_a_failure_as_promptly_as_five_with_little_more_traffic():
    few, many = (gossip_simulation.measure(count, 0.5, 5) for count in (5, 50))
    assert max(few["longest_s"], many["longest_s"]) <= 3 and few["false_deaths"] == many["false_deaths"] == 0
    assert many["bytes_per_s"] < 1.5 * few["bytes_per_s"]


def test_routing_stays_balanced_while_gossip_is_lost():
    """Any change to the messages changes which are lost, so the balance is the mean of several seeds."""
    workload = routing_simulation.CASES["short, 30% gossip lost, 5"]
    found = [routing_simulation.simulate(workload, 10, seed=seed, warm_s=10) for seed in range(1, 7)]
    assert sum(one.busiest for one in found) / len(found) <= 1.18
    assert all(one.relayed <= 0.1 and 0.18 <= one.to_last <= 0.22 for one in found)
