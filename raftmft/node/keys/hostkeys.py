"""Changes the SSH host keys. The proposing node decrypts all private keys, and seals those that remain.

The leader completes a rotation when its overlap period ends. Every node reads the keys from the replicated state
(node/workers/settings.py).

A new cluster has keys of several types, but its first log entry lists only one. The others are sealed together with
that key and are used from the start, and the leader adds them to the list afterwards.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence

import trio

from raftmft.cluster.certificates import seal
from raftmft.cluster.keyring import KeyMissing
from raftmft.core.commands import HostKeyChange
from raftmft.core.identity.credentials.host_keys import (
    ADD,
    CURRENT,
    ECDSA,
    ED25519,
    LEAD,
    PREVIOUS,
    RSA,
    HostKey,
    after,
)
from raftmft.core.state import Refuse
from raftmft.errors import RaftmftError
from raftmft.node.keys.clusterkeys import ClusterKeys
from raftmft.node.keys.sshkeys import SSHKey, join_keys, make_ssh_key
from raftmft.node.keys.vault import HOST_KEY
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.errors import Rejected
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import idle_until, note_error, note_run
from raftmft.raft.driver import RaftDriver

log = logging.getLogger(__name__)

LOOK_EVERY_S = 1.0
NAMES = {"ed25519": ED25519, "ecdsa": ECDSA, "rsa": RSA}
"""Maps the type names that users type to the SSH key types of new keys."""
ATTEMPTS = 5
"""How often a change is tried if the host keys or the cluster key are changed concurrently."""


class HostKeys:
    """Proposes changes of the host keys. `run` runs on every member, and completes rotations on the leader."""

    def __init__(
        self, state: ReplicatedState, epoch: Epoch, keys: ClusterKeys, driver: RaftDriver, clock_ms: Callable[[], int]
    ) -> None:
        self._state = state
        self._epoch = epoch
        self._keys = keys
        self._driver = driver
        self._clock_ms = clock_ms

    def list(self) -> tuple[HostKey, ...]:
        """Returns all host keys in the locally applied state."""
        listed = self._state.machine.host_keys.list()
        return *listed, *(HostKey(line, CURRENT, listed[0].since_ms) for line in self._unlisted())

    def _unlisted(self) -> Sequence[str]:
        """Returns the keys that are in use but not listed in the state yet; none while the cluster key is missing."""
        known = {key.line for key in self._state.machine.host_keys.list()}
        try:
            return [line for line in self._keys.host_keys() if known and line not in known]
        except KeyMissing:
            return []

    async def change(
        self,
        change: str,
        new: Sequence[SSHKey] = (),
        *,
        lines: Sequence[str] = (),
        overlap_ms: int = 0,
        actor: str = "",
    ) -> None:
        """Commits a change (core/identity/credentials/host_keys.py) for the `new` keys, or for those with these
        `lines`.

        Raises Rejected, KeyMissing and the errors of `Epoch.execute`.
        """
        lines = lines or [line for _, line in new]
        for attempt in range(ATTEMPTS):
            await self._epoch.barrier(timed=True)
            machine = self._state.machine
            base = machine.settings.host_keys_at
            key = machine.settings.key
            private: Mapping[str, bytes] = {**self._keys.host_keys(), **{line: data for data, line in new}}
            unlisted = {*self._unlisted()}.intersection(lines)
            try:
                left = after(
                    [key for key in self.list() if key.line not in unlisted], change, lines, overlap_ms, machine.now_ms
                )
            except Refuse as refusal:
                raise Rejected(refusal.rejection.code, refusal.rejection.text) from None
            sealed = seal(
                self._keys.present(), HOST_KEY, join_keys(private[key.line] for key in left if key.state != PREVIOUS)
            )
            try:
                await self._epoch.value(HostKeyChange(change, tuple(lines), overlap_ms, base, key, sealed, actor))
                return
            except Rejected:
                settings = machine.settings
                if attempt == ATTEMPTS - 1 or (settings.host_keys_at, settings.key) == (base, key):
                    raise

    async def successors(self) -> tuple[SSHKey, ...]:
        """Generates a new key of the same type for each current key. An RSA key can take seconds."""
        await self._epoch.barrier()
        return tuple([await new_key(key.kind) for key in self.list() if key.state == CURRENT])

    async def run(self) -> None:
        """On the leader, lists unlisted keys and completes rotations that are due, until cancelled."""
        while True:
            if self._driver.is_leader():
                try:
                    if unlisted := self._unlisted():
                        await self.change(ADD, lines=unlisted)
                    if any(0 < key.due_ms <= self._clock_ms() for key in self.list()):
                        await self.change(LEAD)
                        log.warning("the overlap period has ended; clients now see only the new SSH host keys")
                except RaftmftError as error:
                    note_error(error)
                    log.info("the change of the host keys is postponed: %s", error)
            note_run()
            await idle_until(self._driver.is_leader, LOOK_EVERY_S)


async def new_key(kind: str) -> SSHKey:
    """Generates a key of an SSH key type, in a thread."""
    return await trio.to_thread.run_sync(make_ssh_key, kind)
