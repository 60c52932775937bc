"""Narrows a prune to the packs whose use may have fallen since the previous one. features/backup/DESIGN.md has the
design.

A *node* is the root or a piece of a list, named by the hash of its ids. After a prune, the cache has a fact for each
node of the kept snapshots: the packs that contain the blobs which it names directly. The next prune leaves a pack
*settled* if some fact names it, and no fact of a node that has gone does. It never deletes a settled pack, so it need
not look at the nodes whose packs are all settled.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain

from blake3 import blake3

from raftmft.core.manifest import ID_SIZE, split_ids
from raftmft.repository.cache import EACH_ID, Cache
from raftmft.repository.errors import RepositoryError
from raftmft.repository.facts import Facts, decode_packs, encode_packs
from raftmft.repository.idlists import MAX_DEPTH, IdList
from raftmft.repository.repository import Repository
from raftmft.repository.snapshots import Snapshot
from raftmft.repository.usage import BlobUsage

_ALL_NODES = b"all nodes"
"""The key of a hash of all other keys. Without it, the loss of a fact could keep unused data forever."""


class PruneScope:
    """Determines the `settled` packs, and marks at least what the snapshots need from all others."""

    def __init__(self, repository: Repository, usage: BlobUsage) -> None:
        self._repository = repository
        self._usage = usage
        self._facts = Facts(repository.catalog, "prune")
        self._nodes: dict[bytes, bytes | None] = {}  # the ids of each node that has been read
        self.settled: set[int] = set()

    def mark(self, snapshots: Iterable[Snapshot], unsettled: set[int]) -> None:
        """Must be called once, with all kept snapshots. Raises RepositoryError if a list cannot be read."""
        self._find_nodes(
            [root for each in snapshots for root in (each.state_list, each.content_list, each.missing_list)]
        )
        known = self._facts.all()
        if known.pop(_ALL_NODES, None) != _hash_of(known):
            known = {}
        packs = {key: decode_packs(value) for key, value in known.items()}
        released = chain.from_iterable(packs[key] for key in packs.keys() - self._nodes.keys())
        named = self._repository.catalog.use(Cache.usable).intersection(chain.from_iterable(packs.values()))
        self.settled = named.difference(released, unsettled)
        self._usage.rows("CREATE TABLE work.marked (key BLOB, ids BLOB)")
        unread = []
        for key, ids in self._nodes.items():
            if key in packs and self.settled.issuperset(packs[key]):
                self._facts.keep(key)
            elif ids is None:
                unread.append(key)
            else:
                self._mark(key, ids)
        for key, ids in self._repository.read_many(unread):
            self._mark(key, self._checked(ids))

    def check(self) -> None:
        """Raises RepositoryError if a settled pack is no longer usable, because others may have the only copies."""
        if not self.settled <= self._repository.catalog.use(Cache.usable):
            raise RepositoryError(
                f"the prune stopped because packs in {self._repository} were retired or lost while "
                "it ran; run raftmft backup verify"
            )

    def save(self) -> None:
        """Records the facts for the next prune, once this one has deleted everything that it planned to."""

        def locate(cache: Cache) -> None:
            for key, ids in cache.db.execute("SELECT key, ids FROM marked"):
                packs = [
                    pack
                    for (pack,) in cache.db.execute(
                        f"{EACH_ID} SELECT DISTINCT b.pack FROM wanted w LEFT JOIN blobs b ON b.id = w.id "
                        "AND +b.pack IN usable",
                        (ids,),
                    )
                ]
                if None not in packs and blake3(ids).digest() == key:
                    self._facts.put(key, encode_packs(packs))

        self._repository.catalog.use(locate)
        self._facts.put(_ALL_NODES, _hash_of(self._nodes))
        self._facts.save()

    def _find_nodes(self, lists: list[IdList]) -> None:
        """Reads the pieces that name other pieces. The lowest ones, which are nearly all, are not read."""
        self._nodes = {blake3(root.ids).digest(): root.ids for root in lists if root.ids}
        for depth in range(MAX_DEPTH, 0, -1):
            keys = {key for each in lists if each.depth == depth for key in split_ids(each.ids)}
            if depth == 1:
                self._nodes = dict.fromkeys(keys) | self._nodes
            else:
                for key, ids in self._repository.read_many(keys):
                    self._nodes[key] = self._checked(ids)
                    lists.append(IdList(depth - 1, ids))

    def _checked(self, ids: bytes) -> bytes:
        if not ids or len(ids) % ID_SIZE:
            raise RepositoryError(f"a list in {self._repository} is malformed; run raftmft backup verify")
        return ids

    def _mark(self, key: bytes, ids: bytes) -> None:
        self._usage.mark(IdList(0, ids))
        self._usage.rows("INSERT INTO marked VALUES (?, ?)", key, ids)


def _hash_of(keys: Iterable[bytes]) -> bytes:
    return blake3(b"".join(sorted(keys))).digest()
