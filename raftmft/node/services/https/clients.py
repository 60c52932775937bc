"""Admits the clients of reverse proxies, and records why HTTPS clients do not get as far as a login."""

from __future__ import annotations

from collections import deque

import trio

from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.outcome import Code
from raftmft.core.protocols import HTTPS
from raftmft.node.api.outages import PROXY, Outage, Outages
from raftmft.node.auth.logins import Logins
from raftmft.node.listener.https_listener import HttpsListener
from raftmft.node.listener.policy import ListenerPolicy
from raftmft.node.listener.throttle import AddressRates
from raftmft.node.runtime.errors import Rejected
from raftmft.node.workers.workers import Worker
from raftmft.wire.worker.https_clients import BANNED, AdmitForwarded, ReportUnlistedProxy, ReportUnreadChallenge
from raftmft.wire.worker.routing import handles

MAX_UNLISTED_PROXIES = 16
MAX_FORWARDED_DELAY_S = 8.0
"""At the default rate, this admits 1,200 connections from one address. Each waits in a worker."""


class HttpsClients:
    """Answers from the local state, as the listener does, so it needs no quorum."""

    def __init__(self, policy: ListenerPolicy, logins: Logins, outages: Outages) -> None:
        self._policy = policy
        self._logins = logins
        self._outages = outages
        self._rates = AddressRates(max_delay_s=MAX_FORWARDED_DELAY_S)
        self._unlisted: deque[str] = deque()

    @handles
    async def _admit(self, _: Worker, request: AdmitForwarded) -> float:
        host = parse_host(request.address)
        if self._policy.is_blocked(host, HTTPS):
            raise Rejected(Code.PERMISSION, BANNED)
        if host is None or not request.is_new_connection:
            return 0.0
        rate = HttpsListener.RATE_FACTOR * self._policy.rate_per_address()
        if (wait_s := self._rates.take(host, rate, trio.current_time())) is None:
            raise Rejected(Code.LIMIT, "too many connections from this address; try again")
        return wait_s

    @handles
    async def _note_unlisted(self, _: Worker, request: ReportUnlistedProxy) -> None:
        """Public addresses are ignored, because any attacker can send the header in the hope of being trusted."""
        host = parse_host(request.address)
        if host is None or host.is_global or str(host) in self._unlisted:
            return
        if len(self._unlisted) == MAX_UNLISTED_PROXIES:
            self._outages.forget((PROXY, self._unlisted.popleft()))
        self._unlisted.append(str(host))
        self._outages.failed((PROXY, str(host)), Outage())

    @handles
    async def _note_unread(self, _: Worker, request: ReportUnreadChallenge) -> None:
        self._logins.record_refusal("", request.address, request.reason, HTTPS)
