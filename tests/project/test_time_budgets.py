"""The suite stays within its budgets. This checks recorded durations, so the speed of this machine does not matter."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.support import tiers
from tests.support.suite import durations

CHECKOUT = Path(__file__).parents[2]
QUICK_BUDGET_S = 170
"""With installation and collection, this many test-seconds take at most three minutes on two cores."""
SUITE_BUDGET_S = 10_000
"""This many test-seconds take about an hour on two cores."""


@pytest.mark.parametrize(
    ("parts", "budget_s", "remedy"),
    [
        ([tiers.QUICK], QUICK_BUDGET_S, "mark tests `slow`"),
        ([tiers.QUICK, tiers.REMAINING], SUITE_BUDGET_S, "make tests cheaper, or move combinations to the soaks"),
    ],
    ids=["quick", "whole"],
)
def test_the_suite_is_within_its_budget(parts: list[str], budget_s: int, remedy: str) -> None:
    took_s = durations.estimated(CHECKOUT, parts)
    total_s = took_s.total()
    assert total_s <= budget_s, (
        f"record the durations of new tests (docs/develop.md#time-budgets), and if necessary {remedy}; "
        f"the longest files are {took_s.most_common(20)}"
    )


def test_new_tests_count_before_they_are_recorded(tmp_path: Path) -> None:
    def write(name: str, count: int) -> None:
        tests = "".join(f"async def test_{number}(): pass\n" for number in range(count))
        (tmp_path / name).write_text(f"pytestmark = pytest.mark.slow\n{tests}")

    recorded = ["tests/test_grown.py", "tests/test_shrunk.py", "tests/test_deleted.py"]
    (tmp_path / "tests").mkdir()
    (tmp_path / durations.FILE).write_text(json.dumps({tiers.REMAINING: dict.fromkeys(recorded, 100)}))
    (tmp_path / durations.COUNTS_FILE).write_text(json.dumps(dict.fromkeys(recorded, 2)))
    write("tests/test_grown.py", 3)
    write("tests/test_shrunk.py", 1)
    write("tests/test_new.py", 1)
    assert durations.estimated(tmp_path, [tiers.REMAINING]) == {
        "tests/test_grown.py": 150,
        "tests/test_shrunk.py": 100,
        "tests/test_new.py": durations.UNRECORDED_FILE_S[tiers.REMAINING],
    }
