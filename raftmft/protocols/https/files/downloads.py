"""GET and HEAD on /files/PATH.

Opening a file is audited as a download. A request that may not send content is therefore first evaluated against a
description of the file. It is evaluated again against the version that was opened, so that the headers always describe
the bytes that follow them.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Awaitable, Callable

from raftmft.files.handles import ReadFile
from raftmft.files.limits import MAX_DATA
from raftmft.files.session import FileSession
from raftmft.files.whole_files import WholeFiles
from raftmft.protocols.https.common.scope import RequestScope
from raftmft.protocols.https.files import conditions, listings
from raftmft.protocols.https.files.formats import attachment_headers, flag
from raftmft.protocols.https.http.messages import ConnectionLost, HttpError, HttpRequest, Response
from raftmft.wire.client_guesses import Guess

_MAY_SEND_NOTHING = conditions.CONDITIONAL_HEADERS | {"range"}
_BLAKE3 = re.compile("[0-9a-f]{64}")


async def get(request: HttpRequest, scope: RequestScope) -> Response | None:
    """Answers GET and HEAD with a file, a page of a directory, or the description of a path."""
    if flag(request, "stat"):
        return await listings.describe(request, scope)
    whole = WholeFiles(scope.files)
    path = scope.path(request.rest)
    headers = request.headers
    is_head = request.method == "HEAD"
    is_listing = request.rest.endswith(b"/") or "limit" in request.query or "after" in request.query
    if is_head or is_listing or scope.before_download or not _MAY_SEND_NOTHING.isdisjoint(headers):
        found = await whole.describe_readable(path, is_download=not (is_head or is_listing))
        entry = found.entry
        assert entry is not None
        if entry.kind == "dir":
            return await listings.list_directory(request, scope, found)
        if request.rest.endswith(b"/") and request.rest.strip(b"/"):  # the root of a scope may be a file
            raise HttpError(404, "this is a file, not a directory; omit the final slash", "not_found")
        if conditions.is_not_modified(headers, entry.version, entry.mtime):
            return _not_modified(entry.version)
        if is_head:
            if Guess.RESUMES_BY_HEAD.applies_to(request.client.software):
                await whole.check_size_query(found.path)
            reply = await request.respond(200, _headers(path, entry.version, entry.mtime, found.digest), entry.size)
            await reply.finish()
            return None
        part = conditions.range_of(headers, entry.version, entry.size)
        if scope.before_download is not None:
            await scope.before_download(path, part)
    if (file := await whole.open_file(path)) is None:
        return await listings.list_directory(request, scope, await whole.describe_readable(path, is_download=False))
    return await _send_file(request, scope.files, file, path)


async def send_content(
    files: FileSession, file: ReadFile, start: int, end: int, write: Callable[[memoryview], Awaitable[None]]
) -> None:
    """Passes a range of an open file to `write` without copying it, as fast as the bandwidth limit allows."""
    while start < end:
        length = min(MAX_DATA, end - start)
        if (parts := files.try_read(file, start, length)) is not None:
            for part in parts:
                await write(part)
        else:
            sent = 0
            async for piece in await files.read(file, start, length):
                await write(piece)
                sent += len(piece)
            if sent < length:
                raise ConnectionLost("the connection ended during a download")
        start += length


async def _send_file(request: HttpRequest, files: FileSession, file: ReadFile, path: bytes) -> Response | None:
    """Sends an open file. Unless the client has received it, it is left to the end of the session to close it."""
    mtime = file.attrs.mtime or 0
    if conditions.is_not_modified(request.headers, file.version, mtime):
        return _not_modified(file.version)
    headers = _headers(path, file.version, mtime, file.digest)
    part = conditions.range_of(request.headers, file.version, file.size)
    start, end = part or (0, file.size)
    if part is not None:
        headers["content-range"] = f"bytes {start}-{end - 1}/{file.size}"
    if start < end:  # a file whose content is lost gets a status, instead of a connection that is cut
        await file.load(start)
    reply = await request.respond(200 if part is None else 206, headers, end - start)
    await send_content(files, file, start, end, reply.write)
    await reply.finish()
    if await reply.is_delivered():
        files.try_commit(file)
    return None


def _not_modified(version: int) -> Response:
    return Response(304, headers={"etag": conditions.entity_tag(version)})


def _headers(path: bytes, version: int, mtime: int, digest: str) -> dict[str, str]:
    headers = attachment_headers(path.rpartition(b"/")[2])
    headers |= {
        "etag": conditions.entity_tag(version),
        "last-modified": conditions.last_modified(mtime),
        "accept-ranges": "bytes",
    }
    if _BLAKE3.fullmatch(digest):
        headers["repr-digest"] = f"blake3=:{base64.b64encode(bytes.fromhex(digest)).decode()}:"
    return headers
