"""Sets the attributes and the size of files, directories, links and uploads."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from raftmft.core.command import Attrs
from raftmft.core.manifest import MAX_FILE_SIZE
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.files import closing
from raftmft.files.attrs import FileAttrs
from raftmft.files.errors import FileError, FileTooLarge, Reason, Refused
from raftmft.files.handles import OrdinaryHandle, ReadFile, WriteHandle
from raftmft.files.lookup import Lookup
from raftmft.files.paths import Path
from raftmft.files.user_session import UserSession
from raftmft.files.write.resume_guard import SAVED_OVERWRITE
from raftmft.files.write.upload import Upload
from raftmft.wire.worker.names import OLD_VERSION, SetAttrs
from raftmft.wire.worker.uploads import BeginUpload, Begun


class AttrSetter:
    """The part of a FileSession that sets attributes. `new_upload` opens an upload that the node has begun."""

    def __init__(self, lookup: Lookup, user: UserSession, new_upload: Callable[[Begun, Path], Upload]) -> None:
        self._lookup = lookup
        self._user = user
        self._new_upload = new_upload

    async def at_path(self, path: Path, attrs: FileAttrs) -> None:
        """Sets the attributes of what a path leads to."""
        is_progress = self._user.told_progress and self._user.reported_sizes.get(path) in (
            (attrs.size, OLD_VERSION),
            (attrs.size, SAVED_OVERWRITE),
        )
        if is_progress and attrs.mode is not None and attrs.mtime is not None:
            attrs = replace(attrs, size=None)  # a client that sends back all attributes must not cut the old version
        own = await self._lookup.own_at(path)
        if own is not None:
            await self._of_upload(own, attrs)
            return
        is_resized = attrs.size is not None and await self._resize(path, attrs.size)
        values = attrs.settable()
        if values or not is_resized:
            await self._lookup.ask(SetAttrs(self._user.id, path, Attrs(**values)))

    async def at_link(self, path: Path, attrs: FileAttrs) -> None:
        """Like `at_path`, but does not follow a link at the end of the path."""
        if attrs.size is not None:
            raise FileError(Reason.INVALID)  # a link has no size to set
        own = await self._lookup.own_at(path, follow=False)
        if own is not None:
            await self._of_upload(own, attrs)
        else:
            await self._lookup.ask(SetAttrs(self._user.id, path, Attrs(**attrs.settable()), follow=False))

    async def of_handle(self, handle: OrdinaryHandle, attrs: FileAttrs) -> None:
        """Sets the attributes of an open file or directory."""
        is_read_only = isinstance(handle, ReadFile) or (isinstance(handle, WriteHandle) and not handle.writable)
        if attrs.size is not None and is_read_only:
            raise FileError(Reason.INVALID)
        if isinstance(handle, WriteHandle):
            if not handle.is_owner:  # its upload may have been published already, and the change would be lost
                raise FileError(Reason.PERMISSION_DENIED)
            handle.written = handle.upload.joins
            await self._of_upload(handle.upload, attrs)
            return
        if isinstance(handle, ReadFile):
            await self._lookup.ask(SetAttrs(self._user.id, (), Attrs(**attrs.settable()), file=handle.file))
        else:
            await self.at_path(handle.path, attrs)
        handle.attrs = handle.attrs.changed(attrs)

    async def _of_upload(self, upload: Upload, attrs: FileAttrs) -> None:
        """The attributes are published with the upload. If it has not changed its file, they apply immediately."""
        if attrs.size == upload.size:
            upload.awaits_size = False
        elif attrs.size is not None:
            await upload.truncate(attrs.size)
        values = attrs.settable()
        if values and not upload.is_changed and not upload.is_removed:
            await self._lookup.ask(SetAttrs(self._user.id, (), Attrs(**values), file=upload.file))
        for owner in ("uid", "gid"):
            if values.pop(owner, self._user.uid) != self._user.uid:
                raise FileError(Reason.PERMISSION_DENIED)
        upload.attrs.update(values)

    async def _resize(self, path: Path, size: int) -> bool:
        """Returns False if the file may not be changed but already has this size.

        That is not an error, because some clients send back all the attributes that they were given.
        """
        try:
            await self._truncate(path, size)
        except Refused as refusal:
            if refusal.code not in (Code.PERMISSION, Code.NOT_FOUND):
                raise
            entry = (await self._lookup.look(path)).entry
            if entry is None or entry.size != size:
                raise
            return False
        return True

    async def _truncate(self, path: Path, size: int) -> None:
        """Changes the size of a file with an upload that is begun and published here."""
        if size > MAX_FILE_SIZE:
            raise FileTooLarge()
        begun = await self._lookup.ask(BeginUpload(self._user.id, path))
        upload = self._new_upload(begun, path)
        if not upload.file:  # a partial upload: truncating must not publish it
            try:
                await upload.truncate(size)
            finally:
                await closing.let_go(self._user, upload)
            return
        try:
            if size != upload.size:
                await upload.truncate(size)
        except RaftmftError as error:
            upload.saves.poison(error)
        await closing.publish(self._lookup, self._user, upload)
