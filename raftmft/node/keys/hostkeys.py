"""Changing the SSH host keys: whoever does it holds all private keys, and seals those that are left.

The leader ends a rotation when its overlap is over. Nodes take the keys from the state (node/workers/settings.py).

A cluster is made with keys of several types. The entry that begins it names one of them; the others are sealed beside
it and in use from the start, and the leader has the state list them.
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
from raftmft.node.epoch import Epoch
from raftmft.node.errors import Rejected
from raftmft.node.keys.clusterkeys import ClusterKeys
from raftmft.node.keys.sshkeys import SSHKey, join_keys, make_ssh_key
from raftmft.node.keys.vault import HOST_KEY
from raftmft.node.state import ReplicatedState
from raftmft.raft.driver import RaftDriver
from raftmft.wakeups import beat

log = logging.getLogger(__name__)

LOOK_EVERY_S = 1.0
NAMES = {"ed25519": ED25519, "ecdsa": ECDSA, "rsa": RSA}
"""What people call the types -> those of new keys."""
ATTEMPTS = 5
"""At a change while others change host keys or the cluster key, too."""


class HostKeys:
    """Proposes changes of the host keys. `run`, on every member, ends rotations while it leads."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, keys: ClusterKeys, driver: RaftDriver,
                 clock_ms: Callable[[], int]) -> None:
        self._state, self._epoch, self._keys, self._driver, self._clock_ms = state, epoch, keys, driver, clock_ms

    def list(self) -> tuple[HostKey, ...]:
        """All of them, as applied here."""
        listed = self._state.machine.host_keys.list()
        return *listed, *(HostKey(line, CURRENT, listed[0].since_ms) for line in self._unlisted())

    def _unlisted(self) -> Sequence[str]:
        """Those that the state does not list yet; none while the cluster key is missing."""
        known = {key.line for key in self._state.machine.host_keys.list()}
        try:
            return [line for line in self._keys.host_keys() if known and line not in known]
        except KeyMissing:
            return []

    async def change(self, change: str, new: Sequence[SSHKey] = (), *, lines: Sequence[str] = (), overlap_ms: int = 0,
                     actor: str = "") -> None:
        """Commits a change (core/identity/credentials/host_keys.py) by `new` keys, or of those with these `lines`.
        Rejected, KeyMissing, and as Epoch.execute.
        """
        lines = lines or [line for _, line in new]
        for attempt in range(ATTEMPTS):
            await self._epoch.barrier(timed=True)
            machine = self._state.machine
            base, key = machine.settings.host_keys_at, machine.settings.key
            private: Mapping[str, bytes] = {**self._keys.host_keys(), **{line: data for data, line in new}}
            unlisted = {*self._unlisted()}.intersection(lines)
            try:
                left = after([key for key in self.list() if key.line not in unlisted], change, lines, overlap_ms,
                             machine.now_ms)
            except Refuse as refusal:
                raise Rejected(refusal.rejection.code, refusal.rejection.text) from None
            sealed = seal(self._keys.present(), HOST_KEY, join_keys(
                private[key.line] for key in left if key.state != PREVIOUS))
            try:
                await self._epoch.value(HostKeyChange(change, tuple(lines), overlap_ms, base, key, sealed, actor))
                return
            except Rejected:
                settings = machine.settings
                if attempt == ATTEMPTS - 1 or (settings.host_keys_at, settings.key) == (base, key):
                    raise

    async def successors(self) -> tuple[SSHKey, ...]:
        """A new key for each that is in use now, of its type. Takes up to seconds for RSA."""
        await self._epoch.barrier()
        return tuple([await new_key(key.kind) for key in self.list() if key.state == CURRENT])

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            if self._driver.status().role == "leader":
                try:
                    if unlisted := self._unlisted():
                        await self.change(ADD, lines=unlisted)
                    if any(0 < key.due_ms <= self._clock_ms() for key in self.list()):
                        await self.change(LEAD)
                        log.warning("the overlap period has ended; clients now see only the new SSH host keys")
                except RaftmftError as trouble:
                    log.info("the change of the host keys is postponed: %s", trouble)
            await beat(LOOK_EVERY_S)


async def new_key(kind: str) -> SSHKey:
    """A key of this type, as in its public line; made in a thread."""
    return await trio.to_thread.run_sync(make_ssh_key, kind)
