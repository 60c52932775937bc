"""Delivers a pushed file by FTPS. sequential.py has the steps."""

from __future__ import annotations

from raftmft.outbound.push.sequential import SequentialDelivery
from raftmft.outbound.push_link import PushError, shown
from raftmft.outbound.remote.ftps import FtpsRemote
from raftmft.outbound.remote.ftps_control import can_send


class FtpsDelivery(SequentialDelivery[FtpsRemote]):
    """One attempt at a task. It raises PushError or RemoteError."""

    async def deliver(self) -> None:
        """See SequentialDelivery."""
        if not can_send(self._target):
            raise PushError(
                f"FTP cannot address {shown(self._target)}, which is too long or contains a line break; change to=",
                final=True,
            )
        self._remote.begin_push()
        await super().deliver()
