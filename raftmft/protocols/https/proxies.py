"""Gives each request from a trusted reverse proxy the address of its client, before any route sees it.

Each proxy appends the address of its own peer to X-Forwarded-For, and a client can put anything in front of that. The
list is therefore read from its end, and only as far as trusted proxies have written it. No other header is read,
because a proxy passes on unchanged those that it does not set.

A proxy sends the requests of many clients over one connection, so the address belongs to the request. The node's
listener has seen only the proxy, so its checks are made here.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from raftmft.core.identity.credentials.bans import Address, Network, covers, parse_host
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.files.errors import FILE_ERRORS, Refused
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.protocols.host import Host
from raftmft.protocols.https.common.errors import http_error
from raftmft.protocols.https.http.messages import HttpError, HttpRequest, Response
from raftmft.protocols.https.http.routing import Handler
from raftmft.wire.worker.https_clients import AdmitForwarded, ReportUnlistedProxy

log = logging.getLogger(__name__)

HEADER = "x-forwarded-for"
MAX_PROXIES_IN_CHAIN = 16
ADMITTED_S = 1.0
"""How long the node is not asked again whether a client is banned. Logins always check that."""


class ReverseProxies:
    """Wraps a handler. `trusted` returns the current networks of `https.trusted_proxies`."""

    def __init__(self, host: Host, handle: Handler, trusted: Callable[[], Sequence[Network]]) -> None:
        self._host = host
        self._handle = handle
        self._trusted = trusted
        self._admitted: set[str] = set()
        self._admitted_since_s = 0.0
        self._unlisted = LimitedLog(log)
        self._misconfigured = LimitedLog(log)

    async def handle(self, request: HttpRequest) -> Response | None:
        """Runs the handler. Raises HttpError or ConnectionLost."""
        peer = request.client.address
        is_trusted = bool(self._trusted()) and self._is_trusted(parse_host(peer))
        if is_trusted and HEADER in request.headers:
            request.client = request.client._replace(address=self._client_in(request.headers[HEADER], peer))
            await self._admit(request)
        elif is_trusted and _may_log_in(request):  # unlike a health check
            self._misconfigured.say(
                "%s is in https.trusted_proxies but sends no X-Forwarded-For, so its clients share "
                "its address and are never banned; configure it to send that header",
                peer,
                extra=fields(address=peer),
            )
        try:
            return await self._handle(request)
        except HttpError as error:
            is_refused_login = error.status in (401, 403) and not request.is_authenticated and _may_log_in(request)
            if is_refused_login and not is_trusted and HEADER in request.headers:
                await self._report_unlisted(peer)
            raise

    def _is_trusted(self, host: Address | None) -> bool:
        return any(covers(network, host) for network in self._trusted())

    def _client_in(self, header: str, peer: str) -> str:
        """Returns the client's address, with the port 0 because that is not known. Raises HttpError."""
        for entry in reversed(header.split(",")[-MAX_PROXIES_IN_CHAIN:]):
            host = parse_host(entry.strip())
            if not self._is_trusted(host):
                break
        if host is None:  # the proxy's own address could have rights that the client lacks
            self._misconfigured.say(
                "refused a request from the reverse proxy %s: X-Forwarded-For has %.64r instead of "
                "the client's IP address",
                peer,
                entry,
                extra=fields(address=peer),
            )
            raise HttpError(
                400,
                "the reverse proxy has not put your IP address into X-Forwarded-For; tell the server's administrator",
                "invalid",
            )
        return f"[{host}]:0" if host.version == 6 else f"{host}:0"

    async def _admit(self, request: HttpRequest) -> None:
        address = request.client.address
        now_s = time.monotonic()
        if now_s - self._admitted_since_s >= ADMITTED_S:
            self._admitted = set()
            self._admitted_since_s = now_s
        if address in self._admitted and not request.is_first:
            return
        try:
            wait_s = await self._host.ask(AdmitForwarded(address, request.is_first))
        except FILE_ERRORS as error:
            if isinstance(error, Refused) and error.code == Code.PERMISSION:
                self._admitted.discard(address)
                request.abandon_body()
                raise HttpError(403, str(error), "login_refused") from None
            raise http_error(error) from None
        self._admitted.add(address)
        if wait_s:
            await asyncio.sleep(wait_s)

    async def _report_unlisted(self, peer: str) -> None:
        self._unlisted.say(
            "a refused login from %s had X-Forwarded-For, which was ignored; if that address is your "
            "own reverse proxy, add it to https.trusted_proxies, or a ban will block all its clients",
            peer,
            extra=fields(address=peer),
        )
        with suppress(RaftmftError):
            await self._host.ask(ReportUnlistedProxy(peer))


def _may_log_in(request: HttpRequest) -> bool:
    return "authorization" in request.headers or request.method == "POST"
