"""Verification gives one line for each damaged object, names the affected snapshots, and lets the next run repair."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmft.repository.generations import Keep
from raftmft.repository.packs import path_of
from raftmft.repository.prune import prune
from raftmft.repository.storage.base import StorageError
from raftmft.repository.verify import verify
from tests.support.repository.damage import DAMAGE, damage, pack_with
from tests.support.repository.memory import back_up, blobs, flipped, names, new_storage, repository_in, restored

pytestmark = [pytest.mark.slow, pytest.mark.contract(11)]


@pytest.mark.parametrize("how", DAMAGE)
def test_a_damaged_pack_is_reported_retired_and_replaced_by_the_next_run(tmp_path: Path, how: str) -> None:
    storage = new_storage()
    repository = repository_in(storage, tmp_path / "cache")
    old = blobs(range(30))
    new = blobs(range(200))
    back_up(repository, tmp_path, old)
    second = back_up(repository, tmp_path, new, 1)
    path = pack_with(repository, 100)
    damage(storage.objects, path, how)
    assert bool(verify(repository).problems) == (not how.startswith("flipped"))

    before = dict(storage.objects)
    assert len(verify(repository, read_share=1).problems) == 1 and storage.objects == before
    found = verify(repository, read_share=1, may_retire=True)
    loses_data = how in ("missing", "empty", "truncated", "flipped middle")
    (line,) = found.problems
    assert line.startswith(f"{path} in memory ") and found.retired == 1
    assert (f"affects 1 snapshot ({second.id})" if loses_data else "no snapshot is affected") in line
    assert found.affected == verify(repository).affected == [second.id] * loses_data

    back_up(repository, tmp_path, new, 2)
    assert verify(repository, read_share=1).problems == []
    assert restored(repository, tmp_path, second) == new
    prune(repository, Keep())
    assert path not in storage.objects and verify(repository, read_share=1).problems == []


@pytest.mark.parametrize("how", DAMAGE)
@pytest.mark.parametrize("prefix", ["config", "config.copy", "index/", "owners/", "snapshots/", "retired/"])
def test_a_damaged_object_other_than_a_pack_is_reported_in_one_line(tmp_path: Path, prefix: str, how: str) -> None:
    storage = new_storage()
    repository = repository_in(storage, tmp_path / "cache")
    snapshot = back_up(repository, tmp_path, blobs(range(30)))
    repository.retire(["0" * 32], "pruned")
    name = names(storage, prefix)[0]
    damage(storage.objects, name, how)
    found = verify(repository, may_retire=True, expected=[snapshot.id])
    if (prefix, how) == ("retired/", "missing"):
        assert found.problems == []
        return
    (line,) = found.problems
    assert (prefix.rstrip("/") if how == "missing" else name) in line and "\n" not in line
    assert found.affected == [snapshot.id] * (prefix == "snapshots/")
    if prefix == "owners/":
        repository.claim("files", "id1")
    if prefix != "snapshots/":
        assert verify(repository, read_share=1).problems == []


def test_damage_to_the_lists_of_a_snapshot_is_found_without_reading_data(tmp_path: Path) -> None:
    storage = new_storage()
    repository = repository_in(storage, tmp_path / "cache")
    back_up(repository, tmp_path, blobs([0]))
    snapshot = back_up(repository, tmp_path, blobs(range(100)), 1, state=b"state")
    (place,) = repository.catalog.use(lambda cache: cache.places([snapshot.content_list.ids[:32]]))
    storage.objects[path_of(place.pack)] = flipped(storage.objects[path_of(place.pack)], place.offset)
    found = verify(repository)
    assert found.affected == [snapshot.id] and [line.split()[0] for line in found.problems] == [path_of(place.pack)]


def test_chunks_that_the_cluster_lacked_are_not_damage(tmp_path: Path) -> None:
    storage = new_storage()
    repository = repository_in(storage, tmp_path / "cache")
    snapshot = back_up(repository, tmp_path, blobs(range(100)), missing=list(blobs(range(40))))
    found = verify(repository, read_share=1)
    assert (found.problems, found.affected, found.incomplete) == ([], [], [snapshot.id])
    del storage.objects[pack_with(repository, 50)]
    assert verify(repository).affected == [snapshot.id]


def test_a_stated_share_of_the_packs_is_read(tmp_path: Path) -> None:
    repository = repository_in(new_storage(), tmp_path)
    for number in range(20):
        repository.write_pack(blobs([number]).items())
    assert [verify(repository, read_share=share).packs_read for share in (0, 0.001, 0.25, 1)] == [0, 1, 5, 20]


def test_a_failed_request_is_not_taken_for_damage(tmp_path: Path) -> None:
    def fail(operation: str, name: str) -> None:
        if operation == "get" and name.startswith("packs/"):
            raise StorageError("503")

    storage = new_storage()
    repository = repository_in(storage, tmp_path / "cache")
    back_up(repository, tmp_path, blobs(range(100)))
    storage.before = fail
    with pytest.raises(StorageError, match="503"):
        verify(repository, read_share=1, may_retire=True)
    assert not names(storage, "retired/")
