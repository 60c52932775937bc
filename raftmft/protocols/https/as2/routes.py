"""The route /as2. A worker imports the rest of this package only when a request arrives while AS2 is on."""

from __future__ import annotations

import asyncio
from importlib import import_module
from typing import TYPE_CHECKING

from raftmft.as2.errors import As2Error
from raftmft.as2.headers import parse_as2_ids
from raftmft.core.as2.options import PATH
from raftmft.errors import RaftmftError
from raftmft.files.failures import message_of
from raftmft.protocols.host import Host
from raftmft.protocols.https.common.site import Site
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response
from raftmft.protocols.https.http.routing import HttpRoute
from raftmft.wire.worker.as2 import FindSender, ReportRefusal

if TYPE_CHECKING:
    from raftmft.protocols.https.as2.exchange import Receiver

RETRY_AFTER = {"retry-after": "30"}


def routes(site: Site) -> list[HttpRoute]:
    """Returns the routes. Partners test a URL with GET."""
    endpoint = _Endpoint(site.host)
    return [HttpRoute(method, path, endpoint.handle) for method in ("GET", "POST") for path in (PATH, f"{PATH}/")]


class _Endpoint:
    def __init__(self, host: Host) -> None:
        self._host = host
        self._receiver: Receiver | None = None

    async def handle(self, request: HttpRequest) -> Response:
        try:
            return await self._answer(request)
        except RaftmftError as error:  # senders retry after a 503, but not after a negative MDN
            raise HttpError(503, message_of(error), "unavailable", RETRY_AFTER) from None

    async def _answer(self, request: HttpRequest) -> Response:
        their_id = our_id = problem = ""
        try:
            their_id, our_id = parse_as2_ids(request.headers)
        except As2Error as error:
            problem = error.reason
        sender = await self._host.ask(FindSender(their_id, our_id, request.client.address))
        if not sender.is_enabled:
            raise HttpError(404, "this server does not accept AS2; ask its administrator to enable it")
        if request.is_safe:
            return Response(200, b"Send AS2 messages and MDNs to this URL with POST.\n", {"content-type": "text/plain"})
        if problem:
            await self._host.ask(ReportRefusal("", request.client.address, problem))
            raise HttpError(400, problem, "invalid")
        if self._receiver is None:
            exchange = await asyncio.to_thread(import_module, "raftmft.protocols.https.as2.exchange")
            self._receiver = self._receiver or exchange.Receiver(self._host)
        return await self._receiver.receive(request, sender)
