"""Records which member relays each client that this node serves."""

from __future__ import annotations

from raftmft.node.workers.workers import Workers

MAX_STALE = 1024


class Origins:
    """Maps a client's address and port to the relaying member. Stale entries are removed in batches."""

    def __init__(self, workers: Workers) -> None:
        self._workers, self._most = workers, MAX_STALE
        self._members: dict[str, str] = {}

    def note(self, client: str, member: str) -> None:
        """Records a new connection. `member` is the relaying member, or "" for a direct connection."""
        if len(self._members) > self._most:
            workers = self._workers.live.values()
            here = {address for worker in workers for address in worker.addresses.values()}
            here |= {address for worker in workers for address, _ in (worker.half_open | worker.ftp_half_open).values()}
            self._members = {address: by for address, by in self._members.items() if address in here}
            self._most = len(self._members) + MAX_STALE
        self._members[client] = member

    def of(self, client: str) -> str:
        """Returns the member that relays this client, or ""."""
        return self._members.get(client, "")
