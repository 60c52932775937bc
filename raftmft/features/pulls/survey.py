"""Compares a listing with the job's records: which files have left the server, and which may only look different.

It only reads the state, so runs and dry runs share it.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field

import trio

from raftmft.core.pulls.files import (
    ACKNOWLEDGED,
    EXISTING,
    FAILED,
    HELD,
    LOST,
    MAX_ZONE_SHIFT_S,
    OUTSTANDING,
    READ,
    REFUSED,
    TAKEN,
    WAITING,
    ZONE_STEP_S,
    FileRecord,
    Mark,
    RemoteFile,
)
from raftmft.core.pulls.jobs import KEEP, StoredPullJob, below
from raftmft.core.pulls.records import FORGET_AFTER_MS
from raftmft.core.pulls.store import PullStore
from raftmft.features.pulls.directories import Directories
from raftmft.features.pulls.listing import SLICE, PullListing, sliced
from raftmft.features.pulls.selection import PullSelection
from raftmft.node.host.clock import now_ms

GONE = "it has left the server before it was stored"
REPLACED = "another file has replaced it on the server before it was stored"
EDITED = "the job was changed before it was stored, and no longer lists it; check whether it is still on the server"
MAX_PREDECESSORS = 100
"""Limits the records with other paths that a file is compared with."""
_KNOWN = (*READ, EXISTING)


@dataclass(slots=True)
class PullSurvey:
    """`marks` and `lost` are the changes to the records, and `lost` is by reason.

    `predecessors` has, by the key of a listed file, the records of files that are no longer listed and may be that one.
    `held` are the files that await inspection, and are no longer listed. `respelled` has, by the key of a listed file,
    its record under another spelling of its directory.
    """

    marks: dict[Mark, list[bytes]] = field(default_factory=lambda: defaultdict(list))
    lost: dict[str, list[FileRecord]] = field(default_factory=lambda: defaultdict(list))
    predecessors: dict[bytes, list[FileRecord]] = field(default_factory=dict)
    held: list[FileRecord] = field(default_factory=list)
    respelled: dict[bytes, FileRecord] = field(default_factory=dict)


def has_same_metadata(record: FileRecord, file: RemoteFile) -> bool:
    """Returns whether a file is the recorded one, for a record without a digest. In doubt, it is another file.

    A change of the server's time zone shifts times by quarter hours, but so does a partner who rewrites a file every
    hour. The new time of a rewritten file cannot be older than the record.
    """
    if record.size != file.size or record.mtime is None or file.mtime is None:
        return record.size == file.size
    shift_s = abs(file.mtime - record.mtime)
    recorded_s = min(record.time_ms, now_ms()) // 1000  # the state's time stays ahead after a wrong clock
    return not shift_s or (
        shift_s <= MAX_ZONE_SHIFT_S and not shift_s % ZONE_STEP_S and file.mtime < recorded_s - MAX_ZONE_SHIFT_S
    )


class Surveyor:
    """Makes the survey of one listing."""

    def __init__(self, store: PullStore, job: StoredPullJob, selection: PullSelection, listing: PullListing) -> None:
        self._store = store
        self._job = job
        self._selection = selection
        self._listing = listing
        self._survey = PullSurvey()
        self._by_path: dict[bytes, RemoteFile] = {}
        self._names: dict[bytes, RemoteFile | None] = {}
        """The listed files by their names in lower case, or None where several have a name."""
        self._known: set[bytes] = set()
        """The keys of the listed files that are not to be fetched."""
        self._unlisted: list[FileRecord] = []
        """The records of known files that are not listed, while a file of their name is."""

    async def survey(self, directories: Directories) -> PullSurvey:
        """Returns the survey. Raises RemoteError."""
        async for file in sliced(self._listing.files.values()):
            self._by_path[file.path] = file
            name = file.name.lower()
            self._names[name] = None if name in self._names else file
        after = b""
        while records := self._store.unremoved(self._job.id, after, SLICE):
            for record in records:
                self._examine(record)
            after = records[-1].key
            await trio.lowlevel.checkpoint()
        if self._unlisted:
            await self._find_respelled(directories)
        claimed = await self._find_predecessors() if self._unlisted else set()
        async for record in sliced(self._unlisted):
            if record.key not in claimed:
                self._age(record)
        return self._survey

    def _examine(self, record: FileRecord) -> None:
        marks = self._survey.marks
        is_outstanding = record.state in OUTSTANDING
        if record.state == LOST:
            return
        if record.key in self._listing.files and record.state != ACKNOWLEDGED:
            if record.state in _KNOWN:
                self._known.add(record.key)
            if is_outstanding and not self._selection.selects(record.path):
                marks[Mark.DROPPED].append(record.key)
            elif record.missing_ms:
                marks[Mark.SEEN].append(record.key)
        elif record.state != HELD and self._selection.leaves_out(record.path):
            if is_outstanding:  # the others are kept, in case the exclusion is lifted
                marks[Mark.DROPPED].append(record.key)
        elif self._may_be_hidden(record):
            return
        elif is_outstanding:
            if reason := self._reason_for_loss(record):
                self._survey.lost[reason].append(record)
            else:
                marks[Mark.DROPPED].append(record.key)
        elif record.state in _KNOWN and _name_of(record) in self._names:
            self._unlisted.append(record)
        else:
            self._age(record)

    def _is_outside(self, record: FileRecord) -> bool:
        """Returns whether a record is from a directory that the job listed before it was changed."""
        return below(self._job.settings.source_path, record.path) is None

    def _may_be_hidden(self, record: FileRecord) -> bool:
        """Returns whether a file may be in a part that the listing lacks, also under another spelling of its path."""
        listing = self._listing
        if record.path in self._by_path:
            return False
        if not self._is_outside(record):
            return not listing.covers(record.path)
        return (listing.is_cut or bool(listing.unlisted)) and _name_of(record) not in self._names

    def _reason_for_loss(self, record: FileRecord) -> str:
        """Returns "" if an outstanding file that is not listed has only changed, or no longer concerns the job."""
        successor = self._by_path.get(record.path)
        if successor is None and self._is_outside(record):
            successor = self._names.get(_name_of(record))
        if successor is not None:
            return "" if record.state == WAITING or has_same_metadata(record, successor) else REPLACED
        if self._selection.selects(record.path):
            return GONE
        return EDITED if record.state != WAITING and _name_of(record) not in self._names else ""

    def _age(self, record: FileRecord) -> None:
        if record.state == HELD:
            self._survey.held.append(record)
            return
        if (
            record.state == REFUSED
            and not record.missing_ms
            and (record.path not in self._by_path and self._selection.selects(record.path))
        ):
            self._survey.lost[GONE].append(record)
            return
        # An empty directory may be a volume that is not mounted, unless the job itself empties it.
        may_be_removed = record.state == TAKEN and self._job.settings.after != KEEP and not record.detail
        if not (self._listing.files or record.state == FAILED or may_be_removed):
            return
        if not record.missing_ms:
            self._survey.marks[Mark.MISSING].append(record.key)
        elif self._listing.files and now_ms() - record.missing_ms >= FORGET_AFTER_MS:
            self._survey.marks[Mark.EXPIRED].append(record.key)

    async def _find_respelled(self, directories: Directories) -> None:
        new = {
            (file.name.lower(), file.mtime)
            async for key, file in sliced(self._listing.files.items())
            if key not in self._known
        }
        if records := [one async for one in sliced(self._unlisted) if (_name_of(one), one.mtime) in new]:
            found = await directories.respelled(records, self._listing)
            self._survey.respelled = {key: one for key, one in found.items() if key not in self._known}
            self._known.update(found)
            moved = {one.key for one in self._survey.respelled.values()}
            self._unlisted = [one for one in self._unlisted if one.key not in moved]

    async def _find_predecessors(self) -> set[bytes]:
        """Returns the keys of all predecessors.

        A file may be the latest version at its path, a file with its name and time that has been moved, or a file with
        its name in the directory that the job listed before it was changed.
        """
        at_path: dict[bytes, FileRecord] = {}
        elsewhere: dict[tuple[bytes, int | None], list[FileRecord]] = defaultdict(list)
        async for record in sliced(self._unlisted):
            if record.missing_ms and self._job.settings.after != KEEP:
                continue  # the job has probably removed it, and was interrupted before it could record that
            if (last := self._store.last_version(self._job.id, record.path)) is None or last.key != record.key:
                continue
            at_path[record.path] = record
            if record.mtime is not None and record.path not in self._by_path:
                elsewhere[_name_of(record), record.mtime].append(record)
            if not record.missing_ms and not self._selection.selects(record.path):
                elsewhere[_name_of(record), None].append(record)
        async for key, file in sliced(self._listing.files.items()):
            if key in self._known:  # an ignored file keeps its predecessors, because the patterns may change
                continue
            found = [at_path[file.path]] if file.path in at_path else []
            for mtime in {file.mtime, None}:
                found += elsewhere.get((file.name.lower(), mtime), [])[:MAX_PREDECESSORS]
            if found:
                self._survey.predecessors[key] = found
        return {record.key for found in self._survey.predecessors.values() for record in found}


def _name_of(record: FileRecord) -> bytes:
    return record.path.rpartition(b"/")[2].lower()
