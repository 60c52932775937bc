"""Describes what an operation would touch, which decides whether it may overlap others (overlap.py)."""

from __future__ import annotations

from raftmft.core.manifest import CHUNK_SIZE
from raftmft.files.attrs import FileAttrs
from raftmft.files.handles import MAX_HANDLES, Handle, InlineHandle, ReadFile, WriteHandle, WriteMode
from raftmft.files.overlap import Access, AccessKind
from raftmft.files.paths import BadPath, parse_path
from raftmft.files.session_parts import SessionParts
from raftmft.files.user_session import UserSession

SPARE_HANDLES = 1024
"""Opens do not overlap this close to MAX_HANDLES, because an open counts only when it has succeeded."""


class Accesses:
    """The accesses of one channel's operations. Each method returns None if the operation has to run alone."""

    def __init__(self, user: UserSession, parts: SessionParts) -> None:
        self._user = user
        self._inline = parts.inline
        self._pace = parts.upload_pace

    def look(self, path: bytes) -> Access | None:
        """For `stat`, `real_path` and `read_link`."""
        return self._at(AccessKind.LOOK, path)

    def open(self, path: bytes, how: WriteMode | None) -> Access | None:
        """For `open_write`, or without `how`, for `open_read` and `open_directory`."""
        budget = self._user.budget
        if budget.handles >= MAX_HANDLES - SPARE_HANDLES or not budget.has_handle():
            return None
        if how is None:
            return self._at(AccessKind.LOOK, path)
        is_whole = how.create and (how.truncate or how.exclusive) and not how.append
        return self._at(AccessKind.CREATE, path) if is_whole else None

    def name(self, path: bytes, other: bytes | None = None) -> Access | None:
        """For creating, removing or renaming a name."""
        return self._at(AccessKind.NAME, path) if other is None or self._at(AccessKind.NAME, other) else None

    def set_attrs(self, path: bytes, attrs: FileAttrs) -> Access | None:
        """For `set_attrs`, which is one command unless it resizes or may lead to an open upload."""
        has_uploads = self._user.uploads() or self._user.upload_group in self._inline.by_session
        return None if has_uploads or attrs.size is not None else self._at(AccessKind.NAME, path)

    def read(self, handle: Handle | None) -> Access | None:
        """For `read`."""
        return Access(AccessKind.READ, handle.path, may_wait=False) if isinstance(handle, ReadFile) else None

    def write(self, handle: Handle | None, offset: int = 0) -> Access | None:
        """For `write`, and for the attributes of an upload other than its size.

        At the beginning of a file, a write waits for the cluster. Later, it waits for memory or bandwidth, which the
        writes to other files need too.
        """
        may_wait = offset < CHUNK_SIZE and self._user.budget.handles > 1 and not self._pace.is_limited
        if isinstance(handle, InlineHandle):
            if handle.ordinary is None:
                return None if handle.is_synced else Access(AccessKind.WRITE, handle.path, may_wait)
            handle = handle.ordinary
        if not isinstance(handle, WriteHandle) or not handle.is_owner or not handle.upload.is_changed:
            return None
        return Access(
            AccessKind.WRITE if handle.upload.reservation is None else AccessKind.RESERVE, handle.upload.path, may_wait
        )

    def commit(self, handle: Handle | None) -> Access | None:
        """For `commit`."""
        if handle is None:
            return None
        if not isinstance(handle, InlineHandle | WriteHandle):
            return Access(
                AccessKind.LOOK, handle.path, may_wait=not isinstance(handle, ReadFile)
            )  # downloads end in order
        if (written := self.write(handle)) is None:
            return None
        ordinary = handle.ordinary if isinstance(handle, InlineHandle) else handle
        if ordinary is not None and (ordinary.upload.joins or ordinary.upload.appends):
            return None
        if isinstance(handle, InlineHandle) and (
            ordinary is None or (not self._user.has_renamed and ordinary.upload.file == handle.target.file)
        ):
            return Access(AccessKind.COMMIT, written.path, target=handle.target)
        return Access(AccessKind.COMMIT, written.path)

    def _at(self, kind: AccessKind, raw: bytes) -> Access | None:
        """Only a lookup may have a path that needs the node to resolve it."""
        try:
            names, is_directory = parse_path(raw, self._user.start_directory)
        except BadPath:
            return None
        return None if b".." in names or (is_directory and kind is not AccessKind.LOOK) else Access(kind, names)
