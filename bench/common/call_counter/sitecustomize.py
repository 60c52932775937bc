"""Counts the function calls of a Python process that has this directory on its PYTHONPATH.

The process announces itself with the file PID.ready in the directory $BENCH_CALLS_DIR. On each SIGUSR2, it writes its
counts so far to PID.json. The main thread is profiled from the first signal on, so it runs at full speed until then.
Python 3.11 cannot attach a profiler to a running thread, so the other threads are profiled from their start.

This file imports nothing from the checkout, because it is also loaded into released versions.
"""

from __future__ import annotations

import cProfile
import json
import os
import signal
import sys
import threading
from collections import Counter
from pathlib import Path

_main = cProfile.Profile(subcalls=False)
_profiles = [_main]


def _profile_this_thread(*_: object) -> None:
    profile = cProfile.Profile(subcalls=False)
    _profiles.append(profile)
    profile.enable()


def _report(*_: object) -> None:
    _main.disable()
    python = Counter[str]()
    c = Counter[str]()
    for entry in (entry for profile in list(_profiles) for entry in profile.getstats()):
        if isinstance(entry.code, str):
            c[entry.code] += entry.callcount
        elif entry.code.co_filename != __file__:
            python[f"{entry.code.co_filename}:{entry.code.co_firstlineno} {entry.code.co_qualname}"] += entry.callcount
    partial = Path(os.environ["BENCH_CALLS_DIR"], f"{os.getpid()}.partial")
    partial.write_text(json.dumps({"python": python, "c": c}))
    partial.rename(partial.with_suffix(".json"))
    _main.enable()


if "BENCH_CALLS_DIR" in os.environ:
    signal.signal(signal.SIGUSR2, _report)
    if sys.version_info < (3, 12):  # later versions apply one profiler to all threads
        threading.setprofile(_profile_this_thread)
    Path(os.environ["BENCH_CALLS_DIR"], f"{os.getpid()}.ready").touch()
