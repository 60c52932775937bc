"""Telling systemd how this node is (Type=notify).

A start is over when clients are served, and without a majority of the members after READY_WITHIN_S: boot must not
hang on other hosts, which may be waiting for this one. A stop may take as long as sessions get to end, whatever the
unit says.
"""

from __future__ import annotations

import logging
import os
import socket

import trio

log = logging.getLogger(__name__)

READY_WITHIN_S = 10.0
"""After the node's data is open. An election of three hosts that boot at once takes some two seconds."""
STOP_EXTRA_S = 40.0
"""What a stop may take beside the sessions' time: partials, leadership and the state are seen to."""
TELL_LIMIT_S = 60.0


async def tell_start(serving: trio.Event) -> None:
    """Tells that the start is over, and on what it waits still; returns when clients are served."""
    with trio.move_on_after(READY_WITHIN_S):
        await serving.wait()
    if not serving.is_set():
        await notify_systemd("READY=1\nSTATUS=Waiting for a majority of the members", TELL_LIMIT_S)
        await serving.wait()
    await notify_systemd("READY=1\nSTATUS=Serving", TELL_LIMIT_S)


async def tell_stop(drain_s: float) -> None:
    """Tells that the node stops, and how long that may take."""
    limit_us = int((drain_s + STOP_EXTRA_S) * 1e6)
    await notify_systemd(f"STOPPING=1\nEXTEND_TIMEOUT_USEC={limit_us}", TELL_LIMIT_S)


async def notify_systemd(state: str, within_s: float) -> None:
    """Sends a state like READY=1, and waits `within_s` at most while systemd takes nothing. Does nothing where systemd
    did not start this process. What cannot be told is logged, and the node goes on.
    """
    path = os.environ.get("NOTIFY_SOCKET")
    if not path:
        return
    try:
        with trio.fail_after(within_s), trio.socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify:
            await notify.connect("\0" + path[1:] if path.startswith("@") else path)
            await notify.send(state.encode())
    except (OSError, trio.TooSlowError) as error:
        reason = error.strerror or str(error) if isinstance(error, OSError) else "timed out"
        log.warning("could not notify systemd of %s: NOTIFY_SOCKET %s: %s", state.replace("\n", ", "), path, reason)
