"""Which member relays a client that is served here."""

from __future__ import annotations

from raftmft.node.workers.workers import Workers

MAX_STALE = 1024


class Origins:
    """By the client's address and port. Those that have left are forgotten now and then."""

    def __init__(self, workers: Workers) -> None:
        self._workers, self._most = workers, MAX_STALE
        self._members: dict[str, str] = {}

    def note(self, client: str, member: str) -> None:
        """A client arrives: relayed by a member, or with "" by itself."""
        if len(self._members) > self._most:
            here = {address for worker in self._workers.live.values()
                    for address in (*worker.addresses.values(), *(one for one, _ in worker.half_open.values()))}
            self._members = {address: by for address, by in self._members.items() if address in here}
            self._most = len(self._members) + MAX_STALE
        self._members[client] = member

    def of(self, client: str) -> str:
        """The member, or ""."""
        return self._members.get(client, "")
