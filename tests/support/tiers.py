"""The three tiers of the test suite, and what a test does differently in a soak. See docs/develop.md.

quick   ./scripts/test         tests that are not marked `slow`; of those with real processes, the ones marked `promise`
all     ./scripts/test --all   all tests but those marked `soak`; --remaining omits the quick ones
soak    ./scripts/soak full    all tests, at their full size
        ./scripts/soak timing  tests marked `timed`, one at a time, with production timings and limits on elapsed time
"""

from __future__ import annotations

import os
import subprocess
from typing import TypeVar

T = TypeVar("T")

SOAK_VARIABLE = "RAFTMFT_SOAK"
IN_SOAK = bool(os.environ.get(SOAK_VARIABLE))
IS_TIMED = os.environ.get(SOAK_VARIABLE) == "timing"
USES_GATEWAY = os.environ.get(SOAK_VARIABLE) == "gateway"
REAL_PROCESS_FOLDERS = ("e2e", "panel", "protocols/ssh", "worker", "files/model")
"""Directories below tests/, each with its subdirectories."""
SERVER_FOLDERS = ("/usr/sbin/", "/usr/lib/openssh/")

test_is_marked_timed = True
"""False during a test that lacks the mark (tests/conftest.py)."""


def scaled(suite: T, soak: T) -> T:
    """A number of rounds, a size or a list of cases: the first value in the suite, the second in a soak."""
    return soak if IN_SOAK else suite


def assert_within(took_s: float, limit_s: float, what: str) -> None:
    """An upper limit on elapsed time. Only the timing soak enforces it, since only there the machine is idle."""
    assert test_is_marked_timed, "mark this test `timed`, or the timing soak will not run it"
    assert not IS_TIMED or took_s <= limit_s, f"{what}: {took_s:.3f} s, but the limit is {limit_s} s"


def forbid_servers() -> None:
    """Fails any test that starts one of the system's servers. Tests find those without PATH, so CI cannot hide them."""
    start = subprocess.Popen.__init__

    def start_unless_server(self, args, *more, **options):
        for word in map(str, args if isinstance(args, list | tuple) else [args]):
            assert not word.startswith(SERVER_FOLDERS), f"mark this test `slow`, because it needs {word}"
        start(self, args, *more, **options)

    subprocess.Popen.__init__ = start_unless_server
