"""The quick tier stays short. This checks the recorded durations, so the speed of this machine does not matter."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

from tests.support import tiers
from tests.support.suite import durations

CHECKOUT = Path(__file__).parents[2]
BUDGET_S = 300
"""With installation and collection, this many test-seconds take at most three minutes on two cores."""
UNRECORDED_FILE_S = 5


def test_the_quick_tier_is_within_its_budget() -> None:
    recorded_s = durations.recorded(CHECKOUT)
    names = [str(file.relative_to(CHECKOUT)) for file in tiers.files_of(tiers.QUICK, CHECKOUT)]
    took_s = Counter({name: recorded_s.get((tiers.QUICK, name), UNRECORDED_FILE_S) for name in names})
    total_s = took_s.total()
    assert total_s <= BUDGET_S, (
        "mark tests `slow`, and run ./scripts/test --record-durations; an unrecorded file "
        f"counts as {UNRECORDED_FILE_S} s, and the longest are {took_s.most_common(20)}"
    )
