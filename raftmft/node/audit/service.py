"""All that a node does with the audit log besides writing it."""

from __future__ import annotations

from collections.abc import Callable

import trio

from raftmft.node.audit.packer import Packer
from raftmft.node.audit.reading import AuditReader, Fetch
from raftmft.node.audit.syslog import Sender
from raftmft.node.chunks.contents import Contents
from raftmft.node.epoch import Epoch
from raftmft.node.keys.vault import Vault
from raftmft.node.state import ReplicatedState


class AuditService:
    """`reader` is for the admin API. Packing and sending have threads of their own, which no long query holds up."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, fetch: Fetch, contents: Contents, vault: Vault,
                 leads: Callable[[], bool]) -> None:
        self.reader, own = AuditReader(state.machine.path, fetch), AuditReader(state.machine.path, fetch)
        self._packer = Packer(state, epoch, own, contents, leads)
        self._sender = Sender(state, epoch, own, vault, leads)

    async def run(self) -> None:
        """Until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._packer.run)
            nursery.start_soon(self._sender.run)
