"""A repository returns what was stored, sends nothing twice, and never calls a snapshot good that is not."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from raftmft.repository import keys
from raftmft.repository.errors import ContentLacking, RepositoryError
from raftmft.repository.repository import Repository
from raftmft.repository.snapshots import cluster_key_of, contents_of, list_snapshots, load_state, select_snapshot
from raftmft.repository.storage.directory import DirectoryStorage
from tests.repository.memory import CLUSTER_KEY, PASSPHRASE, back_up, blobs, names, new_storage, repository_in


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
    assert not [secret for secret in (b"name of a user", b"cluster_id", CLUSTER_KEY, blob_id, content)
                if secret in stored]


def test_an_unchanged_run_writes_only_its_snapshot(tmp_path: Path) -> None:
    storage, chunks = new_storage(), blobs(range(3000))
    back_up(repository_in(storage, tmp_path / "cache"), tmp_path, chunks)
    storage.calls.clear()
    back_up(repository_in(storage, tmp_path / "cache"), tmp_path, chunks, 1)
    assert (storage.calls["put"], storage.calls["get packs"], storage.calls["get index"]) == (1, 0, 0)


def test_a_snapshot_is_not_written_if_a_pack_has_gone(tmp_path: Path) -> None:
    storage, chunks = new_storage(), blobs(range(5))

    def lose_first_pack(operation: str, name: str) -> None:
        if operation == "put" and len(packs := names(storage, "packs/")) == 1:
            del storage.objects[packs[0]]

    storage.before = lose_first_pack
    with pytest.raises(ContentLacking, match="lacks 5 blobs") as caught:
        back_up(repository_in(storage, tmp_path), tmp_path, chunks)
    assert caught.value.ids == list(chunks) and not names(storage, "snapshots/")
