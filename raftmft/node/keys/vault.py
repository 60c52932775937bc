"""Secrets of which the replicated state may hold thousands (seeds of one-time codes), sealed with keys of their own.
Stored content is encrypted with keys made of the same ones (store/contentkeys.py).

A change of the cluster key seals anew all that it sealed, in one command, and a command has its most bytes. So the
cluster key seals a *vault*: the few keys that in turn seal such secrets. Each change of the cluster key adds a key,
with which everything is sealed from then on. A host that was shut out knows the vault of that time and the secrets in
it, as it knows the host key; but in a later copy of the state (a backup, say) it can open nothing that was sealed
since.

    vault     its keys, one after the other; the last one seals
    secret    u16 number of the key | what `seal` makes of it under its name (cluster/certificates.py)

The first key is made when it is first needed, or once content is to be encrypted. What was sealed stays as it is, and
under its key's number, for good.
"""

from __future__ import annotations

import secrets
import struct
from collections.abc import Callable

from blake3 import blake3

from raftmft.cluster.certificates import CLUSTER_KEY_SIZE, SealBroken, seal, unseal
from raftmft.core.commands import VaultMake
from raftmft.core.settings import Settings
from raftmft.node.epoch import Epoch
from raftmft.node.state import ReplicatedState

VAULT = "vault"
HOST_KEY = "ssh host key"
AUTHORITY_KEY = "certificate authority key"
"""The names under which the cluster key seals what it seals."""
MAX_KEYS = 1000
"""Later changes of the cluster key add none: the vault must fit a command."""
_NUMBER = struct.Struct(">H")
_CONTENT_CONTEXT = "raftmft 2026-12 key of stored content v1"


def sealed_anew(old: bytes, new: bytes, sealed_vault: bytes) -> bytes:
    """The vault that the cluster key `old` sealed, with one more key, sealed with `new`; b"" if there is none. Raises
    SealBroken.
    """
    if not sealed_vault:
        return b""
    keys = unseal(old, VAULT, sealed_vault)
    if len(keys) < MAX_KEYS * CLUSTER_KEY_SIZE:
        keys += secrets.token_bytes(CLUSTER_KEY_SIZE)
    return seal(new, VAULT, keys)


def first(settings: Settings, cluster_key: bytes) -> VaultMake:
    """What makes the vault, with its first key."""
    return VaultMake(settings.key, seal(cluster_key, VAULT, secrets.token_bytes(CLUSTER_KEY_SIZE)))


class Vault:
    """The vault as this member can open it. `cluster_key` gives the one in force, or raises KeyMissing."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, cluster_key: Callable[[], bytes]) -> None:
        self._state, self._epoch, self._cluster_key = state, epoch, cluster_key

    async def seal(self, name: str, secret: bytes) -> bytes:
        """The secret for the replicated state: to be opened under the same name only. RaftmftError, Rejected."""
        if not self._state.machine.settings.sealed_vault:
            await self._epoch.value(first(self._state.machine.settings, self._cluster_key()))
        keys = self._keys()
        return _NUMBER.pack(len(keys) - 1) + seal(keys[-1], name, secret)

    def open(self, name: str, sealed: bytes) -> bytes:
        """A secret out of the replicated state. KeyMissing; SealBroken, also if its key was lost with a cluster that
        was restored without a key export.
        """
        keys = self._keys()
        number = _NUMBER.unpack_from(sealed)[0] if len(sealed) >= _NUMBER.size else len(keys)
        if number >= len(keys):
            raise SealBroken(f"the key of the sealed secret {name!r} is not in this cluster's vault")
        return unseal(keys[number], name, sealed[_NUMBER.size:])

    def content_keys(self) -> list[bytes]:
        """The keys of stored content, the newest last; none before there is a vault. KeyMissing, SealBroken."""
        return [blake3(key, derive_key_context=_CONTENT_CONTEXT).digest() for key in self._keys()]

    def _keys(self) -> list[bytes]:
        sealed = self._state.machine.settings.sealed_vault
        joined = unseal(self._cluster_key(), VAULT, sealed) if sealed else b""
        return [joined[at : at + CLUSTER_KEY_SIZE] for at in range(0, len(joined), CLUSTER_KEY_SIZE)]
