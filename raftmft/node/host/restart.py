"""Ends this node and starts it again, for drills. The memory and the connections of the process go at once,
as when it is killed; but it keeps its id, so that it comes back under any service manager, and under none.
"""

from __future__ import annotations

import os
import sys
from typing import NoReturn

from raftmft.interpreter import python_command
from raftmft.node.host.preflight import pass_on_capabilities

_ENVIRONMENT = dict(os.environ)
"""As at the start: secrets are taken out of it later."""
_AWAY = """\
import os, signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
time.sleep(float(sys.argv[1]))
os.execv(sys.argv[2], sys.argv[2:])
"""


def start_again(after_s: float) -> NoReturn:
    """Nothing is closed, synced or told."""
    pass_on_capabilities()
    command = python_command("-c", _AWAY, str(after_s), *python_command(*sys.orig_argv[1:]))
    os.execve(command[0], command, _ENVIRONMENT)
