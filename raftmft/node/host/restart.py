"""Restarts this node by replacing its process image, for drills.

The process loses its memory and connections immediately, as if it were killed. It keeps its pid, so the restart works
with any service manager, and without one.
"""

from __future__ import annotations

import os
import sys
from typing import NoReturn

from raftmft.interpreter import python_command
from raftmft.node.host.heartbeat import HEARTBEAT
from raftmft.node.host.preflight import pass_on_capabilities

_ENVIRONMENT = dict(os.environ)
"""A copy of the original environment, because secrets are later removed from `os.environ`."""
_AWAY = """\
import os, signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
time.sleep(float(sys.argv[1]))
os.execv(sys.argv[2], sys.argv[2:])
"""


def start_again(after_s: float) -> NoReturn:
    """Starts the node again after `after_s` seconds, without closing or syncing anything or notifying a member."""
    HEARTBEAT.suspend(after_s)
    pass_on_capabilities()
    command = python_command("-c", _AWAY, str(after_s), *python_command(*sys.orig_argv[1:]))
    os.execve(command[0], command, _ENVIRONMENT)
