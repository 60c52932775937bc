"""`status --wait restored` after the end of a restore, when the reports of other members are still on their way."""

from __future__ import annotations

import math
from types import SimpleNamespace

import pytest

from raftmft.cli.backup import restore_copy as backup_restore

ENDED_AT = 46


class Node:
    """Answers with one report of a member after the other, and then repeats the last. Only pauses take time."""

    def __init__(self, *reports):
        self.reports = reports
        self.asked = 0
        self.now = 0.0

    def get(self, _):
        applied_index, missing_chunks = self.reports[min(self.asked, len(self.reports) - 1)]
        self.asked += 1
        return {
            "restore": None,
            "last_restore": {"outcome": "complete"},
            "commit_index": ENDED_AT + self.asked - 1,
            "members": [{"applied_index": applied_index, "missing_chunks": missing_chunks}],
        }

    def pause(self, seconds):
        self.now += seconds


@pytest.fixture
def wait(monkeypatch):
    def wait(*reports, timeout_s=math.inf):
        node = Node(*reports)
        monkeypatch.setattr(backup_restore, "time", SimpleNamespace(monotonic=lambda: node.now, sleep=node.pause))
        backup_restore.wait_until_restored(node, 0.0, timeout_s)
        return node

    return wait


def test_the_wait_continues_while_missing_chunk_counts_predate_the_end_of_the_restore(wait):
    assert wait((ENDED_AT - 1, 1), (ENDED_AT - 1, 1), (ENDED_AT, 0)).asked == 3


def test_a_member_that_still_lacks_chunks_afterwards_is_not_waited_for(wait):
    assert wait((ENDED_AT - 1, 1), (ENDED_AT, 1)).asked == 2


def test_an_old_report_without_missing_chunks_is_not_waited_for(wait):
    assert wait((ENDED_AT - 1, 0)).asked == 1


@pytest.mark.parametrize(("timeout_s", "waited_s"), [(math.inf, backup_restore.REPORTS_LIMIT_S), (2, 2), (0, 0)])
def test_the_wait_for_a_member_that_does_not_catch_up_is_limited(wait, timeout_s, waited_s):
    assert wait((ENDED_AT - 1, 1), timeout_s=timeout_s).now == pytest.approx(waited_s, abs=0.11)
