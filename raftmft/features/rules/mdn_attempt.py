"""One attempt to send a queued AS2 receipt (core/as2/outbox.py). delivery.py starts it, and commits its result."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict, replace

import trio

from raftmft.core.as2.outbox import mdn_of
from raftmft.core.as2.profiles import PARTNER
from raftmft.core.machine.state_machine import Machine
from raftmft.core.rules.events import Event
from raftmft.features.connections import endpoints, specs, urls
from raftmft.features.connections.probe import safe_text
from raftmft.features.rules.actions import push_pool
from raftmft.features.rules.attempt import Services
from raftmft.node.egress.answers import sanitized
from raftmft.node.egress.errors import Failed
from raftmft.outbound.push_link import Fault
from raftmft.outbound.remote.endpoint import Endpoint

TIMEOUT_S = 90
_SENDER = "raftmft.outbound.as2.mdn_sender"


def mdn_server_of(name: str, machine: Machine, vault: specs.Opener) -> Endpoint:
    """Returns the endpoint of a partner's MDN URL, without addresses. Raises Failed or KeyMissing.

    It has the login and the TLS settings of the partner's first connection to the same scheme, host and port.
    """
    partner = machine.as2.profiles.partner(name)
    if partner is None or not partner.mdn_url:
        raise Failed(
            f"the AS2 partner {name} no longer has an MDN URL; set --mdn-url and retry the event, or drop it",
            final=True,
        )
    server = urls.web_server_of(partner.mdn_url)
    for connection in filter(None, map(machine.connections.get, machine.as2.profiles.used_by(PARTNER, name))):
        other = urls.server_of(connection.spec)
        if (other.uses_tls, other.host, other.port) == (server.uses_tls, server.host, server.port):
            server = replace(endpoints.unsealed(connection, vault), directory=server.directory)
            break
    return replace(server, ca=partner.mdn_ca, fingerprints=[]) if partner.mdn_ca else server


class MdnAttempt:
    """Has the interface of an attempt at a rule's action (attempt.py)."""

    input_step = 0
    sanitized = staticmethod(sanitized)

    def __init__(self, services: Services, event: Event) -> None:
        self._services = services
        self._event = event
        self.on_connected: Callable[[], None] = lambda: None
        self.label = f"mdn {event.facts['detail']}"
        self.answer = ""

    async def run(self) -> None:
        """Raises Failed or RaftmftError."""
        services = self._services
        with trio.move_on_after(TIMEOUT_S):
            try:
                server = mdn_server_of(self._event.facts["partner"], services.machine, services.vault)
                endpoint = await endpoints.resolved(server, services.machine, services.settings)
            except Failed as failure:
                failure.unavailable = not failure.final
                raise
            return await self._post(endpoint)
        raise Failed(f"the {self._event.destination} did not answer within {TIMEOUT_S} s", unavailable=True)

    async def _post(self, endpoint: Endpoint) -> None:
        async with push_pool.current().borrowed(self._event.destination, _SENDER, endpoint.client_modules) as child:
            text, fault, delay_s, is_connected = await child.ask(asdict(endpoint), mdn_of(self._event))
        if is_connected:
            self.on_connected()
        if fault:
            raise Failed(
                safe_text(text, endpoint),
                retry_after_s=delay_s,
                unavailable=fault == Fault.SERVER,
                login_refused=fault == Fault.LOGIN,
            )
        self.answer = text
