"""Delivers a pushed file to an S3 bucket or Azure container, once, and without replacing the partner's own objects.

An object appears only when it is complete. Content of up to one part is sent with a single request, and anything larger
as a multipart upload, whose id is saved before the first part. A later attempt keeps the parts that the saved progress
covers or whose ETag is their MD5, which it never is with KMS. The upload is aborted when the service refuses it or the
content has changed.

Azure accepts no parts for the name of a file that was created through the Data Lake API. A single request does replace
it, and does so atomically, so the content is then streamed in one request, which cannot be resumed.

The stage CLOSING is committed before the last bytes of the request that creates the object. If the object is missing
after that stage, and no unfinished upload shows that it never existed, the partner may have collected it. Only an
administrator can then have it sent again.
"""

from __future__ import annotations

import asyncio
import hashlib
import itertools
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from raftmft.immutable import immutable
from raftmft.outbound import push_link
from raftmft.outbound.buckets import responses
from raftmft.outbound.buckets.http_client import Response
from raftmft.outbound.buckets.responses import Part
from raftmft.outbound.buckets.store import StreamedBody
from raftmft.outbound.push.comparing import is_prefix
from raftmft.outbound.push_link import PushError, PushJournal, PushProgress, PushSource, PushStage, Task, shown
from raftmft.outbound.remote.base import FileError, RemoteError
from raftmft.outbound.remote.objects import IF_ABSENT, NoAnswer, Objects, is_condition_false
from raftmft.outbound.work_ahead import LookAhead

MIN_PART_BYTES = 8 << 20
MAX_PART_BYTES = 512 << 20
"""One part is in memory at a time. Parts are larger than the minimum only for more than 78 GiB (Azure: 390 GiB)."""
MAX_WHOLE_BYTES = 5000 << 20
"""The most that Azure accepts in one request."""
_NO_UPLOAD = ("NoSuchUpload", "InvalidBlockList")


class _TakesNoParts(Exception):
    """The object at the target can be replaced only with a single request."""


@immutable
class _Existing:
    """An object at the target."""

    size: int
    etag: str
    scope: str


def look_ahead(objects: Objects) -> LookAhead[Response]:
    """Returns a LookAhead that uses a second connection."""
    thread = ThreadPoolExecutor(1)
    loop = asyncio.get_running_loop()
    return LookAhead(lambda target: loop.run_in_executor(thread, objects.request, "HEAD", objects.key_of(target)))


class BucketDelivery:
    """One attempt at a task. It raises PushError or RemoteError."""

    def __init__(self, objects: Objects, task: Task, size: int, source: PushSource, journal: PushJournal) -> None:
        self._objects = objects
        self._task = task
        self._source = source
        self._journal = journal
        self._target = bytes.fromhex(task.target)
        self._key = objects.key_of(self._target)
        self._part_bytes = min(max(MIN_PART_BYTES, -(-size // objects.max_parts)), MAX_PART_BYTES)
        self._metadata = {"Content-Type": "application/octet-stream", objects.scope_header: task.scope}
        self._condition = {} if task.overwrite else IF_ABSENT
        self._closings = int(journal.progress.stage == PushStage.CLOSING)
        """The number of requests that may have created the object."""
        objects.may_omit_conditions = True  # an earlier task may have changed it

    async def deliver(self, targets: LookAhead[Response]) -> None:
        """Delivers the file, or finishes what an earlier attempt began."""
        if problem := self._objects.name_problem(self._key):
            raise PushError(f"{shown(self._target)} {problem}; change to=", final=True)
        progress = self._journal.progress
        is_same_content = await self._source.begins_with(progress)
        was_closed = is_same_content and progress.stage == PushStage.CLOSING and await self._source.at_end()
        if not is_same_content:
            self._abort()
        parts = self._uploaded_parts()
        is_unfinished = parts is not None
        if was_closed and not is_unfinished:
            existing = self._existing()
            if existing and (existing.scope, existing.size) == (self._task.scope, progress.offset):
                return
            if existing and await self._is_equal(existing):
                return
            if progress.temporary:  # it may exist, if the key may not list its parts
                self._objects.abort_upload(self._key, progress.temporary)
            raise push_link.unconfirmed(self._target)
        head = await targets.take(self._target)
        # A PUT into a connection that was dropped while idle would count as sent but not confirmed.
        existing = self._existing(head) if self._task.is_reused or not self._task.overwrite else None
        targets.start(bytes.fromhex(self._task.next_target))
        if self._task.is_reused:
            self._journal.confirm_session()
        if existing and not self._task.overwrite:
            return await self._accept_if_equal(existing)
        await self._source.seek(0)
        first_part = await self._source.read(self._part_bytes)
        if await self._source.at_end() and not is_unfinished:
            return await self._put(first_part)
        if not is_unfinished:
            self._abort()
            upload = self._objects.begin_upload(self._key, self._metadata)
            await self._journal.save(PushProgress(PushStage.WRITING, upload, digest=push_link.EMPTY_DIGEST))
        self._journal.confirm_session()
        try:
            etags = await self._send_parts(first_part, {part.number: part for part in parts or ()})
        except _TakesNoParts:
            return await self._put(self._whole_content())
        await self._complete(etags)

    def _uploaded_parts(self) -> list[Part] | None:
        """Returns None if there is no upload that can be continued."""
        if not (upload := self._journal.progress.temporary):
            return None
        try:
            return self._objects.parts(self._key, upload)
        except FileError:  # the key may only write
            return None

    def _existing(self, head: Response | None = None) -> _Existing | None:
        """Returns None also if the key may not read. If-None-Match then protects the partner's object."""
        response = head or self._objects.request("HEAD", self._key)
        if response.status in (200, 404):
            self._journal.confirm_session()
        size = response.headers.get("Content-Length", "")
        if response.status != 200 or not (size.isascii() and size.isdigit()):
            self._objects.may_omit_conditions = response.status == 404 or self._task.overwrite
            return None
        if response.headers.get("x-ms-meta-hdi_isfolder", "").lower() == "true":
            raise PushError(f"{shown(self._target)} is a directory; change to=")
        scope = response.headers.get(self._objects.scope_header, "")
        return _Existing(int(size[:18]), responses.etag_of(response.headers.get("ETag", "")), scope)

    async def _is_equal(self, existing: _Existing) -> bool:
        pieces = self._objects.content(self._key, existing.etag, existing.size)
        return await is_prefix(pieces, self._source) and await self._source.at_end()

    async def _accept_if_equal(self, existing: _Existing | None) -> None:
        self._abort()
        if existing is None or not await self._is_equal(existing):
            raise push_link.conflict(self._target, is_unreadable=existing is None)

    def _whole_content(self) -> StreamedBody:
        """Reads the content once, because its size and MD5 precede it."""
        md5 = hashlib.md5(usedforsecurity=False)
        for piece in self._source.pieces_blocking():
            md5.update(piece)
            if self._source.position > MAX_WHOLE_BYTES:
                raise PushError(
                    f"{shown(self._target)} was created through the Data Lake API, so Azure replaces it only with a "
                    f"file of up to {MAX_WHOLE_BYTES >> 20} MiB; delete it there"
                )
        return StreamedBody(self._source.position, md5.digest(), self._source.pieces_blocking)

    async def _put(self, content: bytes | StreamedBody) -> None:
        self._abort()
        try:
            response = self._objects.request(
                "PUT",
                self._key,
                headers=self._metadata | self._condition,
                body=content,
                before_last_piece=self._save_closing,
            )
        except RemoteError as error:
            if not isinstance(error, NoAnswer):
                self._journal.note(PushProgress())
            raise
        if response.status < 300 and "ETag" not in response.headers:
            self._journal.note(PushProgress())
            raise PushError(self._objects.service_class.not_this_service)
        await self._check_created(response)

    async def _send_parts(self, first_part: bytes, uploaded: Mapping[int, Part]) -> list[str]:
        """Returns the ETags of all parts."""
        source = self._source
        earlier = self._journal.progress
        etags = []
        content = first_part
        first_part = b""
        is_aligned = True
        for number in itertools.count(1):
            if number > self._objects.max_parts:
                self._abort()
                raise PushError(
                    f"the file needs more than {number - 1} parts, which the service does not allow; split it",
                    final=True,
                )
            part = uploaded.get(number, Part(number, -1, ""))
            is_aligned = is_aligned and part.size == len(content)
            is_covered = is_aligned and source.position <= earlier.offset
            if is_covered or (uploaded and part.etag == hashlib.md5(content, usedforsecurity=False).hexdigest()):
                etags.append(part.etag)
            else:
                etags.append(self._send_part(earlier.temporary, number, content))
                progress = replace(earlier, stage=PushStage.WRITING, offset=source.position, digest=source.digest)
                self._journal.checkpoint_if_due(progress, source.position)
                self._journal.note(progress)
            if not (content := await source.read(self._part_bytes)):
                break
        return etags

    def _send_part(self, upload: str, number: int, content: bytes) -> str:
        response, etag = self._objects.send_part(self._key, upload, number, content)
        if response.status != self._objects.created:
            self._abort()
            if responses.code_of(response).startswith("BlobOperationNotSupported"):
                raise _TakesNoParts
            raise self._objects.error_of(response, "PUT", self._key)
        return etag

    async def _complete(self, etags: list[str]) -> None:
        response = self._objects.complete_upload(
            self._key, self._journal.progress.temporary, etags, self._metadata, self._condition, self._save_closing
        )
        if responses.code_of(response) in _NO_UPLOAD:
            if self._closings == 1:  # In Azure, anyone who writes the same name discards the parts.
                self._abort()
            # Otherwise, an earlier request may have completed it, even one that reported an error.
            raise PushError("the service no longer has the upload; the next attempt checks whether it is complete")
        await self._check_created(response)

    def _save_closing(self) -> None:
        self._closings += 1
        self._journal.save_blocking(
            replace(
                self._journal.progress,
                stage=PushStage.CLOSING,
                offset=self._source.position,
                digest=self._source.digest,
            )
        )

    async def _check_created(self, response: Response) -> None:
        if is_condition_false(response):
            await self._accept_if_equal(self._existing())
        elif response.status != self._objects.created:
            self._abort()
            if responses.is_not_implemented(response) and not self._objects.may_omit_conditions:
                raise PushError(
                    f"the service can neither show nor protect an existing {shown(self._target)}; allow "
                    "s3:GetObject and s3:ListBucket for this key, or set overwrite=yes"
                )
            raise self._objects.error_of(response, "PUT", self._key)

    def _abort(self) -> None:
        """Forgets the progress, and aborts its upload. A missing upload after CLOSING would mean a completed one."""
        progress = self._journal.progress
        self._closings = 0
        if progress.stage == PushStage.CLOSING:
            self._journal.save_blocking(replace(progress, stage=PushStage.WRITING))
        if progress.temporary:
            self._objects.abort_upload(self._key, progress.temporary)
        self._journal.note(PushProgress())
