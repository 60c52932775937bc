"""Checks that a cluster works while a zone is down.

The steady traffic cannot show that: its small files hide the failure of large ones, and its files are read back only
after the zone has returned with its copies. Nothing here is retried, because that would hide intermittent failures.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Mapping
from dataclasses import dataclass, field

from raftmft.drill.traffic import PROBE_SIZES, Traffic
from raftmft.errors import RaftmftError
from raftmft.text.display import counted


@dataclass
class Outage:
    """What the clients achieved while a zone was down. `uploaded_through` names the members that took every size."""

    zone: str
    upload_sizes: tuple[int, ...] = PROBE_SIZES
    uploaded_through: list[str] = field(default_factory=list)
    files_read: int = 0
    unreadable: list[str] = field(default_factory=list)

    async def check(self, traffic: Traffic, remaining: Mapping[str, int], limit_s: float) -> list[str]:
        """Uploads through each remaining member, and reads all files acknowledged so far. Returns what failed.

        `remaining` maps each member's name to the index of its address. The zone stays down for `limit_s`.
        """
        earlier = dict(traffic.record.stored)
        failures: list[str] = []

        async def upload(name: str) -> None:
            await traffic.upload_each_size(remaining[name], "during")
            self.uploaded_through = sorted([*self.uploaded_through, name])

        async def read() -> None:
            self.unreadable = await traffic.unreadable(min(remaining.values(), default=0), earlier)
            self.files_read = len(earlier) - len(self.unreadable)
            if self.unreadable:
                raise RaftmftError(f"{counted(len(self.unreadable), 'acknowledged file')} could not be read")

        async def attempt(what: str, work: Awaitable[None]) -> None:
            try:
                await asyncio.wait_for(work, limit_s)
            except RaftmftError as error:
                failures.append(f"{what} failed while zone {self.zone} was down: {error}")
            except TimeoutError:
                failures.append(
                    f"{what} did not finish while zone {self.zone} was down; on a slow network, raise --seconds"
                )

        await asyncio.gather(
            attempt("reading", read()), *(attempt(f"an upload through {name}", upload(name)) for name in remaining)
        )
        return failures
