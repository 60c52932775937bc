"""The commands that record where a restored cluster comes from, and begin and end the copy of its content."""

from __future__ import annotations

from raftmft.core.command import FULL_BACKUPS, RELEASE_0_4, Command, command


@command(213, FULL_BACKUPS)
class RestoreBegin(Command):
    """Makes a snapshot of a backup the source of content that no member stores. It replaces an earlier source.

    `location` is only displayed. Members open the backup target named `target` or, if that is empty, the location and
    keys in `sealed`, which the vault seals. The snapshot has the content up to the Raft index `through`, which is
    `total_bytes` in all. With `on_demand`, the background copy waits for as long as the cluster is paused.
    """

    location: str
    snapshot: str
    through: int
    total_bytes: int
    sealed: bytes
    target: str = ""
    actor: str = ""
    on_demand: bool = False


@command(214, FULL_BACKUPS)
class RestoreEnd(Command):
    """Ends the copy, because the members store their shares under the placement epoch `placement`.

    `missing` counts the chunks that the backup could not supply, and `examples` names some of their files.
    """

    placement: int
    missing: int = 0
    examples: str = ""


@command(215, FULL_BACKUPS)
class RestoreAbandon(Command):
    """Ends the copy although content may still be only in the backup."""

    actor: str = ""


@command(510, RELEASE_0_4)
class RestoreOrigin(Command):
    """Records that this cluster continues the cluster `cluster_id` after the Raft index `last_index`.

    Like ClusterPause, it is written directly into the journal. `differences` are sentences about how this cluster
    differs from the lost one, which the preview of `raftmft resume` repeats. Value: {}.
    """

    cluster_id: str
    last_index: int
    differences: tuple[str, ...] = ()
