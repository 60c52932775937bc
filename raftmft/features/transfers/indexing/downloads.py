"""Interprets the records of downloads. A download gets its row when it ends, and refers to the upload that it read."""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.audit.kinds import FOR_CHECKSUM, Failure
from raftmft.core.fs.opens import CHECKSUM, CONNECTION_LOST, IN_ARCHIVE, INCOMPLETE, UNKNOWN, opened_at
from raftmft.features.transfers.indexing.failures import ENDING, REPORT, Failures
from raftmft.features.transfers.indexing.sessions import MAX_OPEN, bounded
from raftmft.features.transfers.indexing.values import DOWNLOAD, OK
from raftmft.features.transfers.indexing.writer import NumberedRecord, TransferWriter
from raftmft.text.amounts import size_text

MAX_SEGMENTS = 64
SEGMENTS_MS = 86_400_000
"""A download in several parts takes the place of the user's incomplete reads of the file during this period."""
_ENDINGS = {
    INCOMPLETE: Failure("", "the client closed the file after reading {part}"),
    CONNECTION_LOST: Failure("connection lost", "interrupted after {part}"),
    UNKNOWN: Failure("connection lost", "the node failed, so it is unknown whether the download finished"),
}
_OTHER_ENDING = Failure("error", "failed after {part}")


class ReadInProgress(NamedTuple):
    """A file that is open for reading. It is not a download if the server reads it for a checksum or a copy."""

    location: str
    upload: int
    size: int | None
    is_download: bool
    no: int
    time: int
    opened_at: str = ""
    """The time of a journaled open, which is recorded much later if its node has failed."""


class Downloads:
    """The handlers."""

    def __init__(self, writer: TransferWriter, failures: Failures) -> None:
        self._writer = writer
        self._failures = failures

    def opened(self, record: NumberedRecord) -> None:
        """Handles an `open` for reading."""
        place = self._writer.places.with_digest(record.location, record.digest)
        reads = self._writer.session(record).reads
        handles = reads.setdefault(record.path, [])
        handles.append(
            [
                record.location,
                place.upload if place else 0,
                record.size,
                record.outcome != FOR_CHECKSUM,
                record.no,
                record.time,
                opened_at(record.outcome),
            ]
        )
        del handles[:-MAX_OPEN]
        bounded(reads)

    def copied(self, record: NumberedRecord) -> int:
        """Takes note that a client's `copy` reads an open file, and returns that file's upload or 0."""
        handles = self._writer.session(record).reads.get(record.path)
        if not handles:
            return 0
        handles[-1][3] = False
        return int(handles[-1][1])

    def ended(self, record: NumberedRecord) -> None:
        """Handles `read_end`."""
        writer = self._writer
        if not record.user:  # it only counts reads
            return
        interrupted = writer.take_note(record, "interrupted")
        if (
            record.outcome == OK
            and record.size is None
            and interrupted
            and interrupted[1:] == [record.session, record.path]
        ):
            # The second record of one read: its resume had already been reported, so the download is complete.
            writer.change(interrupted[0], record, result=OK, reason=None, detail="interrupted and resumed")
            self._join_parts(record, interrupted[0])
            return
        was_open = record.path in writer.session(record).reads
        read = self._close(record)
        # The two records of a file in an archive come in either order, and the first one closes the file.
        if record.outcome == IN_ARCHIVE and was_open:
            writer.db.execute(
                "INSERT OR REPLACE INTO archived VALUES (?,?,?,?,?,?)",
                (record.session, record.path, record.idx, record.user, read.location, read.upload),
            )
        elif not was_open:
            writer.db.execute("DELETE FROM archived WHERE session = ? AND path = ?", (record.session, record.path))
        if not read.is_download or record.outcome in (CHECKSUM, IN_ARCHIVE):  # an archive's end has another record
            return
        row = record._replace(size=record.size if read.size is None else read.size)
        columns = {"upload": read.upload, "took_records": record.no - read.no, "took_ms": record.time - read.time}
        if record.outcome == OK:
            no = writer.add(row, DOWNLOAD, OK, read.location, **columns)
            if record.size is not None and read.size is not None and record.size < read.size:
                writer.change(no, detail="resumed, or read in several parts")
                self._join_parts(record, no)
            return
        part = size_text(record.size or 0) + ("" if read.size is None else f" of {size_text(read.size)}")
        reason, detail, _ = _ENDINGS.get(record.outcome, _OTHER_ENDING)
        if record.outcome == UNKNOWN and read.opened_at:
            detail += f"; it began at {read.opened_at}"
        failure = Failure(reason, detail.format(part=part))
        if (recent := self._failures.find(record, DOWNLOAD, ENDING, read.location, reason)) is not None:
            no = self._failures.complete(recent, row, ENDING, read.location, failure)
        else:
            no = self._failures.add(row, DOWNLOAD, ENDING, read.location, failure, **columns)
        writer.note(record, "interrupted", [no, record.session, record.path])

    def failed(self, record: NumberedRecord) -> None:
        """Handles `download_failed`."""
        if (failure := self._failures.unexplained(record, DOWNLOAD)) is not None:
            location = record.location if record.path else ""
            place = self._writer.places.current(location)
            self._failures.add(record, DOWNLOAD, REPORT, location, failure, upload=place.upload if place else 0)

    def _close(self, record: NumberedRecord) -> ReadInProgress:
        reads = self._writer.session(record).reads
        if (handles := reads.get(record.path)) is None:
            location = self._writer.mounts.label(record.user, record.path) or record.location
            place = self._writer.places.with_digest(location, record.digest)
            return ReadInProgress(location, place.upload if place else 0, None, True, record.no, record.time)
        if len(handles) == 1:
            del reads[record.path]
        return ReadInProgress(*handles.pop(0))

    def _join_parts(self, record: NumberedRecord, no: int) -> None:
        """Hides the incomplete reads that were segments of a download. An interrupted read remains a failure."""
        rows = self._writer.db.execute(
            "SELECT no, user, path, reason, time, link, email FROM transfers LEFT JOIN sessions ON id = session "
            "WHERE upload = ? ORDER BY idx DESC LIMIT ?",
            (*self._writer.columns(no, "upload"), MAX_SEGMENTS),
        ).fetchall()
        visitor = next((row[-2:] for row in rows if row[0] == no), (None, None))
        for part, user, path, reason, time, link, email in rows:
            if (user, path, link, email) != (record.user, record.path, *visitor) or part == no:
                continue
            if reason is None or time < record.time - SEGMENTS_MS:
                break
            if not reason:
                self._writer.change(part, merged=no)
