"""The passive ports on which this gateway's own sessions wait, and what has become of the latest ones."""

from __future__ import annotations

import logging
import time
from collections import Counter, deque
from collections.abc import Callable
from typing import NamedTuple

from raftmft.core.identity.credentials.bans import parse_host
from raftmft.logs.lines import fields
from raftmft.logs.rate_limit import LimitedLog
from raftmft.protocols.ftp import data_ports
from raftmft.protocols.ftp.data_ports import NoFreePort, PassivePort
from raftmft.protocols.ftp.settings import FtpSettings
from raftmft.protocols.host import AcceptedClient
from raftmft.text.passive import is_frequent, is_private
from raftmft.wire.worker.ftp import EXHAUSTED, TIMED_OUT

MAX_REMEMBERED = 20
REMEMBERED_S = 3600.0
ARRIVAL_ADVICE = (
    "gateways behind one load balancer need a pool (raftmft gateway set NAME --pool public); also check "
    "firewalls, --ftp-advertise and raftmft doctor"
)


class _Attempt(NamedTuple):
    at_s: float
    outcome: str
    private_address: str = ""


class PassivePorts:
    """`share` has the ports that sessions may get, and `waiting` those that await their client."""

    def __init__(self, ports: range, clock: Callable[[], float] = time.monotonic) -> None:
        self.range = ports
        self.share = tuple(ports)
        self._clock = clock
        self.waiting: dict[int, PassivePort] = {}
        self._attempts: deque[_Attempt] = deque(maxlen=MAX_REMEMBERED)
        self._missed = LimitedLog(logging.getLogger(__name__))

    def set_share(self, share: tuple[int, ...]) -> None:
        """Closes the ports that now belong to another gateway, which may give them to its own clients."""
        if share != self.share:
            self.share = share
            for number in self.waiting.keys() - share:
                self.waiting[number].close()
            self._attempts.clear()

    async def listen(self, settings: FtpSettings, client: AcceptedClient, *, needs_address: bool) -> PassivePort:
        """Like `data_ports.listen`, within the share."""
        advertised = await data_ports.pasv_address(settings, client) if needs_address else ""
        try:
            port = data_ports.listen_within(self.share, settings, client, advertised)
        except NoFreePort:
            self._attempts.append(_Attempt(self._clock(), EXHAUSTED))
            raise
        announced = parse_host(advertised or settings.advertised_host(client))
        is_unreachable = is_private(announced) and not is_private(parse_host(client.address))

        def forget() -> None:
            del self.waiting[port.port]
            self._attempts.append(_Attempt(self._clock(), port.outcome, str(announced) if is_unreachable else ""))
            if port.outcome == TIMED_OUT and is_frequent(TIMED_OUT, self.outcomes()):  # few clients wait for the 425
                self._missed.say(
                    "data connections often do not arrive, such as that of %s on port %d; %s",
                    client.address,
                    port.port,
                    ARRIVAL_ADVICE,
                    extra=fields(address=client.address),
                )

        self.waiting[port.port] = port
        port.on_release = forget
        return port

    def outcomes(self) -> dict[str, int]:
        """Counts the latest requests for a port by their outcome."""
        return dict(Counter(attempt.outcome for attempt in self._latest()))

    def private_address(self) -> str:
        """Returns the private address that PASV has for a recent client on the internet, or ""."""
        return next((attempt.private_address for attempt in self._latest() if attempt.private_address), "")

    def _latest(self) -> list[_Attempt]:
        return [attempt for attempt in self._attempts if self._clock() - attempt.at_s < REMEMBERED_S]
