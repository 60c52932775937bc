"""The part of `raftmft restore` that reads a backup target."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING

from raftmft.cli.common.output import progress
from raftmft.features.backup.caches import cache_of
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings
from raftmft.repository.keys import unlock
from raftmft.repository.repository import Repository
from raftmft.repository.restorable import Choice
from raftmft.repository.storage.locations import StorageLocation, open_storage

if TYPE_CHECKING:
    from raftmft.server.offline.backups import Backup
    from raftmft.server.offline.target_restore import Prepared


def restore_from(
    location: StorageLocation,
    passphrase: str,
    made: DataDir,
    settings: Settings,
    choice: Choice,
    *,
    on_demand: bool,
    review: Callable[[Prepared], bool],
) -> tuple[Backup, Prepared]:
    """Creates the data directory from the chosen snapshot. After an error, the directory is as it was before.

    `review` is called before the cluster is created, and returns whether to apply the revocations. The location is read
    as the owner of the data directory, so that an error that the node would get appears here.
    """
    with closing(open_storage(location)) as storage, made.made(), ExitStack() as stack:
        with progress("restoring") as shown:
            with ThreadPoolExecutor(1) as thread:  # Deriving the key takes as long as importing the state machine.
                unlocking = thread.submit(unlock, storage, passphrase)
                from raftmft.server.offline import target_restore
            keys = unlocking.result()
            cache = cache_of(made.path, location, keys.for_cluster())  # the node continues with it
            for folder in (cache.parent.parent, cache.parent):
                folder.mkdir(0o700)
            repository = stack.enter_context(closing(Repository(storage, keys, cache)))
            prepared = target_restore.prepare(repository, made, settings, choice, shown)
        apply_revocations = review(prepared)
        with progress("creating the cluster"):
            return target_restore.restore(
                repository, location, prepared, made, settings, on_demand=on_demand, apply_revocations=apply_revocations
            ), prepared
