"""Reports the node's status to systemd (Type=notify).

The node reports that it is ready when it serves clients, or after READY_WITHIN_S if it has no quorum. The host's boot
must not block on other hosts, which may be waiting for this one. A stopping node extends the unit's timeout to cover
the time that sessions get to finish. heartbeat.py feeds the watchdog.
"""

from __future__ import annotations

import logging
import os
import socket
from collections.abc import Callable

import trio

log = logging.getLogger(__name__)

READY_WITHIN_S = 10.0
"""Counted from when the node has opened its data. Three hosts that boot together elect a leader in about 2 seconds."""
STOP_EXTRA_S = 40.0
"""The time that a stop may need in addition to draining: for partial uploads, leadership transfer and the state."""
NOTIFY_LIMIT_S = 60.0


async def report_start(serving: trio.Event, listening: trio.Event | None = None) -> None:
    """Reports that the node is ready, and whether it is still waiting for a quorum. Returns when it serves clients.

    Nothing is reported before `listening` is set, because a script may connect as soon as the start has ended.
    """
    with trio.move_on_after(READY_WITHIN_S):
        await serving.wait()
    if listening is not None:
        await listening.wait()
    if not serving.is_set():
        await notify_systemd("READY=1\nSTATUS=Waiting for a majority of the members", NOTIFY_LIMIT_S)
        await serving.wait()
    await notify_systemd("READY=1\nSTATUS=Serving", NOTIFY_LIMIT_S)


async def report_upgrade(finished: trio.Event, reason: Callable[[], str]) -> None:
    """Returns when the cluster's upgrade has finished. If that takes long, reports the node as ready meanwhile."""
    with trio.move_on_after(READY_WITHIN_S):
        await finished.wait()
    if not finished.is_set():
        await notify_systemd(f"READY=1\nSTATUS={reason()}", NOTIFY_LIMIT_S)
        await finished.wait()


async def report_stop(drain_s: float) -> None:
    """Reports that the node is stopping, and how long that may take."""
    limit_us = int((drain_s + STOP_EXTRA_S) * 1e6)
    await notify_systemd(f"STOPPING=1\nEXTEND_TIMEOUT_USEC={limit_us}", NOTIFY_LIMIT_S)


async def notify_systemd(state: str, within_s: float) -> None:
    """Sends a state like READY=1, waiting at most `within_s` for systemd to accept it.

    Does nothing unless systemd started this process. A failure is only logged.
    """
    path = os.environ.get("NOTIFY_SOCKET")
    if not path:
        return
    try:
        with trio.fail_after(within_s), trio.socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify:
            await notify.connect(_address(path))
            await notify.send(state.encode())
    except (OSError, trio.TooSlowError) as error:
        reason = error.strerror or str(error) if isinstance(error, OSError) else "timed out"
        log.warning("could not notify systemd of %s: NOTIFY_SOCKET %s: %s", state.replace("\n", ", "), path, reason)


def notify_now(state: str) -> None:
    """Sends a state without waiting, from any thread. NOTIFY_SOCKET must be set. Raises OSError."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as notify:
        notify.sendto(state.encode(), _address(os.environ["NOTIFY_SOCKET"]))


def take_watchdog_limit_s() -> float:
    """Returns the unit's WatchdogSec=, or 0 if systemd does not watch this process (sd_watchdog_enabled(3)).

    Removes the variables that say so, because they do not apply to child processes.
    """
    limit_us = os.environ.pop("WATCHDOG_USEC", "")
    pid = os.environ.pop("WATCHDOG_PID", str(os.getpid()))
    is_watched = bool(os.environ.get("NOTIFY_SOCKET")) and pid == str(os.getpid()) and limit_us.isdecimal()
    return int(limit_us) / 1e6 if is_watched else 0.0


def _address(path: str) -> str:
    return "\0" + path[1:] if path.startswith("@") else path
