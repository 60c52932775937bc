"""The routes with which users extend and resend their links, and change the recipients and their download limit."""

from __future__ import annotations

from raftmft.files.session import FileSession
from raftmft.immutable import immutable
from raftmft.protocols.https.common import openapi
from raftmft.protocols.https.common.site import Site
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response
from raftmft.protocols.https.http.routing import HttpRoute
from raftmft.protocols.https.links.owners import id_of, recipient_limit_of, recipients_of
from raftmft.wire.worker import link_changes as m

_ID = openapi.parameter("id", "path", "The link's id.", openapi.INTEGER)


@immutable
class Extension:
    """expires is a time, or a duration from now. It must be within max_days of the link's creation."""

    expires: str

    def message(self, session: int, link: int) -> m.ExtendLink:
        """Returns the request to the node."""
        if not self.expires:
            raise HttpError(400, "expires is empty; give a time, or a duration like 7d", "invalid")
        return m.ExtendLink(session, link, self.expires)


@immutable
class Resending:
    """The URLs of earlier messages keep working, and the recipient's download limit starts over."""

    email: str

    def message(self, session: int, link: int) -> m.MailLink:
        """Returns the request to the node."""
        if not self.email.strip():
            raise HttpError(400, "email is empty; give the address of a recipient", "invalid")
        return m.MailLink(session, link, [self.email], "", is_resend=True)


@immutable
class NewRecipients:
    """With replaces, the link is withdrawn from that address in the same step."""

    recipients: list[str]
    replaces: str | None = None

    def message(self, session: int, link: int) -> m.MailLink:
        """Returns the request to the node."""
        if self.replaces is not None and not self.replaces.strip():
            raise HttpError(400, "replaces is empty; give the wrong address, or omit it", "invalid")
        return m.MailLink(session, link, recipients_of(self.recipients), self.replaces or "", is_resend=False)


@immutable
class NewLimit:
    """The limit applies to each file, and null removes it. Only recipients can use a link that has one."""

    max_downloads_per_recipient: int | None

    def message(self, session: int, link: int) -> m.LimitLink:
        """Returns the request to the node."""
        return m.LimitLink(session, link, recipient_limit_of(self.max_downloads_per_recipient))


def routes(site: Site) -> list[HttpRoute]:
    """Returns the routes that change a link."""
    return [
        _route(site, "extend", "Extend a link", Extension),
        _route(site, "resend", "Mail a link to a recipient again", Resending),
        _route(site, "recipients", "Add recipients to a link, or correct an address", NewRecipients),
        _route(site, "limit", "Change the download limit per recipient", NewLimit),
    ]


def _route(
    site: Site, name: str, summary: str, body: type[Extension | Resending | NewRecipients | NewLimit]
) -> HttpRoute:
    async def serve(request: HttpRequest) -> Response:
        async def change(files: FileSession) -> Response:
            given: Extension | Resending | NewRecipients | NewLimit = await request.json(body)
            await site.ask(given.message(files.user.id, id_of(request)))
            return Response(204)

        return await site.access.serve(request, change)

    return HttpRoute(
        "POST",
        f"/api/links/{{id}}/{name}",
        serve,
        openapi.operation(
            summary,
            {204: "The link is changed.", 409: "The change is not possible now.", 413: "The body is too large."},
            description=body.__doc__ or "",
            parameters=[_ID],
            body=body,
            tags=["Links"],
        ),
    )
