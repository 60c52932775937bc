"""The model of "Interrupted overwrites" in docs/reference/uploads.md, including the writes that they refuse.

The cluster remembers one overwrite for each name and sender, and records it partly on timers. If uploads of one file
overlap, timing therefore decides which one it remembers. Then, and if another file has taken the name, the model
accepts two answers: the protective one (a refusal) and the ordinary one. It continues from the answer given, and
content is always exact.
"""

from __future__ import annotations

from dataclasses import replace

from tests.support.session_model.entities import (
    APPEND,
    FAILURE,
    READ,
    TRUNC,
    Denied,
    File,
    Guard,
    Reported,
    Session,
    Spot,
    Unfinished,
    Upload,
)
from tests.support.session_model.names import Names

COMPARED_BYTES = 1024
CONCLUSIVE_BYTES = 256


class Resumes(Names):
    """`was_protective` is whether the product gave the protective answer to the request that is being modeled."""

    was_protective = False

    def _report(self, session: Session, path: str, spot: Spot, *, is_size_query: bool) -> bool:
        """Remembers what a session is told about a name. Returns whether the size is hidden."""
        if not is_size_query and path in session.reported and session.reported[path].is_hidden:
            return False
        session.reported.pop(path, None)
        file = spot.node
        place = (spot.directory, spot.name)
        if not isinstance(file, File):
            if place in self.partials:
                session.reported[path] = Reported(len(self.partials[place].data), is_partial=True)
            return False
        left = _left_at(file, place)
        is_hidden = bool(
            is_size_query and file.data and left and left.hides_size and (left.is_certain or self.was_protective)
        )
        session.reported[path] = Reported(
            0 if is_hidden else len(file.data), is_hidden=is_hidden, may_be_old=bool(left or self._replacing(file))
        )
        return is_hidden

    def _downloads(self, session: Session, path: str) -> None:
        """A size that was requested for a download is not the offset of a resume."""
        reported = session.reported.get(path)
        if reported is None or reported.is_hidden or reported.is_partial:
            return
        if reported.may_be_old:
            reported.is_certain = False
        else:
            del session.reported[path]

    def _guard(self, upload: Upload, reported: Reported | None) -> None:
        file = upload.file
        left = _left_at(file, upload.place) if file is not None and upload.data else None
        if reported is not None and reported.is_hidden and not (left and left.is_certain):
            left = Unfinished(is_certain=True)
        upload.guard = Guard(left, reported, upload.session.has_listed, is_emptied=bool(upload.flags & TRUNC))
        upload.is_contested = file is None or not file.data
        if upload.flags & TRUNC:
            self._replaces(upload, hides_size=True)

    def _hides_size_of(self, upload: Upload) -> bool:
        """FSTAT of a handle that cannot read."""
        guard = upload.guard
        if guard is None or guard.left is None or upload.flags & READ or not upload.flags & APPEND or guard.has_listed:
            return False
        may_know_size = guard.reported and not guard.reported.is_hidden
        if (guard.left.is_certain and not may_know_size) or self.was_protective:
            guard.was_denied_size = True
        return guard.was_denied_size

    def _before_write(self, upload: Upload, offset: int, data: bytes) -> int | None:
        """Returns the size to which the upload is cut first, if any. `data` is empty for copy-data."""
        guard = upload.guard
        upload.guard = None
        if guard is None:
            if offset < COMPARED_BYTES:
                upload.first = None  # an inline upload is compared as it was when it was registered
            return None
        is_restart = bool(offset or upload.data) and self._is_restart(upload, guard, offset, data)
        if not is_restart:
            self._check_reported(upload, guard, offset)
        if is_restart or guard.is_emptied or not (offset or upload.data):
            self._replaces(upload, hides_size=True)
            upload.first = b"" if offset else data[:COMPARED_BYTES]
        elif not offset and upload.flags & APPEND and guard.reported and guard.reported.is_partial:
            upload.appends_to_partial = True
            return guard.reported.size
        elif not offset and not upload.flags & (APPEND | READ):
            upload.is_contested |= bool(guard.left and not guard.left.is_certain)
            self._replaces(upload, hides_size=bool(guard.left and guard.left.hides_size))
        if is_restart:
            upload.flags &= ~APPEND
            upload.has_restarted = True
            return 0
        return None

    def _is_restart(self, upload: Upload, guard: Guard, offset: int, data: bytes) -> bool:
        left = guard.left
        is_append = upload.flags & APPEND
        if left is None or not (offset or is_append or guard.expects_empty):
            return False
        is_certain = left.is_certain
        if not offset:
            is_repeated = left.first is not None and data.startswith(left.first)
            if is_repeated and len(left.first) >= CONCLUSIVE_BYTES:
                return True
            if is_append and not (is_repeated or guard.has_listed or (guard.reported and guard.reported.is_certain)):
                if left.first and not guard.reported:
                    return False
                is_certain = False
        self._refuse(upload, is_certain, "it may continue an unfinished overwrite")
        return False

    def _check_reported(self, upload: Upload, guard: Guard, offset: int) -> None:
        reported = guard.reported
        if reported is None or not (offset == reported.size or (reported.is_partial and upload.flags & APPEND)):
            return
        if (reported.is_partial and upload.file) or (reported.size > len(upload.data) and not upload.appends):
            self._refuse(upload, reported.is_certain, "it continues something that is no longer there")

    def _check_unwritten(self, upload: Upload) -> None:
        """A client that has written nothing may believe that its whole file has arrived."""
        if (guard := upload.guard) is None:
            return
        if guard.left and upload.data and not upload.flags & READ:
            self._refuse(upload, guard.left.is_certain, "the old version is still in place")
        if guard.reported and guard.reported.is_partial:
            self._check_reported(upload, guard, guard.reported.size)

    def _refuse(self, upload: Upload, is_certain: bool, why: str) -> None:
        if is_certain or self.was_protective:
            upload.failure = upload.failure or FAILURE
            raise Denied(FAILURE, why)

    # --- what the cluster remembers --------------------------------------------------------------
    def _replacing(self, file: File) -> list[Upload]:
        return [upload for upload in self.uploads if upload.file is file and upload.replaces]

    def _replaces(self, upload: Upload, *, hides_size: bool) -> None:
        if (file := upload.file) is None:
            return
        upload.replaces = True
        upload.directory.attempted.add(upload.name)
        upload.hides_size |= hides_size
        for other in self._replacing(file):
            if other is not upload:
                other.is_contested = upload.is_contested = True
        if upload.flags & TRUNC and not upload.is_contested:
            file.unfinished.pop(upload.place, None)
        if upload.place in file.unfinished:
            _may_be_unfinished(file, upload.place)

    def _note_published(self, upload: Upload, file: File) -> None:
        is_whole = upload.flags & TRUNC or upload.file is None or (upload.has_restarted and not upload.is_contested)
        if is_whole or not file.data:
            file.unfinished.clear()
            if not any(other is not upload and other.place == upload.place for other in self.uploads):
                upload.directory.attempted.discard(upload.name)
        file.unfinished = {place: replace(left, hides_size=False) for place, left in file.unfinished.items()}
        upload.replaces = upload.hides_size = upload.has_restarted = False
        for other in self.uploads:
            other.is_contested |= other.file is file
        upload.is_contested = True

    def _note_unpublished(self, upload: Upload, *, is_interrupted: bool) -> None:
        if upload.file is None or upload.replaces:
            upload.directory.attempted.add(upload.name)
        if upload.replaces and is_interrupted and not (upload.is_contested or upload.failure):
            upload.file.unfinished[upload.place] = Unfinished(True, upload.hides_size, upload.first)
        elif upload.replaces:
            _may_be_unfinished(upload.file, upload.place, hides_size=upload.hides_size)
        for other in self.uploads:
            if (
                other is not upload
                and other.replaces
                and (other.session, other.place) == (upload.session, upload.place)
            ):
                other.is_contested = True
                _may_be_unfinished(other.file, other.place, hides_size=other.hides_size)
        there = upload.directory.names.get(upload.name)
        is_overtaken = isinstance(there, File) and there.data and there.version != upload.base
        if is_overtaken and (upload.file is None or upload.flags & TRUNC):
            is_certain = (
                is_interrupted and upload.is_live and not (upload.failure or there.unfinished or self._replacing(there))
            )
            there.unfinished.setdefault(upload.place, Unfinished(is_certain))


def _left_at(file: File, place: tuple) -> Unfinished | None:
    directory, name = place
    return file.unfinished.get(place) or (Unfinished() if name in directory.attempted else None)


def _may_be_unfinished(file: File, place: tuple, *, hides_size: bool = False) -> None:
    file.unfinished[place] = Unfinished(hides_size=hides_size or file.unfinished.get(place, Unfinished()).hides_size)
