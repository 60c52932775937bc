"""Reads blobs from packs with few requests, and falls back on other copies."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from functools import partial
from itertools import groupby

from raftmft.errors import RaftmftError
from raftmft.repository.catalog import Catalog
from raftmft.repository.configs import check_identity
from raftmft.repository.errors import BlobUnavailable
from raftmft.repository.keys import RepositoryKeys
from raftmft.repository.objects import read_object
from raftmft.repository.packs import BlobLocation, open_blob, path_of
from raftmft.repository.parallel import batches, in_parallel
from raftmft.repository.storage.base import ObjectMissing, Storage, StorageError

OnError = Callable[[bytes, RaftmftError], None]
Result = tuple[BlobLocation, bytes | RaftmftError]

BATCH_IDS = 16384
MAX_RANGE_BYTES = 4 << 20
MAX_COMPRESSED_BLOBS = 64
"""Bounds the memory of one range, whose compressed blobs may expand a thousandfold."""
MAX_GAP_BYTES = 128 << 10
READ_AHEAD = 3
MAX_REFRESHES = 3
_ADVICE = "try another snapshot"


class BlobReader:
    """Reads verified blobs. It is thread-safe."""

    def __init__(self, storage: Storage, keys: RepositoryKeys, catalog: Catalog) -> None:
        self._storage = storage
        self._keys = keys
        self._catalog = catalog
        self._suspects: set[str] = set()

    def take_suspects(self) -> set[str]:
        """Returns the packs that have failed to supply a blob since the last call, even if another copy was read."""
        suspects = self._suspects
        self._suspects = set()
        return suspects

    def read_many(self, ids: Iterable[bytes], on_error: OnError | None) -> Iterator[tuple[bytes, bytes]]:
        """See `Repository.read_many`."""
        for batch in batches(ids, BATCH_IDS):
            unread: dict[bytes, RaftmftError | None] = dict.fromkeys(batch)
            tried: set[BlobLocation] = set()
            yield from self._read_copies(unread, tried)
            for _ in range(MAX_REFRESHES):
                if not unread or not self._may_have_moved(unread):
                    break
                self._catalog.refresh()
                unread.update(
                    {
                        blob_id: self._unavailable(blob_id)
                        for blob_id, error in unread.items()
                        if error is None or isinstance(error, ObjectMissing)
                    }
                )
                yield from self._read_copies(unread, tried)
            if unread:
                # A location that is unmounted or down must not be reported as lost data.
                check_identity(self._storage, self._keys)
                is_damage = any(isinstance(error, BlobUnavailable) for error in unread.values())
                if is_damage and not self._catalog.distrust():
                    self._catalog.refresh()
                yield from self._read_copies(unread, tried)
            for blob_id, error in unread.items():
                if error is None or isinstance(error, ObjectMissing):
                    error = self._unavailable(blob_id)
                if on_error is None:
                    raise error
                on_error(blob_id, error)

    def read_in_order(
        self, ids: Iterable[bytes], known: dict[bytes, BlobLocation] | None = None
    ) -> Generator[bytes | RaftmftError]:
        """Yields the content of each blob in the given order, or the reason why it cannot be read.

        Neighbors in a pack are read with one request. `known` is a result of `best_places`, which is then not
        repeated. A failure of the whole location is raised. Blobs are authenticated but not hashed again, because the
        caller compares whole files with their digests.
        """
        gone: set[str] = set()
        known = known or {}
        for batch in batches(ids, BATCH_IDS):
            best = known | self.best_places(list(set(batch) - known.keys()))
            places = (best[blob_id] for blob_id, _ in groupby(batch) if blob_id in best)
            with closing(self.read_places(places, rehash=False)) as results:
                for blob_id, repeats in groupby(batch):
                    place, content = next(results) if blob_id in best else (None, self._unavailable(blob_id))
                    if not isinstance(content, bytes):
                        content = self._other_copy(blob_id, place, content, gone)
                    for _ in repeats:
                        yield content

    def best_places(self, ids: Sequence[bytes]) -> dict[bytes, BlobLocation]:
        """Returns the preferred copy of each blob that is in a listed pack."""
        return {place.id: place for place in reversed(self._catalog.use(lambda cache: cache.places(ids)))}

    def read_places(self, places: Iterable[BlobLocation], *, rehash: bool = True) -> Generator[Result]:
        """Yields the content of each place, or the reason why it cannot be read. `places` should be sorted."""
        for results in in_parallel(partial(self._read_range, rehash), _ranges(places), READ_AHEAD):
            failure = results[0][1]
            if isinstance(failure, StorageError) and not isinstance(failure, ObjectMissing):
                # Raises if the whole location is down, instead of waiting for every other range to fail.
                check_identity(self._storage, self._keys)
            self._suspects.update(place.pack for place, content in results if not isinstance(content, bytes))
            yield from results

    def _other_copy(
        self, blob_id: bytes, failed: BlobLocation | None, error: RaftmftError, gone: set[str]
    ) -> bytes | RaftmftError:
        """Tries the remaining copies. The target is listed again once for each pack that a prune may have moved."""
        pack = "" if failed is None else failed.pack
        if (failed is None or isinstance(error, ObjectMissing)) and pack not in gone:
            gone.add(pack)
            check_identity(self._storage, self._keys)
            self._catalog.refresh()
        for _, content in self._read_copies({blob_id: error}, set() if failed is None else {failed}):
            return content
        return self._unavailable(blob_id) if isinstance(error, ObjectMissing) else error

    def _read_copies(
        self, unread: dict[bytes, RaftmftError | None], tried: set[BlobLocation]
    ) -> Iterator[tuple[bytes, bytes]]:
        """Tries each copy that is not in `tried`. Removes blobs from `unread`, or records their errors there."""
        while unread:
            places = self._catalog.use(lambda cache: cache.places(list(unread)))
            best = {place.id: place for place in reversed(places) if not tried or place not in tried}
            if not best:
                return
            for place, content in self.read_places(sorted(best.values())):
                if isinstance(content, bytes):
                    del unread[place.id]
                    yield place.id, content
                else:
                    unread[place.id] = content
                    tried.add(place)

    def _read_range(self, rehash: bool, places: list[BlobLocation]) -> list[Result]:
        path = path_of(places[0].pack)
        start = places[0].offset
        try:
            data = memoryview(
                read_object(self._storage, self._keys, path, start, places[-1].offset + places[-1].length - start)
            )
        except StorageError as error:
            return [(place, error) for place in places]
        cipher = self._keys.cipher(path)
        results: list[Result] = []
        for place in places:
            at = place.offset - start
            content = open_blob(cipher, place, data[at : at + place.length], rehash=rehash)
            results.append((place, self._damaged(path) if content is None else content))
        return results

    @staticmethod
    def _may_have_moved(unread: dict[bytes, RaftmftError | None]) -> bool:
        return any(error is None or isinstance(error, ObjectMissing) for error in unread.values())

    def _damaged(self, path: str) -> BlobUnavailable:
        return BlobUnavailable(f"{path} in {self._storage} is damaged; {_ADVICE}")

    def _unavailable(self, blob_id: bytes) -> RaftmftError:
        return self._catalog.refusal or BlobUnavailable(
            f"the pack with blob {blob_id.hex()[:16]} is missing from {self._storage}; {_ADVICE}"
        )


def _ranges(places: Iterable[BlobLocation]) -> Iterator[list[BlobLocation]]:
    """Groups neighboring places that are worth reading with one request."""
    group: list[BlobLocation] = []
    pack = ""
    start = 0
    end = 0
    compressed = 0
    for place in places:
        is_near = place.pack == pack and 0 <= place.offset - end <= MAX_GAP_BYTES
        end = place.offset + place.length
        if not is_near or end - start > MAX_RANGE_BYTES or compressed >= MAX_COMPRESSED_BLOBS:
            if group:
                yield group
            group = []
            pack = place.pack
            start = place.offset
            compressed = 0
        group.append(place)
        compressed += bool(place.encoding)
    if group:
        yield group
