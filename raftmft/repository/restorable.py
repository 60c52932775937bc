"""Checks that snapshots can be restored from a location, without reading their content.

Every blob must be in a listed pack of the right size, and one small request for each pack shows that it can be read.
That finds what a replica has not received yet, and objects that are archived or have the wrong permissions. Damage
within a pack is found only by a verification that reads data.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftmft.errors import RaftmftError
from raftmft.immutable import immutable
from raftmft.repository import packs
from raftmft.repository.cache import number_of
from raftmft.repository.errors import BlobUnavailable
from raftmft.repository.idlists import IdList, read_list
from raftmft.repository.parallel import in_parallel
from raftmft.repository.repository import Repository
from raftmft.repository.snapshots import Snapshot
from raftmft.repository.storage.base import ObjectMissing, ObjectUnreadable
from raftmft.repository.usage import BlobUsage, Progress, no_progress, raise_if_request_failed

PROBES_AT_ONCE = 16


@immutable
class Choice:
    """Which snapshot to restore (see `select_snapshot`), and how to check it.

    With `incomplete`, content and packs of the audit log may be missing. `compare_with` names the snapshot that shows
    later revocations.
    """

    as_of_ms: int | None = None
    snapshot_id: str | None = None
    incomplete: bool = False
    quick: bool = False
    compare_with: str | None = None


class PackCheck:
    """Finds damaged snapshots. With `quick`, it trusts the listing. Its methods raise StorageError and RepositoryError.

    Create at most one for an open repository, before anything is read from its packs.
    """

    def __init__(self, repository: Repository, progress: Progress = no_progress, *, quick: bool = False) -> None:
        self._repository = repository
        self._progress = progress
        self._quick = quick
        progress("listing packs", 0, 0)
        repository.catalog.distrust()  # Otherwise, a damaged blob would discard the cache with the tables of BlobUsage.
        self._usage = BlobUsage(repository)
        self._probed: set[str] = set()
        self._suspects: dict[str, str] = {}
        self._intact_blocks: set[bytes] = set()
        self._lost_blocks: set[bytes] = set()

    def damaged(self, snapshots: Sequence[Snapshot]) -> set[str]:
        """Returns the ids of those that need a blob which cannot be read, and which they do not list as missing."""
        usage = self._usage
        self._progress("finding the data of the snapshots", 0, 0)
        usage.add(snapshots)
        if not self._quick:
            self._probe()
        usage.find_lost(self._suspects)
        affected = usage.affected().keys() & {snapshot.id for snapshot in snapshots}
        if affected:
            self._repository.check_identity()  # A location that is down must not be reported as lost data.
        return affected

    def lost_blobs(self) -> int:
        """Counts the blobs that cannot be read, for all snapshots that have been checked."""
        return int(self._usage.rows("SELECT count(*) FROM lost")[0][0])

    def cause(self) -> str:
        """Describes one reason why blobs cannot be read."""
        for name in self._usage.packs_of_lost_blobs():
            is_listed = self._usage.rows("SELECT 1 FROM listed WHERE number = ?", number_of(name))
            damage = self._suspects.get(name, "is truncated or damaged" if is_listed else "is missing")
            return f"{packs.path_of(name)} in {self._repository} {damage}"
        return f"a pack in {self._repository} is missing or cannot be read"

    def is_intact(self, blobs: IdList) -> bool:
        """Reads the blobs of a list, and returns whether all are intact. No blob is read twice."""

        def lost(block_id: bytes, error: RaftmftError) -> None:
            raise_if_request_failed(error)
            self._lost_blocks.add(block_id)

        try:
            for ids in read_list(self._repository, blobs):
                unknown = set(ids) - self._intact_blocks - self._lost_blocks
                self._intact_blocks.update(block_id for block_id, _ in self._repository.read_many(unknown, lost))
                if not self._lost_blocks.isdisjoint(ids):
                    return False
        except BlobUnavailable, ObjectUnreadable:
            return False
        return True

    def first_good(self, snapshots: Sequence[Snapshot]) -> Snapshot | None:
        """Returns the first that is not damaged and has an intact state and audit log."""
        for group in (snapshots[:1], snapshots[1:]):  # Usually it is the first, and the others need no requests.
            damaged = self.damaged(group) if group else set()
            for snapshot in group:
                self._progress(f"checking snapshot {snapshot.id}", 0, 0)
                if snapshot.id not in damaged and all(map(self.is_intact, (snapshot.state_list, snapshot.audit_list))):
                    return snapshot
        return None

    def _probe(self) -> None:
        def probe(listed: tuple[str, int]) -> tuple[str, str]:
            try:
                pack = packs.read_trailer(self._repository.storage, self._repository.keys, *listed)
            except ObjectMissing:
                return listed[0], "is missing"
            except ObjectUnreadable as error:
                return listed[0], f"cannot be read ({error.reason})"
            return listed[0], "" if pack else "is truncated or damaged"

        needed = [
            row
            for row in self._usage.rows(
                "SELECT name, size FROM listed WHERE number IN (SELECT pack FROM needed CROSS JOIN blobs USING (id))"
            )
            if row[0] not in self._probed
        ]
        for done, (name, damage) in enumerate(in_parallel(probe, needed, PROBES_AT_ONCE), 1):
            self._progress("checking packs", done, len(needed))
            self._probed.add(name)
            if damage:
                self._suspects[name] = damage
