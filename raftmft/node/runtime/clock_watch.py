"""Notices that the clocks were set back, and logs what that means for access (core/machine/access_time.py)."""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.core.state import MAX_LEAD_MS
from raftmft.errors import RaftmftError
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.tasks import note_run
from raftmft.text.ages import age_text
from raftmft.wakeups import next_beat

log = logging.getLogger(__name__)

LOOK_EVERY_S = 60.0


def setback_warning(machine: Machine) -> str:
    """Returns one line while the access time is before the state's time, and otherwise ""."""
    if not (lead_ms := machine.now_ms - machine.access_ms):
        return ""
    return (
        f"the clocks were set back, so accounts and keys that expired in the last {age_text(lead_ms // 1000)} of "
        "the recorded time are valid again"
    )


async def watch_clocks(machine: Machine, epoch: Epoch, clock_ms: Callable[[], int]) -> None:
    """Logs each setback once. Runs until cancelled."""
    is_logged = False
    while True:
        if machine.access_ms > clock_ms() + MAX_LEAD_MS:
            with suppress(RaftmftError):  # without a quorum, the next round tries again
                await epoch.barrier(timed=True)  # only an entry brings the new time, and a banned client causes none
        warning = setback_warning(machine)
        if warning and not is_logged:
            log.warning("%s; check the clocks of all hosts", warning)
        is_logged = bool(warning)
        note_run()
        await trio.sleep_until(next_beat(LOOK_EVERY_S))
