"""The handlers of tus requests. Each takes a RequestScope, so that request links can mount them too.

An upload's ID is random, and only its hash reaches the node. If the metadata has an "idempotency_key", the ID is
derived from it instead. A client that has missed the reply to its POST then gets the same upload by repeating it. That
matters for a POST that contains the whole file, which would otherwise be published twice. The ID also depends
on the visitor of a link, so that two visitors with the same key do not share an upload.
"""

from __future__ import annotations

import hashlib
import secrets
import time
from contextlib import suppress
from email.utils import formatdate

from raftmft.core.fs.commands import Precondition, ResumableSpec
from raftmft.core.fs.resumable import KEY_BYTES
from raftmft.files.checksums import Checksum, Hashes, Mismatch
from raftmft.files.errors import FILE_ERRORS, FileError, Reason
from raftmft.files.resumable import Resumables, ResumableWriter
from raftmft.files.whole_upload import note_sent_name
from raftmft.protocols.https.common.scope import RequestScope
from raftmft.protocols.https.content import intent
from raftmft.protocols.https.content.digests import HashedBody, is_of_file
from raftmft.protocols.https.files import conditions
from raftmft.protocols.https.files.formats import number
from raftmft.protocols.https.http.messages import BodyCut, HttpError, HttpRequest, Response
from raftmft.protocols.https.tus import checksums, fields
from raftmft.wire.worker.resumable import Progress

CONTENT_TYPE = "application/offset+octet-stream"
ID_BYTES = 16


async def create(request: HttpRequest, scope: RequestScope) -> Response:
    """POST: creates an upload, and stores the body if there is one. An empty file is published at once."""
    began_s = time.monotonic()
    metadata = request.headers.get("upload-metadata", "")
    has_body = request.content_length != 0
    try:
        body = _checked_body(request, "POST", 0)
        length = fields.initial_length(request.headers)
        target = _target_of(request, metadata)
        _check_fits(request.content_length or 0, length)
        of_file = checksums.of_new_file(body, metadata, has_body=has_body)
        metadata = checksums.added_to(metadata, of_file)
    except HttpError as error:
        await _report_refused_creation(request, scope, error)
        raise
    upload_id = secrets.token_hex(ID_BYTES)
    if target.idempotency_key:
        upload_id = hashlib.blake2b(
            f"{length} {metadata}".encode(), key=scope.visitor.encode(), digest_size=ID_BYTES
        ).hexdigest()
    spec = ResumableSpec(
        _key_of(upload_id),
        await scope.files.resolve(scope.path(target.path)),
        length,
        target.overwrite,
        target.mtime,
        metadata,
    )
    if target.sent_name and not scope.base:  # a link numbers its files itself
        await note_sent_name(scope.files, scope.path(target.path), target.sent_name)
    uploads = _uploads(scope)
    received = bytearray()
    result: Progress | ResumableWriter | None = None
    if length is not None and length == request.content_length and uploads.may_put(length):
        while length and (piece := await body.read()):
            received += piece
        try:
            _verify_small(received, body, of_file)
        except (HttpError, Mismatch) as error:
            await _report_refused_creation(request, scope, error)
            raise
        result = await uploads.put(spec, received, began_s)
    if result is None:
        result = await uploads.create(spec, began_s, has_content=has_body or length == 0)
    if isinstance(result, ResumableWriter):
        result = await _receive(request, body, result, 0, received, is_known=bool(target.idempotency_key))
    elif has_body:  # a repeated request. Browsers do not read a reply before they have sent everything.
        await _skip(request, result.length)
    return Response(201, headers={"location": f"{scope.base}/uploads/{upload_id}", **_headers(result)})


async def describe(request: HttpRequest, scope: RequestScope) -> Response:
    """HEAD: stops any request that is still writing, and returns the offset from which to continue."""
    progress = await _uploads(scope).query(_key_of(request.params["id"]))
    length = {"upload-defer-length": "1"} if progress.length is None else {"upload-length": str(progress.length)}
    metadata = checksums.removed_from(progress.metadata)
    return Response(200, headers={**_headers(progress), **length, "upload-metadata": metadata})


async def append(request: HttpRequest, scope: RequestScope) -> Response:
    """PATCH: appends the body. The offset in the reply is durable, and the last byte publishes the file."""
    offset = fields.number(request.headers, "Upload-Offset")
    length = fields.number(request.headers, "Upload-Length")
    if offset is None:
        raise HttpError(400, "the request needs Upload-Offset; a HEAD request returns it", "invalid")
    uploads = _uploads(scope)
    key = _key_of(request.params["id"])
    try:
        body = _checked_body(request, "PATCH", offset)
        _check_fits(offset + (request.content_length or 0), length)
    except HttpError as error:
        with suppress(*FILE_ERRORS):  # only a writer knows the path for the record
            if isinstance(opened := await uploads.open(key, offset, None), ResumableWriter):
                await opened.refuse(_recorded(error), is_unread=True)
        raise
    result = await uploads.open(key, offset, length)
    if isinstance(result, ResumableWriter):
        result = await _receive(request, body, result, offset, bytearray(), is_known=True)
    elif request.content_length or await request.read():
        _check_fits(offset + 1, result.length)
    elif stated := body.unmatched():
        verified = checksums.stored_in((await uploads.query(key)).metadata)
        if any(one not in verified for one in stated):
            raise HttpError(
                400,
                "the upload is already complete, so this checksum was not verified; send it with the "
                "POST or with the last bytes",
                "invalid",
            )
    return Response(204, headers=_headers(result))


async def terminate(request: HttpRequest, scope: RequestScope) -> Response:
    """DELETE: discards an unfinished upload, or forgets a complete one."""
    intent.check_method(request, "DELETE")
    await _uploads(scope).cancel(_key_of(request.params["id"]))
    return Response(204)


def _uploads(scope: RequestScope) -> Resumables:
    return Resumables(scope.files, checksums.stored_in)


def _checked_body(request: HttpRequest, method: str, offset: int) -> HashedBody:
    """Checks the head of a request whose body belongs at `offset`. Raises HttpError."""
    intent.check_change(request, ("mtime",), method)
    intent.check_encoding(request.headers)
    fields.check_position(request.headers, offset)
    # Libraries send the same headers with all requests, so a PATCH may repeat the condition of its POST.
    if conditions.precondition_of_change(request.headers) not in (None, Precondition(must_be_absent=True)):
        raise HttpError(400, "the only precondition of tus is If-None-Match: *; for others, use PUT", "invalid")
    if request.content_length != 0:  # tus-js-client sends no type when it only states a deferred length
        _check_content_type(request)
    return HashedBody(request)


def _target_of(request: HttpRequest, metadata: str) -> fields.TusTarget:
    """Returns the file that the metadata describes, with the options that a PUT would take from the request."""
    target = fields.parse_target(metadata)
    mtime = number(request, "mtime", 0, fields.MAX_MTIME_S)
    if intent.overwrite_of(request) is False or request.headers.get("if-none-match") == "*":
        target = target._replace(overwrite=False)
    return target._replace(mtime=mtime) if target.mtime is None else target


async def _report_refused_creation(request: HttpRequest, scope: RequestScope, error: Exception) -> None:
    path = b"/"
    with suppress(HttpError):
        path = fields.parse_target(request.headers.get("upload-metadata", "")).path
    await scope.files.report_refused_upload(scope.path(path), FileError(Reason.INVALID, str(error)))


def _recorded(error: Exception) -> Exception:
    """Returns an error as one of FILE_ERRORS."""
    return FileError(Reason.INVALID, str(error)) if isinstance(error, HttpError) else error


async def _receive(
    request: HttpRequest, body: HashedBody, writer: ResumableWriter, offset: int, received: bytearray, *, is_known: bool
) -> Progress:
    """Writes a body that belongs at `offset` and begins with `received`, and ends the writer.

    After a repeated POST, the upload already has the beginning of the body, which is skipped. If the body is cut, the
    upload keeps what has arrived, provided that the client can find it again (`is_known`) and that the body has no
    checksum of its own.
    """
    if body.announced or not all(is_of_file(one) and one in writer.checksums for one in body.in_headers):
        writer.hold()
    try:
        _check_fits(offset + (request.content_length or 0), writer.length)
        await writer.expect(request.content_length or 0)
        piece = memoryview(received) or await body.read()
        while piece:
            _check_fits(offset + len(piece), writer.length)
            await writer.write(piece[writer.offset - offset :])
            offset += len(piece)
            piece = await body.read()
    except (BodyCut, HttpError, *FILE_ERRORS) as error:
        if not is_known:
            await writer.discard(None if isinstance(error, BodyCut) else _recorded(error))
        elif isinstance(error, HttpError):
            await writer.end()
        else:
            with suppress(*FILE_ERRORS):
                await writer.finish()
        raise
    try:
        await _verify(body, writer)
    except (HttpError, *FILE_ERRORS) as error:
        await (writer.refuse if is_known else writer.discard)(_recorded(error))
        raise
    writer.accept()
    return await writer.finish(is_known=is_known)


async def _verify(body: HashedBody, writer: ResumableWriter) -> None:
    """Verifies the checksums of a complete body. The writer verifies those that the upload was created with."""
    unmatched = body.unmatched()
    if body.hashes.size != writer.length:
        unmatched = [one for one in unmatched if one not in writer.checksums]
        if unmatched and writer.offset == writer.length and all(map(is_of_file, unmatched)):
            return await writer.verify(unmatched)
    body.hashes.verify(unmatched)


def _verify_small(content: bytearray, body: HashedBody, of_file: list[Checksum]) -> None:
    """Verifies a file that is the complete body of its POST."""
    if stated := body.unmatched() + of_file:
        hashes = Hashes({one.algorithm for one in stated})
        hashes.update(memoryview(content))
        hashes.verify(stated)


async def _skip(request: HttpRequest, length: int | None) -> None:
    skipped = 0
    while piece := await request.read():
        skipped += len(piece)
        _check_fits(skipped, length)


def _check_content_type(request: HttpRequest) -> None:
    if request.headers.get("content-type", "").partition(";")[0].strip().lower() != CONTENT_TYPE:
        raise HttpError(415, f"the content of an upload must have the Content-Type {CONTENT_TYPE}", "invalid")


def _check_fits(end: int, length: int | None) -> None:
    if length is not None and end > length:
        raise HttpError(413, f"the body goes beyond the upload's length of {length} bytes", "too_large")


def _key_of(upload_id: str) -> bytes:
    return hashlib.blake2b(upload_id.encode(), digest_size=KEY_BYTES, person=b"tus upload").digest()


def _headers(progress: Progress) -> dict[str, str]:
    expires = formatdate(progress.expires_ms // 1000, usegmt=True)
    return {"upload-offset": str(progress.offset), "upload-expires": expires}
