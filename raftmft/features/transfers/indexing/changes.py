"""Interprets the records that rename, copy, delete or restore files, by clients, by rules and by retention."""

from __future__ import annotations

import re

from raftmft.core.audit.kinds import (
    ALREADY_THERE,
    ERASED,
    ERASED_VERSION,
    FINAL_RENAME_REFUSED,
    HIDDEN,
    KEPT_VERSION,
    NO_EFFECT,
    PURGED_VERSION,
    REFUSED_COMMAND,
    REMOVED_BY_RESTORE,
    RESTORED,
    SENDING_REMOVED,
    Failure,
    Recall,
    Unpacked,
    with_target,
)
from raftmft.features.transfers.indexing.actions import Actions
from raftmft.features.transfers.indexing.downloads import Downloads
from raftmft.features.transfers.indexing.places import FilePlace, Move, mark_of
from raftmft.features.transfers.indexing.uploads import Uploads
from raftmft.features.transfers.indexing.writer import NumberedRecord, TransferWriter
from raftmft.text.amounts import size_text

_VERSION = re.compile(rf"({KEPT_VERSION}|{PURGED_VERSION})(\d+)")


def is_of_rule(record: NumberedRecord) -> bool:
    """Returns whether a rule made the change. The paths of such a record are locations."""
    return record.session is None and record.user.startswith("rule:")


class Changes:
    """The handlers."""

    def __init__(self, writer: TransferWriter, uploads: Uploads, downloads: Downloads) -> None:
        self._writer = writer
        self._places = writer.places
        self._uploads = uploads
        self._downloads = downloads
        self._actions = Actions(writer)

    def renamed(self, record: NumberedRecord) -> None:
        """Handles `rename`."""
        if self._writer.take_note(record, "user renamed"):
            self._move_with_user(record, record.path, record.target or "")
            return
        writer = self._writer
        source, target = self._ends(record)
        if source == target:
            return
        writes = writer.session(record).writes
        if record.path in writes:
            writes[record.target or ""] = [target, *writes.pop(record.path)[1:]]
        if (place := self._places.current(source)) is None:
            self._places.move_directory(
                Move(source, record.no, record.idx, record.time, record.user, writer.client_of(record), target)
            )
            return
        writer.attach_scan(place.upload, record, target)
        if not is_of_rule(record):
            self._uploads.renamed(record, place.upload, source, target)
        is_in_place = source.rpartition("/")[0] == target.rpartition("/")[0]
        self._move(record, place, "renamed" if is_in_place else "moved", source, target)

    def linked(self, record: NumberedRecord) -> None:
        """Handles `link`."""
        source, target = self._ends(record)
        if (place := self._places.current(source)) is not None:
            self._writer.step(place.upload, record, "linked", target, source=source)
            self._put(record, target, place.upload, place.mark)

    def copied(self, record: NumberedRecord) -> None:
        """Handles `copy`. A client's copy is an upload of its own, whereas a rule's copy belongs to the original."""
        source = record.path
        target = record.target or ""
        if not is_of_rule(record):
            location = self._writer.mounts.label(record.user, target) or f"/{record.user}{target}"
            self._writer.step(self._downloads.copied(record), record, "copied by client", location)
            return
        if (entry := Unpacked.parse(record.outcome)) is not None:
            upload = self._actions.transfers_of(entry.event, source, entry.cause)[0]
            what = "unpacked"
        else:
            same = self._places.with_digest(source, record.digest)
            place = same or self._places.last(source)
            upload = place.upload if place else 0
            what = "converted" if place and not same else "copied"
            # An `action` record that follows knows the original better, and may add this step again.
            self._writer.note(record, "copy", [record.no, upload, target, record.size, record.digest])
            what = "found" if record.outcome == ALREADY_THERE else what
        self._writer.attach_scan(upload, record, target)
        self._writer.step(upload, record, what, target, source=source, detail=size_text(record.size or 0))
        self._put(record, target, upload, mark_of(record.digest))

    def removed(self, record: NumberedRecord) -> None:
        """Handles `remove`."""
        location = record.path if is_of_rule(record) else record.location
        self._writer.session(record).writes.pop(record.path, None)
        if record.outcome.startswith(NO_EFFECT) or (place := self._places.current(location)) is None:
            return
        if record.outcome.startswith(FINAL_RENAME_REFUSED):
            self._uploads.final_rename_refused(record, place.upload)
            self._writer.leave(record, place, "discarded", location, record.outcome)
        else:
            self._writer.leave(record, place, "deleted", location)

    def operation_failed(self, record: NumberedRecord) -> None:
        """Handles `operation_failed`. It is recorded with a delay, so the client may have removed the file since."""
        if not record.path or (place := self._places.last(record.location)) is None:
            return
        failure = Failure.parse(record.outcome)
        is_rename = failure.detail.startswith(with_target("rename", ""))
        if (is_rename and self._uploads.rename_failed(record, place.upload, failure)) or not place.is_gone:
            self._writer.step(place.upload, record, "refused", record.location, detail=record.outcome)

    def retention(self, record: NumberedRecord) -> None:
        """Handles `retention`, whose paths are locations."""
        outcome = record.outcome
        location = record.path
        if outcome.startswith(REFUSED_COMMAND):
            if not self._uploads.refused_by_retention(record):
                self._writer.note(record, "protected", True)
        elif outcome.startswith(RESTORED) and record.target:
            self._restored(record, record.target)
        elif (recall := Recall.parse(outcome)) is not None:
            self._recalled(record, recall)
        elif (version := _VERSION.match(outcome)) is not None:
            self._version(record, "kept" if version[1] == KEPT_VERSION else "purged", version[2])
        elif (place := self._places.current(location)) is None:
            return
        elif outcome == "expired":
            self._writer.leave(record, place, "expired", location)
        elif outcome == "archived" and record.target:
            self._move(record, place, "archived", location, record.target)
        elif outcome.startswith(SENDING_REMOVED):
            self._writer.leave(record, place, "sending deleted", location, outcome.partition(" ")[2])
        elif outcome.startswith(REMOVED_BY_RESTORE):
            self._writer.leave(record, place, "discarded", location, f"it was {outcome}")

    def tree_removed(self, record: NumberedRecord, tree: str) -> None:
        """Handles the removal of a home or shared folder, so that a new one with its name inherits no files."""
        self._places.move_directory(Move(tree, record.no, record.idx, record.time, record.user, None, None))

    def user_renamed(self, record: NumberedRecord, old: str, new: str) -> None:
        """Moves a home, and the unfinished uploads that later records will continue under the new name."""
        db = self._writer.db
        self._move_with_user(record, f"/{old}", f"/{new}")
        for table in ("partials", "pending"):
            db.execute(f"UPDATE OR REPLACE {table} SET user = ? WHERE user = ?", (new, old))
        db.execute(
            "UPDATE pending SET location = '/' || user || path WHERE user = ? AND location NOT LIKE '/:%'", (new,)
        )
        self._writer.mounts.rename(old, new)

    def _recalled(self, record: NumberedRecord, recall: Recall) -> None:
        if record.size is None:  # a directory
            return
        writer = self._writer
        source = record.path
        detail = recall.reason and f": {recall.reason}"
        place = self._places.current(source)
        if recall.what in (HIDDEN, ERASED_VERSION):
            if former := self._places.with_digest(source, record.digest, is_gone=True):
                writer.step(former.upload, record, recall.what, source, detail=detail)
        elif record.target:
            if place:
                self._places.vacate(place)
                writer.step(place.upload, record, "redirected", record.target, source=source, detail=detail)
            self._put(record, record.target, place.upload if place else 0, mark_of(record.digest))
        elif place:
            writer.leave(record, place, "erased" if recall.what == ERASED else "recalled", source, detail)

    def _move_with_user(self, record: NumberedRecord, source: str, target: str) -> None:
        """The further `rename` records of the entry are those of the user's directories in shared folders."""
        self._places.move_directory(Move(source, record.no, record.idx, record.time, record.user, None, target, True))
        self._writer.note(record, "user renamed", True)

    def _restored(self, record: NumberedRecord, target: str) -> None:
        if record.size is not None:  # not a directory or a link
            place = self._places.with_digest(record.path, record.digest, is_gone=True)
            upload = place.upload if place else 0
            self._writer.step(upload, record, "restored", target)
            self._put(record, target, upload, mark_of(record.digest))

    def _version(self, record: NumberedRecord, what: str, version: str) -> None:
        """A version is recorded as kept before its file is deleted or replaced, but after it has expired."""
        place = self._places.with_digest(record.path, record.digest, is_gone=what == "purged")
        if place is not None and place.is_gone:
            self._writer.step(place.upload, record, what, record.path, detail=version)
        elif what == "kept":
            self._writer.note(record, "kept", [record.path, version])

    def _ends(self, record: NumberedRecord) -> tuple[str, str]:
        """Returns the two locations of a rename or link. In old records, they may have to be inferred."""
        source = record.path
        target = record.target or record.path
        home = f"/{record.user}"
        if is_of_rule(record):
            return source, target
        if (known := self._writer.take_note(record, "locations")) is not None:
            return known[0], known[1]
        if self._writer.state.records_locations:
            return home + source, home + target
        mounts = self._writer.mounts
        return mounts.label(record.user, source) or home + source, mounts.label(record.user, target) or home + target

    def _move(self, record: NumberedRecord, place: FilePlace, what: str, source: str, target: str) -> None:
        self._places.vacate(place)
        self._writer.step(place.upload, record, what, target, source=source)
        self._put(record, target, place.upload, place.mark)

    def _put(self, record: NumberedRecord, location: str, upload: int, mark: int) -> None:
        self._writer.arrive(record, location, upload, mark, self._places.current(location))
