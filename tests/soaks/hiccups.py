"""Simulates a crowded host: each Python process of the run pauses at random.

A test that asks one node and believes it of another, or that needs a fast machine, fails here in one run and not in
one of fifty. `./scripts/soak hiccups` runs all tests so; `./scripts/test -p tests.soaks.hiccups FILE` some of them.
"""

from __future__ import annotations

import _thread
import ctypes
import os
import random
import sysconfig
import time
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import pytest

VARIABLE = "RAFTMFT_HICCUPS"
BETWEEN_S = (0.5, 4.0)
LENGTH_S = (0.03, 0.25)
"""Shorter than an election timeout, so that nobody is taken for dead."""


def _stumble() -> None:
    chance = random.Random()
    sleep_with_the_interpreter_lock = ctypes.PyDLL(None).usleep
    while True:
        time.sleep(chance.uniform(*BETWEEN_S))
        sleep_with_the_interpreter_lock(int(chance.uniform(*LENGTH_S) * 1e6))


def begin() -> None:
    """This process stumbles from now on."""
    _thread.start_new_thread(_stumble, ())
    os.register_at_fork(after_in_child=lambda: _thread.start_new_thread(_stumble, ()))  # tests/support/suite/forked.py


def pytest_configure(config: pytest.Config) -> None:
    """By a .pth file, since tests use PYTHONPATH and sitecustomize themselves. Other runs are not touched by it."""
    if VARIABLE not in os.environ:
        from tests.support.suite import forked

        os.environ[VARIABLE] = forked._ENVIRONMENT[VARIABLE] = str(os.getpid())  # the fork servers stumble too
        hook = Path(sysconfig.get_path("purelib")) / f"stumble-{os.getpid()}.pth"  # sorts after the project's own path
        hook.write_text(
            f"import os; os.environ.get({VARIABLE!r}) == '{os.getpid()}' and "
            "__import__('tests.soaks.hiccups').soaks.hiccups.begin()\n"
        )
        config.add_cleanup(hook.unlink)
        begin()
