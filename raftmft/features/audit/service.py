"""The audit log's background tasks and its reader. The state machine, not this package, writes the records."""

from __future__ import annotations

from collections.abc import Callable

from raftmft.features.audit.expirer import Expirer
from raftmft.features.audit.packer import Packer
from raftmft.features.audit.reading import AuditReader, Fetch
from raftmft.features.audit.syslog import Sender
from raftmft.node.chunks.contents import Contents
from raftmft.node.keys.vault import Vault
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import Task


class AuditService:
    """Creates the packer, the expirer and the syslog sender, and provides `reader` to the admin API.

    The background tasks have their own reader and threads, so that long queries cannot delay them.
    """

    def __init__(self, state: ReplicatedState, epoch: Epoch, fetch: Fetch, contents: Contents, vault: Vault,
                 leads: Callable[[], bool]) -> None:
        self.reader, own = AuditReader(state.machine.path, fetch), AuditReader(state.machine.path, fetch)
        self._packer = Packer(state, epoch, own, contents, leads)
        self._expirer = Expirer(state, epoch, own, self._packer, leads)
        self._sender = Sender(state, epoch, own, vault, leads)

    def tasks(self) -> list[Task]:
        """Returns the background tasks."""
        return [Task("audit-packing", self._packer.run), Task("audit-expiry", self._expirer.run),
                Task("audit-syslog", self._sender.run)]
