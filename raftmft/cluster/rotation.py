"""The leader's plan for rotating the cluster key after a host that knew it has been excluded.

The leader sends a new key to all reachable members over the links, which only listed members have. Each member stores
the key durably before it answers. Once a majority of the voters has the key, every quorum includes a member that has
it, and the rotation is committed. A member that was offline fetches the key later. If the leader dies during a
rotation, the next leader starts again with its own key, and the commit erases earlier offers.

A key covers only the exclusions that happened before it was generated. A member that is removed during a rotation may
have received the new key, so its removal requires another rotation.
"""

from __future__ import annotations

import secrets
from collections.abc import Collection
from dataclasses import dataclass, field

from raftmft.cluster.certificates import CLUSTER_KEY_SIZE
from raftmft.cluster.keyring import name_of


@dataclass(slots=True)
class Rotation:
    """One attempt to replace the key named `base`. It covers the exclusions up to `owed`."""

    base: str
    owed: int
    key: bytes = field(default_factory=lambda: secrets.token_bytes(CLUSTER_KEY_SIZE), repr=False)
    holders: set[str] = field(default_factory=set)

    @property
    def name(self) -> str:
        """The new key's name."""
        return name_of(self.key)

    def suits(self, base: str, owed: int) -> bool:
        """Returns whether this attempt is still valid. If it is not, its key must not be used."""
        return (self.base, self.owed) == (base, owed)

    def to_ask(self, members: Collection[str], reachable: Collection[str]) -> list[str]:
        """Returns the reachable members that do not have the key yet."""
        return sorted((set(members) & set(reachable)) - self.holders)

    def may_commit(self, voters: Collection[str]) -> bool:
        """Returns whether a majority of the voters has the key on disk."""
        return len(self.holders & set(voters)) > len(voters) // 2
