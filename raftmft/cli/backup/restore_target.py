"""The part of `raftmft restore` that reads a backup target."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import datetime
from typing import TYPE_CHECKING

from raftmft.cli.common.output import progress
from raftmft.features.backup.caches import cache_of
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings
from raftmft.repository.keys import unlock
from raftmft.repository.repository import Repository
from raftmft.repository.snapshots import Snapshot, select_snapshot
from raftmft.repository.storage.locations import Location, open_storage

if TYPE_CHECKING:
    from raftmft.server.offline.backups import Backup


def restore_from(location: Location, passphrase: str, made: DataDir, settings: Settings, *, as_of: str | None,
                 snapshot_id: str | None, incomplete: bool, on_demand: bool) -> tuple[Backup, Snapshot]:
    """Creates the data directory from the chosen snapshot. After an error, the directory is as it was before.

    The location is read as the owner of the data directory, so that an error that the node would get appears here.
    """
    as_of_ms = None if as_of is None else round(datetime.fromisoformat(as_of).timestamp() * 1000)
    with closing(open_storage(location)) as storage, progress("restoring") as shown, made.made():
        with ThreadPoolExecutor(1) as thread:  # Deriving the key takes as long as importing the state machine.
            unlocking = thread.submit(unlock, storage, passphrase)
            from raftmft.server.offline import target_restore
        keys = unlocking.result()
        cache = cache_of(made.path, location, keys.for_cluster())  # the node continues with it
        for folder in (cache.parent.parent, cache.parent):
            folder.mkdir(0o700)
        with closing(Repository(storage, keys, cache)) as repository:
            snapshot = select_snapshot(repository, as_of_ms=as_of_ms, snapshot_id=snapshot_id, incomplete=incomplete)
            return target_restore.restore(repository, location, snapshot, made, settings, incomplete=incomplete,
                                          on_demand=on_demand, progress=shown), snapshot
