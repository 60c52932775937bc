"""Serves the workers' requests about inline uploads (core/fs/inline_uploads.py).

The content is replicated by Raft, so these requests bypass the chunk replicator and its checks. A file is therefore
refused here if an ordinary upload could not store its copies, and the worker then uploads it in the ordinary way, which
reports the reason.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial

from blake3 import blake3

from raftmft.core.fs import commands as c
from raftmft.core.manifest import EMPTY, Manifest
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.core.values import PrepareValue, PublishValue, RegisterValue
from raftmft.node.chunks.chunks import Chunks
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.services.files import own_session
from raftmft.node.workers.responder import Responder
from raftmft.node.workers.workers import Worker
from raftmft.wire.worker import answers, uploads
from raftmft.wire.worker.routing import handles

RECHECK_S = 0.25
"""How long a positive result of `can_store` is used. Members report their free space at this interval."""


class InlineUploads:
    """Serves fs.prepare, fs.put, fs.publish_inline and fs.register.

    `can_store` returns whether a write quorum of members is available and has space for content. `has_witness` returns
    whether some member must not receive content that it could read. `admit` is LogWindow.admit.
    """

    def __init__(
        self,
        state: ReplicatedState,
        epoch: Epoch,
        chunks: Chunks,
        can_store: Callable[[], bool],
        has_witness: Callable[[], bool],
        admit: Callable[[int], bool] = lambda size_bytes: True,
    ) -> None:
        self._admit = admit
        self._machine = state.machine
        self._epoch = epoch
        self._chunks = chunks
        self._can_store = can_store
        self._has_witness = has_witness
        self._can_store_until_s = 0.0

    @handles
    def _prepare(
        self, worker: Worker, request: uploads.PrepareUpload, reply: Responder[uploads.Prepared | None]
    ) -> None:
        own_session(worker, request.session)
        if request.checked_size is not None:
            try:
                self._machine.descriptions.check_upload(request.session, request.path, request.checked_size, None)
            except Refuse:
                return reply.send(None)
        if request.looks_ahead or request.follows_barrier:
            self._check_open(request, reply, is_current=request.follows_barrier)
        else:
            reply.after_barrier(self._epoch, partial(self._check_open, request, reply))

    def _check_open(
        self, request: uploads.PrepareUpload, reply: Responder[uploads.Prepared | None], *, is_current: bool = True
    ) -> None:
        """Answers fs.prepare. An open that needs a command waits for no barrier, because the command checks it again.

        A guess from an outdated state costs only time: the reply None is always correct, and every other reply follows
        a barrier or a commit.
        """

        def noted(value: PrepareValue) -> None:
            reply.send(uploads.Prepared(c.UploadTarget(*value["target"]), value["most"], False) if value else None)

        machine = self._machine
        prepared = answers.prepared(machine.inline_uploads, request)
        if prepared is not None and prepared.target.file:
            # The row of an earlier overwrite must name this session, so that its publish deletes the row.
            target = prepared.target
            if not request.is_unacknowledged or machine.uploads.attempts.has_any(target.parent, target.name):
                command = c.PrepareOverwrite(request.session, request.path, answers.mode_of_new(request.mode))
                return reply.after_commit(self._epoch, command, noted)
            prepared.needs_note = False
        if is_current or prepared is None:
            reply.send(prepared)
        else:
            reply.after_barrier(self._epoch, partial(self._check_open, request, reply))

    @handles
    def _put(self, worker: Worker, request: uploads.PutFile, reply: Responder[uploads.Synced | int | None]) -> None:
        session = own_session(worker, request.session)
        stored = request.stored
        manifest = EMPTY
        if stored:
            self.check_content(is_encrypted=len(stored) > request.size, size_bytes=len(stored))
            manifest = Manifest(request.size, 0, blake3(stored).digest())

        def synced(value: PublishValue) -> None:
            if value["is_live"]:
                self._chunks.begin(value["version"], worker, self._machine.settings.placement)
            published = uploads.Published(
                value["file"], value["version"], value["mode"], value["mtime"], bool(value.get("told_at_close"))
            )
            has_quota = value["is_live"] and self._machine.reservations.is_required(value["version"])
            reply.send(uploads.Synced(published, value["is_live"], has_quota))

        command = c.PutFile(session, request.bound_to, manifest, stored, request.digest, request.attrs, request.goes_on)
        if request.reports_version and not request.goes_on:
            reply.after_commit(self._epoch, command, lambda _: reply.send(reply.index))
        else:
            reply.after_commit(self._epoch, command, synced if request.goes_on else None)

    @handles
    def _put_live(self, worker: Worker, request: uploads.PublishInline, reply: Responder[int]) -> None:
        def published(value: PublishValue) -> None:
            self._chunks.end(request.upload)
            reply.send(value["version"])

        session = own_session(worker, request.session)
        stored = request.stored
        self.check_content(is_encrypted=len(stored) > request.size, size_bytes=len(stored))
        manifest = Manifest(request.size, 0, blake3(stored).digest())
        command = c.PublishInline(session, request.upload, manifest, stored, request.digest, request.attrs)
        reply.after_commit(self._epoch, command, published)

    def check_content(self, *, is_encrypted: bool, size_bytes: int = 0) -> None:
        """Raises Rejected unless content may go into the Raft log now. Give its size once, when it is about to."""
        if not is_encrypted and self._has_witness():
            raise Rejected(Code.CONFLICT, "unencrypted content must not reach the Raft log of a witness")
        if (now_s := time.monotonic()) >= self._can_store_until_s:
            if not self._can_store():
                raise Rejected(Code.CONFLICT, "too few members can store content")
            self._can_store_until_s = now_s + RECHECK_S
        if size_bytes and not self._admit(size_bytes):
            raise Rejected(Code.CONFLICT, "the line to a voter cannot carry more content in the Raft log")

    def may_log_content(self, is_encrypted: bool, size_bytes: int) -> bool:
        """Like `check_content`, but returns the result."""
        try:
            self.check_content(is_encrypted=is_encrypted, size_bytes=size_bytes)
        except Rejected:
            return False
        return True

    @handles
    def _register(self, worker: Worker, request: uploads.RegisterUpload, reply: Responder[uploads.Registered]) -> None:
        def registered(value: RegisterValue) -> None:
            self._chunks.begin(value["upload"], worker, value["placement"])
            has_quota = self._machine.reservations.is_required(value["upload"])
            reply.send(uploads.Registered(value["upload"], value["file"], has_quota))

        command = c.RegisterUpload(own_session(worker, request.session), request.bound_to, request.is_synced)
        reply.after_commit(self._epoch, command, registered, waited_s=request.waited_ms / 1000)
