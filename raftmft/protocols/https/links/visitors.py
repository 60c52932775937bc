"""The routes below /s/TOKEN, which need no account.

The page is the same for every token. Every other request first asks the node for the link. If that is unlocked, the
handlers of files, zips and tus serve the request in a session that the state machine confines to the link
(core/links/visitors.py), so nothing here is a security boundary except for the download count.

A cookie tells visitors apart. The page gives each browser a random one. Any other request without a cookie gets one
that the node derives from its address and User-Agent, so a program is recognized whether or not it keeps cookies.
"""

from __future__ import annotations

import re
import secrets
import unicodedata
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import field
from functools import partial
from urllib.parse import unquote_to_bytes

from raftmft.core.audit.formats import iso
from raftmft.core.identity.access.fields import REQUEST, SHARE
from raftmft.core.identity.access.permissions import QUOTA_AMOUNTS
from raftmft.core.links.identities import MAX_NAME_CHARS
from raftmft.core.links.recipient_limits import MAX_FILES_AT_ONCE, MAX_NAMES_AT_ONCE, OWN_USED_UP, RECIPIENTS_ONLY
from raftmft.core.links.records import UNAVAILABLE, USED_UP
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.files.errors import Refused
from raftmft.files.paths import Path, path_bytes
from raftmft.files.session import FileSession
from raftmft.immutable import immutable
from raftmft.protocols.https.access import Credential
from raftmft.protocols.https.access.credentials import parse_authorization
from raftmft.protocols.https.common import pages
from raftmft.protocols.https.common.scope import RequestScope
from raftmft.protocols.https.common.site import Site
from raftmft.protocols.https.files import downloads, uploads, zips
from raftmft.protocols.https.files.formats import text_of
from raftmft.protocols.https.http.messages import CLIENT_HEADER, HttpError, HttpRequest, Response, json_response
from raftmft.protocols.https.http.routing import HttpRoute
from raftmft.protocols.https.links import operations
from raftmft.protocols.https.tus import routes as tus
from raftmft.protocols.https.tus.routes import ScopedHandler
from raftmft.text.display import clipped
from raftmft.wire.worker import https_logins
from raftmft.wire.worker import share_links as m

PREFIX = "/s/{token}"
PROOF_COOKIE = "__Secure-raftmft-link"
VISITOR_COOKIE = "__Secure-raftmft-visitor"
NAME_HEADER = "x-uploader-name"
NAME_COOKIE = "__Secure-raftmft-name"
VISITOR_COOKIE_BYTES = 16
VISITOR_COOKIE_LIFETIME_S = 7 * 86_400
_HEXADECIMAL = re.compile("[0-9a-f]{32,64}")
_PURPOSE_HEADERS = ("sec-purpose", "purpose", "x-purpose", "x-moz")


@immutable
class CodeWanted:
    """The body that asks for a one-time code. A recipient's own link needs no `email`."""

    email: str = ""
    password: str = field(default="", repr=False)


@immutable
class Unlocking:
    """The body that unlocks a link."""

    password: str = field(default="", repr=False)
    email: str = ""
    code: str = field(default="", repr=False)


def routes(site: Site) -> list[HttpRoute]:
    """Returns the routes of visitors."""
    visitors = _Visitors(site)
    get, get_zip = (partial(visitors.serve, SHARE, handler=handler) for handler in (downloads.get, zips.get_zip))
    return [
        HttpRoute("GET", PREFIX, _page),
        HttpRoute("GET", f"{PREFIX}/", _page),
        HttpRoute("GET", f"{PREFIX}/info", visitors.describe, operations.INFO),
        HttpRoute("POST", f"{PREFIX}/code", visitors.send_code, operations.send_code(CodeWanted)),
        HttpRoute("POST", f"{PREFIX}/unlock", visitors.unlock, operations.unlock(Unlocking)),
        HttpRoute("GET", f"{PREFIX}/files{{path}}", get, operations.GET),
        HttpRoute("PUT", f"{PREFIX}/files{{path}}", partial(visitors.serve, REQUEST, handler=_put), operations.PUT),
        HttpRoute("POST", f"{PREFIX}/files{{path}}", partial(visitors.serve, REQUEST, handler=_put), operations.POST),
        HttpRoute("GET", f"{PREFIX}/zip", get_zip, operations.ZIP),
        HttpRoute("POST", f"{PREFIX}/zip", get_zip),
        *tus.mount(PREFIX, partial(visitors.serve, REQUEST)),
    ]


class _Visitors:
    """The handlers."""

    def __init__(self, site: Site) -> None:
        self._site = site

    async def describe(self, request: HttpRequest) -> Response:
        """Returns what a locked link needs, or what an unlocked one offers. It never has the path, and names the owner
        only if the owner has chosen that.
        """
        link = await self._open(request, is_detailed=True)
        about = {"locked": not link.secret, "needs_password": link.needs_password, "needs_code": link.needs_code}
        if not link.secret:
            return json_response(about | ({"knows_email": True} if link.is_personal else {}))
        return json_response(
            {
                **about,
                "kind": link.kind,
                "name": text_of(link.path[-1]) if link.path and not link.is_selection else "",
                "sender": link.sender and {"name": link.sender[0], "email": link.sender[1] or None},
                "message": link.message or None,
                "needs_name": link.asks_name,
                "bytes_left": link.bytes_left,
                "type": "directory" if link.file_size is None else "file",
                "size": link.file_size,
                "max_downloads_per_recipient": link.max_per_recipient or None,
                "used_up_files": [text_of(path) for path in link.used_up_files],
                "expires": iso(link.expires_ms),
                "downloads_left": link.downloads_left,
                "may_repeat": link.may_repeat,
            }
        )

    async def send_code(self, request: HttpRequest) -> Response:
        """Asks for a code. The answer is the same for every address."""
        _check_origin(request)
        body = await request.json(CodeWanted)
        with _for_visitor():
            await self._site.ask(m.SendCode(request.params["token"], request.client.address, body.password, body.email))
        return Response(204)

    async def unlock(self, request: HttpRequest) -> Response:
        """Exchanges the password and the code for a cookie, which browsers send only to this link."""
        _check_origin(request)
        body = await request.json(Unlocking)
        token = request.params["token"]
        with _for_visitor():
            proof = await self._site.ask(
                m.UnlockLink(token, request.client.address, body.password, body.email, body.code)
            )
        return Response(
            204,
            headers={
                "set-cookie": f"{PROOF_COOKIE}={proof}; Path=/s/{token}; Secure; HttpOnly; "
                f"SameSite=Strict; Max-Age={m.PROOF_LIFETIME_S}"
            },
        )

    async def serve(self, kind: str, request: HttpRequest, handler: ScopedHandler) -> Response | None:
        """Runs a handler for the visitor of an unlocked link of this kind."""
        _check_origin(request)
        link = await self._open(request)
        if not link.secret:
            raise _locked(
                request,
                "this link needs a one-time code; open it in a browser"
                if link.needs_code
                else "this link needs its password; open it in a browser, or use curl -u :PASSWORD",
                offers_basic=not link.needs_code,
            )
        if link.kind != kind:
            raise HttpError(
                403, f"this link is only for {'downloads' if link.kind == SHARE else 'uploads'}", "permission"
            )
        if link.asks_name and not _visitor_name(request):
            raise HttpError(
                400,
                "this link needs your name; open it in a browser, or send the header X-Uploader-Name",
                "name_required",
            )
        if link.file_size is not None and request.rest[1:] == link.path[-1]:  # lets curl -O choose the right name
            request.rest = b"/"
        with _for_visitor():
            return await self._site.access.serve(
                request, partial(self._run, request, link, handler), Credential(https_logins.LINK, "", link.secret)
            )

    async def _run(
        self, request: HttpRequest, link: m.OpenedLink, handler: ScopedHandler, files: FileSession
    ) -> Response | None:
        admitted: list[tuple[m.CountedDownload, tuple[int, int] | None]] = []

        async def count(path: bytes, span: tuple[int, int] | None) -> None:
            _check_not_speculative(request)
            counted = await self._site.ask(m.CountDownload(files.user.id, await files.resolve(path), span))
            admitted.append((counted, span))

        async def count_archive(directory: Path, paths: list[Path]) -> dict[Path, str]:
            # An archive without any file is refused before it counts toward the link's total.
            await self._used_up(files, 0, directory, paths)
            await count(path_bytes(directory), None)
            return dict.fromkeys(await self._used_up(files, admitted[0][0].download, directory, paths), OWN_USED_UP)

        try:
            return await handler(
                request,
                RequestScope(
                    files,
                    path_bytes(link.path),
                    f"/s/{request.params['token']}",
                    count,
                    link.identity,
                    count_archive if link.max_per_recipient else None,
                ),
            )
        finally:
            is_delivered = request.reply is not None and request.reply.was_delivered
            for counted, span in admitted:
                if counted.reports_delivery if is_delivered else counted.reports_cut:
                    with suppress(RaftmftError):  # the request then counts as cut when its session has ended
                        await self._site.ask(m.ReportDelivery(counted.download, span, is_delivered))

    async def _used_up(self, files: FileSession, download: int, directory: Path, paths: list[Path]) -> list[Path]:
        """Counts the files of an archive, and returns those that the visitor has used up. Raises Refused if all are.

        With `download` 0, it counts nothing, and stops as soon as it has found an available file.
        """
        used_up: list[Path] = []
        step = max(1, min(MAX_FILES_AT_ONCE, MAX_NAMES_AT_ONCE // max(map(len, paths), default=1)))
        for start in range(0, len(paths), step):
            batch = paths[start : start + step]
            positions = await self._site.ask(
                m.CountArchived(files.user.id, download, batch, None if start or download else directory)
            )
            used_up += [batch[position] for position in positions]
            if not download and len(positions) < len(batch):
                break
        if paths and len(used_up) == len(paths):
            raise Refused(Code.LIMIT, OWN_USED_UP)
        return used_up

    async def _open(self, request: HttpRequest, *, is_detailed: bool = False) -> m.OpenedLink:
        header = request.headers.get("authorization", "")
        basic = parse_authorization(header) if header.lower().startswith("basic ") else None
        try:
            with _for_visitor():
                link = await self._site.ask(
                    m.OpenLink(
                        request.params["token"],
                        request.client.address,
                        request.cookie(PROOF_COOKIE),
                        basic.secret if basic else "",
                        _visitor_cookie(request),
                        request.client.software,
                        _visitor_name(request),
                        is_detailed,
                    )
                )
        except HttpError as error:
            if error.code != m.WRONG_GUESS:
                raise
            raise _locked(request, str(error), offers_basic=True) from None
        _set_visitor_cookie(request, link.cookie)
        return link


async def _page(request: HttpRequest) -> Response:
    _set_visitor_cookie(request, _visitor_cookie(request) or secrets.token_hex(VISITOR_COOKIE_BYTES))
    return await pages.page(request)


def _visitor_cookie(request: HttpRequest) -> str:
    cookie = request.cookie(VISITOR_COOKIE)
    return cookie if _HEXADECIMAL.fullmatch(cookie) else ""


def _visitor_name(request: HttpRequest) -> str:
    """Returns the name in the header, or in the cookie that the page sets. Both may be percent-encoded."""
    data = unquote_to_bytes((request.headers.get(NAME_HEADER) or request.cookie(NAME_COOKIE)).encode("latin-1"))
    try:
        name = data.decode()
    except UnicodeDecodeError:
        name = data.decode("latin-1")
    return clipped(unicodedata.normalize("NFC", " ".join(name.split())), MAX_NAME_CHARS)


def _set_visitor_cookie(request: HttpRequest, cookie: str) -> None:
    """With SameSite=Strict, a visitor who follows the link from webmail a second time would become a new one."""
    token = request.params["token"]
    if cookie and _HEXADECIMAL.fullmatch(token):
        request.reply_headers["set-cookie"] = (
            f"{VISITOR_COOKIE}={cookie}; Path=/s/{token}; Secure; HttpOnly; "
            f"SameSite=Lax; Max-Age={VISITOR_COOKIE_LIFETIME_S}"
        )


async def _put(request: HttpRequest, scope: RequestScope) -> Response:
    """Every upload of a visitor creates a new file, whose name the visitor does not learn."""
    response = await uploads.put(request, scope, is_visitor=True)
    return json_response(
        {"name": text_of(request.rest.lstrip(b"/")), "pending": response.status == 202}, response.status
    )


def _check_origin(request: HttpRequest) -> None:
    """Refuses a change that another site makes a browser request. A download may be linked from anywhere."""
    if not request.is_safe:
        request.is_safe = True  # programs need not send the web client's header, because the token is a secret too
        request.check_same_origin()


def _check_not_speculative(request: HttpRequest) -> None:
    """Refuses a download that no person has asked for, because it could use up the link or make a rule delete the file.

    A browser discards a refused prefetch, and asks again when the link is opened.
    """
    if any(request.headers.get(name, "").lower().startswith(("prefetch", "preview")) for name in _PURPOSE_HEADERS):
        raise HttpError(
            403, "a shared file cannot be prefetched or previewed; open the link to download it", "permission"
        )


def _locked(request: HttpRequest, message: str, *, offers_basic: bool) -> HttpError:
    is_web_client = CLIENT_HEADER in request.headers or request.headers.get("sec-fetch-site") == "same-origin"
    challenge = 'Basic realm="link", charset="UTF-8"' if offers_basic and not is_web_client else 'Cookie realm="link"'
    return HttpError(401, message, "locked", {"www-authenticate": challenge})


@contextmanager
def _for_visitor() -> Iterator[None]:
    """Translates the refusals that only links have, and those that would describe the owner's account."""
    try:
        yield
    except Refused as refusal:
        if refusal.code == m.WRONG_GUESS:
            raise HttpError(403, str(refusal), m.WRONG_GUESS) from None
        if refusal.code == https_logins.UNAVAILABLE:
            raise HttpError(503, str(refusal), "unavailable") from None
        if refusal.code == Code.QUOTA:
            amounts = "".join(QUOTA_AMOUNTS.findall(str(refusal)))
            raise HttpError(
                507, f"the recipient has no space for this file{amounts}; tell the sender of the link", "quota"
            ) from None
        if str(refusal) in (USED_UP, OWN_USED_UP):
            raise HttpError(410, str(refusal), "used_up") from None
        if str(refusal) == RECIPIENTS_ONLY:
            raise HttpError(403, RECIPIENTS_ONLY, "recipients_only") from None
        if str(refusal) == UNAVAILABLE or refusal.code == Code.DISABLED:
            raise HttpError(404, UNAVAILABLE, "link_unavailable") from None
        raise
