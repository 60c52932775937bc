"""One login, and the uploads that it has open.

A login may have several channels, each with its own FileSession and handles. Uploads belong to the login, because all
its channels see its unpublished bytes (docs/contract.md, "What each session sees of a name"). Only the node knows which
name leads to which upload, since other sessions may rename it.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable
from typing import TypedDict

from raftmft.files.write.buffers import Budget
from raftmft.files.write.upload import Upload


class SessionFields(TypedDict, total=False):
    """The fields that identify a session in log lines and traces."""

    session: int
    user: str
    address: str


class UserSession:
    """One authenticated session. The cluster knows it by `id`."""

    def __init__(self, number: int, user: str, uid: int, address: str, budget: Budget) -> None:
        self.id, self.user, self.uid, self.address = number, user, uid, address
        self.user_bytes = user.encode("utf-8", "replace")
        self.owner_bytes = re.sub(r"\s", "_", user).encode("utf-8", "replace")
        """The user's name in listings, whose columns are separated by spaces."""
        self.budget = budget
        self._uploads: dict[int, Upload] = {}
        self.ended = asyncio.Event()
        self.end_reason = ""
        """Why this server is ending the session, or "" if it is not."""
        self.failures = 0
        """The number of failed operations that were reported to the node."""

    @property
    def about(self) -> SessionFields:
        """The fields that identify this session in a log line."""
        return {"session": self.id, "user": self.user, "address": self.address}

    @property
    def handle_count(self) -> int:
        """The number of open handles on all channels."""
        return self.budget.handles

    def upload(self, number: int) -> Upload | None:
        """Returns the session's open upload with this id."""
        return self._uploads.get(number)

    def uploads(self) -> list[Upload]:
        """Returns all open uploads."""
        return list(self._uploads.values())

    def opened(self, upload: Upload) -> None:
        """Records an upload that has begun."""
        self._uploads[upload.id] = upload

    def closed(self, upload: Upload) -> None:
        """Forgets an upload that has ended, so that its name shows the published file again."""
        self._uploads.pop(upload.id, None)

    def removed(self, ids: Iterable[int]) -> None:
        """Records that the name of these uploads was removed. They continue as files without a name."""
        for number in ids:
            upload = self._uploads.pop(number, None)
            if upload is not None:
                upload.is_removed = True
                upload.saves.changed.notify_all()
