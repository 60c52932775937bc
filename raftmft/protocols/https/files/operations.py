"""Describes the routes of the file API in OpenAPI. The routes of a link reuse these descriptions."""

from __future__ import annotations

from raftmft.core.fs.finishing import Unfinished
from raftmft.core.fs.unfinished import MAX_LISTED, SENDERS, STATES
from raftmft.core.identity.access.rights import WORDS
from raftmft.protocols.https.common.openapi import (
    BINARY,
    BOOLEAN,
    INTEGER,
    TEXT,
    TIME,
    Json,
    answer,
    array_of,
    nullable,
    object_of,
    operation,
    parameter,
)
from raftmft.protocols.https.content.forms import FORM_DATA
from raftmft.protocols.https.files import listings, retention, search, space
from raftmft.protocols.https.files.changes import ACTIONS
from raftmft.protocols.https.files.formats import LATEST_TIME_S
from raftmft.protocols.https.files.zips import FORM_TYPE
from raftmft.text.name_query import MAX_QUERY_CHARS

_OCTETS = "application/octet-stream"
_TYPE: Json = {"type": "string", "enum": ["file", "directory", "link"]}
_RIGHTS = array_of({"type": "string", "enum": list(WORDS)})
_SHOWN: Json = {**TEXT, "description": "For display. Bytes that are not UTF-8 are replaced."}
_HREF: Json = {**TEXT, "description": "The address, percent-encoded. It is exact for any name."}
_NEXT: Json = {**nullable(TEXT), "description": "The value of `after` for the next page, or null on the last page."}
_UNFINISHED: Json = {
    **nullable(TEXT),
    "enum": [*map(str, Unfinished), None],
    "description": "Why the file's sender has not finished it, or null. Collect a file only if this is null.",
}
_LISTING = object_of(
    path=_SHOWN,
    rights=_RIGHTS,
    next=_NEXT,
    entries=array_of(
        object_of(name=_SHOWN, href=_HREF, type=_TYPE, size=INTEGER, modified=TIME, unfinished=_UNFINISHED)
    ),
    left_out={**INTEGER, "description": "How many unfinished files a link omits from this page."},
)
_PENDING: Json = {**BOOLEAN, "description": "Whether the upload awaits inspection."}
_DESCRIPTION = object_of(
    path=_SHOWN,
    href=_HREF,
    type=_TYPE,
    size=INTEGER,
    modified=TIME,
    rights=_RIGHTS,
    pending=_PENDING,
    unfinished=_UNFINISHED,
    etag=nullable(TEXT),
    blake3=nullable(TEXT),
)
_CREATED = object_of(path=_SHOWN, href=_HREF, pending=_PENDING)

_PATH = parameter(
    "path", "path", "The path in the user's view. Its slashes are not encoded.", {**TEXT, "examples": ["report.csv"]}
)
_ID = parameter("id", "path", "The id from the list.", {**TEXT, "pattern": f"^{retention.ID_PATTERN}$"})
_TO = parameter("to", "query", "The full path of the target.")
_PRECONDITIONS = [
    parameter("If-Match", "header", "`*`, or entity tags of which the file must have one."),
    parameter("If-None-Match", "header", "`*` if the file must not exist, or entity tags that it must not have."),
    parameter("If-Unmodified-Since", "header", "An HTTP date."),
]
_UNMET = "A precondition does not hold."
_STORED: dict[int, Json | str] = {
    201: answer("The file was created. `ETag` has its entity tag.", _CREATED),
    202: answer("The file is stored and awaits inspection. It is published if the inspection accepts it.", _CREATED),
    204: "The file was replaced. `ETag` has its entity tag.",
    409: "The target exists or is a directory, or another change interfered.",
    413: "The file exceeds the user's size limit.",
    422: "Inspection has rejected the file.",
    507: "A quota is used up, or the cluster has no space.",
}


def _flag(name: str, description: str) -> Json:
    return {**parameter(name, "query", f"{description} The value may be omitted.", BOOLEAN), "allowEmptyValue": True}


def _paging(default: int, most: int, cursor_pattern: str) -> list[Json]:
    return [
        parameter("after", "query", "`next` of the previous page.", {**TEXT, "pattern": f"^{cursor_pattern}$"}),
        parameter(
            "limit", "query", "The size of a page.", {**INTEGER, "minimum": 1, "maximum": most, "default": default}
        ),
    ]


_OVERWRITE = _flag("overwrite", "Replaces a file at the target.")
_READING = [
    _PATH,
    _flag("stat", "Describes the path instead."),
    *_paging(listings.DEFAULT_LIMIT, listings.MAX_LIMIT, listings.CURSOR_PATTERN),
    *_PRECONDITIONS,
    parameter("If-Modified-Since", "header", "An HTTP date."),
]
_NOT_SENT = {304: "The client has the current version.", 412: _UNMET}

GET = operation(
    "Download a file, list a directory, or describe a path",
    {
        200: {
            "description": "A file's content, a page of a directory in byte order, or with `stat` a description.",
            "content": {
                _OCTETS: {"schema": BINARY},
                "application/json": {"schema": {"oneOf": [_LISTING, _DESCRIPTION]}},
            },
        },
        206: answer("The range that was asked for.", BINARY, _OCTETS),
        **_NOT_SENT,
        416: "The range is outside the file.",
    },
    parameters=[
        *_READING,
        parameter("Range", "header", "One range of bytes, such as `bytes=1000-`."),
        parameter("If-Range", "header", "The entity tag for which `Range` applies."),
    ],
    tags=["files"],
)
HEAD = operation(
    "Get a file's size, entity tag and modification time without downloading it",
    {200: "The headers of the GET.", **_NOT_SENT},
    parameters=_READING,
    tags=["files"],
)
HEAD["responses"] = {status: answer(one["description"]) for status, one in HEAD["responses"].items()}
CHECKSUMS = [
    parameter("Content-Digest", "header", "The digest of the body, as `sha-256=:BASE64:`. It may be a trailer."),
    parameter("Repr-Digest", "header", "Like `Content-Digest`."),
    parameter("Content-MD5", "header", "The MD5 of the body, in Base64."),
]
FORM: Json = {
    FORM_DATA: {
        "schema": {
            "type": "object",
            "description": "Exactly one file, in a field of any name.",
            "properties": {"file": {**BINARY, "format": "binary"}},
        }
    }
}
WRONG_CONTENT = {
    400: "The request is not valid, or with the code `checksum_mismatch`, its content is damaged.",
    411: "The request has no length, but has content or would empty a file.",
    412: _UNMET,
    415: "The body is encoded, or is only a part of a file.",
}
_MTIME = parameter(
    "mtime",
    "query",
    "The modification time of an upload or copy, in seconds since 1970.",
    {**INTEGER, "minimum": 0, "maximum": LATEST_TIME_S},
)
PUT = operation(
    "Upload a file, completely or not at all",
    {**_STORED, **WRONG_CONTENT},
    parameters=[
        _PATH,
        _flag("parents", "Creates missing directories."),
        _MTIME,
        _flag("overwrite", "With `false`, an existing file is kept."),
        *_PRECONDITIONS,
        *CHECKSUMS,
    ],
    body={"content": {_OCTETS: {"schema": BINARY}, **FORM}},
    tags=["files"],
)
DELETE = operation(
    "Delete a file, a link or a directory",
    {204: "It was deleted.", 409: "The directory is not empty, or has to stay.", 412: _UNMET},
    parameters=[_PATH, _flag("recursive", "Deletes a directory with everything in it."), *_PRECONDITIONS],
    description="A recursive delete is not atomic. After about 100,000 names it returns 409, and must be sent again.",
    tags=["files"],
)
POST = operation(
    "Create a directory, move or copy a file, or upload the file of a form",
    {
        **_STORED,
        **WRONG_CONTENT,
        201: answer("The directory or the target was created.", _CREATED),
        204: "A file was replaced, or with `parents` the directory already exists.",
    },
    parameters=[
        _PATH,
        parameter("action", "query", "What to do. Omit it for a form.", {**TEXT, "enum": list(ACTIONS)}),
        _TO,
        _OVERWRITE,
        _MTIME,
        _flag("parents", "With `mkdir` or a form, creates the directories above."),
    ],
    body={"content": FORM},
    tags=["files"],
    description="A form works as with PUT. If the path is a directory, the file gets the name that the form has.",
)

_ZIP: dict[int, Json | str] = {
    200: answer("The archive.", BINARY, "application/zip"),
    413: "The archive would have too many entries.",
}
_ZIP_FIELDS = {
    "dir": ("The directory. The default is the top directory.", TEXT),
    "name": ("The entries of `dir` to include. The default is all of them.", array_of(TEXT)),
}
GET_ZIP = operation(
    "Download files and directories as a zip archive",
    _ZIP,
    tags=["files"],
    parameters=[parameter(name, "query", *field) for name, field in _ZIP_FIELDS.items()],
)
POST_ZIP = operation(
    "Download a zip archive of more names than fit into an address",
    {**_ZIP, 415: "The body is not a form."},
    body={
        "content": {
            FORM_TYPE: {
                "schema": {
                    "type": "object",
                    "properties": {
                        name: {**schema, "description": text} for name, (text, schema) in _ZIP_FIELDS.items()
                    },
                }
            }
        }
    },
    tags=["files"],
)
SEARCH = operation(
    "Find names in a directory and its subdirectories",
    {
        200: answer(
            "A page, which may be short or empty although `next` is set.",
            object_of(
                next=_NEXT,
                entries=array_of(
                    object_of(
                        name=_SHOWN,
                        path=_SHOWN,
                        href=_HREF,
                        type=_TYPE,
                        size=INTEGER,
                        modified=TIME,
                        unfinished=_UNFINISHED,
                        rights=_RIGHTS,
                    )
                ),
            ),
        )
    },
    parameters=[
        parameter(
            "q",
            "query",
            "Words that must all occur in the name, in any letter case. `?` stands for one "
            "character. A word with `*` must match the whole name.",
            {**TEXT, "minLength": 1, "maxLength": MAX_QUERY_CHARS},
            is_required=True,
        ),
        parameter("path", "query", "The directory. The default is the top directory."),
        *_paging(search.DEFAULT_LIMIT, search.MAX_LIMIT, search.CURSOR_PATTERN),
    ],
    tags=["files"],
)
SPACE = operation(
    "Get the quota and the free space in bytes",
    {200: answer("Where no quota applies, these are the cluster's.", object_of(total=INTEGER, free=INTEGER))},
    parameters=[parameter("path", "query", "A path in the home or folder.")],
    tags=["files"],
)
UNFINISHED = operation(
    "List the unfinished uploads of the user, and of the user's links and pull jobs, oldest first",
    {
        200: answer(
            "A page. `size` is the bytes that an upload has stored or reserved.",
            object_of(
                next=_NEXT,
                items=array_of(
                    object_of(
                        id=TEXT,
                        path=_SHOWN,
                        size=INTEGER,
                        state={**TEXT, "enum": list(STATES)},
                        sender={**TEXT, "enum": list(SENDERS)},
                        modified=TIME,
                        expires=nullable(TIME),
                    )
                ),
            ),
        )
    },
    parameters=_paging(space.DEFAULT_LIMIT, MAX_LISTED, space.CURSOR_PATTERN),
    tags=["files"],
)
DISCARD = operation(
    "Discard an unfinished upload", {204: "It was discarded, and its space is free."}, parameters=[_ID], tags=["files"]
)

RETENTION = operation(
    "Show what is kept of deleted and replaced files at a path",
    {
        200: answer(
            "The terms of the home or folder that contains the path.",
            object_of(
                trash_seconds={
                    **INTEGER,
                    "description": "How long deleted files are kept. With 0, a deletion is permanent.",
                },
                has_size_limit={**BOOLEAN, "description": "Whether a full trash is purged earlier."},
                can_restore={**BOOLEAN, "description": "Whether the user may put back what the user deletes there."},
                has_versions={**BOOLEAN, "description": "Whether files can have previous versions."},
            ),
        )
    },
    parameters=[parameter("path", "query", "The path of a file or directory.", is_required=True)],
    tags=["trash"],
)
TRASH = operation(
    "List the deleted files in the user's view, newest first",
    {
        200: answer(
            "A page, which may be short although `next` is set.",
            object_of(
                next=_NEXT,
                items=array_of(
                    object_of(
                        id=TEXT,
                        path=_SHOWN,
                        href=_HREF,
                        type=_TYPE,
                        size=INTEGER,
                        modified=TIME,
                        deleted=TIME,
                        expires=TIME,
                        name_taken=BOOLEAN,
                        is_version={**BOOLEAN, "description": "Whether later content has replaced it."},
                        deleted_folder={**nullable(TEXT), "description": "The address of its topmost missing folder."},
                    )
                ),
            ),
        )
    },
    parameters=_paging(retention.DEFAULT_LIMIT, retention.MAX_LIMIT, retention.CURSOR_PATTERN),
    tags=["trash"],
)
RESTORE_DELETED = operation(
    "Restore a deleted file, by default at its former path", _STORED, parameters=[_ID, _TO, _OVERWRITE], tags=["trash"]
)
VERSIONS = operation(
    "List the previous versions of a file, newest first",
    {
        200: answer(
            "The versions.",
            object_of(versions=array_of(object_of(id=TEXT, size=INTEGER, modified=TIME, replaced=TIME))),
        )
    },
    parameters=[parameter("path", "query", "The path of the file.", is_required=True)],
    tags=["trash"],
)
RESTORE_VERSION = operation(
    "Restore a previous version, by default over its file", _STORED, parameters=[_ID, _TO, _OVERWRITE], tags=["trash"]
)
