"""Records which member or gateway relays each client that this node serves."""

from __future__ import annotations

from collections.abc import Container

from raftmft.node.workers.workers import Workers
from raftmft.wire.gateway import Report

MAX_STALE = 1024
_GATEWAY = "gateway "


def gateway_origin(name: str) -> str:
    """Returns the origin of a gateway's clients. That of a member's clients is the member's id."""
    return _GATEWAY + name


def is_gateway(origin: str) -> bool:
    """Whether the origin is a gateway."""
    return origin.startswith(_GATEWAY)


def gateway_of(origin: str) -> str:
    """Returns the name of the gateway, or "" if the origin is not one."""
    return origin.removeprefix(_GATEWAY) if is_gateway(origin) else ""


class Origins:
    """Maps a client's address and port to its origin. Stale entries are removed in batches."""

    def __init__(self, workers: Workers) -> None:
        self._workers = workers
        self._most = MAX_STALE
        self._members: dict[str, str] = {}
        self.gateways_heard_s: dict[str, float] = {}
        """When each gateway that has a control link last sent a message, by its origin."""
        self.gateway_reports: dict[str, Report] = {}
        """The latest report of each gateway that is not revoked, by its origin."""

    def note(self, client: str, member: str) -> None:
        """Records a new connection. `member` is its origin, or "" for a direct connection."""
        if len(self._members) > self._most:
            workers = self._workers.live.values()
            here = {address for worker in workers for address in worker.addresses.values()}
            here |= {address for worker in workers for address, _ in (worker.half_open | worker.ftp_half_open).values()}
            self._members = {address: by for address, by in self._members.items() if address in here}
            self._most = len(self._members) + MAX_STALE
        self._members[client] = member

    def sessions_by_origin(self, clients: Container[str] | None = None) -> dict[str, list[int]]:
        """Returns the ids of the SFTP and FTPS sessions without a direct connection, of all clients or of these."""
        relayed: dict[str, list[int]] = {}
        for worker in self._workers.live.values():
            for session, address in worker.addresses.items():
                if (origin := self._members.get(address)) and (clients is None or address in clients):
                    relayed.setdefault(origin, []).append(session)
        return relayed
