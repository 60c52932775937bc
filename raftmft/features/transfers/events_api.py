"""The admin API operation that leads from an event to the transfer that caused it."""

from __future__ import annotations

import sqlite3
from typing import Any

from raftmft.features.transfers.model import id_text
from raftmft.features.transfers.service import Transfers
from raftmft.node.api.fields import Field
from raftmft.node.api.operations import V1, ApiOperation, Call


class EventTransfersApi:
    """Looks events up in the transfer index, which knows an event from its first record on."""

    def __init__(self, transfers: Transfers) -> None:
        self._transfers = transfers

    def operations(self) -> list[ApiOperation]:
        """Returns the operations."""
        return [
            ApiOperation(
                "GET",
                f"{V1}/events/{{id}}/transfer",
                "Show the id of the transfer that caused an event; null if there is none",
                self._show,
                {"transfer": (str, None)},
                where=(Field("id", "whole", "the event's id", low=1, high=1 << 53),),
            )
        ]

    async def _show(self, call: Call) -> Any:
        def find(db: sqlite3.Connection) -> str | None:
            row = db.execute(
                "SELECT idx, ordinal FROM transfers WHERE no = (SELECT coalesce(nullif(transfer, 0), "
                "owner) FROM events WHERE id = ?)",
                (call.path["id"],),
            ).fetchone()
            return id_text(*row) if row else None

        return {"transfer": await self._transfers.read(find)}
