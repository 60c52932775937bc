"""The table "What each session sees of a name" of docs/reference/uploads.md, as a small, readable program.

No chunks, no log, no processes: files are byte strings, a directory is a dict (entities.py, names.py). What a request
must be answered is returned; a status other than OK is raised as `Denied`. Where the contract leaves a choice, the
choice that is made is said beside the rule. Paths are text relative to the home. Without symbolic links.
"""

from __future__ import annotations

import itertools

from tests.support.session_model.entities import (
    APPEND,
    BAD_MESSAGE,
    CREAT,
    EOF,
    EXCL,
    FAILURE,
    NO_SUCH_FILE,
    PERMISSION_DENIED,
    READ,
    TRUNC,
    WRITE,
    Denied,
    Dir,
    File,
    Guard,
    Handle,
    Partial,
    Session,
    Stat,
    Upload,
)
from tests.support.session_model.resumes import Resumes


class Model(Resumes):
    """The homes of all users and everything that is open."""

    def __init__(self, users: list[str]) -> None:
        super().__init__(users)
        self.handles: list[Handle] = []
        self._versions = itertools.count(1)
        self._numbers = itertools.count(1)

    # --- looking ---------------------------------------------------------------------------------
    def own_at(self, session: Session, path: str) -> Upload | None:
        """As `own`; a path that leads nowhere leads to none."""
        try:
            return self.own(session, self.find(session, path))
        except Denied:
            return None

    def stat(self, session: Session, path: str, *, is_size_query: bool = False) -> Stat:
        """STAT, LSTAT: own unpublished first, then what is published, then the same user's partial."""
        spot = self.find(session, path)
        if (own := self.own(session, spot)) is not None:
            return _stat_of(own)
        if self._report(session, path, spot, is_size_query=is_size_query):
            raise Denied(FAILURE, "the size is withheld from the interrupted sender")
        if isinstance(spot.node, Dir):
            return Stat(None, 0)
        if spot.node is not None:
            return Stat(len(spot.node.data), spot.node.mode, spot.node.mtime)
        partial = self.partials.get((spot.directory, spot.name))
        if partial is None:
            raise Denied(NO_SUCH_FILE, "neither published nor a partial")
        return Stat(len(partial.data), partial.mode)

    def fstat(self, handle: Handle) -> Stat:
        """FSTAT."""
        if handle.is_owner and not handle.can_read and self._hides_size_of(handle.upload):
            raise Denied(FAILURE, "the size would make the append ambiguous")
        return self.attrs_of(handle)

    def attrs_of(self, handle: Handle) -> Stat:
        """The true attributes of an open file."""
        return (
            _stat_of(handle.upload) if handle.upload is not None else Stat(len(handle.data), handle.mode, handle.mtime)
        )

    def list(self, session: Session, path: str) -> dict[str, int | None]:
        """READDIR: published names, and own unpublished ones, with their present sizes (None: a directory)."""
        directory = self.directory(session, path)
        found = {}
        session.has_listed = True
        for name, node in directory.names.items():
            found[name] = len(node.data) if isinstance(node, File) else None
        for upload in sorted((u for u in self.uploads if u.session is session), key=lambda u: u.number):
            if upload.file is None and upload.directory is directory:
                found[upload.name] = len(upload.data)
            for name, node in directory.names.items() if upload.file is not None else ():
                if node is upload.file:
                    found[name] = len(upload.data)
        return found

    # --- opening ---------------------------------------------------------------------------------
    def open(self, session: Session, path: str, flags: int) -> Handle:
        """OPEN; without a flag that can change something it is to read."""
        own = self.own_at(session, path)
        reported = session.reported.pop(path, None) if flags & (WRITE | CREAT | TRUNC) else None
        if not flags & (WRITE | CREAT | TRUNC):
            self._downloads(session, path)
            handle = Handle(session, own) if own is not None else self._open_published(session, path)
        elif own is not None and self._is_joined(own, self.find(session, path).node, flags):
            own.joins += 1
            handle = Handle(
                session,
                own,
                can_read=bool(flags & READ),
                can_write=bool(flags & (WRITE | APPEND)),
                is_owner=True,
                opened=own.joins,
            )
        else:
            if own is not None and not flags & TRUNC:
                self._try_checkpoint(own)  # continuing an own one loses nothing of its prefix
            upload = self._begin(session, path, flags)
            self.uploads.append(upload)
            self._guard(upload, None if flags & (TRUNC | EXCL) else reported)
            handle = Handle(
                session,
                upload,
                can_read=bool(flags & READ or not flags & WRITE),
                can_write=bool(flags & WRITE),
                is_owner=True,
                written=0 if upload.is_changed else -1,
            )
        self.handles.append(handle)
        return handle

    def _is_joined(self, own: Upload, there: File | Dir | None, flags: int) -> bool:
        """Whether an OPEN to write gives one more handle on what the session writes there already."""
        if own.failure or own.appends or flags & (TRUNC | EXCL) or (flags & APPEND and own.file is not None):
            return False
        return there is own.file and (own.is_changed or (own.file is not None and own.base == own.file.version))

    def _open_published(self, session: Session, path: str) -> Handle:
        file = self.find(session, path).node
        if file is None:
            raise Denied(NO_SUCH_FILE, "not published")
        if isinstance(file, Dir):
            raise Denied(FAILURE, "a directory")
        return Handle(session, file=file, data=file.data, mode=file.mode, mtime=file.mtime)

    def _begin(self, session: Session, path: str, flags: int) -> Upload:
        spot = self.find(session, path)
        key = (spot.directory, spot.name)
        file = None
        data = b""
        mode = 0o644
        base = 0
        if isinstance(spot.node, Dir):
            raise Denied(FAILURE, "a directory")
        if spot.node is not None:
            if flags & CREAT and flags & EXCL:
                raise Denied(FAILURE, "exists")
            file = spot.node
            base = spot.node.version
            mode = spot.node.mode
            data = b"" if flags & TRUNC else file.data
        else:
            partial = self.partials.get(key)
            if flags & CREAT and flags & EXCL and self.writing(spot):
                raise Denied(FAILURE, "a session is writing it")
            if partial is None and not flags & CREAT and self.own(session, spot) is None:
                raise Denied(NO_SUCH_FILE, "nothing to continue")
            if partial is not None and not flags & TRUNC and not (flags & CREAT and flags & EXCL):
                if partial.owner is not None:
                    self._taken_over(partial.owner)
                data = partial.data
                mode = partial.mode
            elif partial is not None:
                del self.partials[key]
        upload = Upload(
            next(self._numbers),
            session,
            self.homes[session.user],
            spot.directory,
            spot.name,
            file,
            base,
            flags,
            mode,
            bytearray(data),
            bytearray(b"\1" * len(data)),
            saved=len(data),
        )
        if key in self.partials and file is None:
            self.partials[key].owner = upload
            self.partials[key].begun = upload.number
        upload.is_changed = file is None or bool(flags & TRUNC)
        if upload.appends and not flags & TRUNC:
            upload.appended_from = len(data)
        return upload

    def _taken_over(self, upload: Upload) -> None:
        self._gone(upload)
        upload.failure = upload.failure or FAILURE

    # --- writing and reading ---------------------------------------------------------------------
    def write(self, handle: Handle, offset: int, data: bytes, *, is_copy: bool = False) -> None:
        """WRITE."""
        upload = handle.upload
        if upload is None or not handle.can_write:
            raise Denied(NO_SUCH_FILE, "not open to write")
        handle.written = upload.joins
        _check(upload)
        if not data:
            return
        if (size := self._before_write(upload, offset, b"" if is_copy else data)) is not None:
            _resize(upload, size)
            upload.appended_from = None
        if upload.appends:
            offset = len(upload.data)
        for buffer, new in ((upload.data, data), (upload.mask, b"\1" * len(data))):
            buffer.extend(bytes(max(0, offset - len(buffer))))
            buffer[offset : offset + len(data)] = new
        upload.is_changed = upload.is_unsaved = True

    def copy(self, source: Handle, offset: int, length: int, target: Handle, to: int) -> None:
        """copy-data; a length of 0 is until the end, and EOF says that the source ended before `length`."""
        upload = target.upload
        if upload is None or not target.can_write or not source.can_read:
            raise Denied(NO_SUCH_FILE, "not open for that")
        target.written = upload.joins
        if source.upload is upload:
            raise Denied(FAILURE, "into itself")
        _check(upload)
        if source.upload is None and not upload.is_live:
            upload.failure = FAILURE
            raise Denied(FAILURE, "revoked")
        data = bytes(source.data if source.upload is None else source.upload.data)
        piece = data[offset : offset + length] if length else data[offset:]
        if piece == data and not to and not upload.data and source.upload is None:
            upload.is_changed = True  # taken over whole, though it may be nothing
        self.write(target, to, piece, is_copy=True)
        if length and offset + length > len(data):
            raise Denied(EOF, "the source ended")

    def read(self, handle: Handle, offset: int, length: int) -> bytes:
        """READ; empty at the end. A writing handle reads its own bytes."""
        if not handle.can_read:
            raise Denied(NO_SUCH_FILE, "not open to read")
        data = handle.data if handle.upload is None else handle.upload.data
        return bytes(data[offset : offset + length])

    def fsetstat(self, handle: Handle, size: int | None, attrs: dict[str, int]) -> None:
        """FSETSTAT. A handle on a published version changes the file's attributes, wherever its names are by now."""
        if size is not None and not handle.can_write:
            raise Denied(BAD_MESSAGE, "not open to write")
        if handle.upload is not None:
            if not handle.is_owner:
                raise Denied(PERMISSION_DENIED, "reads what another handle writes")
            handle.written = handle.upload.joins
            self._set_own(handle.upload, size, attrs)
        else:
            assert handle.file is not None
            _set(handle.file, attrs)
            handle.mode, handle.mtime = attrs.get("mode", handle.mode), attrs.get("mtime", handle.mtime)

    def setstat(self, session: Session, path: str, size: int | None, attrs: dict[str, int]) -> None:
        """SETSTAT. A size cuts a published file at once; a partial stays one (and one of no bytes is none)."""
        if (own := self.own_at(session, path)) is not None:
            self._set_own(own, size, attrs)
            return
        if size is not None:
            self._cut(session, path, size)
        if attrs or size is None:
            node = self.find(session, path).node
            if node is None:
                raise Denied(NO_SUCH_FILE, "not published")
            if isinstance(node, File):
                _set(node, attrs)

    def _cut(self, session: Session, path: str, size: int) -> None:
        upload = self._begin(session, path, WRITE)
        _resize(upload, size)
        if upload.file is None:
            self._interrupted(upload)
        elif size != len(upload.file.data):
            self._publish(upload)

    def _set_own(self, upload: Upload, size: int | None, attrs: dict[str, int]) -> None:
        guard = upload.guard
        if size is not None and size != len(upload.data):
            _check(upload)
            if guard and not size:
                upload.guard = Guard(is_emptied=True)
            _resize(upload, size)
            upload.is_changed = True
            upload.appended_from = None
        if attrs and not upload.is_changed and upload.file is not None:
            _set(upload.file, attrs)  # an existing file without changes: at once
        upload.attrs.update(attrs)

    def fsync(self, handle: Handle) -> None:
        """fsync@openssh.com: publishes what all handles wrote so far, and they go on. What has no name is kept by its
        session alone.
        """
        upload = handle.upload
        if upload is None:
            return
        _check(upload)
        if upload.is_removed or upload.is_closed or not upload.is_changed:
            return
        self._publish_and_go_on(upload, [other for other in self.handles if other.upload is upload and other.is_owner])

    def checkpoint(self, handle: Handle) -> None:
        """What comes by itself: the prefix of a new file is kept."""
        assert handle.upload is not None
        _check(handle.upload)
        self._checkpoint(handle.upload)

    def _try_checkpoint(self, upload: Upload) -> None:
        try:
            _check(upload)
            self._checkpoint(upload)
        except Denied:
            pass

    def _checkpoint(self, upload: Upload) -> None:
        if upload.file is not None or upload.is_removed or upload.is_closed:
            return
        size = upload.prefix
        if size == upload.saved == 0:
            upload.is_unsaved = False
            return  # there was never anything to keep
        try:
            if not upload.is_live:
                raise Denied(FAILURE, "revoked")
            self._keep(upload, size)
        except Denied as denied:
            upload.failure = denied.code
            raise
        upload.saved = size
        upload.is_unsaved = False

    def _keep(self, upload: Upload, size: int) -> None:
        key = (upload.directory, upload.name)
        if not upload.directory.is_there:
            raise Denied(NO_SUCH_FILE, "the directory is gone")
        if upload.name in upload.directory.names:
            return  # published meanwhile: an interrupted overwrite leaves no partial
        partial = self.partials.get(key)
        if partial is not None and partial.begun > upload.number:
            return  # a later upload's stands there
        if size:
            self.partials[key] = Partial(upload, upload.number, bytes(upload.data[:size]), upload.mode)
        else:
            self.partials.pop(key, None)

    # --- ending ----------------------------------------------------------------------------------
    def close(self, handle: Handle) -> None:
        """CLOSE: the only thing that publishes, and whole; where it fails a partial stays."""
        self.handles.remove(handle)
        upload = handle.upload
        if upload is None or not handle.is_owner:
            return
        if others := [other for other in self.handles if other.upload is upload and other.is_owner]:
            self._close_one(handle, upload, others)
            return
        upload.is_closed = True
        file = None
        try:
            _check(upload)
            self._check_unwritten(upload)
            if upload.is_changed:
                file = self._publish(upload)
        finally:
            if file is None:
                self._note_unpublished(upload, is_interrupted=False)
            self._ended(upload)

    def _close_one(self, handle: Handle, upload: Upload, others: list[Handle]) -> None:
        _check(upload)
        if handle.written < 0 or not upload.is_changed:
            return
        since = 0 if upload.file is not None else handle.opened  # what is unpublished is continued
        if any(other.written >= since for other in others):
            raise Denied(FAILURE, "another handle has written to it, too, and is not closed")
        self._publish_and_go_on(upload, others)

    def _publish_and_go_on(self, upload: Upload, handles: list[Handle]) -> None:
        """The upload is the file's present version from here on, as if it had been opened again without TRUNC."""
        try:
            self._check_unwritten(upload)
            file = self._publish(upload)
        except Denied as denied:
            upload.failure = denied.code
            raise
        self.uploads.append(upload)
        upload.is_live = True
        upload.is_changed = False
        upload.attrs = {}
        upload.file, upload.base, upload.mode = file, file.version, file.mode
        upload.flags &= ~(CREAT | TRUNC | EXCL | (APPEND if upload.joins else 0))
        upload.data, upload.appended_from = bytearray(file.data), len(file.data) if upload.appends else None
        if upload.guard is not None and upload.guard.reported and upload.guard.reported.is_partial:
            upload.guard.reported = None
        for handle in handles:
            handle.written = -1

    def _publish(self, upload: Upload) -> File:
        if upload.is_removed:
            raise Denied(NO_SUCH_FILE, "removed")
        if not upload.is_live:
            raise Denied(FAILURE, "revoked")
        file = upload.file
        data = bytes(upload.data)
        if file is not None:
            if not file.names:
                raise Denied(NO_SUCH_FILE, "removed")
            if not upload.flags & TRUNC and file.version != upload.base:
                if upload.appended_from is None:
                    raise Denied(FAILURE, "changed by another session")
                data = file.data + data[upload.appended_from :]
        else:
            if not upload.directory.is_there:
                raise Denied(NO_SUCH_FILE, "the directory is gone")
            there = upload.directory.names.get(upload.name)
            if isinstance(there, Dir) or (there is not None and upload.flags & CREAT and upload.flags & EXCL):
                raise Denied(FAILURE, "in the way")
            file = there
            if file is None:
                file = upload.directory.names[upload.name] = File(b"", upload.mode)
                self.partials.pop((upload.directory, upload.name), None)
        file.data, file.version, file.mtime = data, next(self._versions), None
        self._note_published(upload, file)
        _set(file, upload.attrs)
        self._gone(upload)
        return file

    def lose(self, session: Session) -> None:
        """The connection is lost: every upload's prefix stays, and nothing is published."""
        session.reported = {}
        session.has_listed = False
        for one, other in itertools.permutations((u for u in self.uploads if u.session is session), 2):
            one.is_contested |= one.place == other.place  # they may end in any order
        for handle in [h for h in self.handles if h.session is session]:
            self.handles.remove(handle)
            if handle.upload is not None and handle.is_owner:
                self._interrupted(handle.upload)

    def _interrupted(self, upload: Upload) -> None:
        self._try_checkpoint(upload)
        self._note_unpublished(upload, is_interrupted=True)
        self._ended(upload)

    def _ended(self, upload: Upload) -> None:
        self._gone(upload)
        for partial in self.partials.values():
            if partial.owner is upload:
                partial.owner = None


def _check(upload: Upload) -> None:
    if upload.failure:
        raise Denied(upload.failure, "the upload failed before")


def _resize(upload: Upload, size: int) -> None:
    upload.is_unsaved = True
    del upload.data[size:], upload.mask[size:]
    upload.data.extend(bytes(size - len(upload.data)))


def _set(file: File, attrs: dict[str, int]) -> None:
    file.mode, file.mtime = attrs.get("mode", file.mode), attrs.get("mtime", file.mtime)


def _stat_of(upload: Upload) -> Stat:
    return Stat(len(upload.data), upload.attrs.get("mode", upload.mode), upload.attrs.get("mtime"))
