"""What one worker takes while eight large files go in at once, and then come back: under 150 MiB (`bench memory`)."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.transfer.memory import measure
from tests.support import tiers

MAX_MIB = 150
FILE_MIB = tiers.scaled(32, 96)
"""Eight of them exceed the limit by more than 100 MiB."""


@pytest.mark.e2e
def test_worker_memory_is_bounded_during_eight_concurrent_large_transfers(tmp_path: Path) -> None:
    for row in measure(tmp_path, files=8, mib=FILE_MIB, limit_mib=0):
        assert row["worker_mib"] < MAX_MIB, row  # type: ignore[operator]
