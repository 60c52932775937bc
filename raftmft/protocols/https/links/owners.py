"""The routes with which users create, send, list and revoke their share links."""

from __future__ import annotations

from dataclasses import field
from functools import partial
from typing import Any
from urllib.parse import quote_from_bytes, unquote_to_bytes

from raftmft.core.audit.formats import iso, iso_or_none
from raftmft.core.identity.access.fields import REQUEST, SHARE
from raftmft.core.links.history import END_REASONS
from raftmft.core.outcome import Code
from raftmft.files.errors import Refused
from raftmft.files.paths import path_bytes
from raftmft.files.session import FileSession
from raftmft.immutable import immutable
from raftmft.protocols.https.common import openapi
from raftmft.protocols.https.common.errors import RETRY_AFTER
from raftmft.protocols.https.common.openapi import BOOLEAN, INTEGER, TEXT, TIME, array_of, nullable, object_of
from raftmft.protocols.https.common.site import Site
from raftmft.protocols.https.files.formats import flag, number, text_of
from raftmft.protocols.https.http.heads import checked_path, decode_path
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response, json_response
from raftmft.protocols.https.http.routing import HttpRoute
from raftmft.text.mail_addresses import addresses_of
from raftmft.wire.worker import share_links as m
from raftmft.wire.worker.drafts import SendDraft
from raftmft.wire.worker.message import WorkerRequest

_KIND = {**TEXT, "enum": [SHARE, REQUEST]}
_RECIPIENT = object_of(
    email=TEXT,
    mail={**TEXT, "enum": ["waiting", "sent", "failed"]},
    withdrawn=BOOLEAN,
    files=INTEGER,
    downloads=INTEGER,
    last_used=nullable(TIME),
)
_USE = object_of(time=TIME, email=nullable(TEXT), name=nullable(TEXT), path=TEXT, size=INTEGER)
_LINK = {
    "id": INTEGER,
    "kind": _KIND,
    "path": TEXT,
    "href": TEXT,
    "type": {**TEXT, "enum": ["file", "directory"]},
    "created": TIME,
    "expires": TIME,
    "has_password": BOOLEAN,
    "emails": array_of(TEXT),
    "max_downloads": nullable(INTEGER),
    "downloads": INTEGER,
    "uploads": INTEGER,
    "last_used": nullable(TIME),
    "max_downloads_per_recipient": nullable(INTEGER),
    "ended": nullable(TIME),
    "end_reason": {**nullable(TEXT), "description": f"One of {', '.join(END_REASONS)}."},
    "problem": {**nullable(TEXT), "description": "Why the link does not work at the moment."},
    "warnings": {**array_of(TEXT), "description": "Why the link may not work for a visitor from outside."},
    "recipients": array_of(_RECIPIENT),
    "selected": INTEGER,
    "names": array_of(TEXT),
    "notify": BOOLEAN,
    "max_bytes": nullable(INTEGER),
    "used_bytes": INTEGER,
    "private": BOOLEAN,
    "content": {**nullable(TEXT), "description": "The files of a private link are stored, held or deleted."},
    "content_expires": nullable(TIME),
}
_ID = openapi.parameter("id", "path", "The link's id.", INTEGER)


@immutable
class NewLink:
    """The body that creates a link. `href` replaces `path` for a name that is not UTF-8, and `names` are then
    percent-encoded too.
    """

    path: str | None = None
    href: str | None = None
    draft: int | None = None
    private: bool = False
    kind: str = SHARE
    expires: str | None = None
    password: str | None = field(default=None, repr=False)
    max_downloads: int | None = None
    max_downloads_per_recipient: int | None = None
    emails: list[str] | None = None
    names: list[str] | None = None
    recipients: list[str] | None = None
    message: str | None = None
    require_code: bool = False
    show_sender: bool = False
    notify: bool = False
    ask_name: bool = False
    max_bytes: int | None = None


NEW_LINK_DESCRIPTION = (
    "Give `path`, or the `href` of a listing. `kind` is share (the default) or request. `expires` is a time or a "
    "duration like 12h; the default is 7 days, or the server's maximum if that is less. `password` must meet the "
    "password policy. `names` limits a shared folder to up to 500 entries.\n\n"
    "Each of up to 20 `recipients` is mailed a link of their own, and with `require_code` also needs a code. With up "
    "to 20 `emails`, a visitor needs a code that is sent to one of them, but the link is not mailed. `message` has up "
    "to 2,000 characters. `show_sender` shows your name and address, as recipients or a message do. `notify` mails "
    "you about downloads and uploads, at most every five minutes.\n\n"
    "For a share link, `max_downloads` limits all visitors together, and `max_downloads_per_recipient` limits each "
    "of the recipients or emails for each file. For a request link, `ask_name` makes visitors give a name, and "
    "`max_bytes` limits all uploads together.\n\n"
    "Instead of a path, `draft` sends everything in a draft, up to 10,000 files and folders, and `private` gives a "
    "request link a directory that only you can read. A draft needs recipients, which may be empty."
)


@immutable
class Withdrawal:
    """The body that locks a recipient out."""

    email: str


def routes(site: Site) -> list[HttpRoute]:
    """Returns the routes below /api/links."""

    async def create(request: HttpRequest) -> Response:
        return await site.access.serve(request, partial(_create, site, request))

    async def show(request: HttpRequest) -> Response:
        return await site.access.serve(request, partial(_list, site, request))

    async def show_one(request: HttpRequest) -> Response:
        return await site.access.serve(request, partial(_show, site, request))

    async def history(request: HttpRequest) -> Response:
        return await site.access.serve(request, partial(_history, site, request))

    async def withdraw(request: HttpRequest) -> Response:
        return await site.access.serve(request, partial(_withdraw, site, request))

    async def revoke(request: HttpRequest) -> Response:
        return await site.access.serve(request, partial(_revoke, site, request))

    async def readers(request: HttpRequest) -> Response:
        return await site.access.serve(request, partial(_readers, site, request))

    operation = partial(openapi.operation, tags=["Links"])
    return [
        HttpRoute(
            "GET",
            "/api/links",
            show,
            operation(
                "List your links",
                {
                    200: openapi.answer(
                        "The unexpired links, oldest first, and what a new one may have.",
                        object_of(
                            links=array_of(object_of(**_LINK)),
                            kinds=array_of(_KIND),
                            max_days=INTEGER,
                            can_send_codes=BOOLEAN,
                            can_mail=BOOLEAN,
                            can_notify=BOOLEAN,
                            can_have_details=BOOLEAN,
                            required_protection=array_of(TEXT),
                            password_requirements=TEXT,
                            can_send_privately=BOOLEAN,
                        ),
                    )
                },
            ),
        ),
        HttpRoute(
            "POST",
            "/api/links",
            create,
            operation(
                "Create a share link or a request link",
                body=NewLink,
                description=NEW_LINK_DESCRIPTION,
                responses={
                    201: openapi.answer(
                        "The link. Its url and token cannot be shown again.", object_of(**_LINK, url=TEXT, token=TEXT)
                    ),
                    409: "Mail is not set up, a file awaits inspection, or the draft is incomplete or was sent.",
                    422: "Inspection has rejected a file of the draft.",
                    413: "The body is too large.",
                },
            ),
        ),
        HttpRoute(
            "GET",
            "/api/links/{id}",
            show_one,
            operation(
                "Show a link, and who has used it",
                {
                    200: openapi.answer(
                        "The active or ended link with up to 500 files and 1,000 uses, newest first. "
                        "The first page has the latest uses of every address. With more, there is another page.",
                        object_of(
                            **_LINK,
                            message=nullable(TEXT),
                            uses=array_of(_USE),
                            file_count=INTEGER,
                            more=BOOLEAN,
                            files=array_of(object_of(path=TEXT, size=INTEGER)),
                            files_truncated=BOOLEAN,
                        ),
                    )
                },
                parameters=[_ID, openapi.parameter("page", "query", "The page of files and uses, from 1.", INTEGER)],
            ),
        ),
        HttpRoute(
            "GET",
            "/api/link-history",
            history,
            operation(
                "List or search your ended links",
                {
                    200: openapi.answer(
                        "Up to 50 links, newest first. Continue until next is null, even after an empty page.",
                        object_of(links=array_of(object_of(**_LINK)), next=nullable(INTEGER)),
                    ),
                },
                parameters=[
                    openapi.parameter(
                        "q", "query", "A part of an address or of a file's name. Active links match too."
                    ),
                    openapi.parameter("stored", "query", "Only links that still have private files.", BOOLEAN),
                    openapi.parameter("before", "query", "The value of next in the previous response.", INTEGER),
                ],
            ),
        ),
        HttpRoute(
            "POST",
            "/api/links/{id}/withdraw",
            withdraw,
            operation(
                "Withdraw a link from one recipient",
                {204: "The recipient's link has stopped working.", 413: "The body is too large."},
                parameters=[_ID],
                body=Withdrawal,
            ),
        ),
        HttpRoute(
            "DELETE",
            "/api/links/{id}",
            revoke,
            operation(
                "Revoke a link", {204: "The link has stopped working, and its transfers are cut."}, parameters=[_ID]
            ),
        ),
        HttpRoute(
            "GET",
            "/api/link-readers",
            readers,
            operation(
                "Show who else can read a folder",
                {
                    200: openapi.answer(
                        "Whether anyone else could read the files of a request there, and a sentence that names them.",
                        object_of(shared=BOOLEAN, text=nullable(TEXT)),
                    )
                },
                parameters=[openapi.parameter("href", "query", "The folder's href, like /files/inbox.", TEXT)],
            ),
        ),
    ]


async def _create(site: Site, request: HttpRequest, files: FileSession) -> Response:
    body = await request.json(NewLink)
    is_private = body.private or body.draft is not None
    link = await creation_of(body, request, files, is_private=is_private)
    if is_private and (body.kind == SHARE) != (body.draft is not None):
        raise HttpError(
            400, "a private share link needs a draft from POST /api/drafts, and a request link takes none", "invalid"
        )
    if body.draft is not None and body.recipients is None:
        raise HttpError(
            400,
            "a draft does not store its recipients, password or other terms; repeat them here, with "
            "recipients as [] to mail nobody",
            "invalid",
        )
    created = await (ask_about_draft(site, SendDraft(link, body.draft or 0)) if is_private else site.ask(link))
    url = f"{created.public_url or request.origin}/s/{created.token}"
    return json_response({**_shown(created.link), "url": url, "token": created.token}, 201)


async def ask_about_draft[Reply](site: Site, message: WorkerRequest[Reply]) -> Reply:
    """Like `Site.ask`, with the error codes that only drafts have."""
    try:
        return await site.ask(message)
    except Refused as refusal:
        if refusal.code == Code.BUSY:
            raise HttpError(409, str(refusal), "inspecting", RETRY_AFTER) from None
        if refusal.code == Code.EXISTS:
            raise HttpError(409, str(refusal), "already_sent") from None
        raise


async def creation_of(body: NewLink, request: HttpRequest, files: FileSession, *, is_private: bool) -> m.CreateLink:
    """Checks the body of a new link, and returns the request for the node. A private link has no path yet."""
    if is_private and (body.path, body.href, body.names) != (None, None, None):
        raise HttpError(400, "a draft or a private link has its own directory; omit path, href and names", "invalid")
    if body.draft is not None and body.draft < 1:
        raise HttpError(400, "draft must be an id from POST /api/drafts", "invalid")
    if body.kind not in (SHARE, REQUEST):
        raise HttpError(400, f"kind must be {SHARE} or {REQUEST}", "invalid")
    if body.max_downloads is not None and body.max_downloads < 1:
        raise HttpError(400, "max_downloads must be at least 1; omit it for no limit", "invalid")
    if body.password == "":
        raise HttpError(400, "the password is empty; omit it for a link without one", "invalid")
    if body.max_bytes is not None and body.max_bytes < 1:
        raise HttpError(400, "max_bytes must be at least 1; omit it for no limit", "invalid")
    if body.names == []:
        raise HttpError(400, "names is empty; omit it to share the whole folder", "invalid")
    recipients = recipients_of(body.recipients or [])
    if body.require_code and not (recipients or body.emails):
        raise HttpError(400, "a code needs recipients to whom it can be sent", "invalid")
    names = [unquote_to_bytes(name) if body.href else name.encode() for name in body.names or ()]
    details = m.LinkDetails(
        body.message or "",
        body.show_sender,
        body.notify,
        body.ask_name,
        body.max_bytes or 0,
        recipient_limit_of(body.max_downloads_per_recipient),
    )
    path = () if is_private else await files.resolve(_path_of(body))
    return m.CreateLink(
        files.user.id,
        body.kind,
        path,
        body.expires or "",
        body.password or "",
        body.emails or [],
        body.max_downloads or 0,
        request.origin,
        recipients,
        body.require_code,
        names,
        details,
    )


async def _list(site: Site, request: HttpRequest, files: FileSession) -> Response:
    own = await site.ask(m.ListLinks(files.user.id, request.origin))
    return json_response(
        {
            "links": [_shown(link) for link in own.links],
            "kinds": own.kinds,
            "max_days": own.max_days,
            "can_send_codes": own.can_send_codes,
            "can_mail": own.can_mail,
            "can_notify": own.can_notify,
            "required_protection": own.protections,
            "password_requirements": own.password_requirements,
            # The web client of 0.6.0 hides functions without these two.
            "can_have_details": True,
            "can_send_privately": True,
        }
    )


async def _show(site: Site, request: HttpRequest, files: FileSession) -> Response:
    page = number(request, "page", 1, 1_000_000) or 1
    used = await site.ask(m.ShowLink(files.user.id, id_of(request), request.origin, page))
    return json_response(
        {
            **_shown(used.link),
            "message": used.link.details.message or None,
            "uses": [
                {
                    "time": iso(use.time_ms),
                    "email": use.email or None,
                    "name": use.name or None,
                    "path": use.path,
                    "size": use.size,
                }
                for use in used.uses
            ],
            "files": [{"path": path, "size": size} for path, size in used.files],
            "file_count": used.file_count,
            "files_truncated": used.is_truncated,
            "more": used.has_more,
        }
    )


async def _history(site: Site, request: HttpRequest, files: FileSession) -> Response:
    text = text_of(request.query.get("q", "").encode("utf-8", "surrogateescape"))
    ended = await site.ask(
        m.ListEndedLinks(files.user.id, text, number(request, "before", 1, 10**18 - 1) or 0, flag(request, "stored"))
    )
    return json_response({"links": [_shown(link) for link in ended.links], "next": ended.next})


async def _withdraw(site: Site, request: HttpRequest, files: FileSession) -> Response:
    await site.ask(m.WithdrawLink(files.user.id, id_of(request), (await request.json(Withdrawal)).email))
    return Response(204)


async def _revoke(site: Site, request: HttpRequest, files: FileSession) -> Response:
    await site.ask(m.RevokeLink(files.user.id, id_of(request)))
    return Response(204)


async def _readers(site: Site, request: HttpRequest, files: FileSession) -> Response:
    path = await files.resolve(_path_of(NewLink(href=request.query.get("href"))))
    text = await site.ask(m.FindReaders(files.user.id, path))
    return json_response({"shared": bool(text), "text": text or None})


def recipients_of(texts: list[str]) -> list[str]:
    """Returns the addresses in the field recipients. Raises HttpError."""
    try:
        return [address for text in texts for address in addresses_of(text)]
    except ValueError as error:
        raise HttpError(400, str(error), "invalid") from None


def recipient_limit_of(given: int | None) -> int:
    """Returns the field max_downloads_per_recipient, or 0 for no limit. Raises HttpError."""
    if given is not None and given < 1:
        raise HttpError(400, "max_downloads_per_recipient must be at least 1, or null for no limit", "invalid")
    return given or 0


def id_of(request: HttpRequest) -> int:
    """Returns the ID of the link in the URL. Raises HttpError."""
    number = request.params["id"]
    if not number.isdigit() or len(number) > 18:
        raise HttpError(404, "there is no such link; use an id from GET /api/links", "not_found")
    return int(number)


def _path_of(body: NewLink) -> bytes:
    if body.path and body.href is None:
        return checked_path(body.path.encode())
    if body.path is None and body.href and body.href.isascii() and f"{body.href}/".startswith("/files/"):
        return decode_path(body.href.removeprefix("/files"))
    raise HttpError(400, "give either a path like /reports/a.pdf, or an href like /files/reports/a.pdf", "invalid")


def _shown(link: m.OwnLink) -> dict[str, Any]:
    path = path_bytes(link.path)
    return {
        "id": link.id,
        "kind": link.kind,
        "path": text_of(path),
        "href": f"/files{quote_from_bytes(path)}",
        "type": "file" if link.is_file else "directory",
        "created": iso(link.created_ms),
        "ended": iso_or_none(link.ended_ms),
        "end_reason": link.end_reason or None,
        "expires": iso(link.expires_ms),
        "has_password": link.has_password,
        "emails": list(link.emails),
        "max_downloads": link.max_downloads or None,
        "downloads": link.downloads,
        "uploads": link.uploads,
        "max_downloads_per_recipient": link.details.max_per_recipient or None,
        "last_used": iso_or_none(link.used_ms),
        "problem": link.problem or None,
        "warnings": link.warnings,
        "recipients": [
            {
                "email": one.email,
                "mail": one.state,
                "withdrawn": one.is_withdrawn,
                "files": one.files,
                "mail_problem": one.mail_problem or None,
                "downloads": one.downloads,
                "last_used": iso_or_none(one.used_ms),
            }
            for one in link.recipients
        ],
        "selected": link.selected,
        "names": [text_of(name) for name in link.names],
        "private": link.is_private,
        "content": link.content or None,
        "content_expires": iso_or_none(link.content_expires_ms),
        "notify": link.details.notifies,
        "max_bytes": link.details.max_bytes or None,
        "used_bytes": link.used_bytes,
    }
