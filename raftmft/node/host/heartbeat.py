"""Sends the node's heartbeat to a watchdog, which ends the node if the heartbeat stops.

The watchdog is systemd's (WatchdogSec=) or, in a container, a child process (watchdog.py). The heartbeat shows only
that the process makes progress. It does not depend on the quorum or on the disk, because a restart repairs neither.

While the node's components run, their event loop sends the heartbeat, so it stops if that loop is blocked. Before and
after that, the main thread may block for any time: it opens the files, joins a cluster, or waits for free space. A
thread sends the heartbeat then, so it stops only if the whole process does.
"""

from __future__ import annotations

import faulthandler
import logging
import os
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from raftmft.errors import ConfigError
from raftmft.interpreter import python_command
from raftmft.node.host import systemd, watchdog
from raftmft.wakeups import beat

log = logging.getLogger(__name__)

LIMIT_VARIABLE = "RAFTMFT_WATCHDOG_S"
CONTAINER_LIMIT_S = 120
"""The same as WatchdogSec= in the unit. It is below the limit of the chart's liveness probe, which logs no stacks."""
MAX_LIMIT_S = 86400


class Heartbeat:
    """The heartbeat of a process. Its methods have no effect unless `start` has found or started a watchdog."""

    def __init__(self) -> None:
        self._is_from_event_loop = self._has_failed = False
        self._systemd_limit_s = self._own_limit_s = self._period_s = 0.0
        self._watchdog: subprocess.Popen[bytes] | None = None
        self._stopped = threading.Event()
        self._sending = threading.Lock()

    def start(self, *, in_container: bool) -> None:
        """Starts the heartbeat if there is a time limit. Raises ConfigError if LIMIT_VARIABLE is not valid."""
        self._own_limit_s = _own_limit_s(CONTAINER_LIMIT_S if in_container else 0)
        self._systemd_limit_s = systemd.take_watchdog_limit_s()
        if limits := [limit_s for limit_s in (self._own_limit_s, self._systemd_limit_s) if limit_s]:
            self._period_s = min(limits) / watchdog.PERIODS
            # These handlers need neither the event loop nor the interpreter lock.
            faulthandler.register(watchdog.HANG_SIGNAL, 2, chain=True)
            faulthandler.enable(2)  # Before version 240, systemd always sends SIGABRT.
            self._send()
            threading.Thread(target=self._send_from_thread, name="heartbeat", daemon=True).start()

    def stop(self) -> None:
        """Ends the heartbeat but not the watchdog, which then ends a process that fails to exit."""
        self._send()
        self._stopped.set()

    async def run(self) -> None:
        """Sends the heartbeat from the event loop until it is cancelled. Use it inside `from_event_loop(True)`."""
        while self._period_s:
            await beat(self._period_s)
            self._send()

    @contextmanager
    def from_event_loop(self, is_required: bool) -> Iterator[None]:
        """Sets whether only `run` sends the heartbeat within the block. With False, the block may take any time."""
        before = self._is_from_event_loop
        self._is_from_event_loop = is_required
        self._send()
        try:
            yield
        finally:
            self._is_from_event_loop = before
            self._send()

    def suspend(self, seconds: float) -> None:
        """Prepares the watchdogs for an exec, after which this process sends no heartbeat for `seconds`."""
        with self._sending:
            self._stopped.set()
            if self._watchdog is not None:
                self._watchdog.kill()
                self._watchdog.communicate()
            if self._systemd_limit_s:
                try:
                    systemd.notify_now(f"EXTEND_TIMEOUT_USEC={int((seconds + self._systemd_limit_s) * 1e6)}")
                except OSError as error:
                    log.warning("could not extend the timeout of systemd's watchdog: %s", error)

    def _send_from_thread(self) -> None:
        while not self._stopped.wait(self._period_s):
            if not self._is_from_event_loop:
                self._send()

    def _send(self) -> None:
        with self._sending:
            if self._stopped.is_set():
                return
            try:
                if self._systemd_limit_s:
                    systemd.notify_now("WATCHDOG=1")
                if self._own_limit_s:
                    self._send_to_own_watchdog()
            except OSError as error:
                if not self._has_failed:
                    log.warning("could not send a heartbeat to the watchdog: %s", error)
                self._has_failed = True
            else:
                self._has_failed = False

    def _send_to_own_watchdog(self) -> None:
        if self._watchdog is not None and self._watchdog.poll() is not None:
            log.warning("the watchdog process ended; starting another")
            self._watchdog.communicate()
            self._watchdog = None
        if self._watchdog is None:
            # In its own session, it does not get the signals that are sent to the node's process group.
            self._watchdog = subprocess.Popen(
                python_command("-I", "-S", watchdog.__file__, str(os.getpid()), str(self._own_limit_s)),
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                start_new_session=True,
            )
        assert self._watchdog.stdin is not None
        pipe = self._watchdog.stdin.fileno()
        os.set_blocking(pipe, False)
        os.write(pipe, b".")


def _own_limit_s(default: int) -> int:
    text = os.environ.get(LIMIT_VARIABLE, "").strip() or str(default)
    if not text.isdecimal() or len(text) > len(str(MAX_LIMIT_S)) or int(text) > MAX_LIMIT_S:
        raise ConfigError(
            f"{LIMIT_VARIABLE} must be the number of seconds after which a hung node is ended, at most "
            f"{MAX_LIMIT_S}, or 0 to turn the watchdog off"
        )
    return int(text)


HEARTBEAT = Heartbeat()
"""The heartbeat of this process."""
