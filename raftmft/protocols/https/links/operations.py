"""The OpenAPI descriptions of the visitors' routes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from raftmft.protocols.https.common import openapi
from raftmft.protocols.https.common.openapi import (
    BINARY,
    BOOLEAN,
    INTEGER,
    TEXT,
    TIME,
    Json,
    answer,
    nullable,
    object_of,
)
from raftmft.protocols.https.files.operations import CHECKSUMS, FORM, WRONG_CONTENT

_TOKEN = openapi.parameter("token", "path", "The last segment of the link's URL.")
_PATH = openapi.parameter("path", "path", "A path inside the link's folder, or the name of the shared file.")
_ERRORS = {
    401: "The link needs its password (Basic, with any user name), or the cookie of /unlock.",
    404: "The link is unknown, has expired or was revoked, or has nothing at this path.",
    410: "The link or the recipient has reached the maximum number of downloads.",
}
_OF_FORM = {403: "The password or the code is wrong.", 413: "The body is too large."}


def _operation(summary: str, responses: Mapping[int, Json | str], parameters: Sequence[Json] = (), **more: Any) -> Json:
    return openapi.operation(
        summary,
        {**_ERRORS, **responses},
        parameters=[_TOKEN, *parameters],
        tags=["Visitors of links"],
        security=[{}, {"basic": []}],
        **more,
    )


def send_code(body: type) -> Json:
    """Describes POST /code."""
    return _operation(
        "Ask for a one-time code by mail",
        {204: "A code is sent if the address is one of the link's, and none was sent in the last minute.", **_OF_FORM},
        body=body,
    )


def unlock(body: type) -> Json:
    """Describes POST /unlock."""
    return _operation(
        "Unlock a link with its password, a code, or both",
        {204: "The cookie of this response unlocks the link for an hour.", **_OF_FORM},
        body=body,
    )


_INFO = object_of(locked=BOOLEAN, needs_password=BOOLEAN, needs_code=BOOLEAN)
_INFO["properties"] |= {
    "kind": TEXT,
    "name": TEXT,
    "type": TEXT,
    "size": nullable(INTEGER),
    "expires": TIME,
    "downloads_left": nullable(INTEGER),
    "may_repeat": BOOLEAN,
    "knows_email": BOOLEAN,
    "sender": nullable(object_of(name=TEXT, email=nullable(TEXT))),
    "message": nullable(TEXT),
    "needs_name": BOOLEAN,
    "bytes_left": nullable(INTEGER),
    "max_downloads_per_recipient": nullable(INTEGER),
    "used_up_files": openapi.array_of(TEXT),
}
INFO = _operation(
    "Describe a link", {200: answer("A locked link has only the required properties and knows_email.", _INFO)}
)
GET = _operation(
    "Download a shared file, or list a shared folder",
    {
        200: {
            "description": "The file, or a page of the folder as at /files.",
            "content": {"application/octet-stream": {"schema": BINARY}, "application/json": {"schema": {}}},
        },
        206: answer("The requested range.", BINARY, "application/octet-stream"),
        304: "The file is unchanged.",
        412: "A precondition does not hold.",
        416: "The range is outside the file.",
    },
    [_PATH],
)
ZIP = _operation(
    "Download a shared folder as a zip archive",
    {
        200: answer("The archive, which counts as one download.", BINARY, "application/zip"),
        413: "The archive would have too many entries.",
    },
    [
        openapi.parameter("dir", "query", "A folder inside the link's folder, or /."),
        openapi.parameter("name", "query", "Selects an entry of dir. It may be repeated."),
    ],
)
_STORED = object_of(name=TEXT, pending=BOOLEAN)
_SENT: dict[int, Json | str] = {
    201: answer("The file is stored, under another name if this one was taken.", _STORED),
    202: answer("The file is stored, and awaits inspection.", _STORED),
    409: "The file cannot be stored now.",
    413: "The file exceeds a size limit.",
    **WRONG_CONTENT,
    422: "An inspection has refused the file.",
    507: "The recipient has no space.",
}
_SENDING = [
    openapi.parameter("path", "path", "The name of the file. It may be empty for a form."),
    *CHECKSUMS,
    openapi.parameter("X-Uploader-Name", "header", "The name of the person who sends the file."),
]
POST = _operation(
    "Send the file of a form through a request link", _SENT, _SENDING, body={"required": True, "content": FORM}
)
PUT = _operation(
    "Send a file through a request link",
    _SENT,
    _SENDING,
    body={"required": True, "content": {"application/octet-stream": {"schema": BINARY}, **FORM}},
    description="Resumable uploads use tus at /s/{token}/uploads, which works like /uploads.",
)
