"""Sign-in to the web client, and the routes with which users manage their own accounts."""

from __future__ import annotations

from raftmft.protocols.https.account.anonymous import AnonymousRequests
from raftmft.protocols.https.account.password_links import PasswordLinks
from raftmft.protocols.https.account.self_service import SelfService
from raftmft.protocols.https.account.sign_in import SignIn
from raftmft.protocols.https.common.site import Site
from raftmft.protocols.https.http.routing import HttpRoute


def routes(site: Site) -> list[HttpRoute]:
    """Returns the routes of this area."""
    anonymous = AnonymousRequests(site)
    return [*SignIn(anonymous).routes(), *PasswordLinks(anonymous).routes(), *SelfService(site).routes()]
