"""Access to the vault from the thread that plans or exports."""

from __future__ import annotations

import trio

from raftmft.cluster.certificates import SealBroken
from raftmft.node.keys.vault import Sealer, Vault

_DRY_RUN = b"not sealed in a dry run"


class DryRunVault:
    """Opens secrets but seals none, because the first seal would create the cluster's vault."""

    def __init__(self, vault: Vault) -> None:
        self.open = vault.open

    async def seal(self, name: str, secret: bytes) -> bytes:
        """Returns a stand-in that is at least as long as the secret, so that limits on size still apply."""
        return _DRY_RUN + bytes(len(secret))


class Keyring:
    """Calls the vault in the node's event loop, which owns the state that the vault reads."""

    def __init__(self, vault: Sealer) -> None:
        self.vault = vault

    def seal(self, name: str, secret: bytes) -> bytes:
        """Encrypts a secret. Raises RaftmftError."""
        return trio.from_thread.run(self.vault.seal, name, secret)

    def peek(self, name: str, sealed: bytes) -> bytes | None:
        """Decrypts a stored secret. Returns None if there is none, or if its key was lost in a restore."""
        try:
            return trio.from_thread.run_sync(self.vault.open, name, sealed) if sealed else None
        except SealBroken:
            return None
