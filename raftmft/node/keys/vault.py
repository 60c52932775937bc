"""Encrypts secrets of which the replicated state may contain thousands, such as the seeds of one-time codes.

A rotation of the cluster key re-encrypts everything that is sealed with that key in one command, and the size of a
command is limited. The cluster key therefore seals only a *vault*, a short list of keys that in turn seal the secrets.
The keys for stored content are derived from the same keys (store/contentkeys.py).

Each rotation adds a key to the vault, and new secrets are sealed with the newest key. A removed host still knows the
vault and the secrets of its time, as it knows the host key. But if it obtains a later copy of the state, such as a
backup, it cannot decrypt anything that was sealed after its removal.

    vault     the concatenated keys; the last one seals new secrets
    secret    u16 key number | the result of `seal` under the secret's name (cluster/certificates.py)

A key that precedes the key from which it is derived is a *marker*. It says that all later keys use GMAC nonces for
content (store/contentkeys.py). Earlier keys keep their nonce function, so that their chunks can still be deduplicated.
A version that does not know markers sees an ordinary key that was never the newest.

The first key is created when it is first needed, or as soon as content encryption is on. A sealed secret is never
re-encrypted, and keeps its key number.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Protocol

from raftmft.cluster.certificates import CLUSTER_KEY_SIZE, SealBroken, seal, unseal
from raftmft.core.commands import VaultMake
from raftmft.core.settings import ClusterSettings
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.store.vaultkeys import VAULT, content_keys, split_keys, with_new_key

HOST_KEY = "ssh host key"
AUTHORITY_KEY = "certificate authority key"
"""The names under which the cluster key seals these values."""
MAX_KEYS = 1000
"""Further rotations add no key, because the vault must fit into one command."""
_NUMBER = struct.Struct(">H")


def resealed(old: bytes, new: bytes, sealed_vault: bytes) -> bytes:
    """Re-encrypts the vault from the cluster key `old` to `new`, and adds a key.

    Returns b"" if there is no vault. Raises SealBroken.
    """
    if not sealed_vault:
        return b""
    keys = unseal(old, VAULT, sealed_vault)
    if len(keys) < MAX_KEYS * CLUSTER_KEY_SIZE:
        keys = with_new_key(keys)
    return seal(new, VAULT, keys)


def first(settings: ClusterSettings, cluster_key: bytes) -> VaultMake:
    """Returns the command that creates the vault with its first key."""
    return VaultMake(settings.key, seal(cluster_key, VAULT, with_new_key(b"")))


def sealed_with(cluster_key: bytes, sealed_vault: bytes, name: str, secret: bytes) -> bytes:
    """Encrypts a secret with the newest key of a vault, as `Vault.seal` does. Raises SealBroken."""
    keys = split_keys(unseal(cluster_key, VAULT, sealed_vault))
    return _NUMBER.pack(len(keys) - 1) + seal(keys[-1], name, secret)


class Vault:
    """Seals and opens secrets. `cluster_key` returns the current cluster key, or raises KeyMissing."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, cluster_key: Callable[[], bytes]) -> None:
        self._state = state
        self._epoch = epoch
        self._cluster_key = cluster_key

    async def seal(self, name: str, secret: bytes) -> bytes:
        """Encrypts a secret, which can be opened only under the same name. Raises RaftmftError or Rejected."""
        if not self._state.machine.settings.sealed_vault:
            await self._epoch.value(first(self._state.machine.settings, self._cluster_key()))
        return sealed_with(self._cluster_key(), self._state.machine.settings.sealed_vault, name, secret)

    def open(self, name: str, sealed: bytes) -> bytes:
        """Decrypts a secret from the replicated state.

        Raises KeyMissing or SealBroken. The latter includes a key that was lost in a restore without a key export.
        """
        keys = self._keys()
        number = _NUMBER.unpack_from(sealed)[0] if len(sealed) >= _NUMBER.size else len(keys)
        if number >= len(keys):
            raise SealBroken(f"the key of the sealed secret {name!r} is not in this cluster's vault")
        return unseal(keys[number], name, sealed[_NUMBER.size :])

    def content_keys(self) -> list[bytes]:
        """Returns the keys for stored content, oldest first; none without a vault. Raises KeyMissing or SealBroken."""
        return content_keys(self._unsealed())

    def _keys(self) -> list[bytes]:
        return split_keys(self._unsealed())

    def _unsealed(self) -> bytes:
        sealed = self._state.machine.settings.sealed_vault
        return unseal(self._cluster_key(), VAULT, sealed) if sealed else b""


class Sealer(Protocol):
    """The part of the vault that sealing and opening secrets need."""

    async def seal(self, name: str, secret: bytes) -> bytes:
        """Encrypts a secret."""

    def open(self, name: str, sealed: bytes) -> bytes:
        """Decrypts a secret."""
