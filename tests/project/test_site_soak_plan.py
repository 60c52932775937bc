"""The site soak plans every event, and distinguishes a leak from other changes in a figure."""

import random

import pytest

from tests.soaks.site.growth import keeps_growing
from tests.soaks.site.plan import CYCLE, EVENTS, events_of, plan_steps


def test_five_seeds_contain_every_event():
    steps = [step for seed in range(CYCLE) for step in plan_steps(events_of(seed), random.Random(seed))]
    assert {event for step in steps for event in (step.company_event, step.host_event) if event} == set(EVENTS)


@pytest.mark.parametrize(
    ("samples", "is_leak"),
    [
        pytest.param([10, 12, 14, 16, 18, 20], True, id="steady-rise"),
        pytest.param([90, 10, 14, 50, 18, 20], True, id="rise-below-peaks"),
        pytest.param([10, 10, 10, 40, 40, 40], False, id="one-allocation"),
        pytest.param([10, 20, 10, 40, 10, 60], False, id="only-peaks-rise"),
    ],
)
def test_only_a_minimum_that_rises_twice_is_a_leak(samples, is_leak):
    assert keeps_growing(samples, tolerance=2) == is_leak
