"""A user's own trash and previous versions."""

from __future__ import annotations

import re
from typing import Any

from raftmft.core.retention.kept_items import KeptItem, Position
from raftmft.files.paths import path_bytes
from raftmft.files.whole_files import WholeFiles
from raftmft.protocols.https.common.scope import RequestScope
from raftmft.protocols.https.content import intent
from raftmft.protocols.https.files import conditions
from raftmft.protocols.https.files.changes import if_unmet, name_taken, recording_refusal, stored_response
from raftmft.protocols.https.files.formats import iso_time, number, text_of
from raftmft.protocols.https.files.listings import shown_path
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response, json_response

DEFAULT_LIMIT = 200
MAX_LIMIT = 1000
ID_PATTERN = "-?[0-9]{1,18}"
CURSOR_PATTERN = f"(?:{ID_PATTERN}_{ID_PATTERN})?"


async def list_trash(request: HttpRequest, scope: RequestScope) -> Response:
    """Returns a page of the deleted files in the user's view, newest first."""
    limit = number(request, "limit", 1, MAX_LIMIT) or DEFAULT_LIMIT
    items, after = await WholeFiles(scope.files).trash(_position_of(request.query.get("after", "")), limit)
    return json_response(
        {"items": [_deleted(scope, item) for item in items], "next": after and f"{after[0]}_{after[1]}"}
    )


async def list_versions(request: HttpRequest, scope: RequestScope) -> Response:
    """Returns the previous versions of the file in ?path=, newest first."""
    items = await WholeFiles(scope.files).versions(request.query_path("path"))
    return json_response(
        {
            "versions": [
                {
                    "id": str(item.version),
                    "size": item.size,
                    "modified": iso_time(item.mtime),
                    "replaced": iso_time(item.time_ms // 1000),
                }
                for item in items
            ]
        }
    )


async def show_terms(request: HttpRequest, scope: RequestScope) -> Response:
    """Returns what is kept of the files at and below ?path=."""
    return json_response((await WholeFiles(scope.files).retention(request.query_path("path")))._asdict())


async def restore_deleted(request: HttpRequest, scope: RequestScope) -> Response:
    """Puts a deleted file back. It replaces a file that has taken its name only with ?overwrite."""
    return await _restore(request, scope, replace=bool(intent.overwrite_of(request)))


async def restore_version(request: HttpRequest, scope: RequestScope) -> Response:
    """Makes a previous version the content of its file, or stores it under the name in ?to=."""
    overwrite = intent.overwrite_of(request)
    return await _restore(request, scope, replace="to" not in request.query if overwrite is None else overwrite)


async def _restore(request: HttpRequest, scope: RequestScope, *, replace: bool) -> Response:
    if not re.fullmatch(ID_PATTERN, request.params["id"]):
        raise HttpError(404, "there is no such file in the trash, and no such version", "not_found")
    whole = WholeFiles(scope.files)
    version = int(request.params["id"])
    kept = await whole.find_kept(version)
    target = shown_path(request.query_path("to")) if "to" in request.query else path_bytes(kept.path)
    async with recording_refusal(scope, "restore", target):
        intent.check_change(request, ("to",))
        conditions.check_unconditional(request.headers)
    with if_unmet(name_taken):
        return stored_response(scope, target, await whole.restore(version, kept, target, replace=replace))


def _deleted(scope: RequestScope, item: KeptItem) -> dict[str, Any]:
    path = path_bytes(item.path)
    return {
        "id": str(item.version),
        "path": text_of(path),
        "href": scope.href(path),
        "type": "file",
        "size": item.size,
        "modified": iso_time(item.mtime),
        "deleted": iso_time(item.time_ms // 1000),
        "expires": iso_time((item.expires_ms or 0) // 1000),
        "name_taken": item.is_name_taken,
        "is_version": item.is_replaced,
        "deleted_folder": scope.href(path_bytes(item.deleted_directory)) if item.deleted_directory else None,
    }


def _position_of(cursor: str) -> Position | None:
    if not re.fullmatch(CURSOR_PATTERN, cursor):
        raise HttpError(400, "the parameter after must be the value of next from the previous page", "invalid")
    gone_ms, _, version = cursor.partition("_")
    return (int(gone_ms), int(version)) if cursor else None
