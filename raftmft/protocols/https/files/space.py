"""The space that is left in a quota, and the unfinished uploads that use it."""

from __future__ import annotations

import re
from typing import Any

from raftmft.core.fs.unfinished import MAX_LISTED, UnfinishedUpload
from raftmft.core.names import bytes_of
from raftmft.files.whole_files import WholeFiles
from raftmft.protocols.https.common.scope import RequestScope
from raftmft.protocols.https.files.formats import iso_time, number, text_of
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response, json_response

DEFAULT_LIMIT = 200
CURSOR_PATTERN = "[0-9]{0,18}"


async def free_space(request: HttpRequest, scope: RequestScope) -> Response:
    """Returns the quota at ?path= and what is left of it, or the cluster's capacity where no quota applies."""
    found = await scope.files.disk_space(scope.path(request.query_path("path") if request.query.get("path") else b"/"))
    return json_response({"total": found.total_bytes, "free": found.free_bytes})


async def list_unfinished(request: HttpRequest, scope: RequestScope) -> Response:
    """Returns a page of the user's unfinished uploads, oldest first."""
    limit = number(request, "limit", 1, MAX_LISTED) or DEFAULT_LIMIT
    after = request.query.get("after", "")
    if not re.fullmatch(CURSOR_PATTERN, after):
        raise HttpError(400, "after must be the value of next from the previous page", "invalid")
    items = await WholeFiles(scope.files).unfinished(int(after or 0), limit)
    return json_response(
        {"items": [_described(item) for item in items], "next": str(items[-1].id) if len(items) == limit else None}
    )


async def discard_unfinished(request: HttpRequest, scope: RequestScope) -> Response:
    """Discards an unfinished upload. If it is in progress, its sender gets an error."""
    if not re.fullmatch("[0-9]{1,18}", request.params["id"]):
        raise HttpError(404, "there is no such unfinished upload", "not_found")
    await WholeFiles(scope.files).discard_unfinished(int(request.params["id"]))
    return Response(204)


def _described(item: UnfinishedUpload) -> dict[str, Any]:
    return {
        "id": str(item.id),
        "path": text_of(bytes_of(item.path)),
        "size": item.size,
        "state": item.state,
        "sender": item.sender,
        "modified": iso_time(item.touched_ms // 1000),
        "expires": None if item.expires_ms is None else iso_time(item.expires_ms // 1000),
    }
