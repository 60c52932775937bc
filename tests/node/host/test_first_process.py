"""A node that is started as process 1 continues under an init, which reaps orphans and forwards signals."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

NODE = """
import os, signal, subprocess, sys, time
from raftmft.node.host.first_process import continue_under_init

continue_under_init()
orphan = int(subprocess.check_output("true & echo $!", shell=True))
while os.path.exists(f"/proc/{orphan}"):
    time.sleep(0.01)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
os.kill(1, signal.SIGTERM)
signal.sigwait([signal.SIGTERM])
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
@pytest.mark.parametrize(("end", "code"), [("sys.exit(6)", 6), ("os.kill(os.getpid(), signal.SIGKILL)", 137)])
def test_orphans_are_reaped_and_signals_and_the_exit_code_are_passed_on(end: str, code: int) -> None:
    in_container = ["unshare", "--pid", "--kill-child", "--mount-proc"]
    assert subprocess.run([*in_container, sys.executable, "-c", NODE + end], timeout=120).returncode == code
