"""Serves the operator's name and logo, which need no authentication.

An SVG logo is a document that could contain scripts. In an <img> element a browser never runs them. Someone who opens
the logo's address gets an attachment, and a policy that allows no script, no request and no access to this origin.
"""

from __future__ import annotations

import asyncio
import time

from raftmft.protocols.https.common.pages import revalidated
from raftmft.protocols.https.common.site import Site
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response, json_response
from raftmft.protocols.https.http.routing import HttpRoute
from raftmft.wire.worker.branding import Branding, GetBranding

DEFAULT_NAME = "File transfer"
MAX_AGE_S = 1.0
"""How long a worker reuses the node's answer. This bounds the node's work for anonymous requests."""
LOGO_HEADERS = {
    "content-security-policy": "default-src 'none'; style-src 'unsafe-inline'; img-src data:; frame-ancestors 'none'; "
    "sandbox",
    "content-disposition": "attachment",
    "cache-control": "no-cache",
}


def routes(site: Site) -> list[HttpRoute]:
    """Returns the routes of the name and the logo."""
    branding = CachedBranding(site)
    return [HttpRoute("GET", "/api/site", branding.describe), HttpRoute("GET", "/logo", branding.logo)]


class CachedBranding:
    """The worker's copy of the name and the logo."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._branding = Branding()
        self._expires = float("-inf")
        self._asking = asyncio.Lock()

    async def describe(self, _: HttpRequest) -> Response:
        """Returns what the sign-in page shows. The logo's address changes with the logo, and is null without one."""
        branding = await self._current()
        logo = f"/logo?v={branding.logo_sha256[:16]}" if branding.logo_sha256 else None
        return json_response(
            {
                "name": branding.name or DEFAULT_NAME,
                "logo": logo,
                "password_reset": branding.has_password_reset,
                "notice": branding.notice,
            }
        )

    async def logo(self, request: HttpRequest) -> Response:
        """Returns the logo."""
        branding = await self._current()
        if not branding.logo_sha256:
            raise HttpError(404, "no logo is set")
        headers = {**LOGO_HEADERS, "content-type": branding.logo_type, "etag": f'"{branding.logo_sha256}"'}
        return revalidated(request, Response(200, branding.logo, headers))

    async def _current(self) -> Branding:
        async with self._asking:
            if time.monotonic() >= self._expires:
                known = self._branding
                self._branding = await self._site.ask(GetBranding(known.logo_sha256))
                if self._branding.logo_sha256 == known.logo_sha256:
                    self._branding.logo = known.logo
                self._expires = time.monotonic() + MAX_AGE_S
        return self._branding
