"""One login, and the uploads that it has open.

A login may have several channels, each with its own FileSession and handles. Uploads belong to the login, because all
its channels see its unpublished bytes (docs/reference/uploads.md, "What each session sees of a name"). Only the node
knows which name leads to which upload, since other sessions may rename it.

A protocol whose requests are independent of each other gives each one an `IsolatedSession`.
"""

from __future__ import annotations

import asyncio
import itertools
import re
from collections.abc import Awaitable, Callable, Iterable
from typing import Protocol, TypedDict
from weakref import WeakSet

from raftmft.files.overlap import MAX_LOGIN_FILES, Allowance
from raftmft.files.paths import Path
from raftmft.files.write.buffers import Budget
from raftmft.files.write.resume_guard import Reported
from raftmft.files.write.upload import Upload


class SessionFields(TypedDict, total=False):
    """The fields that identify a session in log lines and traces."""

    session: int
    user: str
    address: str


class Channel(Protocol):
    """The handles of one channel (handles.py)."""

    def is_reading(self, file: int) -> bool:
        """Returns whether a published version of the file is open."""


class UserSession:
    """One authenticated session. The cluster knows it by `id`."""

    def __init__(self, number: int, user: str, uid: int, address: str, budget: Budget) -> None:
        self.id = number
        self.user = user
        self.uid = uid
        self.address = address
        self.upload_group = number
        """The file sessions with the same number see each other's unpublished uploads."""
        self.user_bytes = user.encode("utf-8", "replace")
        self.owner_bytes = re.sub(r"\s", "_", user).encode("utf-8", "replace")
        """The user's name in listings, whose columns are separated by spaces."""
        self.start_directory = b""
        """The absolute path at which relative paths begin. It is empty for the root."""
        self.budget = budget
        self.overlapping = Allowance(MAX_LOGIN_FILES)
        self.has_renamed = False
        """Whether an open upload may no longer have the name under which it was opened."""
        self._uploads: dict[int, Upload] = {}
        self.ended = asyncio.Event()
        self.end_reason = ""
        """Why this server is ending the session, or "" if it is not."""
        self.new_files_in_a_row = 0
        """How many of the latest opens for writing were inline uploads to new names."""
        self.failures = 0
        """The number of failed operations that were reported to the node."""
        self.reported_sizes: dict[Path, Reported] = {}
        self.has_listed = False
        """With `reported_sizes`, what the client may know about the sizes of files (sender_view.py)."""
        self.told_progress: set[tuple[int, int]] = set()
        """Each (file, version) for which the latest size query has returned the progress of an overwrite."""
        self.channels: WeakSet[Channel] = WeakSet()
        self.resumes_overwrites = False
        """See Guess.RESUMES_OVERWRITES."""
        self.ping: Callable[[float], Awaitable[bool]] | None = None
        """Returns whether the client responds within that many seconds, if the protocol lets a server ask."""

    @property
    def login(self) -> UserSession:
        """The whole login, which has the current `end_reason` and `failures`."""
        return self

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


class IsolatedSession(UserSession):
    """A part of a login that sees only its own uploads. The login lists them too, so that they are checkpointed."""

    _groups = itertools.count(-1, -1)

    def __init__(self, login: UserSession, budget: Budget) -> None:
        super().__init__(login.id, login.user, login.uid, login.address, budget)
        self._login = login
        self.ended = login.ended
        self.upload_group = next(self._groups)

    @property
    def login(self) -> UserSession:
        """The login that this is a part of."""
        return self._login

    def opened(self, upload: Upload) -> None:
        """Records an upload that has begun."""
        super().opened(upload)
        self.login.opened(upload)

    def closed(self, upload: Upload) -> None:
        """Forgets an upload that has ended."""
        super().closed(upload)
        self.login.closed(upload)

    def removed(self, ids: Iterable[int]) -> None:
        """Like `UserSession.removed`. The uploads of other parts are revoked, and fail at their next step."""
        own = [self._uploads[number] for number in ids if number in self._uploads]
        super().removed([upload.id for upload in own])
        for upload in own:
            self.login.closed(upload)
