"""Changes the scheduling priority of a benchmark, for measurements on a machine that is also used for other work."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path


def set_nice(nice: int) -> None:
    """Sets the nice value of this process and its future children. A negative value requires root.

    Linux first divides CPU time among sessions (see "autogroup" in sched(7)), so the session's value is set as well.
    """
    with suppress(PermissionError):  # a process group leader cannot start a session, and stays in its current one
        os.setsid()
    os.nice(nice)
    Path("/proc/self/autogroup").write_text(str(nice))
