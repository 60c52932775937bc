"""A repository returns what was stored, sends nothing twice, and never calls a snapshot good that is not."""

from __future__ import annotations

import dataclasses
import random
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from raftmft.repository import keys
from raftmft.repository.drafts import SnapshotDraft
from raftmft.repository.errors import (
    BlobUnavailable,
    ContentLacking,
    NoRepository,
    NoSnapshot,
    NotOwner,
    ObjectDamaged,
    RepositoryError,
    WrongPassphrase,
)
from raftmft.repository.generations import Keep
from raftmft.repository.idlists import IdListWriter, read_list
from raftmft.repository.packs import path_of
from raftmft.repository.prune import prune
from raftmft.repository.repository import Repository
from raftmft.repository.snapshots import (
    cluster_key_of,
    contents_of,
    list_snapshots,
    load_state,
    read_snapshot,
    select_snapshot,
)
from raftmft.repository.storage.directory import DirectoryStorage
from raftmft.repository.verify import verify
from tests.support.repository.memory import (
    CLUSTER_KEY,
    HOUR_MS,
    PASSPHRASE,
    START_MS,
    MemoryStorage,
    back_up,
    blobs,
    block_ids,
    flipped,
    info_at,
    names,
    new_storage,
    repository_in,
    restored,
)

pytestmark = [pytest.mark.slow, pytest.mark.contract(11)]


def test_the_location_and_the_passphrase_suffice_to_read_everything(tmp_path: Path) -> None:
    (tmp_path / "target").mkdir()
    storage = DirectoryStorage(tmp_path / "target")
    assert not keys.exists(storage)
    in_cluster = keys.RepositoryKeys.from_cluster(keys.create(storage, "caf\u00e9 " + PASSPHRASE).for_cluster())
    writer = Repository(storage, in_cluster, tmp_path / "cache")
    writer.claim("files", "id1")
    chunks = blobs(range(3000)) | blobs(range(6), 1 << 20)
    state = b"the name of a user" * 100_000 + random.randbytes(100_000)
    written = back_up(writer, tmp_path, chunks, state=state)
    with pytest.raises(RepositoryError, match="only be decrypted with the passphrase"):
        cluster_key_of(writer, written)

    reader = Repository(storage, keys.unlock(storage, "cafe\u0301\u00a0" + PASSPHRASE))
    assert select_snapshot(reader) == written and list_snapshots(reader) == ([written], [])
    assert [each for piece in contents_of(reader, written) for each in piece] == list(chunks)
    assert dict(reader.read_many(chunks)) == chunks
    load_state(reader, written, tmp_path / "loaded")
    assert (tmp_path / "loaded").read_bytes() == state
    assert cluster_key_of(reader, written) == CLUSTER_KEY
    reader.close()

    stored = b"".join(path.read_bytes() for path in (tmp_path / "target").rglob("*") if path.is_file())
    blob_id, content = next(iter(chunks.items()))
    assert not [
        secret for secret in (b"name of a user", b"cluster_id", CLUSTER_KEY, blob_id, content) if secret in stored
    ]


def test_an_unchanged_run_writes_only_its_snapshot(tmp_path: Path) -> None:
    storage = new_storage()
    chunks = blobs(range(3000))
    back_up(repository_in(storage, tmp_path / "cache"), tmp_path, chunks)
    storage.calls.clear()
    back_up(repository_in(storage, tmp_path / "cache"), tmp_path, chunks, 1)
    assert (storage.calls["put"], storage.calls["get index"]) == (1, 0)
    assert storage.calls["get packs"] == 1, "the state and the lists are read, and are next to each other"


def test_a_snapshot_is_not_written_if_a_pack_has_gone(tmp_path: Path) -> None:
    storage = new_storage()
    chunks = blobs(range(5))

    def lose_first_pack(operation: str, name: str) -> None:
        if operation == "put" and len(packs := names(storage, "packs/")) == 1:
            del storage.objects[packs[0]]

    storage.before = lose_first_pack
    with pytest.raises(ContentLacking, match="lacks 5 blobs") as caught:
        back_up(repository_in(storage, tmp_path), tmp_path, chunks)
    assert caught.value.ids == list(chunks) and not names(storage, "snapshots/")


def test_a_wrong_location_or_passphrase_gets_a_specific_error() -> None:
    with pytest.raises(WrongPassphrase, match="the passphrase is wrong for the repository in memory"):
        keys.unlock(new_storage(), "another passphrase")
    with pytest.raises(NoRepository, match="contains no backup repository"):
        keys.unlock(MemoryStorage(), PASSPHRASE)
    with pytest.raises(NoRepository, match="is mounted. If the repository is lost, remove the backup target and add"):
        keys.check_id(MemoryStorage(), keys.unlock(new_storage(), PASSPHRASE))
    with pytest.raises(NoRepository, match="not that of a raftmft backup repository"):
        keys.unlock(MemoryStorage({"config": b"of another program"}), PASSPHRASE)
    with pytest.raises(ObjectDamaged, match="both damaged"):
        keys.unlock(MemoryStorage({"config": flipped(new_storage().objects["config"], 50)}), PASSPHRASE)
    with pytest.raises(RepositoryError, match="is not empty \\(it contains 'notes.txt'\\)"):
        keys.create(MemoryStorage({"notes.txt": b""}), PASSPHRASE)
    with pytest.raises(RepositoryError, match="already contains a backup repository"):
        keys.create(new_storage(), PASSPHRASE)
    other = dataclasses.replace(repository_in(new_storage()).keys, id="0" * 32)
    with pytest.raises(NoRepository, match="contains a different repository"):
        Repository(new_storage(), other).check_identity()


def test_an_object_is_bound_to_its_name_and_its_repository(tmp_path: Path) -> None:
    storage = new_storage()
    chunks = blobs(range(3))
    repository = repository_in(storage, tmp_path / "cache")
    snapshot = back_up(repository, tmp_path, chunks)
    later = "2027" + snapshot.id[4:]
    storage.objects[f"snapshots/{later}"] = storage.objects[f"snapshots/{snapshot.id}"]
    with pytest.raises(ObjectDamaged):
        read_snapshot(repository, later)
    with pytest.raises(ObjectDamaged):
        read_snapshot(Repository(storage, dataclasses.replace(repository.keys, id="0" * 32)), snapshot.id)
    for number, name in enumerate(names(storage, "packs/")):
        storage.objects[path_of(f"{number:x}" * 32)] = storage.objects.pop(name)
    repository.refresh()
    assert repository.lacking(list(chunks)) == list(chunks)


def test_only_the_last_cluster_to_claim_may_write(tmp_path: Path) -> None:
    storage = new_storage()
    repository = repository_in(storage, tmp_path / "cache")
    repository.claim("second site", "id2")
    with pytest.raises(NotOwner, match="belongs to the cluster 'second site' with id id2"):
        back_up(repository, tmp_path, blobs([1]))
    assert not names(storage, "snapshots/")


def test_a_snapshot_is_selected_by_its_name_and_never_skipped_silently(tmp_path: Path) -> None:
    storage = new_storage()
    repository = repository_in(storage, tmp_path / "cache")
    first, second = (back_up(repository, tmp_path, blobs([1]), hour) for hour in (1, 2))
    incomplete = back_up(repository, tmp_path, blobs([1, 2]), 3, missing=list(blobs([2])))
    storage.calls.clear()
    assert select_snapshot(repository, as_of_ms=START_MS + 2 * HOUR_MS) == second
    assert select_snapshot(repository, as_of_ms=START_MS + 2 * HOUR_MS - 1) == first
    assert storage.calls["get"] == 2
    assert select_snapshot(repository, snapshot_id=first.id[-8:]) == first
    assert select_snapshot(repository, incomplete=True) == incomplete
    with pytest.raises(NoSnapshot, match=f"could not supply 1 chunk; the previous good snapshot is {second.id}"):
        select_snapshot(repository)
    storage.objects[f"snapshots/{second.id}"] = b""
    with pytest.raises(NoSnapshot, match=f"is damaged; the previous good snapshot is {first.id}"):
        select_snapshot(repository, as_of_ms=second.info.time_ms)


def test_the_snapshot_with_the_highest_index_is_selected_if_times_are_equal(tmp_path: Path) -> None:
    repository = repository_in(new_storage(), tmp_path / "cache")
    (tmp_path / "state").write_bytes(b"state")
    for index in range(12):
        draft = SnapshotDraft(repository)
        draft.add_state(tmp_path / "state", block_ids(tmp_path / "state"))
        draft.commit(dataclasses.replace(info_at(START_MS), index=index), CLUSTER_KEY)
        assert select_snapshot(repository).info.index == index


@pytest.mark.parametrize(
    "damage",
    [
        "garbage",
        "truncated",
        "DELETE FROM blobs",
        "UPDATE blobs SET offset = offset + 1",
        "DROP TABLE packs",
        "UPDATE blobs SET length = 'x'",
        "UPDATE facts SET value = '[]'",
        "UPDATE trailers SET trailer = zeroblob(37)",
        "PRAGMA user_version = 9",
        "ALTER TABLE blobs RENAME COLUMN pack TO pbck",
    ],
)
def test_a_damaged_cache_hides_neither_stored_nor_lost_blobs(tmp_path: Path, damage: str) -> None:
    storage = new_storage()
    kept = blobs(range(300))
    lost = blobs(range(300, 600))
    with closing(repository_in(storage, tmp_path / "cache")) as repository:
        snapshot = back_up(repository, tmp_path, kept)
        before = set(storage.objects)
        repository.write_pack(lost.items())
        assert repository.lacking(list(lost)) == []
    storage.objects = {name: storage.objects[name] for name in before}
    (path,) = (tmp_path / "cache").iterdir()
    if damage in ("garbage", "truncated"):
        path.write_bytes(b"x" * 5000 if damage == "garbage" else path.read_bytes()[:10_000])
    else:
        with closing(sqlite3.connect(path)) as db:
            db.executescript(damage)
    with closing(repository_in(storage, tmp_path / "cache")) as repository:
        assert repository.lacking(list(lost)) == list(lost)
        assert restored(repository, tmp_path, snapshot) == kept
        back_up(repository, tmp_path, kept | lost, 1)
        assert verify(repository, read_share=1).problems == []


def test_an_append_only_repository_deletes_nothing_and_opens_with_few_reads(tmp_path: Path) -> None:
    storage = new_storage()
    runs = 100
    with closing(repository_in(storage, tmp_path / "cache", append_only=True)) as repository:
        for hour in range(runs):
            back_up(repository, tmp_path, blobs([hour]), hour)
        with pytest.raises(RepositoryError, match="is append-only"):
            prune(repository, Keep(last=1))
    assert not storage.calls["delete"] and len(names(storage, "index/")) == runs
    storage.calls.clear()
    assert repository_in(storage, tmp_path / "empty").lacking(list(blobs(range(runs)))) == []
    assert storage.calls["get index"] <= runs.bit_length() and not storage.calls["get packs"]


def test_the_packs_of_an_interrupted_run_are_found_without_an_index(tmp_path: Path) -> None:
    storage = new_storage()
    chunks = blobs(range(1000))
    repository_in(storage, tmp_path / "one").write_pack(chunks.items())
    assert repository_in(storage, tmp_path / "other").lacking(list(chunks)) == []


def test_a_reader_follows_a_prune_and_uses_other_copies(tmp_path: Path) -> None:
    storage = new_storage()
    chunks = blobs(range(3))
    writer = repository_in(storage, tmp_path / "cache")
    back_up(writer, tmp_path, blobs(range(30)))
    back_up(writer, tmp_path, chunks, 1)
    readers = [repository_in(storage, tmp_path / name) for name in "ab"]
    for reader in readers:
        reader.refresh()
    assert prune(writer, Keep(last=1)).packs_repacked == 1
    assert dict(readers[0].read_many(chunks)) == chunks
    assert list(readers[1].reader.read_in_order(chunks)) == list(chunks.values())

    writer.write_pack(chunks.items())
    blob_id = next(iter(chunks))
    first, second = writer.catalog.use(lambda cache: cache.places([blob_id]))
    storage.objects[path_of(first.pack)] = flipped(storage.objects[path_of(first.pack)], first.offset)
    assert [writer.read(blob_id)] == list(writer.reader.read_in_order([blob_id])) == [chunks[blob_id]]
    storage.objects[path_of(second.pack)] = flipped(storage.objects[path_of(second.pack)], second.offset)
    with pytest.raises(BlobUnavailable, match="is damaged"):
        writer.read(blob_id)
    failed: list[bytes] = []
    assert len(list(writer.read_many(chunks, lambda each, error: failed.append(each)))) == 2 and failed == [blob_id]
    storage.objects.clear()
    with pytest.raises(NoRepository, match="that it is mounted"):
        list(writer.read_many(chunks, lambda each, error: None))


def test_a_long_list_of_ids_changes_only_near_an_insertion(tmp_path: Path) -> None:
    ids = random.Random(0).randbytes(32 * 40_000) + bytes(32 * 1000)
    pieces: list[dict[bytes, bytes]] = [{}, {}]
    for stored, joined, step in zip(pieces, (ids, ids[:3200] + b"i" * 32 + ids[3200:]), (3200, 320_000), strict=True):
        writer = IdListWriter(stored.__setitem__)
        for at in range(0, len(joined), step):
            writer.add(joined[at : at + step])
        root = writer.finish()
    assert root.depth == 2 and len(pieces[1].keys() - pieces[0].keys()) == 2
    repository = repository_in(new_storage(), tmp_path)
    repository.write_pack(pieces[1].items())
    assert b"".join(b"".join(piece) for piece in read_list(repository, root)) == joined


def test_loading_a_state_over_another_downloads_only_the_difference(tmp_path: Path) -> None:
    storage = new_storage()
    state = random.randbytes(300_000)
    repository = repository_in(storage, tmp_path / "cache")
    older = back_up(repository, tmp_path, {}, state=state)
    newer = back_up(repository, tmp_path, {}, 1, state=flipped(state, 0)[:-100_000])
    load_state(repository, older, tmp_path / "loaded")
    storage.calls.clear()
    load_state(repository, newer, tmp_path / "loaded")
    assert (tmp_path / "loaded").read_bytes() == flipped(state, 0)[:-100_000]
    assert storage.calls["get"] == 2, "one request for the list, and one for the blocks"
