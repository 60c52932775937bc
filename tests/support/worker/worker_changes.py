"""What a FakeNode changes inside its worker, so that no test depends on how fast the machine is."""

from __future__ import annotations

import math
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from asyncssh.connection import SSHConnection

from raftmft.files import closing
from raftmft.files.write import checkpoint
from raftmft.protocols.ssh import server
from raftmft.protocols.ssh.sftp import engine
from raftmft.worker import connections

HANG_LIMIT_S = 120.0
CLOCK_POLL_S = 0.005


def lengthen_deadlines() -> None:
    """A slow disk does not cost a session its last checkpoint."""
    closing.LAST_CHECKPOINT_S = connections.KILL_LIMIT_S = HANG_LIMIT_S


def report_load_at_each_tick() -> None:
    connections.LOAD_EVERY_S = 0.0


def disable_timed_checkpoints() -> None:
    """Otherwise an upload that happens to last a second would store its tail once more, and leave a partial."""
    checkpoint.EVERY_S = checkpoint.LATE_S = math.inf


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
