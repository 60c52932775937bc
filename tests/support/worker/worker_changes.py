"""What a FakeNode changes inside its worker, so that no test depends on how fast the machine is."""

from __future__ import annotations

import itertools
import logging
import math
import time
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from asyncssh.connection import SSHConnection

from raftmft.files.write.checkpoint import CheckpointTimings
from raftmft.logs.rate_limit import PERIOD_S, LimitedLog
from raftmft.protocols import tls_failures
from raftmft.protocols.ssh import server
from raftmft.protocols.ssh.sftp import engine
from raftmft.worker.connections import WorkerTimings

HANG_LIMIT_S = 120.0
CLOCK_POLL_S = 0.005


def timings_for_tests(*, timed_checkpoints: bool, **fields: float) -> WorkerTimings:
    """A slow disk does not cost a session its last checkpoint, and the load is reported at each tick.

    With `timed_checkpoints`, an upload that happens to last a second stores its tail once more, and leaves a partial.
    """
    checkpoints = CheckpointTimings(last_s=HANG_LIMIT_S)
    if not timed_checkpoints:
        checkpoints = replace(checkpoints, every_s=math.inf, late_s=math.inf)
    return replace(WorkerTimings(checkpoints=checkpoints, kill_limit_s=HANG_LIMIT_S, load_every_s=0), **fields)


def log_each_tls_failure() -> None:
    """Gives the rate limiters a clock on which a whole period passes between two failures."""
    log = logging.getLogger(tls_failures.__name__)
    tls_failures._logs.default_factory = lambda: LimitedLog(log, clock=itertools.count(0, PERIOD_S).__next__)


def record_disconnects(path: str) -> None:
    """Appends the reason of each DISCONNECT to a file, before it is sent."""
    send = SSHConnection._send_disconnect

    def recording(self: Any, code: int, reason: str, lang: str) -> None:
        if self._transport is not None:
            with open(path, "a") as file:
                print(reason, file=file)
        send(self, code, reason, lang)

    SSHConnection._send_disconnect = recording


def use_manual_clock(path: str) -> None:
    """Keepalives and the idle time of sessions follow the number of seconds in a file."""

    def now_s() -> float:
        return float(Path(path).read_text())

    def set_keepalive_timer(self: Any) -> None:
        due_s = now_s() + self._keepalive_interval

        def poll() -> None:
            fire = self._keepalive_timer_callback if now_s() >= due_s else poll
            self._keepalive_timer = self._loop.call_later(CLOCK_POLL_S, fire)

        if self._keepalive_interval:
            poll()

    SSHConnection._set_keepalive_timer = set_keepalive_timer
    server.time = engine.time = SimpleNamespace(**vars(time) | {"monotonic": now_s})
