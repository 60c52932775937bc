"""Finds connections that can no longer work, and that TCP would take a quarter of an hour to give up.

Until then, their clients would hang, and their sessions would count toward the users' limits. There are two causes
that the control link does not reveal. A firewall may lose its state, after which it drops the packets of the existing
client links but admits a new control link. And keepalived may move the address that the clients have dialed.
"""

from __future__ import annotations

import logging
import socket
import struct
from collections.abc import Callable, Iterable

import ifaddr

from raftmft.gateway.members import Member
from raftmft.logs.lines import fields
from raftmft.wire.gateway import Lost

log = logging.getLogger(__name__)

KEEPALIVE = ((socket.TCP_KEEPIDLE, 10), (socket.TCP_KEEPINTVL, 2), (socket.TCP_KEEPCNT, 60))
"""The probes also refresh the firewall's state. There are so many that `is_unanswered` is true before they end."""
UNANSWERED_MS = 15_000
MAX_CHECKED = 1000
"""The most links of one member that a call checks."""
_TCP_INFO = struct.Struct("2xBB52xI")
"""tcpi_retransmits, tcpi_probes and tcpi_last_ack_recv."""


def is_unanswered(link: socket.socket, unanswered_ms: int = UNANSWERED_MS) -> bool:
    """Whether the other host has ignored several packets. One that merely does not read still answers the probes."""
    retransmits, probes, silent_ms = _TCP_INFO.unpack(
        link.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    )
    return bool(retransmits + probes >= 2 and silent_ms >= unanswered_ms)


def own_addresses() -> set[str]:
    """Returns the addresses of this host's interfaces. Raises OSError."""
    return {ip.ip if isinstance(ip.ip, str) else ip.ip[0] for adapter in ifaddr.get_adapters() for ip in adapter.ips}


class DeadConnections:
    """Call `reset` about once a second."""

    def __init__(self, addresses: Callable[[], set[str]] = own_addresses) -> None:
        self._addresses = addresses
        self.known: set[str] = set()
        """The addresses of this host at the last call."""

    def reset(self, members: Iterable[Member]) -> None:
        """Resets the dead connections of connected members."""
        gone = self._gone()
        for member in members:
            if moved := gone and [pump for pump, carried in member.pumps.items() if carried.dialed_host in gone]:
                log.warning("reset %d connections to an address that has left this host", len(moved))
                for pump in moved:
                    pump.close()
            lost = []
            for pump in list(member.pumps)[:MAX_CHECKED]:
                carried = member.pumps[pump] = member.pumps.pop(pump)  # it goes to the end of the queue
                if not pump.ended.done() and is_unanswered(carried.link):
                    pump.close()
                    lost.append(carried.address)
            if lost and member.link is not None:
                log.warning(
                    "reset %d connections on which member %s no longer answers; check whether a firewall has "
                    "lost its state",
                    len(lost),
                    member.name,
                    extra=fields(member=member.name),
                )
                member.link.send(Lost(tuple(lost)))

    def _gone(self) -> set[str]:
        """Only an address that was listed can be gone, because a host also answers at others, like 127.0.0.2."""
        try:
            before = self.known
            self.known = self._addresses()
        except OSError:  # such as too many open files
            return set()
        return before - self.known
