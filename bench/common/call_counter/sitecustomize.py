"""Counts the function calls of a Python process that has this directory on its PYTHONPATH.

The process announces itself with the file PID.ready in the directory $BENCH_CALLS_DIR. On each SIGUSR2, it writes its
counts so far to PID.json. All threads are profiled from the first signal on, so they run at full speed until then.

This file imports nothing from the checkout, because it is also loaded into released versions.
"""

from __future__ import annotations

import cProfile
import json
import os
import signal
from collections import Counter
from pathlib import Path

_profile = cProfile.Profile(subcalls=False)


def _report(*_: object) -> None:
    _profile.disable()
    python = Counter[str]()
    c = Counter[str]()
    for entry in _profile.getstats():
        if isinstance(entry.code, str):
            c[entry.code] += entry.callcount
        elif entry.code.co_filename != __file__:
            python[f"{entry.code.co_filename}:{entry.code.co_firstlineno} {entry.code.co_qualname}"] += entry.callcount
    partial = Path(os.environ["BENCH_CALLS_DIR"], f"{os.getpid()}.partial")
    partial.write_text(json.dumps({"python": python, "c": c}))
    partial.rename(partial.with_suffix(".json"))
    _profile.enable()


if "BENCH_CALLS_DIR" in os.environ:
    signal.signal(signal.SIGUSR2, _report)
    Path(os.environ["BENCH_CALLS_DIR"], f"{os.getpid()}.ready").touch()
