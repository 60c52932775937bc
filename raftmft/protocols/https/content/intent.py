"""Refuses requests that mean something other than what their route would do. All functions raise HttpError.

HTTP lets a server ignore what it does not know. A client that was written for another server would then get a success
although a chunk has replaced its whole file. Refusing everything unknown is no remedy, because programs and gateways
add harmless headers and parameters. The tables therefore list what has a known meaning, each with the values for which
that meaning is what happens anyway.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from difflib import get_close_matches
from typing import NamedTuple

from raftmft.protocols.https.content.forms import media_type
from raftmft.protocols.https.http.messages import HttpError, HttpRequest
from raftmft.text.display import clipped

Fields = Collection[tuple[str, str]]


class _Meaning(NamedTuple):
    harmless: tuple[str, ...]
    advice: str


def _each(names: str, advice: str, *harmless: str) -> dict[str, _Meaning]:
    return dict.fromkeys(names.split(), _Meaning(harmless, advice))


_OFF = ("false", "0")
_IN_PARTS = "send the whole file in one request, or its parts in order by tus at /uploads"
_TO_KEEP = "to keep an existing file, use overwrite=false"
_UNUSED = "it would have no effect, so omit it"

_HEADERS = {
    **_each("upload-concat", "send the file as one upload, without parallel parts"),
    **_each(
        "range x-update-range x-ms-range oc-chunked oc-chunk-offset x-goog-upload-command x-goog-resumable "
        "x-content-range",
        _IN_PARTS,
    ),
    **_each("x-amz-write-offset-bytes x-start-byte", _IN_PARTS, "0"),
    **_each("x-total-chunks uploader-chunks-total", _IN_PARTS, "1"),
    **_each("upload-complete", _IN_PARTS, "?1"),
    **_each("upload-incomplete", _IN_PARTS, "?0"),
    **_each("x-ms-blob-type", _IN_PARTS, "blockblob"),
    **_each(
        "x-amz-copy-source x-ms-copy-source x-goog-copy-source x-copy-from destination",
        "to copy or move a file, use POST with ?action= and ?to=",
    ),
    **_each("x-checksum-deploy", "send the content of the file", *_OFF),
    **_each("if if-range x-goog-if-generation-match", "use If-Match or If-None-Match"),
}
_OF_TUS = _each("upload-offset upload-defer-length upload-metadata", "tus requests belong at /uploads")
_OVERRIDES = ("x-http-method-override", "x-http-method", "x-method-override")

# The names of fields are in lower case, without "-" and "_".
_CHUNK_COUNTS = _each(
    "dztotalchunkcount resumabletotalchunks flowtotalchunks qqtotalparts chunks totalchunks chunkcount totalparts",
    _IN_PARTS,
    "1",
)
"""Those of Dropzone, Resumable.js, Flow.js, Fine Uploader, Plupload and their imitations."""
_CHUNK_NUMBERS = _each(
    "dzchunkindex resumablechunknumber flowchunknumber qqpartindex chunk chunkindex chunknumber partnumber", _IN_PARTS
)
"""These are harmless only beside a count."""
_FIELDS = {
    **_CHUNK_COUNTS,
    **_CHUNK_NUMBERS,
    **_each("offset position dzchunkbyteoffset qqpartbyteoffset", _IN_PARTS, "0"),
    **_each("append resume partial", _IN_PARTS, *_OFF),
    **_each("noclobber nooverwrite exclusive ifnotexists skipexisting autorename", _TO_KEEP, *_OFF),
    **_each("replace clobber", _TO_KEEP, "", "true", "1"),
    **_each("ifexists onconflict conflict @microsoft.graph.conflictbehavior", _TO_KEEP, "replace", "overwrite"),
    **_each("ifmatch ifnonematch ifgenerationmatch", "use the header If-Match or If-None-Match"),
    **_each("dryrun validateonly", "the request would really be performed", *_OFF),
}
_QUERY = {
    **_FIELDS,
    **_each("blockid uploads", _IN_PARTS),
    **_each("uploadtype", _IN_PARTS, "media"),
    **_each("comp acl tagging versionid to mtime", _UNUSED),
}
_OF_DELETE = _each("name version uploadid", "DELETE removes exactly what its path names")
_SIZES = frozenset(
    "uploadlength xfilesize xexpectedentitylength xuploadcontentlength octotallength dztotalfilesize "
    "resumabletotalsize flowtotalsize qqtotalfilesize totalsize".split()
)
_PARTIAL_TYPES = (
    "application/offset+octet-stream",
    "application/partial-upload",
    "multipart/byteranges",
    "message/byterange",
    "application/x-sabredav-partialupdate",
)
_WHOLE_RANGE = re.compile(r"bytes[ =]0-(-1|[0-9]{1,18})/([0-9]{1,18})")
_BOOLEANS = {"": True, "true": True, "1": True, "t": True, "false": False, "0": False, "f": False}


def check_method(request: HttpRequest, method: str) -> None:
    """Refuses a request that asks for another method than the one as which it is served."""
    for asked in (*map(request.headers.get, _OVERRIDES), request.query.get("_method")):
        if asked and asked.upper() != method:
            raise _invalid(f"the method cannot be overridden here; send a real {clipped(asked, 16)} request")


def check_change(request: HttpRequest, honored: Collection[str] = (), method: str = "") -> None:
    """Checks a request that changes something. `honored` has the parameters of the tables that its handler reads."""
    check_method(request, method or request.method)
    _check("header", request.headers.items(), _HEADERS)
    if query := [(name, value) for name, value in request.query_fields if name not in honored]:
        _check("parameter", query, _QUERY | _OF_DELETE if request.method == "DELETE" else _QUERY)
    for name, value in query:
        if name == "action" and value in ("mkdir", "move", "copy", "append", "flush"):
            raise _invalid(f"?action={value} is not supported here; POST /files/PATH has mkdir, move and copy")
        if (
            name != "overwrite"
            and _BOOLEANS.get(value.lower()) is not True
            and get_close_matches(name.lower(), ["overwrite"], cutoff=0.8)
        ):
            raise _invalid(f"there is no parameter {name}; {_TO_KEEP}")


def check_form(fields: Fields, method: str) -> None:
    """Checks the fields of a form that is sent with this method."""
    _check("field", fields, _FIELDS | _each("_method", "a form can only upload a file", method.lower(), "put"))


def check_encoding(headers: Mapping[str, str]) -> None:
    """Refuses a body, or the part of a form, whose bytes would have to be decoded."""
    if headers.get("x-amz-content-sha256", "").startswith("STREAMING-") or "x-amz-decoded-content-length" in headers:
        raise HttpError(
            415,
            "the encoding aws-chunked is not supported; send the bytes of the file with an HTTP "
            "client instead of an S3 client",
            "invalid",
        )
    if headers.get("content-encoding", "identity").lower() not in ("", "identity"):
        raise HttpError(
            415,
            "Content-Encoding is not supported; omit it to store the body as it is",
            "invalid",
            {"accept-encoding": "identity"},
        )
    if headers.get("content-transfer-encoding", "").lower() in ("base64", "quoted-printable"):
        raise HttpError(
            415, "Content-Transfer-Encoding is not supported; omit it, and send the bytes of the file", "invalid"
        )


def check_whole(headers: Mapping[str, str]) -> None:
    """Refuses a body, or the part of a form, that is encoded or is marked as a part of a file."""
    check_encoding(headers)
    _check("header", headers.items(), _OF_TUS)
    if (kind := media_type(headers.get("content-type", ""))) in _PARTIAL_TYPES:
        raise HttpError(415, f"the type {kind} is for a part of a file; {_IN_PARTS}", "invalid")


def check_size(fields: Fields, size: int | None) -> None:
    """Refuses content of `size` bytes, if that is known yet, where a header or field gives the file another size."""
    for name, value in fields:
        if name == "content-range":  # curl -C - sends the whole file with this header
            whole = _WHOLE_RANGE.fullmatch(value)
            if whole is None or int(whole[1]) + 1 != int(whole[2]) or size not in (None, int(whole[2])):
                raise _invalid(f"Content-Range must cover the whole file; {_IN_PARTS}")
        elif _plain(name) in _SIZES and re.fullmatch("[0-9]{1,18}", value) and size not in (None, int(value)):
            raise _invalid(f"the request has {size} bytes of a file whose {name} is {value}; {_IN_PARTS}")


def overwrite_of(request: HttpRequest, fields: Fields = ()) -> bool | None:
    """Returns what the query, the fields of a form, and WebDAV's header Overwrite say, or None if they are silent."""
    values = {
        _BOOLEANS.get(value.lower())
        for name, value in (*request.query_fields, *fields, *request.headers.items())
        if name.lower() == "overwrite"
    }
    if None in values or len(values) > 1:
        raise _invalid("the parameter overwrite takes no value, or either true or false")
    return values.pop() if values else None


def _check(kind: str, fields: Fields, table: Mapping[str, _Meaning]) -> None:
    if kind != "header" and any(_plain(name) in _CHUNK_COUNTS for name, _ in fields):
        fields = [field for field in fields if _plain(field[0]) not in _CHUNK_NUMBERS]
    for name, value in fields:
        meaning = table.get(name) or (None if kind == "header" else table.get(_plain(name)))
        if meaning is not None and value.lower() not in meaning.harmless:
            raise _invalid(f"the {kind} {clipped(name, 64)} is not supported here; {meaning.advice}")


def _plain(name: str) -> str:
    return name.lower().replace("-", "").replace("_", "")


def _invalid(message: str) -> HttpError:
    return HttpError(400, message, "invalid")
