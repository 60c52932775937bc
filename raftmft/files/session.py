"""What each SFTP request does: the node is asked for names, uploads and chunks do the rest.

Every method gives the reply's buffers, or raises trouble that status.py knows. READ and WRITE have a first attempt that
never waits (`at_once`); the rest is done one request after another by the engine.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

from raftmft.core.fs import downloads
from raftmft.core.manifest import MAX_FILE_SIZE
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.files import closing, sharing
from raftmft.files.attrs import MODE_BITS, FileAttrs
from raftmft.files.copying import copy
from raftmft.files.digests import DigestService
from raftmft.files.errors import Refused
from raftmft.files.handles import MAX_HANDLES, Directory, Handle, Handles, ReadFile, UserSession, WriteHandle, readable
from raftmft.files.lookup import Lookup, Slash
from raftmft.files.node_link import NodeLink
from raftmft.files.operation_ids import OperationIds
from raftmft.files.paths import Path, path_bytes
from raftmft.files.read.content import ChunkReader
from raftmft.files.traffic import Traffic
from raftmft.files.write.chunk_writer import ChunkWriter
from raftmft.files.write.upload import Upload
from raftmft.protocols.ssh.sftp import extended as x
from raftmft.protocols.ssh.sftp import packets as p
from raftmft.protocols.ssh.sftp import status
from raftmft.protocols.ssh.sftp.status import Answer
from raftmft.wire.link import FAILED, INTERRUPTED, OK, REFUSED

Buffers = list[bytes | bytearray | memoryview]

_CHANGES = p.FXF_WRITE | p.FXF_CREAT | p.FXF_TRUNC
"""APPEND alone opens to read, and WRITE alone makes a handle writable, as with OpenSSH's server."""
_SLASHES = {p.REMOVE: Slash.ITSELF, p.RMDIR: Slash.IGNORED, p.OPENDIR: Slash.IGNORED}  # two want a directory anyway


class Operations:
    """The requests of one SFTP channel."""

    def __init__(self, link: NodeLink, writer: ChunkWriter, reader: ChunkReader, checker: DigestService,
                 session: UserSession, window: int, traffic: Traffic) -> None:
        self._link, self._writer, self._reader, self._checker = link, writer, reader, checker
        self._session, self._window, self._traffic = session, window, traffic
        self.about = session.about
        self._handles = Handles(session)
        self._known, self._writable = self._handles.known, self._handles.writable
        self._lookup = Lookup(link, session)
        self._ask, self._lead = self._lookup.ask, self._lookup.lead
        self._ids = OperationIds()

    # --- without waiting -------------------------------------------------------------------------
    def at_once(self, request: p.Request) -> Buffers | None:
        """The reply, if none of it needs waiting."""
        if isinstance(request, p.Write):
            return [p.ok_reply(request.id)] if self._writable(request.handle).try_write(
                request.offset, request.data) else None
        if isinstance(request, p.Read):
            file = self._handles.get(request.handle)
            if isinstance(file, ReadFile) and request.length:
                parts = file.try_read(request.offset, min(request.length, p.MAX_DATA))
                return None if parts is None else _data(request.id, parts)
        return None

    # --- beside others -----------------------------------------------------------------------------
    def aside(self, request: p.Request) -> tuple[Coroutine[Any, Any, Buffers], Callable[[], None]] | None:
        """The work for a request that may take long and that later ones need not wait for, and what is to be called
        when it has ended or is dropped. What its handle leads to is settled now.
        """
        if not isinstance(request, x.CheckFile):
            return None
        source = self._handles.get(request.where) if request.is_handle else None
        if not isinstance(source, ReadFile):
            return self._check(request, source), _nothing
        source.hold()
        return self._check(request, source), source.release

    async def _check(self, request: x.CheckFile, source: Handle | None) -> Buffers:
        self._ids.begin()
        opened = None
        if not request.is_handle:
            path = await self._lead(request.where)
            own = await self._lookup.own_at(path)
            source = WriteHandle(own, readable=True, writable=False, is_owner=False) if own is not None else None
            if source is None:
                source = opened = ReadFile(self._link, self._reader, self._session.id,
                                           await self._ask("fs.open", path=list(path), checksum=True))
        elif source is None:
            raise Answer(status.FAILURE)
        source = readable(source)
        try:
            found = await self._checker.check(self._session.id, source, request)
        finally:
            if opened is not None:
                opened.close(downloads.CHECKSUM)
        return [x.check_reply(request, *found)]

    # --- with waiting ----------------------------------------------------------------------------
    async def serve(self, request: p.Request) -> Buffers:
        """The reply. Raises trouble that status.py knows."""
        self._ids.begin()
        self._traffic.operations += not isinstance(request, (p.Write, p.Read))
        match request:
            case p.Write():
                await self._writable(request.handle).write(request.offset, request.data)
                return [p.ok_reply(request.id)]
            case p.Read():
                return await self._read(request)
            case p.Open():
                return [p.handle_reply(request.id, await self._open(request))]
            case p.ByHandle(type=p.CLOSE):
                await self._close(request.handle)
            case p.ByHandle(type=p.FSTAT):
                return [p.attrs_reply(request.id, self._fstat(request.handle))]
            case p.ByHandle(type=p.READDIR):
                directory = self._known(request.handle)
                if not isinstance(directory, Directory):
                    raise Answer(status.FAILURE)
                return [p.name_reply(request.id, await self._lookup.read_directory(directory))]
            case p.ByPath():
                return await self._by_path(request)
            case p.SetAttrs(type=p.MKDIR):
                mode = None if request.attrs.mode is None else request.attrs.mode & MODE_BITS
                await self._ask("fs.mkdir", path=list(await self._lead(request.target, Slash.IGNORED)), mode=mode)
            case p.SetAttrs(type=p.SETSTAT):
                await self._setstat(await self._lead(request.target), request.attrs)
            case p.SetAttrs(type=p.LSETSTAT):
                await self._lsetstat(await self._lead(request.target), request.attrs)
            case p.SetAttrs():
                await self._fsetstat(request.target, request.attrs)
            case p.Rename():
                # A slash after the target says that the source is a directory.
                slash = b"/" if request.target.endswith(b"/") else b""
                await self._ask("fs.rename", source=list(await self._lead(request.source + slash, Slash.ITSELF)),
                                target=list(await self._lead(request.target, Slash.IGNORED)), replace=request.replace)
            case p.Symlink():
                link, target = request.link, request.target
                if self._session.sends_link_first:
                    link, target = target, link
                await self._ask("fs.symlink", path=list(await self._lead(link, Slash.ITSELF)), target=target)
            case p.Malformed():
                raise Answer(status.BAD_MESSAGE)
            case _:
                return await self._extended(request)
        return [p.ok_reply(request.id)]

    async def open(self, request: p.Open) -> tuple[bytes, Handle]:
        """OPEN, for who serves another protocol: the handle's name, and what it stands for. Raises as `serve`."""
        self._ids.begin()
        self._traffic.operations += 1
        name = await self._open(request)
        return name, self._known(name)

    async def drop(self, name: bytes) -> None:
        """Ends a transfer that the client reports as failed: nothing of an upload stays."""
        self._ids.begin()
        handle = self._handles.take(name)
        if isinstance(handle, WriteHandle) and handle.is_owner:
            self._count(handle, INTERRUPTED)
            await closing.drop(self._session, handle.upload)
        elif isinstance(handle, WriteHandle):
            handle.upload.reader_left()
        elif isinstance(handle, ReadFile):
            self._count(handle, INTERRUPTED)
            handle.close(downloads.FAILED)

    def over(self) -> None:
        """The session is over: no write waits any longer."""
        for upload in self._handles.uploads():
            upload.over()

    async def end(self) -> None:
        """Everything that is still open ends without a CLOSE: uploads leave partials, reads tell how far they came."""
        self._ids.end()
        uploads = self._handles.uploads()
        for handle in self._handles.take_all():
            self._count(handle, INTERRUPTED)
            if isinstance(handle, ReadFile):
                handle.close(downloads.LOST)
        await asyncio.gather(*(closing.let_go(self._session, upload) for upload in uploads))

    # --- files -----------------------------------------------------------------------------------
    async def _open(self, request: p.Open) -> bytes:
        began_s = time.monotonic()
        try:
            return await self._new_handle(request)
        except RaftmftError as trouble:
            result = REFUSED if isinstance(trouble, Refused) else FAILED
            self._traffic.ended(bool(request.flags & _CHANGES), result, began_s)
            raise

    async def _new_handle(self, request: p.Open) -> bytes:
        path, flags = await self._lead(request.path), request.flags
        self._check_room()
        own = await self._lookup.own_at(path)
        if not flags & _CHANGES:
            if own is not None:
                own.reader_came()
                return self._handles.add(WriteHandle(own, readable=True, writable=False, is_owner=False))
            try:
                opened = await self._ask("fs.open", path=list(path))
            except Refused as refusal:
                if refusal.code != Code.IS_A_DIRECTORY:
                    raise
                return self._handles.add(await self._lookup.open_directory(path))
            return self._handles.add(ReadFile(self._link, self._reader, self._session.id, opened))
        if own is not None and (joined := await sharing.join(self._lookup, self._handles.uploads(), own, path, flags)):
            return self._handles.add(joined)
        if own is not None and not flags & p.FXF_TRUNC:
            # The upload's latest bytes become its checkpoint, which is what the new one takes over.
            with suppress(RaftmftError):
                await own.checkpoints.now()
        mode = None if request.attrs.mode is None else request.attrs.mode & MODE_BITS
        is_truncated = bool(flags & p.FXF_TRUNC)
        begun = await self._ask(
            "fs.begin", path=list(path), create=bool(flags & p.FXF_CREAT), truncate=is_truncated,
            exclusive=bool(flags & p.FXF_CREAT and flags & p.FXF_EXCL), append=bool(flags & p.FXF_APPEND), mode=mode)
        upload = self._begun(begun, path, is_append=bool(flags & p.FXF_APPEND), is_truncated=is_truncated)
        handle = WriteHandle(upload, readable=bool(flags & p.FXF_READ) or not flags & p.FXF_WRITE,
                             writable=bool(flags & p.FXF_WRITE), is_owner=True)
        handle.written = 0 if upload.is_changed else -1
        return self._handles.add(handle)

    def _begun(self, begun: dict[str, Any], path: Path, *, is_append: bool = False,
               is_truncated: bool = False) -> Upload:
        upload = Upload(self._link, self._writer, self._reader, self._session.budget, self._session.id, begun,
                        path=path, window=self._window, is_append=is_append, is_truncated=is_truncated)
        self._session.opened(upload)
        return upload

    async def _close(self, name: bytes) -> None:
        handle = self._handles.take(name)
        if handle is None:
            raise Answer(status.NO_SUCH_FILE)
        result = FAILED
        try:
            await self._close_handle(handle)
            result = OK
        finally:
            self._count(handle, result)

    def _count(self, handle: Handle, result: str) -> None:
        if isinstance(handle, ReadFile):
            self._traffic.ended(False, result if handle.is_ok else FAILED, handle.began_s)
        elif isinstance(handle, WriteHandle) and handle.is_owner:
            self._traffic.ended(True, result, handle.began_s)

    async def _close_handle(self, handle: Handle) -> None:
        if isinstance(handle, ReadFile):
            handle.close(downloads.CLOSED)
        elif isinstance(handle, WriteHandle) and handle.is_owner:
            if others := self._handles.writers_of(handle.upload):
                await sharing.publish(handle, others)
            else:
                await closing.publish(self._lookup, self._session, handle.upload)
        elif isinstance(handle, WriteHandle):
            handle.upload.reader_left()

    async def _read(self, request: p.Read) -> Buffers:
        handle, length = readable(self._known(request.handle)), min(request.length, p.MAX_DATA)
        if not length:
            return p.data_reply(request.id, [])
        if isinstance(handle, ReadFile):
            return _data(request.id, await handle.read(request.offset, length))
        data = await handle.upload.read(request.offset, length)
        return _data(request.id, [memoryview(data)] if data else [])

    def _fstat(self, name: bytes) -> FileAttrs:
        handle = self._known(name)
        if isinstance(handle, ReadFile):
            return handle.attrs
        if isinstance(handle, WriteHandle):
            return self._own_attrs(handle.upload)
        return handle.attrs

    async def _fsetstat(self, name: bytes, attrs: FileAttrs) -> None:
        handle = self._known(name)
        if attrs.size is not None and (isinstance(handle, ReadFile) or not getattr(handle, "writable", True)):
            raise Answer(status.BAD_MESSAGE)
        if isinstance(handle, WriteHandle):
            if not handle.is_owner:  # its upload may have been published, and would not be looked at any more
                raise Answer(status.PERMISSION_DENIED)
            handle.written = handle.upload.joins
            await self._set_own(handle.upload, attrs)
            return
        if isinstance(handle, ReadFile):
            await self._ask("fs.setstat", path=[], file=handle.file, attrs=attrs.settable())
        else:
            await self._setstat(handle.path, attrs)
        handle.attrs = handle.attrs.changed(attrs)

    async def _set_own(self, upload: Upload, attrs: FileAttrs) -> None:
        """Attributes of an upload are published with it, but those of an existing file without changes at once."""
        if attrs.size is not None and attrs.size != upload.size:
            await upload.truncate(attrs.size)
        values = attrs.settable()
        if values and not upload.is_changed and not upload.is_removed:
            await self._ask("fs.setstat", path=[], file=upload.file, attrs=values)
        for what in ("uid", "gid"):
            if values.pop(what, self._session.uid) != self._session.uid:
                raise Answer(status.PERMISSION_DENIED)
        upload.attrs.update(values)

    # --- names -----------------------------------------------------------------------------------
    async def _by_path(self, request: p.ByPath) -> Buffers:
        lookup = self._lookup
        if request.type == p.REALPATH:
            return [_name(request.id, path_bytes(await lookup.real_path(request.path)))]
        path = await self._lead(request.path, _SLASHES.get(request.type, Slash.FOLLOWED))
        match request.type:
            case p.STAT | p.LSTAT:
                return [p.attrs_reply(request.id, await lookup.stat(path, follow=request.type == p.STAT))]
            case p.READLINK:
                return [_name(request.id, await lookup.read_link(path))]
            case p.OPENDIR:
                self._check_room()
                return [p.handle_reply(request.id, self._handles.add(await lookup.open_directory(path)))]
            case p.REMOVE:
                answer = await self._ask("fs.remove", path=list(path))
                self._session.removed(list(answer.get("uploads") or ()))
            case p.RMDIR:
                await self._ask("fs.rmdir", path=list(path))
            case _:
                raise Answer(status.OP_UNSUPPORTED)
        return [p.ok_reply(request.id)]

    async def _extended(self, request: p.Request) -> Buffers:
        """Extensions that have no plain counterpart."""
        lookup = self._lookup
        match request:
            case x.Fsync():
                handle = self._handles.get(request.handle)
                if handle is None:
                    raise Answer(status.NO_SUCH_FILE)
                if isinstance(handle, WriteHandle):
                    await sharing.sync(lookup, handle.upload, self._handles.writers_of(handle.upload))
            case x.Limits():
                return [x.limits_reply(request.id, MAX_HANDLES)]
            case x.HardLink():
                await self._ask("fs.link", source=list(await self._lead(request.source, Slash.ITSELF)),
                                target=list(await self._lead(request.target, Slash.ITSELF)))
            case x.CopyData():
                source, target = readable(self._known(request.source)), self._writable(request.target)
                if isinstance(source, ReadFile) and source.is_checksum_only:
                    raise Answer(status.NO_SUCH_FILE)
                await copy(lookup, source, target, request)
            case x.StatVfs():
                path = self._path_of(request.where) if request.is_handle else await self._lead(request.where)
                return [x.vfs_reply(request.id, await lookup.vfs(path))]
            case x.ExpandPath():
                return [_name(request.id, path_bytes(await lookup.expand(request.path)))]
            case x.HomeDirectory():
                return [_name(request.id, path_bytes(lookup.home_of(request.user)))]
            case x.UsersGroups():
                return [x.users_groups_reply(request.id, lookup.names_of(request.uids), lookup.names_of(request.gids))]
            case _:
                raise Answer(status.OP_UNSUPPORTED)
        return [p.ok_reply(request.id)]

    async def _setstat(self, path: Path, attrs: FileAttrs) -> None:
        own = await self._lookup.own_at(path)
        if own is not None:
            await self._set_own(own, attrs)
            return
        is_resized = attrs.size is not None and await self._resize(path, attrs.size)
        values = attrs.settable()
        if values or not is_resized:
            await self._ask("fs.setstat", path=list(path), file=0, attrs=values)

    async def _lsetstat(self, path: Path, attrs: FileAttrs) -> None:
        if attrs.size is not None:
            raise Answer(status.BAD_MESSAGE)  # a link has no size to set
        own = self._session.upload((await self._lookup.look(path, follow=False))["upload"])
        if own is not None:
            await self._set_own(own, attrs)
        else:
            await self._ask("fs.setstat", path=list(path), file=0, attrs=attrs.settable(), follow=False)

    async def _resize(self, path: Path, size: int) -> bool:
        """False if the file may not be changed but has this size already: some clients send back all that STAT said."""
        try:
            await self._truncate(path, size)
        except Refused as refusal:
            if refusal.code not in (Code.PERMISSION, Code.NOT_FOUND):
                raise
            entry = (await self._lookup.look(path))["entry"]
            if entry is None or entry["size"] != size:
                raise
            return False
        return True

    async def _truncate(self, path: Path, size: int) -> None:
        """A new size for a file by its path: an upload that begins and is published here."""
        if size > MAX_FILE_SIZE:
            raise Answer(status.FAILURE, f"File too large: at most {MAX_FILE_SIZE} bytes")
        begun = await self._ask("fs.begin", path=list(path), create=False, truncate=False, exclusive=False,
                                append=False, mode=None)
        upload = self._begun(begun, path)
        if not upload.file:
            # An unfinished upload is nobody's file yet: cutting it must not publish it.
            try:
                await upload.truncate(size)
            finally:
                await closing.let_go(self._session, upload)
            return
        try:
            if size != upload.size:
                await upload.truncate(size)
        except RaftmftError as trouble:
            upload.saves.poison(trouble)
        await closing.publish(self._lookup, self._session, upload)

    # --- leaves ----------------------------------------------------------------------------------
    def _path_of(self, name: bytes) -> Path:
        """A handle's path; of a file, which may have none any more, the home: what is asked holds for all of it."""
        handle = self._known(name)
        return handle.path if isinstance(handle, Directory) else ()

    def _own_attrs(self, upload: Upload) -> FileAttrs:
        return upload.present_attrs(self._session.uid)

    def _check_room(self) -> None:
        if not self._handles.has_room():
            raise Refused(Code.LIMIT, "too many handles are open: close some first")


def _nothing() -> None:
    pass


def _name(number: int, path: bytes) -> bytes:
    return p.name_reply(number, [(path, path, FileAttrs())])


def _data(number: int, parts: list[memoryview]) -> Buffers:
    if not parts:
        raise Answer(status.EOF)
    return p.data_reply(number, parts)
