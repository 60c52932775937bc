"""Internal cluster-wide values: name and id, sealed secrets, number of copies, placement epoch and feature level."""

from __future__ import annotations

from functools import cached_property

from raftmft.core.levels import BASELINE, LEVEL, RELEASE_0_4
from raftmft.core.members.commands import Bootstrap
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse, State

MAX_REPLICAS = 16
CURRENT = "current"
"""The state of the host keys that currently identify the servers (identity/credentials/host_keys.py)."""
PAUSE = "pause"
"""The key under which a restored cluster's pause is stored (pause.py)."""


class ClusterSettings:
    """Reads and writes the `settings` table. Values are empty or have their defaults until the cluster is created."""

    def __init__(self, state: State) -> None:
        self._state = state

    def get[T: (str, int, bytes)](self, key: str, default: T) -> T:
        """Returns the value of a setting, which has the same type as `default`, or `default` if it is not set."""
        rows = self._state.cache.select("settings", "SELECT value FROM settings WHERE key = ?", key)
        return rows[0][0] if rows else default

    @property
    def is_bootstrapped(self) -> bool:
        """True once the cluster has been created."""
        return self.placement != 0

    @property
    def cluster(self) -> str:
        """The cluster's name."""
        return self.get("cluster", "")

    @property
    def cluster_id(self) -> str:
        """The cluster's unique id."""
        return self.get("cluster_id", "")

    @property
    def host_public_key(self) -> str:
        """The public key line of the current SSH host key, or of the oldest one if there are several."""
        row = self._state.db.execute(
            "SELECT line FROM host_keys WHERE state = ? ORDER BY since_ms, line", (CURRENT,)
        ).fetchone()
        return "" if row is None else str(row[0])

    @property
    def host_keys_at(self) -> int:
        """The Raft index of the last change to the host keys, or 0 if the cluster still has its original ones."""
        return self.get("host_keys", 0)

    @property
    def sealed_host_key(self) -> bytes:
        """The concatenated private SSH host keys, sealed with the cluster key."""
        return self.get("sealed_host_key", b"")

    @property
    def sealed_ca_key(self) -> bytes:
        """The concatenated private keys of the cluster's CAs, newest first, sealed with the cluster key."""
        return self.get("sealed_ca_key", b"")

    @property
    def sealed_vault(self) -> bytes:
        """The vault, sealed with the cluster key, or b"" if there is none. Its keys seal secrets such as TOTP seeds."""
        return self.get("sealed_vault", b"")

    @property
    def replicas(self) -> int:
        """The current number of copies of each chunk (R). It is changed through a cluster option (options.py)."""
        return self.get("replicas", 3)

    @property
    def first_replicas(self) -> int:
        """The number of copies that the cluster was created with, which is the default for R."""
        return self.get("first_replicas", 3)

    @cached_property
    def placement(self) -> int:
        """The placement epoch: the Raft index of the last change to R or the storing members; 0 before bootstrap."""
        return self.get("placement", 0)

    @property
    def key(self) -> str:
        """The name of the cluster key that seals the secrets, or "" for the first key."""
        return self.get("key", "")

    @property
    def owes_rotation(self) -> int:
        """The Raft index at which a host that knew the current cluster key last lost its access, or 0 if none did."""
        return self.get("owes_rotation", 0)

    @property
    def is_paused(self) -> bool:
        """True from a restore until an administrator resumes the cluster (pause.py)."""
        return bool(self.get(PAUSE, ""))

    @cached_property
    def level(self) -> int:
        """The current feature level (levels.py)."""
        return self.get(LEVEL, BASELINE)

    @property
    def schedule_ms(self) -> int:
        """The time that is recorded for schedules and their runs.

        From level 13 it is the entry's timestamp, because the state's time stands still after a clock was ahead.
        """
        return self._state.stamp_ms if self.level >= RELEASE_0_4 else self._state.now_ms

    def raise_level(self, level: int) -> None:
        """Stores a new feature level."""
        self.level = level
        self.put(LEVEL, level)

    def put(self, key: str, value: str | int | bytes) -> None:
        """Stores one value."""
        self._state.db.execute("INSERT OR REPLACE INTO settings VALUES (?, ?)", (key, value))

    def move_placement(self) -> None:
        """Starts a new placement epoch, because this entry changed the storing members, their weights or zones."""
        self.placement = self._state.index
        self.put("placement", self.placement)

    def forget(self) -> None:
        """Drops the cached values. Called after a rollback."""
        for name in ("placement", "level"):
            vars(self).pop(name, None)

    def replicas_changed(self, replicas: int) -> None:
        """Stores a new R and starts a new placement epoch, because R determines the owners of each chunk."""
        self._state.db.executemany(
            "UPDATE settings SET value = ? WHERE key = ?", ((replicas, "replicas"), (self._state.index, "placement"))
        )
        self.placement = self._state.index

    def host_keys_changed(self) -> None:
        """Records that this entry changed the host keys."""
        self.put("host_keys", self._state.index)

    def only_host_key(self, line: str) -> None:
        """Replaces all host keys, including next and previous ones, with a single current key."""
        self._state.db.execute("DELETE FROM host_keys")
        self._state.db.execute("INSERT INTO host_keys VALUES (?, ?, ?, 0)", (line, CURRENT, self._state.now_ms))

    def write_bootstrap(self, command: Bootstrap) -> None:
        """Stores the settings of a new cluster, except its members. Raises Refuse(INVALID) for invalid ones."""
        if not command.cluster or not command.cluster_id:
            raise Refuse(Code.INVALID, "a cluster needs a name and an id")
        if not 1 <= command.replicas <= MAX_REPLICAS:
            raise Refuse(Code.INVALID, f"replicas must be 1..{MAX_REPLICAS}, not {command.replicas}")
        values = {
            "cluster": command.cluster,
            "cluster_id": command.cluster_id,
            "sealed_host_key": command.sealed_host_key,
            "sealed_ca_key": command.sealed_ca_key,
            "replicas": command.replicas,
            "first_replicas": command.replicas,
            "placement": self._state.index,
        }
        self._state.db.executemany("INSERT INTO settings VALUES (?, ?)", values.items())
        self.only_host_key(command.host_public_key)
        self.placement = self._state.index
