"""Keeps an upload within the space that the cluster has reserved for it in a quota (core/fs/reservations.py).

The reservation is renewed beside the writes when half of its headroom is used, so they rarely wait. A failed renewal
poisons the upload. The first UNRESERVED_BYTES need no reservation for UNRESERVED_S, so a small file costs no log entry.
"""

from __future__ import annotations

import asyncio
import math
import time

from raftmft.core.fs.inline_uploads import MAX_INLINE_BYTES
from raftmft.errors import RaftmftError
from raftmft.files.write.checkpoint import Checkpointed
from raftmft.wire.worker.uploads import ReserveSpace

UNRESERVED_BYTES = MAX_INLINE_BYTES
UNRESERVED_S = 1.0


class Reservation:
    """The space of one upload. `is_of_file` says whether its initial content is that of a published file."""

    def __init__(self, upload: Checkpointed, *, is_of_file: bool, unreserved_s: float = UNRESERVED_S) -> None:
        self._upload = upload
        self.unreserved_s = unreserved_s
        self._unchanged = upload.size if is_of_file else 0
        """Writes before this offset store bytes of the published file again, which the reservation does not cover."""
        self._reached = upload.size
        self._allowed = self._renew_after = upload.size + UNRESERVED_BYTES
        self._announced = 0
        self._due_s: float | None = None
        self._running: asyncio.Task[None] | None = None

    def announce(self, size: int) -> None:
        """Has the next write reserve the whole file, so that competing uploads are refused before they take space."""
        if size > self._allowed:
            self._announced = size
            self._allowed = 0

    def admits(self, offset: int, end: int) -> bool:
        """Returns whether a range may be written. If not, it is requested, and `saves.changed` signals the answer."""
        self._reached = max(self._reached, end)
        is_covered = offset >= self._unchanged and end <= self._allowed
        if not is_covered or end > self._renew_after:
            self._renew(self._unchanged if offset >= self._unchanged else 0)
        elif self._due_s is None:
            self._due_s = time.monotonic() + self.unreserved_s
        return is_covered

    def tick(self) -> None:
        """Reserves the bytes of a small upload that has stayed open. Called several times per second."""
        if self._due_s is not None and time.monotonic() >= self._due_s:
            self._renew(self._unchanged)

    async def settle(self) -> None:
        """Waits for a running renewal, which must not overtake the upload's end. Only a write starts another one."""
        self._due_s = math.inf
        if self._running is not None:
            await asyncio.wait([self._running])

    def _renew(self, unchanged: int) -> None:
        self._due_s = math.inf
        if self._running is None and self._upload.saves.failure is None:
            self._running = asyncio.get_running_loop().create_task(self._request(unchanged))

    async def _request(self, unchanged: int) -> None:
        upload = self._upload
        size = max(self._reached, self._announced)
        request = ReserveSpace(upload.session, upload.id, upload.path, size, unchanged, size == self._announced)
        try:
            allowed = await upload.link.request(request, upload.begun_by)
            self._renew_after = (size + allowed) // 2 if allowed > self._allowed else allowed
            self._allowed = allowed
            self._unchanged = unchanged
        except RaftmftError as error:
            upload.saves.poison(error)
        finally:
            self._running = None
            upload.saves.changed.notify_all()
