"""The space that files use, and when it would run out.

Uploads say nothing about growth, because most files are deleted again. Each node therefore records the cluster's used
space once an hour, in a small file of its own. The rate is measured over whole days, and over a week once there is one,
so that the daily and weekly rhythm of a site does not count as growth.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import trio

from raftmft.cluster.certificates import write_file
from raftmft.core.audit.formats import iso, iso_or_none
from raftmft.core.validity import DAY_MS
from raftmft.errors import ConfigError
from raftmft.node.host import jsonfile
from raftmft.node.members.facts import StatusFacts
from raftmft.node.members.status import describe

EVERY_MS = 3_600_000
MAX_SAMPLES = 8 * 24
MIN_BASIS_MS = 600_000
MAX_BASIS_MS = 7 * DAY_MS
HORIZON_MS = 3653 * DAY_MS
"""No date is given beyond ten years."""
SPACE = {
    "used_bytes": int,
    "room_bytes": int,
    "growth": ({"bytes_per_day": int, "since": str, "full": (str, None)}, None),
}
_KIND = "space history"
_FORMAT = 1


class SpaceUsage(NamedTuple):
    """The space in bytes of files, which count once. It is only approximate unless all members are reporting."""

    used_bytes: int
    room_bytes: int
    is_complete: bool
    trash_bytes: int = 0
    """The part of the used space that can give way to uploads, and therefore is no growth."""

    def sample(self, now_ms: int) -> SpaceSample:
        """Returns the usage from which growth is computed."""
        return SpaceSample(now_ms, max(0, self.used_bytes - self.trash_bytes))


class SpaceSample(NamedTuple):
    """The used space at a time."""

    time_ms: int
    used_bytes: int


def usage_of(facts: StatusFacts, trash_bytes: int = 0) -> SpaceUsage | None:
    """Returns the cluster's usage. Copies that are still to be made count, so a change of members does not move it.

    Returns None while a live member has not reported, as after a restart, because its disk would count as full.
    """
    storing = [member for member in facts.members if member.stores and facts.states.get(member.id) != "dead"]
    if any(member.id not in facts.loads for member in storing):
        return None
    status = describe(facts)
    copies = max(1, min(facts.model.copies, len(storing)))
    return SpaceUsage(
        (status["live_bytes"] + status["to_copy"]["bytes"]) // copies,
        status["room_bytes"],
        all(member["is_reporting"] for member in status["members"]),
        trash_bytes,
    )


class SpaceHistory:
    """The samples in the file at `path`. If it is missing or damaged, the history begins again."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._samples: list[SpaceSample] | None = None
        self._lock = trio.Lock()

    async def record(self, usage: SpaceUsage, now_ms: int) -> dict[str, Any]:
        """Stores the usage if a sample is due, and returns it with its growth in the form SPACE."""
        async with self._lock:
            if self._samples is None:
                self._samples = await trio.to_thread.run_sync(self._load)
            samples = [one for one in self._samples if one.time_ms <= now_ms]  # the clock may have been set back
            if usage.is_complete and (not samples or now_ms - samples[-1].time_ms >= EVERY_MS):
                self._samples = samples = [*samples, usage.sample(now_ms)][-MAX_SAMPLES:]
                content = jsonfile.render(_KIND, _FORMAT, {"samples": samples})
                with suppress(OSError):  # the status reports a full disk, and the next sample writes them all
                    await trio.to_thread.run_sync(write_file, self._path, content)
        return {
            "used_bytes": usage.used_bytes,
            "room_bytes": usage.room_bytes,
            "growth": _growth(samples, usage, now_ms),
        }

    def _load(self) -> list[SpaceSample]:
        try:
            samples = jsonfile.read(self._path, _KIND, _FORMAT)["samples"]
            return [SpaceSample(int(time_ms), int(used_bytes)) for time_ms, used_bytes in samples]
        except OSError, ValueError, TypeError, KeyError, ConfigError:
            return []


def _growth(samples: list[SpaceSample], usage: SpaceUsage, now_ms: int) -> dict[str, Any] | None:
    """Returns None if the history is too short. While a member is silent, the last sample stands for the present."""
    if not samples:
        return None
    last = usage.sample(now_ms) if usage.is_complete else samples[-1]
    basis_ms = min(last.time_ms - samples[0].time_ms, MAX_BASIS_MS)
    if basis_ms < MIN_BASIS_MS:
        return None
    if basis_ms > DAY_MS:
        basis_ms -= basis_ms % DAY_MS
    first = max(one for one in samples if one.time_ms <= last.time_ms - basis_ms)
    bytes_per_day = (last.used_bytes - first.used_bytes) * DAY_MS // (last.time_ms - first.time_ms)
    full_ms = 0
    if bytes_per_day > 0 and (left_ms := usage.room_bytes * DAY_MS // bytes_per_day) <= HORIZON_MS:
        full_ms = now_ms + left_ms
    return {"bytes_per_day": bytes_per_day, "since": iso(first.time_ms), "full": iso_or_none(full_ms)}
