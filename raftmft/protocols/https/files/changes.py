"""DELETE and the actions of POST on /files/PATH, and the responses to changes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager

from raftmft.core.fs.preconditions import UNMET
from raftmft.core.outcome import Code
from raftmft.files.errors import Refused
from raftmft.files.whole_files import WholeFiles
from raftmft.files.whole_upload import CommittedUpload
from raftmft.protocols.https.common.scope import RequestScope
from raftmft.protocols.https.content import forms, intent
from raftmft.protocols.https.files import conditions
from raftmft.protocols.https.files.formats import LATEST_TIME_S, flag, number, text_of
from raftmft.protocols.https.files.listings import shown_path
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response, json_response

ACTIONS = {"mkdir": (), "move": ("to",), "copy": ("to", "mtime")}
"""Each action with those of its parameters that are refused elsewhere."""


async def delete(request: HttpRequest, scope: RequestScope) -> Response:
    """Removes a file, a link, an empty directory, or with ?recursive a whole tree."""
    whole = WholeFiles(scope.files)
    path = scope.path(_below_root(request.rest))
    async with recording_refusal(scope, "remove", request.rest):
        intent.check_change(request)
        condition = conditions.precondition_of_change(request.headers)
        is_recursive = flag(request, "recursive")
    found = await whole.describe(path, follow=False)
    if found.entry is None or found.entry.kind != "dir":
        with if_unmet(conditions.precondition_failed):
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


async def post(request: HttpRequest, scope: RequestScope) -> Response:
    """Creates a directory, or moves or copies to the path in ?to=."""
    action = request.query.get("action", "")
    path = scope.path(request.rest)
    if action not in ACTIONS:
        raise HttpError(400, "give ?action=mkdir, move or copy; to upload a file, use PUT (curl -T)", "invalid")
    async with recording_refusal(scope, "rename" if action == "move" else action, request.rest):
        intent.check_change(request, ("action", *ACTIONS[action]))
        conditions.check_unconditional(request.headers)
        if forms.boundary_of(request.headers.get("content-type", "")) and b"filename" in await request.read_all():
            raise HttpError(400, "an action would not store the form's file; omit ?action= to upload it", "invalid")
    whole = WholeFiles(scope.files)
    if action == "mkdir":
        if not flag(request, "parents"):
            await scope.files.mkdir(path)
        elif not await whole.make_directories(path):
            return Response(204)
        return _created(scope, request.rest)
    seen = _below_root(request.query_path("to"))
    replace = bool(intent.overwrite_of(request))
    if action == "move":
        await scope.files.rename(scope.path(_below_root(request.rest)), scope.path(seen), replace=replace)
        return _created(scope, seen)
    mtime = number(request, "mtime", 0, LATEST_TIME_S)
    with if_unmet(name_taken):
        return stored_response(scope, seen, await whole.copy(path, scope.path(seen), replace=replace, mtime=mtime))


@asynccontextmanager
async def recording_refusal(scope: RequestScope, operation: str, seen: bytes) -> AsyncIterator[None]:
    """Reports an HttpError of its block as a failed operation, for the audit log."""
    try:
        yield
    except HttpError as error:
        await WholeFiles(scope.files).report_refusal(operation, scope.path(seen), str(error))
        raise


@contextmanager
def if_unmet(error: Callable[[], HttpError]) -> Iterator[None]:
    """Raises this error in place of the refusal that a precondition does not hold."""
    try:
        yield
    except Refused as refusal:
        if refusal.code == Code.CONFLICT and str(refusal) == UNMET:
            raise error() from None
        raise


def name_taken() -> HttpError:
    """Returns the error for a target that exists and may not be replaced."""
    return HttpError(409, "the target exists; add ?overwrite, or choose another name with ?to=", "exists")


def stored_response(scope: RequestScope, seen: bytes, stored: CommittedUpload) -> Response:
    """Returns 201 for a new file, 204 for a replaced one, and 202 for one that awaits inspection."""
    seen = shown_path(seen)
    body = {"path": text_of(seen), "href": scope.href(seen), "pending": not stored.version}
    if not stored.version:
        return json_response(body, 202, {"location": scope.href(seen)})
    headers = {"etag": conditions.entity_tag(stored.version)}
    if stored.is_new:
        return json_response(body, 201, {**headers, "location": scope.href(seen)})
    return Response(204, headers=headers)


def _created(scope: RequestScope, seen: bytes) -> Response:
    seen = shown_path(seen)
    return json_response(
        {"path": text_of(seen), "href": scope.href(seen), "pending": False}, 201, {"location": scope.href(seen)}
    )


def _below_root(seen: bytes) -> bytes:
    """Returns a client's path without a trailing slash. Raises HttpError for the root, which has to stay in place."""
    if not seen.strip(b"/"):
        raise HttpError(409, "the top directory cannot be removed, moved or replaced", "conflict")
    return shown_path(seen)
