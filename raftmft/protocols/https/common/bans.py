"""Tells the clients of an automatically banned address what has happened, and how long it lasts."""

from __future__ import annotations

import math
from contextlib import suppress

from raftmft.core.identity.credentials.bans import parse_host
from raftmft.errors import RaftmftError
from raftmft.protocols.host import Host
from raftmft.protocols.https.common import pages
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response
from raftmft.text.display import counted
from raftmft.wire.worker.https_clients import BANNED, GetBanSeconds


async def explained(host: Host, request: HttpRequest, error: HttpError) -> Response:
    """Raises `error`, or a more helpful one if an automatic ban has caused it.

    A browser that would display it, or ask for a password in vain, gets the web client's page, which shows the ban.
    """
    is_navigation = request.headers.get("sec-fetch-dest") == "document"
    left_s = 0
    if str(error) == BANNED or (is_navigation and error.status == 401):
        with suppress(RaftmftError):
            left_s = await host.ask(GetBanSeconds(request.client.address))
    if not left_s:
        raise error from None
    headers = {"retry-after": str(left_s)}
    minutes = math.ceil(left_s / 60)
    if is_navigation:
        page = await pages.page(request)
        return Response(403, page.body, {**page.headers, **headers})
    wait = counted(minutes, "minute") if minutes <= 120 else counted(math.ceil(minutes / 60), "hour")
    raise HttpError(
        403,
        f"{BANNED} after too many failed logins; try again in {wait}, or ask an administrator to lift "
        f"the ban of {parse_host(request.client.address)}",
        "login_refused",
        headers,
    )
