"""The handlers of tus requests. Each takes a Scope, so that request links can mount them too.

An upload's ID is random, and only its hash reaches the node. If the metadata has an "idempotency_key", the ID is
derived from it instead. A client that has missed the reply to its POST then gets the same upload by repeating it. That
matters for a POST that contains the whole file, which would otherwise be published twice.
"""

from __future__ import annotations

import hashlib
import secrets
import time
from contextlib import suppress
from email.utils import formatdate

from raftmft.core.fs.commands import ResumableSpec
from raftmft.core.fs.resumable import KEY_BYTES
from raftmft.files.errors import FILE_ERRORS
from raftmft.files.resumable import Resumables, Writer
from raftmft.protocols.https.common.scope import Scope
from raftmft.protocols.https.http.messages import BodyCut, HttpError, Request, Response
from raftmft.protocols.https.tus import fields
from raftmft.wire.worker.resumable import Progress

CONTENT_TYPE = "application/offset+octet-stream"
ID_BYTES = 16


async def create(request: Request, scope: Scope) -> Response:
    """POST: creates an upload, and stores the body if there is one. An empty file is published at once."""
    began_s, metadata = time.monotonic(), request.headers.get("upload-metadata", "")
    length, target = fields.initial_length(request.headers), fields.parse_target(metadata)
    has_body = request.content_length != 0
    if has_body:
        _check_content_type(request)
        _check_fits(request.content_length or 0, length)
    upload_id = secrets.token_hex(ID_BYTES)
    if target.idempotency_key:
        upload_id = hashlib.blake2b(f"{length} {metadata}".encode(), digest_size=ID_BYTES).hexdigest()
    spec = ResumableSpec(_key_of(upload_id), await scope.files.resolve(scope.path(target.path)), length,
                         target.overwrite, target.mtime, metadata)
    uploads, received = Resumables(scope.files), bytearray()
    result: Progress | Writer | None = None
    if length is not None and length == request.content_length and uploads.may_put(length):
        while length and (piece := await request.read()):
            received += piece
        result = await uploads.put(spec, received, began_s)
    if result is None:
        result = await uploads.create(spec, began_s, has_content=has_body or length == 0)
    if isinstance(result, Writer):
        result = await _receive(request, result, 0, received, is_known=bool(target.idempotency_key))
    elif has_body:  # a repeated request. Browsers do not read a reply before they have sent everything.
        await _skip(request, result.length)
    return Response(201, headers={"location": f"{scope.base}/uploads/{upload_id}", **_headers(result)})


async def describe(request: Request, scope: Scope) -> Response:
    """HEAD: stops any request that is still writing, and returns the offset from which to continue."""
    progress = await Resumables(scope.files).query(_key_of(request.params["id"]))
    length = {"upload-defer-length": "1"} if progress.length is None else {"upload-length": str(progress.length)}
    return Response(200, headers={**_headers(progress), **length, "upload-metadata": progress.metadata})


async def append(request: Request, scope: Scope) -> Response:
    """PATCH: appends the body. The offset in the reply is durable, and the last byte publishes the file."""
    if request.content_length != 0:  # tus-js-client sends no type when it only states a deferred length
        _check_content_type(request)
    offset, length = fields.number(request.headers, "Upload-Offset"), fields.number(request.headers, "Upload-Length")
    if offset is None:
        raise HttpError(400, "the request needs Upload-Offset; a HEAD request returns it", "invalid")
    _check_fits(offset + (request.content_length or 0), length)
    result = await Resumables(scope.files).open(_key_of(request.params["id"]), offset, length)
    if isinstance(result, Writer):
        result = await _receive(request, result, offset, bytearray(), is_known=True)
    elif request.content_length or await request.read():
        _check_fits(offset + 1, result.length)
    return Response(204, headers=_headers(result))


async def terminate(request: Request, scope: Scope) -> Response:
    """DELETE: discards an unfinished upload, or forgets a complete one."""
    await Resumables(scope.files).cancel(_key_of(request.params["id"]))
    return Response(204)


async def _receive(request: Request, writer: Writer, offset: int, received: bytearray, *, is_known: bool) -> Progress:
    """Writes a body that belongs at `offset` and begins with `received`, and ends the writer.

    After a repeated POST, the upload already has the beginning of the body, which is skipped. If the body is cut, the
    upload keeps what has arrived, provided that the client can find it again (`is_known`).
    """
    try:
        _check_fits(offset + (request.content_length or 0), writer.length)
        await writer.expect(request.content_length or 0)
        piece = memoryview(received) or await request.read()
        while piece:
            _check_fits(offset + len(piece), writer.length)
            await writer.write(piece[writer.offset - offset:])
            offset += len(piece)
            piece = await request.read()
    except (BodyCut, HttpError, *FILE_ERRORS) as error:
        if not is_known:
            await writer.discard(error if isinstance(error, FILE_ERRORS) else None)
        elif isinstance(error, HttpError):
            await writer.end()
        else:
            with suppress(*FILE_ERRORS):
                await writer.finish()
        raise
    return await writer.finish()


async def _skip(request: Request, length: int | None) -> None:
    skipped = 0
    while piece := await request.read():
        skipped += len(piece)
        _check_fits(skipped, length)


def _check_content_type(request: Request) -> None:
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
