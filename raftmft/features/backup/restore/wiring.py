"""Creates the parts of a node that restore content from a backup."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from raftmft.cluster.fetcher import Fetcher
from raftmft.cluster.links import PeerLinks
from raftmft.cluster.repair_intake import Copies
from raftmft.cluster.repair_marker import Marker
from raftmft.features.backup.access import TargetAccess
from raftmft.features.backup.restore.copier import Copier
from raftmft.features.backup.restore.read_ahead import ReadAhead
from raftmft.features.backup.restore.service import RestoreService
from raftmft.features.backup.restore.source import BackupSource
from raftmft.node.chunks.references import files_of
from raftmft.node.chunks.space import DiskSpace
from raftmft.node.keys.vault import Vault
from raftmft.node.members.view import ClusterView
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import Task
from raftmft.store.disk import SegmentStore


class Restoring:
    """The parts that use `source`. They are idle unless a restore is in progress."""

    def __init__(self, me: str, state: ReplicatedState, epoch: Epoch, links: PeerLinks, view: ClusterView,
                 source: BackupSource, storage: SegmentStore, space: DiskSpace, fetcher: Fetcher, marker: Marker,
                 access: TargetAccess, vault: Vault, is_here: Callable[[bytes], bool], copies: Copies,
                 recheck: Callable[[], Awaitable[None]]) -> None:
        self._source = source
        self._copier = Copier(me, state, view, source, storage, fetcher, marker, is_here=is_here, copies=copies,
                              has_space=space.has_space, recheck=recheck)
        service = RestoreService(me, state, epoch, links, view, source, self._copier, space.takes,
                                 lambda ids: files_of(ids, state, fetcher.read))
        self.describe = service.describe
        self._tasks = [Task("restore-source", lambda: source.run(access, vault)),
                       Task("restore-copy", self._copier.run), Task("restore-progress", service.run),
                       Task("restore-read-ahead", ReadAhead(fetcher, is_here, lambda: source.is_active).run)]

    def lacks_share(self) -> bool:
        """Returns whether this member is still copying its share of the content."""
        return self._source.is_active and not self._copier.share.is_done

    def tasks(self) -> list[Task]:
        """Returns the background tasks."""
        return self._tasks
