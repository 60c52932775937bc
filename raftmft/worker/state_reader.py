"""Computes a worker's answers from the node's state file, in the steps that files/board.py prescribes.

Each answer is one short read transaction. It is discarded if an entry that the node has not applied yet could change
it. A session that has ended, or whose user is disabled, gets no answer here.

Clients often look a file up twice before they open it, as OpenSSH does with LSTAT and STAT. While the board is
unchanged, the second lookup gets the same answer without a transaction.
"""

from __future__ import annotations

import logging
import sqlite3
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from raftmft.core.fs.commands import DeferredOpen
from raftmft.core.identity.access.permissions import reader
from raftmft.core.machine.view import StateView
from raftmft.core.names import path_text
from raftmft.core.outcome import Rejection
from raftmft.core.state import Refuse
from raftmft.errors import RaftmftError
from raftmft.files.board import BoardReader
from raftmft.wire.frames import NONSENSE
from raftmft.wire.worker import answers
from raftmft.wire.worker.board import BoardRecord
from raftmft.wire.worker.message import WorkerRequest
from raftmft.wire.worker.names import Found, ListDirectory, Page, Stat
from raftmft.wire.worker.reads import Opened, OpenFile
from raftmft.wire.worker.uploads import Prepared, PrepareUpload

log = logging.getLogger(__name__)

PAUSE_AFTER_ERROR_S = 1.0
LOG_ERRORS_EVERY_S = 60.0
MAX_LAST_FILES = 256


class LocalOpen(NamedTuple):
    """A resolved open. `opened` has neither an ID nor places yet."""

    opened: Opened
    record: DeferredOpen


class StateReader:
    """Opens the state when it is needed, and again after an error or when a snapshot has replaced the file."""

    def __init__(self, path: str, board: BoardReader) -> None:
        self._path = path
        self._board = board
        self._questions: _Questions | None = None
        self._file_generation = self._configuration_generation = -1
        self._failed_s = self._logged_s = float("-inf")
        self._last_files: dict[int, tuple[BoardRecord, Found]] = {}
        """The regular file that each session has last looked up."""

    def answer(self, request: WorkerRequest[Any], record: BoardRecord) -> Any:
        """Returns the reply or its Rejection, or None if the node must answer. For OpenFile, it returns a LocalOpen.

        `record` must have been read from the board after the request arrived.
        """
        if type(request) is Stat and (last := self._last_files.pop(request.session, None)) is not None:
            if last[0] == record and last[1].path == request.path and not request.own:
                return last[1]
        try:
            questions = self._questions
            if questions is None or record.file_generation != self._file_generation:
                if time.monotonic() - self._failed_s < PAUSE_AFTER_ERROR_S:
                    return None
                self.close()
                questions = self._questions = _Questions(StateView(self._path))
            elif record.configuration_generation != self._configuration_generation:
                questions.view.forget()
            self._file_generation = record.file_generation
            self._configuration_generation = record.configuration_generation
            try:
                questions.view.begin()
                reply = questions.by_kind[type(request)](request, record)
                if type(request) is Stat and type(reply) is Found and questions.is_repeatable(request, reply):
                    if len(self._last_files) >= MAX_LAST_FILES:
                        self._last_files.clear()
                    self._last_files[request.session] = record, reply
            finally:
                questions.view.end()
        except Refuse:
            return None
        except (sqlite3.Error, RaftmftError, OSError, *NONSENSE) as error:
            self._failed(record, error)
            return None
        return reply if self._board.confirms(record) else None

    def close(self) -> None:
        """Closes the state, if it is open."""
        if self._questions is not None:
            self._questions.view.close()
            self._questions = None

    def _failed(self, record: BoardRecord, error: Exception) -> None:
        self.close()
        if not self._board.confirms(record):
            return  # errors are expected while a snapshot replaces the file
        self._failed_s = time.monotonic()
        if self._failed_s - self._logged_s >= LOG_ERRORS_EVERY_S:
            self._logged_s = self._failed_s
            log.warning(
                "this worker could not read %s (%s: %s); the node answers its requests meanwhile",
                self._path,
                type(error).__name__,
                error,
            )


class _Questions:
    """The requests that one view answers. Each method returns None if the node must answer, or raises Refuse."""

    def __init__(self, view: StateView) -> None:
        self.view = view
        self._answers = answers.Answers(view.fs.namespace, view.fs.uploads, view.pending, view.tombstones)
        self.by_kind: dict[type, Callable[[Any, BoardRecord], object]] = {
            Stat: self._stat,
            ListDirectory: self._list,
            OpenFile: self._open,
            PrepareUpload: self._prepare,
        }

    def is_repeatable(self, request: Stat, found: Found) -> bool:
        """Whether an answer depends neither on the time, nor on the session's uploads, nor on following links."""
        may_have_rows = self.view.state.cache.may_have_rows
        return (
            found.entry is not None
            and found.entry.kind == "file"
            and found.path == request.path
            and not (request.own or found.caveat)
            and not (may_have_rows["held"] or may_have_rows["tombstones"] or may_have_rows["ftp_uploads"])
        )

    def _stat(self, request: Stat, record: BoardRecord) -> Found | Rejection | None:
        user = reader(self.view.state, request.session).user
        path = request.path
        found = self._answers.stat(user, request, time.time_ns() // 1_000_000)
        if not isinstance(found, Rejection) and found.entry and self._prolongs(request.session, found.entry.id):
            return None
        if record.is_all_applied:
            return found
        if isinstance(found, Rejection):
            return None
        resolved = self.view.fs.namespace.find(user, path, follow=request.follow)
        entry = found.entry
        # Any entry may expire a partial upload, a pending file or a tombstone. A drop box may hide a published file.
        is_published = entry is not None and entry.id == resolved.inode != 0
        if not (is_published or (entry is None and not resolved.inode)):
            return None
        if record.uploads and (
            resolved.path != path or record.may_change(resolved.name, resolved.inode, entry.nlink if entry else 0)
        ):
            return None
        return found

    def _prolongs(self, session: int, file: int) -> bool:
        """Returns whether a request restarts the wait for the file's sender, which takes a command."""
        blocks = self.view.fs.namespace.fresh.blocks
        return blocks.may_exist and blocks.is_prolonged(reader(self.view.state, session), file, time.time_ns() // 10**6)

    def _list(self, request: ListDirectory, record: BoardRecord) -> Page | Rejection | None:
        if record.uploads and request.after is None:  # later pages need not be newer than the first
            return None
        return self._answers.page(reader(self.view.state, request.session).user, request, time.time_ns() // 1_000_000)

    def _prepare(self, request: PrepareUpload, record: BoardRecord) -> Prepared | None:
        if request.checked_size is not None:
            return None
        prepared = answers.prepared(self.view.inline_uploads, request)
        if prepared is None or not record.uploads:
            return prepared
        target = prepared.target
        # An unapplied upload may use up the limit on files of a shared folder or of the user.
        profile = self.view.fs.namespace.profiles.of(reader(self.view.state, request.session).user)
        if target.label or profile.own.get("max_files") or target.path != path_text(request.path):
            return None
        return None if record.may_change(target.name, 0, 0) else prepared

    def _open(self, request: OpenFile, record: BoardRecord) -> LocalOpen | None:
        """Leaves refusals to the node, which logs them, and knows the exceptions for a sender's own upload."""
        view = self.view
        path = request.path
        if not view.options.opens_are_deferred:
            return None
        found = view.fs.opens.look(request.session, path)
        if isinstance(found, Rejection):
            return None
        value, principal, resolved = found
        if view.pending.own(principal.user, path) is not None:
            return None  # the node waits for the verdict
        if self._prolongs(request.session, value["file"]):
            return None
        if record.uploads and (
            resolved != path_text(path) or record.may_change(path[-1], value["file"], value["attrs"]["nlink"])
        ):
            return None
        return LocalOpen(
            answers.opened(0, value, answers.content_of(value), [], {}),
            view.fs.opens.deferred(value, principal, resolved, view.applied(), time.time_ns() // 10**6),
        )
