"""Uploads in one request: a PUT whose body is the file, and a PUT or POST of a form that contains it.

A request is checked before its content is read, and again before that is published, because trailers and the fields of
a form may follow the content.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from raftmft.core.fs.commands import Precondition
from raftmft.core.outcome import NO_SUCH_FILE, Code
from raftmft.files.checksums import Checksum, Hashes, Mismatch
from raftmft.files.errors import FileError, Reason, Refused
from raftmft.files.handles import REPLACE
from raftmft.files.whole_files import WholeFiles
from raftmft.files.whole_upload import CommittedUpload, WholeUpload
from raftmft.protocols.https.common.scope import RequestScope
from raftmft.protocols.https.content import forms, intent
from raftmft.protocols.https.content.digests import HashedBody, parse_checksums
from raftmft.protocols.https.files import changes, conditions
from raftmft.protocols.https.files.formats import LATEST_TIME_S, flag, number
from raftmft.protocols.https.http.heads import checked_path
from raftmft.protocols.https.http.messages import BodyCut, HttpError, HttpRequest, Response
from raftmft.wire.client_guesses import Guess


async def put(request: HttpRequest, scope: RequestScope, *, is_visitor: bool = False) -> Response:
    """Stores the request's file, and sets `request.rest` to its path. Only complete, verified content is published.

    The upload of a visitor always creates a new file, and must not reveal which names exist.
    """
    incoming = _Incoming(request, scope, is_visitor)
    try:
        await incoming.prepare()
    except (HttpError, BodyCut) as error:
        await scope.files.report_refused_upload(scope.path(request.rest), FileError(Reason.INVALID, str(error)))
        raise
    with _explaining_missing_directory():
        return changes.stored_response(scope, request.rest, await incoming.store())


async def post(request: HttpRequest, scope: RequestScope) -> Response:
    """Stores the file of a form, or performs ?action=."""
    if request.content_length != 0 and request.query.get("action") not in changes.ACTIONS:
        return await put(request, scope)
    return await changes.post(request, scope)


class _Incoming:
    """The file of one request. Methods raise HttpError, BodyCut, or one of FILE_ERRORS."""

    _body: HashedBody
    _hashes: Hashes
    """Of the file, which differs from the body in a form."""

    def __init__(self, request: HttpRequest, scope: RequestScope, is_visitor: bool) -> None:
        self._request = request
        self._scope = scope
        self._is_visitor = is_visitor
        self._form: forms.Form | None = None
        self._of_part: list[Checksum] = []
        self._least_bytes = request.content_length
        self._condition: Precondition | None = None
        self._unmet = conditions.precondition_failed
        self._mtime: int | None = None
        self._makes_parents = False

    async def prepare(self) -> None:
        """Reads and checks everything that precedes the content."""
        request = self._request
        intent.check_change(request, ("mtime",))
        intent.check_whole(request.headers)
        self._body = HashedBody(request)
        self._hashes = self._body.hashes
        self._condition = conditions.precondition_of_change(request.headers)
        if self._is_visitor:
            if self._condition is not None and self._condition.must_exist:
                raise HttpError(412, "an upload through a link always creates a new file; omit If-Match")
            self._condition = None
        if boundary := forms.boundary_of(request.headers.get("content-type", "")):
            await self._open_form(boundary)
        elif request.method == "POST":
            raise HttpError(
                400,
                "to upload a file, use PUT (curl -T), or POST a form with its boundary in the "
                "Content-Type (curl -F file=@NAME)",
                "invalid",
            )
        elif request.rest.endswith(b"/"):
            raise HttpError(
                400, "the address must end with the file's name; use POST ?action=mkdir for a directory", "invalid"
            )
        elif not request.has_framing:
            await self._check_without_length()
        self._read_options(request.content_length if self._form is None else None)

    async def store(self) -> CommittedUpload:
        """Receives, verifies and publishes the content."""
        files = self._scope.files
        path = self._scope.path(self._request.rest)
        if self._makes_parents:
            await WholeFiles(files).make_directories(path.rpartition(b"/")[0])
        expects_reply = "expect" in self._request.headers
        is_recorded_first = expects_reply or Guess.RESUMES_BY_HEAD.applies_to(self._request.client.software)
        # access/pool.py has confirmed the session of this request behind a barrier, or has committed its login.
        how = REPLACE._replace(follows_barrier=True, is_unacknowledged=not is_recorded_first)
        with changes.if_unmet(lambda: self._unmet()):
            async with WholeUpload(
                files, path, self._least_bytes, self._condition, is_checked_first=expects_reply, how=how
            ) as upload:
                try:
                    await (self._receive_body(upload) if self._form is None else self._receive_form(upload, self._form))
                    self._hashes.verify(self._body.unmatched() + self._of_part)
                    if self._form is not None or self._request.content_length is None:
                        self._read_options(self._hashes.size)
                except (HttpError, Mismatch) as error:
                    await upload.refuse(str(error))
                    raise
                except BodyCut as cut:
                    files.parts().failures.explain_interruption(str(cut), is_timeout=cut.error.status == 408)
                    raise
                upload.require(self._condition)
                return await upload.commit(self._mtime)

    async def _receive_body(self, upload: WholeUpload) -> None:
        beginning = b""
        may_be_form = forms.media_type(self._request.headers.get("content-type", "")) == forms.FORM_DATA
        while piece := await self._body.read():
            if may_be_form and len(beginning) < forms.SNIFFED_BYTES:
                beginning += piece[: forms.SNIFFED_BYTES]
                forms.check_not_a_form(beginning)
            await upload.write(piece)

    async def _receive_form(self, upload: WholeUpload, form: forms.Form) -> None:
        while piece := await form.read():
            self._hashes.update(piece)
            await upload.write(piece)

    async def _open_form(self, boundary: bytes) -> None:
        request = self._request
        self._form = form = forms.Form(boundary, self._body.read)
        is_directory = request.rest.endswith(b"/")
        if not is_directory and not self._is_visitor:
            entry = await WholeFiles(self._scope.files).entry_at(self._scope.path(request.rest))
            is_directory = entry is not None and entry.kind == "dir"
        await form.open()
        if is_directory:
            if not form.filename:
                raise HttpError(400, "the file in the form has no name; end the address with one", "bad_name")
            request.rest = request.rest.rstrip(b"/") + checked_path(form.filename)
        intent.check_whole(form.headers)
        self._of_part = parse_checksums(form.headers)
        # A checksum in the request's headers should be that of the form, but a user of curl knows only the file's.
        self._hashes = Hashes({*self._body.algorithms, *(checksum.algorithm for checksum in self._of_part)})
        self._least_bytes = max(0, (request.content_length or 0) - forms.MAX_ENVELOPE_BYTES) or None

    async def _check_without_length(self) -> None:
        """Lets a request without a length create an empty file, as `curl -X PUT` does, but never empty one."""
        await self._request.check_no_body_follows()
        if self._is_visitor:
            return
        entry = await WholeFiles(self._scope.files).entry_at(self._scope.path(self._request.rest))
        if (
            entry is not None
            and entry.kind != "dir"
            and entry.size
            and not (self._condition and self._condition.must_be_absent)
        ):
            raise _would_empty()
        condition = self._condition or Precondition()
        empty = () if entry is None else (entry.version,)
        if self._condition is None:
            self._unmet = _would_empty
        self._condition = replace(
            condition,
            one_of=tuple(version for version in empty if condition.one_of is None or version in condition.one_of),
        )

    def _read_options(self, size: int | None) -> None:
        """Applies the query and the fields of the form so far. `size` is that of the file, if it is known."""
        request = self._request
        fields = []
        if self._form is not None:
            fields = self._form.fields
            intent.check_form(fields, request.method)
            intent.check_size([*fields, *self._form.headers.items()], size)
            request.query.update(field for field in fields if field[0] in ("mtime", "parents"))
        intent.check_size([*request.headers.items(), *request.query_fields], size)
        self._mtime, self._makes_parents = number(request, "mtime", 0, LATEST_TIME_S), flag(request, "parents")
        if intent.overwrite_of(request, fields) is False and not self._is_visitor:
            if conditions.CONDITIONAL_HEADERS.isdisjoint(request.headers):
                self._unmet = _exists
            self._condition = replace(self._condition or Precondition(), must_be_absent=True)


def _exists() -> HttpError:
    return HttpError(409, "the file exists, and overwrite is false; choose another name", "exists")


def _would_empty() -> HttpError:
    return HttpError(
        411, "the request has no length, so it would empty the existing file; send Content-Length or a chunked body"
    )


@contextmanager
def _explaining_missing_directory() -> Iterator[None]:
    """Rewords the refusal of an upload's path, which names the file although a directory is missing."""
    try:
        yield
    except Refused as refusal:
        if refusal.code == Code.NOT_FOUND and str(refusal).startswith(NO_SUCH_FILE):
            raise HttpError(
                404, "the file's directory does not exist; create it, or add ?parents", "not_found"
            ) from None
        raise
