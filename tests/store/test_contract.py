"""What the chunk store promises."""

from __future__ import annotations

import errno
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from blake3 import blake3

from raftmft.errors import RaftmftError
from raftmft.store.disk import SegmentStore
from raftmft.store.errors import ChunkCorrupt, StoreBroken, StoreFull
from raftmft.store.format import MAX_CHUNK
from tests.support.store.chunks import chunk

pytestmark = [pytest.mark.slow, pytest.mark.contract(7)]


class TestStore:
    SEGMENT_SIZE = 64 << 10

    @pytest.fixture(autouse=True)
    def _directory(self, tmp_path, monkeypatch):
        self.path = tmp_path / "chunks"
        self.monkeypatch = monkeypatch

    def make(self):
        return SegmentStore(self.path, segment_size=self.SEGMENT_SIZE)

    def reopen(self, store):
        store.close()
        return self.make()

    def damage(self, store, location):
        path = self.path / location.segment
        with path.open("r+b") as file:
            file.seek(location.offset + location.length // 2)
            byte = file.read(1)
            file.seek(-1, os.SEEK_CUR)
            file.write(bytes([byte[0] ^ 0x40]))

    def fill(self, store):
        """The disk takes half of a write, then no more; fallocate fails too."""
        real = os.pwritev

        def full(fd, buffers, offset):
            data = b"".join(buffers)
            if len(data) > 20_000:
                return real(fd, [data[:10_000]], offset)
            raise OSError(errno.ENOSPC, "No space left on device")

        def no_space(fd, offset, length):
            raise OSError(errno.ENOSPC, "No space left on device")

        self.monkeypatch.setattr(os, "pwritev", full)
        self.monkeypatch.setattr(os, "posix_fallocate", no_space)
        store.writer._preallocates = False  # so that the write itself meets the full disk

    def make_room(self, store):
        self.monkeypatch.undo()
        store.writer._preallocates = True

    @pytest.fixture
    def store(self):
        store = self.make()
        yield store
        store.close()

    @pytest.mark.parametrize("length", [1, 7, 8, 4096, (1 << 20) - 1, 1 << 20])
    def test_a_chunk_reads_as_it_was_appended(self, store, length):
        chunk_id, data = chunk(1, length)
        location = store.append(chunk_id, data)
        assert location.length == length
        assert store.find(chunk_id) == location
        assert store.read(location, chunk_id) == data == store.read(location)
        assert isinstance(store.read(location), bytes)

    @pytest.mark.parametrize("kind", [bytes, bytearray, memoryview])
    def test_append_accepts_any_buffer_type_and_copies_it(self, store, kind):
        chunk_id, data = chunk(2)
        source = bytearray(data)
        location = store.append(chunk_id, kind(source))
        source[:] = bytes(len(source))
        assert store.read(location, chunk_id) == data

    @pytest.mark.parametrize("data", [b"", bytes(MAX_CHUNK + 1)])
    def test_empty_and_oversized_chunks_raise_value_error(self, store, data):
        with pytest.raises(ValueError):
            store.append(bytes(32), data)
        with pytest.raises(ValueError):
            store.append(bytes(31), b"x")
        assert len(store) == 0

    def test_an_unknown_chunk_is_not_found(self, store):
        assert store.find(bytes(32)) is None
        assert len(store) == 0

    def test_reading_a_wrong_location_raises_chunk_corrupt(self, store):
        one = chunk(1)
        two = chunk(2)
        where = store.append(*one)
        store.append(*two)
        for wrong in (
            where._replace(offset=where.offset + 8),
            where._replace(segment="node-000099.seg"),
            where._replace(length=where.length - 1),
            where._replace(segment="../../etc/passwd"),
            where._replace(offset=0),
            where._replace(offset=1 << 31),
        ):
            with pytest.raises(ChunkCorrupt):
                store.read(wrong, one[0])
        with pytest.raises(ChunkCorrupt):
            store.read(where, two[0])

    def test_threads_may_append_at_once(self, store):
        chunks = [chunk(i, 1000 + i) for i in range(200)]
        with ThreadPoolExecutor(8) as threads:
            places = list(threads.map(lambda one: store.append(*one), chunks))
        assert len({(place.segment, place.offset) for place in places}) == len(store) == 200
        for (chunk_id, data), place in zip(chunks, places, strict=True):
            assert store.find(chunk_id) == place and store.read(place, chunk_id) == data

    def test_a_damaged_chunk_is_never_served(self, store):
        chunk_id, data = chunk(3)
        location = store.append(chunk_id, data)
        store.sync()
        self.damage(store, location)
        with pytest.raises(ChunkCorrupt):
            store.read(location, chunk_id)
        store.forget(chunk_id, location)
        assert store.find(chunk_id) is None
        again = store.append(chunk_id, data)
        assert store.read(again, chunk_id) == data

    def test_batches_span_segments_and_are_found_by_a_scan(self, store):
        chunks = [chunk(seed, 1 + 37 * seed) for seed in range(100)]
        locations = store.append_many(chunks)
        assert [store.find(chunk_id) for chunk_id, _ in chunks] == locations and store.writer.unsynced_bytes > 180_000
        assert max(one.offset + one.length for one in locations) <= self.SEGMENT_SIZE
        gone = locations[0]._replace(segment="gone-000001.seg")
        assert store.read_many([gone, *locations[::-5]]) == [None, *(data for _, data in chunks[::-5])]
        store.close()
        for hint in self.path.glob("*.hint"):
            hint.unlink()
        with closing(self.make()) as again:
            assert [(chunk_id, again.read(again.find(chunk_id), chunk_id)) for chunk_id, _ in chunks] == chunks

    def test_a_range_is_read_only_within_its_chunk(self, store):
        chunk_id, data = chunk(4)
        location = store.append(chunk_id, data)
        assert store.read_range(location, 0, 1000) == data
        assert store.read_range(location, 990, 10) == data[990:]
        assert store.read_range(location, 5, 0) == b""
        for start, length in ((-1, 5), (995, 6), (0, 1001), (0, -1)):
            with pytest.raises(ValueError):
                store.read_range(location, start, length)

    def test_the_second_copy_of_a_chunk_is_used_when_the_first_is_dropped(self, store):
        chunk_id, data = chunk(5)
        first = store.append(chunk_id, data)
        second = store.append(chunk_id, data)
        assert first != second and store.find(chunk_id) == first and len(store) == 2
        store.forget(chunk_id, first)
        assert store.find(chunk_id) == second and len(store) == 1
        store.forget(chunk_id, first)
        store.forget(chunk_id, second)
        assert store.find(chunk_id) is None and len(store) == 0

    def test_segments_roll_and_everything_is_there_after_reopening(self):
        store = self.make()
        chunks = [chunk(i, 1 + i * 997 % 9000) for i in range(60)]
        where = [store.append(*c) for c in chunks]
        assert len({w.segment for w in where}) > 2
        assert all(w.offset + w.length <= self.SEGMENT_SIZE for w in where)
        store.sync()
        store = self.reopen(store)
        assert len(store) == 60
        for (chunk_id, data), location in zip(chunks, where, strict=True):
            assert store.find(chunk_id) == location
            assert store.read(location, chunk_id) == data
        store.close()

    def test_a_chunk_larger_than_a_segment_has_one_to_itself(self, store):
        big = chunk(1, 200_000)
        small = chunk(2, 10)
        assert store.append(*big).segment != store.append(*small).segment
        assert store.read(store.find(big[0]), big[0]) == big[1]

    def test_a_reopened_store_never_appends_to_a_segment_it_found(self):
        store = self.make()
        first = store.append(*chunk(1))
        store = self.reopen(store)
        assert store.append(*chunk(2)).segment != first.segment
        store.close()

    def test_a_full_store_refuses_an_append_cleanly_and_recovers(self):
        store = self.make()
        kept = chunk(1, 30_000)
        store.append(*kept)
        store.sync()
        self.fill(store)
        lost = chunk(2, 30_000)
        for _ in range(2):
            with pytest.raises(StoreFull):
                store.append(*lost)
        assert store.find(lost[0]) is None
        store.sync()
        self.make_room(store)
        location = store.append(*lost)
        store.sync()
        store = self.reopen(store)
        assert store.find(lost[0]) == location
        assert store.read(location, lost[0]) == lost[1]
        assert store.read(store.find(kept[0]), kept[0]) == kept[1]
        store.close()

    def test_a_closed_store_refuses_appends_and_syncs(self):
        store = self.make()
        store.append(*chunk(1))
        store.close()
        store.close()
        with pytest.raises(StoreBroken):
            store.append(*chunk(2))
        with pytest.raises(RaftmftError):
            store.sync()

    def test_random_content_round_trips(self, store):
        seen = {}
        for length in range(1, 3000, 113):
            data = os.urandom(length)
            seen[blake3(data).digest()] = (store.append(blake3(data).digest(), data), data)
        for chunk_id, (location, data) in seen.items():
            assert store.read(location, chunk_id) == data


def test_an_append_does_not_search_the_index(tmp_path, monkeypatch):
    with closing(SegmentStore(tmp_path / "chunks")) as store:
        data = b"content"
        chunk_id = blake3(data).digest()
        with monkeypatch.context() as patched:
            patched.setattr(store.index, "_copies", None)
            location = store.append(chunk_id, data)
        assert store.index.all(chunk_id) == [location]
