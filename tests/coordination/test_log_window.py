"""Small files use the Raft log as far as the line to a remote voter carries them."""

from __future__ import annotations

import math

from raftmft.coordination.log_window import INITIAL_BYTES, LogWindow

STEP_S = 0.25
FILE_BYTES = 16_000
FILES_PER_STEP = 200
REPORT_DELAY_STEPS = 3
THIN = 250e3


def simulate(bytes_per_s, *, is_measured=False):
    """Returns the largest backlog in bytes, and how many files went into the log in the last second of 20."""
    window = LogWindow()
    admitted = []
    applied = [0.0] * REPORT_DELAY_STEPS
    backlog = 0
    for step in range(80):
        rate = bytes_per_s if is_measured else math.inf
        window.update(sum(admitted), int(applied[-REPORT_DELAY_STEPS]), rate, step * STEP_S)
        admitted.append(sum(window.admit(FILE_BYTES) for _ in range(FILES_PER_STEP)))
        backlog = max(backlog, sum(admitted) - applied[-1])
        applied.append(min(sum(admitted), applied[-1] + bytes_per_s * STEP_S / FILE_BYTES))
    return backlog * FILE_BYTES, sum(admitted[-4:])


def test_a_fast_line_soon_carries_every_file():
    assert simulate(125e6)[1] == 4 * FILES_PER_STEP


def test_a_thin_line_is_never_far_behind():
    assert simulate(THIN)[0] <= 3 * THIN
    assert simulate(THIN, is_measured=True)[0] <= 0.1 * THIN


def test_a_voter_that_is_down_has_little_content_to_catch_up_with():
    assert simulate(0)[0] <= INITIAL_BYTES


def test_nothing_is_limited_without_a_remote_voter():
    window = LogWindow()
    window.update(1, 0, THIN, 0)
    assert not window.admit(1 << 20)
    window.update(1, None, math.inf, 1)
    assert window.admit(1 << 20)
