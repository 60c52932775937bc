"""Records the backup from which the members copy content (features/backup/restore/), in the `settings` table.

Each command that begins or ends the copy starts a new placement epoch. The repairer leaves the content of the snapshot
to the copy while that runs, and a new epoch makes it check all content again afterwards.
"""

from __future__ import annotations

import json
from typing import Any

from raftmft.core.ancestors import add_ancestor
from raftmft.core.command import Handlers
from raftmft.core.outcome import Code
from raftmft.core.restore.commands import RestoreAbandon, RestoreBegin, RestoreEnd, RestoreOrigin
from raftmft.core.state import Refuse
from raftmft.core.wiring import Context
from raftmft.immutable import immutable
from raftmft.text.display import clipped, counted

RESTORING_SNAPSHOT = "restoring_snapshot"
"""The setting that has the snapshot's id while the copy is in progress, and is empty otherwise."""
COPYING = "copying"
COMPLETE = "complete"
INCOMPLETE = "incomplete"
ABANDONED = "abandoned"
MAX_SEALED_BYTES = 256 << 10
MAX_TEXT = 1024
MAX_DIFFERENCES = 64
MAX_NUMBER = 1 << 62


@immutable
class Restore:
    """The latest restore of content. `began_at` is a Raft index. See RestoreBegin and RestoreEnd for the rest."""

    began_at: int
    state: str
    location: str
    snapshot: str
    through: int
    total_bytes: int
    sealed: bytes
    target: str
    missing: int
    on_demand: bool


class RestoreSource:
    """Applies the commands of a restore, and reads its state."""

    def __init__(self, context: Context) -> None:
        self._state = context.state
        self._settings = context.settings
        self._audit = context.audit
        self.handlers: Handlers = {
            RestoreBegin: self._begin,
            RestoreEnd: self._end,
            RestoreAbandon: self._abandon,
            RestoreOrigin: self._origin,
        }

    def latest(self) -> Restore | None:
        """Returns the restore that is in progress or ended last, or None if there has never been one."""
        get = self._settings.get
        if not (state := get("restore_state", "")):
            return None
        return Restore(
            get("restore_began_at", 0),
            state,
            get("restore_location", ""),
            get("restore_snapshot", ""),
            get("restore_through", 0),
            get("restore_bytes", 0),
            get("restore_sealed", b""),
            get("restore_target", ""),
            get("restore_missing", 0),
            bool(get("restore_on_demand", 0)),
        )

    def current(self) -> Restore | None:
        """Returns the restore that is in progress, or None."""
        return self.latest() if self._settings.get(RESTORING_SNAPSHOT, "") else None

    def differences(self) -> list[str]:
        """Returns what the latest restore has reported about the differences from the lost cluster."""
        return list(json.loads(self._settings.get("restore_differences", "") or "[]"))

    def _origin(self, command: RestoreOrigin) -> dict[str, Any]:
        if command.cluster_id in ("", self._settings.cluster_id) or not 0 <= command.last_index < self._state.index:
            raise Refuse(Code.INVALID, "a restored cluster continues an earlier state of another cluster")
        add_ancestor(self._settings, clipped(command.cluster_id), command.last_index)
        self._settings.put(
            "restore_differences",
            json.dumps([clipped(line, MAX_TEXT) for line in command.differences[:MAX_DIFFERENCES]]),
        )
        return {}

    def _begin(self, command: RestoreBegin) -> dict[str, Any]:
        if not self._settings.is_bootstrapped:
            raise Refuse(Code.INVALID, "there is no cluster into which content could be restored")
        if not command.snapshot or not (command.sealed or command.target) or len(command.sealed) > MAX_SEALED_BYTES:
            raise Refuse(Code.INVALID, "a restore needs a snapshot, and either a backup target or a sealed location")
        if not (0 <= command.through < MAX_NUMBER and 0 <= command.total_bytes < MAX_NUMBER):
            raise Refuse(Code.INVALID, "the index or the size of the snapshot is out of range")
        location = clipped(command.location, MAX_TEXT)
        snapshot = clipped(command.snapshot)
        self._store(
            {
                RESTORING_SNAPSHOT: snapshot,
                "restore_state": COPYING,
                "restore_location": location,
                "restore_snapshot": snapshot,
                "restore_through": command.through,
                "restore_bytes": command.total_bytes,
                "restore_sealed": command.sealed,
                "restore_target": clipped(command.target),
                "restore_missing": 0,
                "restore_on_demand": int(command.on_demand),
                "restore_began_at": self._state.index,
            }
        )
        self._audit.admin(f"restore of content begins: snapshot {snapshot} from {location}", actor=command.actor)
        return {}

    def _end(self, command: RestoreEnd) -> dict[str, Any]:
        restore = self._require()
        if command.placement != self._settings.placement:
            raise Refuse(Code.STALE_PLACEMENT, "the members have changed, so they must check their content again")
        if not 0 <= command.missing < MAX_NUMBER:
            raise Refuse(Code.INVALID, "the number of missing chunks is out of range")
        source = f"snapshot {restore.snapshot} from {restore.location}"
        if command.missing:
            # The sealed source is kept, so that the copy can be retried once the backup has been repaired.
            self._store({RESTORING_SNAPSHOT: "", "restore_state": INCOMPLETE, "restore_missing": command.missing})
            files = f", among them those of {clipped(command.examples, MAX_TEXT)}" if command.examples else ""
            self._audit.admin(
                f"restore of content is incomplete: {source} could not supply "
                f"{counted(command.missing, 'chunk')}{files}"
            )
        else:
            self._store({RESTORING_SNAPSHOT: "", "restore_state": COMPLETE, "restore_sealed": b""})
            self._audit.admin(f"restore of content is complete: {source}")
        return {}

    def _abandon(self, command: RestoreAbandon) -> dict[str, Any]:
        restore = self._require()
        self._store({RESTORING_SNAPSHOT: "", "restore_state": ABANDONED})
        self._audit.admin(
            f"restore of content is abandoned: snapshot {restore.snapshot} from {restore.location}", actor=command.actor
        )
        return {}

    def _require(self) -> Restore:
        if (restore := self.current()) is None:
            raise Refuse(Code.CONFLICT, "no content is being restored from a backup; see raftmft status")
        return restore

    def _store(self, values: dict[str, str | int | bytes]) -> None:
        for key, value in values.items():
            self._settings.put(key, value)
        self._settings.move_placement()
