"""Identifies the client of a session, on which the view of a sender depends (wire/worker/sender_facts.py)."""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.command import WEB_ACCESS
from raftmft.core.protocols import SFTP
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import State


class ClientInfo(NamedTuple):
    """`software` is what the client says it is, and `host` is its address without the port. Both may be ""."""

    protocol: str
    software: str
    host: str


ENDED = ClientInfo("", "", "")


class Clients:
    """Read-only queries, which also work in a worker's view of the state."""

    def __init__(self, state: State, settings: ClusterSettings) -> None:
        self._state = state
        self._settings = settings

    def of(self, session: int) -> ClientInfo:
        """Returns the client of a live session, or ENDED."""
        columns = "protocol, client" if self._settings.level >= WEB_ACCESS else f"'{SFTP}', ''"
        row = self._state.db.execute(f"SELECT {columns}, address FROM sessions WHERE id = ?", (session,)).fetchone()
        return ENDED if row is None else ClientInfo(row[0], row[1], _host(row[2]))

    def sessions_of(self, uid: int, client: ClientInfo) -> list[int]:
        """Returns the user's live sessions with an equal client. Requires feature level 11."""
        rows = self._state.db.execute(
            "SELECT id, address FROM sessions WHERE uid = ? AND protocol = ? AND client = ?",
            (uid, client.protocol, client.software),
        )
        return [number for number, address in rows if _host(address) == client.host]


def _host(address: str) -> str:
    return address.rpartition(":")[0]
