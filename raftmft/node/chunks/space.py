"""Monitors this member's disk, decides whether it accepts new content, and computes the cluster's capacity.

A disk fills up in stages (store/reserve.py). When free space falls below the reserve, the member accepts no new chunks.
Other members store its share, including the uploads of its own clients, and its repairer fetches the missing chunks
once there is space again. Below the floor, not even the journal grows. The member then stops responding, as if its disk
were stalled, and resumes automatically. Each member gossips the state of its disk, so that the others do not have to
find out from a refused request.

A full disk accepts content again only when a further 1/RESUME_SHARE of its size is free beyond the reserve. This keeps
a disk near the limit from changing state with every chunk.
"""

from __future__ import annotations

import logging
import os
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from raftmft.coordination.swim import Disk, Load
from raftmft.core.manifest import CHUNK_SIZE
from raftmft.core.members.placement import write_quorum
from raftmft.logs.lines import fields
from raftmft.store.reserve import floor_bytes, reserve_bytes
from raftmft.store.space import Usage

log = logging.getLogger(__name__)

FILLING_SHARE = 20
"""A disk is reported as filling up when less than 1/FILLING_SHARE of it (5 %) is left for content."""
LEAST_ROOM_BYTES = 4 * CHUNK_SIZE
"""With less room the disk is full: there are several writers, and each may take a chunk before the next look."""
RESUME_SHARE, MOST_RESUME_BYTES = 100, 256 << 20
STALLED_S = 2.0
"""A longer sync is reported to the other members, which then route new sessions elsewhere."""
ANSWERS_S = 0.5
"""One that takes longer may be the beginning of that."""

PACE_S = 20.0
"""So far back goes what is called the present pace."""
_DESCRIPTIONS = {
    Disk.FILLING: "disk {percent} % full",
    Disk.FULL: "disk full, accepts no new content",
    Disk.STALLED: "disk does not respond",
    Disk.STUCK: "disk completely full, nothing can be written",
}


def describe_disk(name: str, disk: Disk, percent: int) -> str:
    """One line about a member's disk, the same in `status` and in the log; "" if all is well."""
    text = _DESCRIPTIONS.get(disk, "")
    return f"{name}: {text.format(percent=percent)}" if text else ""


@dataclass(frozen=True, slots=True)
class DiskUsage:
    """What a look at the disk found, in bytes. `size`: of what is used or free for this node; `room`: what content may
    still take.
    """

    size: int
    free: int
    room: int
    is_stuck: bool

    @property
    def percent(self) -> int:
        """How full it is, as `df` tells it."""
        return percent_full(self.size, self.free)


def percent_full(size: int, free: int) -> int:
    """0 to 100, rounded as `df` does."""
    return -(-100 * (size - free) // size) if size else 0


def look_at(directory: str | os.PathLike[str], segment_bytes: int) -> DiskUsage:
    """The disk below a directory, now. OSError."""
    disk = os.statvfs(directory)
    whole, free = disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize
    used = (disk.f_blocks - disk.f_bfree) * disk.f_frsize
    return DiskUsage(used + free, free, max(0, free - reserve_bytes(whole, segment_bytes)), free <= floor_bytes(whole))


class DiskSpace:
    """This member's disk. `look` is to be called several times a second; it blocks for microseconds.

    `load_of` gives a member's last load; `syncing_s` for how long a sync of this node has been under way (0.0: none);
    `usage` what the chunk store takes.
    """

    def __init__(self, name: str, directory: str, segment_bytes: int, load_of: Callable[[str], Load | None],
                 syncing_s: Callable[[], float], usage: Callable[[], Usage]) -> None:
        self._name, self._directory, self._segment_bytes = name, directory, segment_bytes
        self._load_of, self._syncing_s, self._usage = load_of, syncing_s, usage
        self.now = look_at(directory, segment_bytes)
        self.disk = Disk.FINE
        self.counts_as_full = False  # in a drill

    def look(self) -> Disk:
        """Measures, and logs what has changed."""
        try:
            self.now = look_at(self._directory, self._segment_bytes)
        except OSError as error:
            log.error("cannot determine the free space of %s: %s", self._directory, error,
                      extra=fields(file=self._directory))
            return self.disk
        before, self.disk = self.disk, self._judge()
        if self.disk is not before:
            self._log_change(before)
        return self.disk

    def report(self) -> dict[str, Any]:
        """Looks, and gives what this member's Load says of its disk."""
        disk, now, used = self.look(), self.now, self._usage()
        return {"disk": disk, "disk_free": now.free, "disk_mib": now.size >> 20, "room_mib": now.room >> 20,
                "live_mib": -(-used.live >> 20), "reclaimable_mib": used.reclaimable >> 20}

    def numbers(self) -> dict[str, float]:
        """For metrics.py, as of the last look."""
        now, used = self.now, self._usage()
        return {"disk_free_bytes": now.free, "disk_size_bytes": now.size, "disk_room_bytes": now.room,
                "disk_full": not self.disk.has_room, "chunk_bytes": used.live,
                "reclaimable_bytes": used.reclaimable}

    def has_room(self) -> bool:
        """Whether this member takes new content."""
        return self.disk.has_room

    def answers(self) -> bool:
        """Whether what is written here reaches the disk before long."""
        return self._syncing_s() < ANSWERS_S and self.disk is not Disk.STUCK

    def takes(self, member: str) -> bool:
        """Whether a member takes new content, as far as it has said."""
        load = self._load_of(member)
        return load is None or load.disk.has_room

    def volume(self, members: Iterable[str], replicas: int) -> tuple[int, int]:
        """How many bytes of files these members can keep together, and how many more they can take now."""
        loads = [load for member in members if (load := self._load_of(member)) is not None]
        # Version 0.1.0 tells only what is free.
        sizes = [(load.disk_mib << 20) or load.disk_free for load in loads]
        rooms = [load.room_mib << 20 if load.disk_mib else load.disk_free for load in loads]
        copies = min(replicas, len(loads))
        return files_bytes(sizes, copies), files_bytes(rooms, copies)

    def _judge(self) -> Disk:
        now = self.now
        if now.is_stuck:
            return Disk.STUCK
        if self._syncing_s() >= STALLED_S:
            return Disk.STALLED
        least = LEAST_ROOM_BYTES
        if not self.has_room():
            least += min(now.size // RESUME_SHARE, MOST_RESUME_BYTES)
        if now.room < least or self.counts_as_full:
            return Disk.FULL
        return Disk.FILLING if now.room < now.size // FILLING_SHARE else Disk.FINE

    def _log_change(self, before: Disk) -> None:
        text, more = describe_disk(self._name, self.disk, self.now.percent), fields(file=self._directory)
        if not self.disk.has_room:
            log.error("%s; free space there or add members", text, extra=more)
        elif not before.has_room:
            log.warning("%s: disk accepts new content again, it is %d %% full",
                        self._name, self.now.percent, extra=more)
        elif before is Disk.STALLED:
            log.warning("%s: disk responds again", self._name, extra=more)
        elif text:
            log.warning("%s", text, extra=more)


class GrowthRate:
    """How fast a count grew in the last `over_s` seconds."""

    def __init__(self, over_s: float = PACE_S) -> None:
        self._over_s = over_s
        self._seen: deque[tuple[float, int]] = deque()

    def per_s(self, now: float, count: int) -> float:
        """Takes the count as of `now` (any steady clock, in s); by how much it grew a second."""
        seen = self._seen
        seen.append((now, count))
        while seen[0][0] < now - self._over_s:
            seen.popleft()
        at, before = seen[0]
        return (count - before) / (now - at) if now > at else 0.0


def files_bytes(rooms: Iterable[int], replicas: int) -> int:
    """How many bytes of files members with this much room can take: with `replicas` copies while so many have room, and
    with fewer as long as a write quorum has.
    """
    left, total = [room for room in rooms if room > 0], 0
    while len(left) >= write_quorum(replicas):
        if not (fits := cluster_bytes(left, min(replicas, len(left)))):
            break
        total += fits
        left = [room - fits for room in left if room > fits]
    return total


def cluster_bytes(rooms: Iterable[int], replicas: int) -> int:
    """How many bytes of content fit if each is kept by `replicas` of the members that have this much room."""
    left, copies = sorted(rooms, reverse=True), max(1, replicas)
    # A member with more than its share keeps a copy of everything; the others divide the rest of the copies.
    while left and copies > 1 and left[0] * copies > sum(left):
        left.pop(0)
        copies -= 1
    return sum(left) // copies
