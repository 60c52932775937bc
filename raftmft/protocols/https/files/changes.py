"""PUT, DELETE and POST on /files/PATH."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from raftmft.core.fs.preconditions import UNMET
from raftmft.core.outcome import Code
from raftmft.files.errors import FileError, Reason, Refused
from raftmft.files.whole_files import WholeFiles
from raftmft.files.whole_upload import Stored, WholeUpload
from raftmft.protocols.https.common.scope import Scope
from raftmft.protocols.https.files import conditions
from raftmft.protocols.https.files.formats import LATEST_TIME_S, flag, number, text_of
from raftmft.protocols.https.files.listings import shown_path
from raftmft.protocols.https.http.messages import HttpError, Request, Response, json_response

ACTIONS = ("mkdir", "move", "copy")


async def put(request: Request, scope: Scope) -> Response:
    """Stores the body as a file. Nothing is published unless all of it arrives."""
    files, path, headers = scope.files, scope.path(request.rest), request.headers
    condition, mtime = conditions.precondition_of(headers), number(request, "mtime", 0, LATEST_TIME_S)
    if (problem := _problem_of_put(request)) is not None:
        await files.report_refused_upload(path, FileError(Reason.INVALID, str(problem)))
        raise problem
    if flag(request, "parents"):
        await WholeFiles(files).make_directories(path.rpartition(b"/")[0])
    with if_unmet(conditions.precondition_failed()), _explaining_missing_directory():
        async with WholeUpload(files, path, request.content_length, condition,
                               is_checked_first="expect" in headers) as upload:
            while piece := await request.read():
                await upload.write(piece)
            return stored_response(scope, request.rest, await upload.commit(mtime))


async def delete(request: Request, scope: Scope) -> Response:
    """Removes a file, a link, an empty directory, or with ?recursive a whole tree."""
    whole, path = WholeFiles(scope.files), scope.path(_below_root(request.rest))
    condition, is_recursive = conditions.precondition_of(request.headers), flag(request, "recursive")
    found = await whole.describe(path, follow=False)
    if found.entry is None or found.entry.kind != "dir":
        with if_unmet(conditions.precondition_failed()):
            await whole.remove(path, condition)
    elif condition is not None and not condition.holds_for(0, found.entry.mtime):
        raise conditions.precondition_failed()
    elif is_recursive:
        aborted = asyncio.Event()
        request.on_abort(aborted.set)
        await whole.remove_tree(found.path, lambda: not aborted.is_set())
    else:
        await scope.files.rmdir(path)
    return Response(204)


async def post(request: Request, scope: Scope) -> Response:
    """Creates a directory, or moves or copies to the path in ?to=."""
    action, path = request.query.get("action"), scope.path(request.rest)
    if action not in ACTIONS:
        raise HttpError(400, "give ?action=mkdir, move or copy; to upload a file, use PUT (curl -T)", "invalid")
    if conditions.precondition_of(request.headers) is not None:
        raise HttpError(400, "preconditions apply only to GET, HEAD, PUT and DELETE; omit the If- headers", "invalid")
    whole = WholeFiles(scope.files)
    if action == "mkdir":
        if not flag(request, "parents"):
            await scope.files.mkdir(path)
        elif not await whole.make_directories(path):
            return Response(204)
        return _created(scope, request.rest)
    seen, replace = _below_root(request.query_path("to")), flag(request, "overwrite")
    if action == "move":
        await scope.files.rename(scope.path(_below_root(request.rest)), scope.path(seen), replace=replace)
        return _created(scope, seen)
    with if_unmet(name_taken()):
        return stored_response(scope, seen, await whole.copy(path, scope.path(seen), replace=replace))


@contextmanager
def if_unmet(error: HttpError) -> Iterator[None]:
    """Raises this error in place of the refusal that a precondition does not hold."""
    try:
        yield
    except Refused as refusal:
        if refusal.code == Code.CONFLICT and str(refusal) == UNMET:
            raise error from None
        raise


def name_taken() -> HttpError:
    """Returns the error for a target that exists and may not be replaced."""
    return HttpError(409, "the target exists; add ?overwrite, or choose another name with ?to=", "exists")


def stored_response(scope: Scope, seen: bytes, stored: Stored) -> Response:
    """Returns 201 for a new file, 204 for a replaced one, and 202 for one that awaits inspection."""
    seen = shown_path(seen)
    body = {"path": text_of(seen), "href": scope.href(seen), "pending": not stored.version}
    if not stored.version:
        return json_response(body, 202, {"location": scope.href(seen)})
    headers = {"etag": conditions.entity_tag(stored.version)}
    if stored.is_new:
        return json_response(body, 201, {**headers, "location": scope.href(seen)})
    return Response(204, headers=headers)


@contextmanager
def _explaining_missing_directory() -> Iterator[None]:
    """Rewords the refusal of an upload's path, which names the file although a directory is missing."""
    try:
        yield
    except Refused as refusal:
        if refusal.code == Code.NOT_FOUND and str(refusal).startswith("no such file or directory"):
            raise HttpError(404, "the file's directory does not exist; create it, or add ?parents",
                            "not_found") from None
        raise


def _created(scope: Scope, seen: bytes) -> Response:
    seen = shown_path(seen)
    return json_response({"path": text_of(seen), "href": scope.href(seen), "pending": False}, 201,
                         {"location": scope.href(seen)})


def _below_root(seen: bytes) -> bytes:
    """Returns a client's path without a trailing slash. Raises HttpError for the root, which has to stay in place."""
    if not seen.strip(b"/"):
        raise HttpError(409, "the top directory cannot be removed, moved or replaced", "conflict")
    return shown_path(seen)


def _problem_of_put(request: Request) -> HttpError | None:
    """Returns the error for a PUT whose body would be stored as something that the client did not mean."""
    headers = request.headers
    if request.rest.endswith(b"/"):
        return HttpError(400, "the address must end with the file's name; use POST ?action=mkdir for a directory",
                         "invalid")
    if "content-range" in headers:
        return HttpError(400, "PUT stores a whole file; to resume an upload, use tus at /uploads", "invalid")
    if headers.get("content-encoding", "identity").lower() != "identity":
        return HttpError(415, "Content-Encoding is not supported; omit it to store the body as it is", "invalid",
                         {"accept-encoding": "identity"})
    return None
