"""The watchdog process of a node that systemd does not watch. It ends a hung node, so that its container is restarted.

The node writes a byte to this process's standard input for each heartbeat (heartbeat.py). The watchdog counts the
periods without one instead of reading a clock. If the container or the machine is paused, the watchdog is paused too,
so the whole pause counts as one period. The process exits when its input closes, and depends only on this file.
"""

import os
import select
import signal
import sys

PERIODS = 8
"""The number of heartbeats within the time limit."""
HANG_SIGNAL = signal.SIGUSR2
"""Makes the node print its threads' stacks and exit. SIGABRT would also write a core dump, which contains keys."""
REPORT_LIMIT_S = 5.0


def is_hung(heartbeats: int, limit_s: float) -> bool:
    """Reads the descriptor `heartbeats`. Returns True when it has been silent for `limit_s`, and False if it closes."""
    readable = select.poll()
    readable.register(heartbeats, select.POLLIN)
    missed = 0
    while missed < PERIODS:
        if not readable.poll(1000 * limit_s / PERIODS):
            missed += 1
        elif os.read(heartbeats, 4096):
            missed = 0
        else:
            return False
    return True


def _end(node: int, heartbeats: int, limit_s: float) -> None:
    def kill(*_: object) -> None:
        if os.getppid() == node:
            os.kill(node, signal.SIGKILL)
        os._exit(0)

    # The node may be hung because nobody reads its log. In that case, this message and the stacks block too.
    signal.signal(signal.SIGALRM, kill)
    signal.setitimer(signal.ITIMER_REAL, REPORT_LIMIT_S)
    try:
        os.write(
            2,
            f"raftmft: the node (process {node}) is hung: it has not responded for {limit_s:g} s "
            "(RAFTMFT_WATCHDOG_S). Ending it so that it is restarted; its stacks follow\n".encode(),
        )
    except OSError:
        pass  # The log is closed, or its disk is full.
    if os.getppid() == node:
        os.kill(node, HANG_SIGNAL)
        os.kill(node, signal.SIGCONT)  # A stopped process handles no other signal.
    while os.read(heartbeats, 4096):
        pass


if __name__ == "__main__":
    if is_hung(0, float(sys.argv[2])):
        _end(int(sys.argv[1]), 0, float(sys.argv[2]))
