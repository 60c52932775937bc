"""Serves the workers' requests about resumable uploads (core/fs/resumable.py).

A request for an existing upload is first checked against the local state, after a read barrier. Unknown keys, wrong
offsets and queries about idle uploads therefore cause no commit.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from blake3 import blake3

from raftmft.core.command import TypedCommand
from raftmft.core.fs import commands as c
from raftmft.core.fs.namespace import FILE_MODE, S_IFREG
from raftmft.core.fs.resumable import missing
from raftmft.core.fs.resumable_store import Resumable
from raftmft.core.manifest import EMPTY, Manifest
from raftmft.core.names import bytes_of
from raftmft.core.outcome import Outcome
from raftmft.core.state import Refuse
from raftmft.core.values import ResumableValue
from raftmft.node.chunks.chunks import Chunks
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.ordering import RequestPosition
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.services.files import own_session
from raftmft.node.services.inline_uploads import InlineUploads
from raftmft.node.workers.workers import Worker
from raftmft.raft.callbacks import AwaitedResult
from raftmft.wire.worker import resumable, uploads
from raftmft.wire.worker.routing import handles


class ResumableUploads:
    """Serves the resumable.* requests."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, chunks: Chunks, inline: InlineUploads) -> None:
        self._machine = state.machine
        self._epoch = epoch
        self._chunks = chunks
        self._inline = inline

    @handles
    async def _create(self, worker: Worker, request: resumable.CreateResumable) -> resumable.Resumed:
        spec = request.spec
        command = c.ResumableCreate(own_session(worker, request.session), spec, request.has_content)
        progress, begun = await self._begin(worker, command)
        progress.metadata = spec.metadata
        return resumable.Resumed(progress, begun, spec.path, spec.mtime)

    @handles
    async def _put(self, worker: Worker, request: resumable.PutResumable) -> resumable.Progress | None:
        if (command := self._put_command(worker, request)) is not None:
            with suppress(Rejected):
                return _progress(await self._epoch.value(command))
        return None

    @handles
    async def _put_all(self, worker: Worker, request: resumable.PutResumables) -> int:
        """The entries share their syncs, and each is applied only after the previous one (node/runtime/ordering.py)."""
        position = None
        replies = []
        for put in request.puts:
            if (command := self._put_command(worker, put)) is None:
                break
            position = RequestPosition(lambda successors: None, position)
            reply: AwaitedResult[Outcome] = AwaitedResult()
            replies.append((reply, self._epoch.submit(command, reply.set, position=position)))
        outcomes = [await reply.wait(withdraw) for reply, withdraw in replies]
        return next((index for index, outcome in enumerate(outcomes) if outcome.rejection), len(outcomes))

    def _put_command(self, worker: Worker, request: resumable.PutResumable) -> c.ResumablePut | None:
        session = own_session(worker, request.session)
        spec = request.spec
        stored = request.stored
        machine = self._machine
        size = spec.length or 0
        try:
            # The local state may be stale, which is harmless: these checks only keep refused content out of the log.
            if machine.inspection.scope.may_apply(*machine.resumable.check_new(session, spec)):
                return None
            if stored:
                self._inline.check_content(is_encrypted=len(stored) > size, size_bytes=len(stored))
        except Refuse, Rejected:
            return None
        manifest = Manifest(size, 0, blake3(stored).digest()) if stored else EMPTY
        return c.ResumablePut(session, spec, manifest, stored, request.digest)

    @handles
    async def _check_put(self, worker: Worker, request: resumable.CheckPut) -> bool:
        session = own_session(worker, request.session)
        machine = self._machine
        try:
            self._inline.check_content(is_encrypted=True)
            return not machine.inspection.scope.may_apply(*machine.resumable.check_put(session, request.spec))
        except Refuse, Rejected:
            return False

    @handles
    async def _open(self, worker: Worker, request: resumable.OpenResumable) -> resumable.Resumed:
        row = await self._find(worker, request.session, request.key)
        if row.is_complete and request.offset == row.offset and request.length in (None, row.length):
            return resumable.Resumed(_progress_of(row))
        command = c.ResumableOpen(request.session, request.key, request.offset, request.length)
        with _rejecting():
            _, _, place = self._machine.resumable.check_open(command)
        progress, begun = await self._begin(worker, command)
        progress.metadata = row.metadata
        return resumable.Resumed(progress, begun, tuple(bytes_of(place.text).split(b"/")[1:]), row.mtime)

    @handles
    async def _query(self, worker: Worker, request: resumable.QueryResumable) -> resumable.Progress:
        row = await self._find(worker, request.session, request.key)
        progress = _progress_of(row)
        if self._machine.resumable.is_growing(row):
            progress = _progress(await self._epoch.value(c.ResumableRevoke(request.session, request.key)))
        progress.metadata = row.metadata
        return progress

    @handles
    async def _delete(self, worker: Worker, request: resumable.DeleteResumable) -> None:
        await self._find(worker, request.session, request.key)
        await self._epoch.value(c.ResumableDelete(request.session, request.key, request.is_cancelled))

    async def _find(self, worker: Worker, session: int, key: bytes) -> Resumable:
        own_session(worker, session)
        await self._epoch.barrier()
        with _rejecting():
            row = self._machine.resumable.find(session, key)
            if row.expires_ms <= now_ms():  # an idle cluster removes it only with its next entry
                raise missing()
        return row

    async def _begin(
        self, worker: Worker, command: TypedCommand[ResumableValue]
    ) -> tuple[resumable.Progress, uploads.Begun | None]:
        with self._chunks.in_use.asking():
            value = await self._epoch.value(command)
            if "upload" not in value:
                return _progress(value), None
            content = Manifest(value["size"], value["depth"], value["ids"])
            # Confirming all earlier chunks for each request would take quadratic time. Unless the placement has changed
            # since the checkpoint, they are confirmed only once, before the file is published.
            is_old = bool(content.size) and value["version"] < value["placement"]
            self._chunks.begin(
                value["upload"], worker, 0 if is_old else value["placement"], content, has_old_rest=bool(content.size)
            )
        base = uploads.Base(0, content, self._chunks.locate(content.id_list()))
        return _progress(value), uploads.Begun(
            value["upload"],
            0,
            FILE_MODE | S_IFREG,
            base,
            max_size=value["most"],
            has_quota=self._machine.reservations.is_required(value["upload"]),
        )


@contextmanager
def _rejecting() -> Iterator[None]:
    """Reports a refusal by the local state like one by a command."""
    try:
        yield
    except Refuse as refusal:
        raise Rejected(refusal.rejection.code, refusal.rejection.text) from None


def _progress(value: ResumableValue) -> resumable.Progress:
    return resumable.Progress(value["id"], value["offset"], value["length"], value["is_complete"], value["expires_ms"])


def _progress_of(row: Resumable) -> resumable.Progress:
    return resumable.Progress(row.id, row.offset, row.length, bool(row.is_complete), row.expires_ms)
