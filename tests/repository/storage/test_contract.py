"""Every backend behaves as the Storage protocol says, against a real directory, MinIO, Azurite and OpenSSH."""

from __future__ import annotations

import random
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from raftmft.errors import RaftmftError
from raftmft.outbound.dialer import DialRoute
from raftmft.outbound.network import PIECE_BYTES
from raftmft.repository.storage import base
from raftmft.repository.storage.base import ObjectMissing, Storage, StorageError
from raftmft.repository.storage.locations import open_storage
from tests.support.repository.servers import HOST, Sshd, Target, directory_target

pytestmark = pytest.mark.contract(11)

S3 = pytest.param("s3", marks=pytest.mark.slow)
AZURE = pytest.param("azure", marks=pytest.mark.slow)
SFTP = pytest.param("sftp", marks=pytest.mark.slow)
LARGE = random.Random(1).randbytes((4 << 20) + 12_345)


@pytest.fixture(params=["directory", S3, AZURE, SFTP])
def target(request: pytest.FixtureRequest, tmp_path: Path) -> Target:
    if request.param == "directory":
        return directory_target(tmp_path / "backups")
    return request.getfixturevalue({"s3": "minio", "azure": "azurite", "sftp": "backup_sshd"}[request.param]).target()


@pytest.fixture
def storage(target: Target) -> Iterator[Storage]:
    with closing(open_storage(target.location)) as opened:
        yield opened


def test_objects_and_ranges_are_read_back(storage: Storage) -> None:
    storage.put("packs/ab/large", memoryview(LARGE))
    storage.put("small", bytearray(b"0123456789"))
    storage.put("empty", b"")
    assert storage.get("packs/ab/large") == LARGE
    assert storage.get("packs/ab/large", 300_001, 700_000) == LARGE[300_001:1_000_001]
    for name, content in (("small", b"0123456789"), ("empty", b"")):
        for offset, length in ((0, None), (3, None), (0, 1), (3, 4), (3, 0), (8, 5), (10, 1), (11, None), (0, 1 << 40)):
            assert storage.get(name, offset, length) == content[offset:][:length], (name, offset, length)
    assert type(storage.get("small")) is bytes


def test_objects_are_listed_by_prefix_and_deleted_idempotently(storage: Storage) -> None:
    assert list(storage.list("")) == list(storage.list("packs/")) == []
    sizes = {"config": 1, "packs/ab/one": 2, "packs/cd/two": 3, "packs-old/three": 4, "snapshots/2027-01-01T10:00Z": 5}
    for name, size in sizes.items():
        storage.put(name, bytes(size))
    assert sorted(storage.list("")) == sorted(sizes.items())
    assert sorted(storage.list("packs/")) == [("packs/ab/one", 2), ("packs/cd/two", 3)]
    storage.delete("packs/ab/one")
    storage.delete("packs/ab/one")
    storage.delete("never/there")
    assert list(storage.list("packs/")) == [("packs/cd/two", 3)]
    for name, length in (("packs/ab/one", None), ("packs/ab/one", 0), ("never/there", 5)):
        with pytest.raises(ObjectMissing, match=f"{storage}: the object {name} does not exist"):
            storage.get(name, 0, length)


@pytest.mark.slow
def test_a_file_without_read_permission_is_flagged_in_the_sftp_listing_and_unreadable(tmp_path: Path) -> None:
    with Sshd(tmp_path, "-P read") as server, closing(open_storage(server.target().location)) as storage:
        for name in ("fine", "locked"):
            storage.put(name, b"x")
        next(tmp_path.rglob("locked")).chmod(0)
        assert len(list(storage.list(""))) == 2 and storage.doubtful == {"locked"}
        with pytest.raises(base.ObjectUnreadable, match="check the user's rights"):
            storage.get("locked")


def test_a_name_cannot_leave_the_location_and_a_read_is_bounded(
    storage: Storage, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("../x", "/x", "a/../../x", "a//b", "", "a\n", ".hidden"):
        for operation in (storage.get, storage.delete, lambda name: storage.put(name, b"")):
            with pytest.raises(StorageError, match="is not the name of a backup object"):
                operation(name)
    storage.put("large", bytes(2000))
    monkeypatch.setattr(base, "MAX_OBJECT_BYTES", 1000)
    with pytest.raises(StorageError, match="larger than any backup object"):
        storage.get("large")
    assert storage.get("large", 1000) == bytes(1000)


def test_threads_share_a_storage(storage: Storage) -> None:
    def round_trip(number: int) -> bool:
        storage.put(f"packs/{number % 3}/{number}", LARGE[number : number + 300_000])
        return storage.get(f"packs/{number % 3}/{number}") == LARGE[number : number + 300_000]

    with ThreadPoolExecutor(6) as pool:
        assert all(pool.map(round_trip, range(12)))
    assert len(list(storage.list("packs/"))) == 12


def test_every_byte_is_paced_in_the_calling_thread(target: Target) -> None:
    paced: list[tuple[int, int]] = []
    storage = open_storage(target.location, pace=lambda size: paced.append((size, threading.get_ident())))
    with closing(storage):
        for transfer in (lambda: storage.put("pack", LARGE), lambda: storage.get("pack")):
            paced.clear()
            transfer()
            sizes, threads = zip(*paced, strict=True)
            assert (sum(sizes), set(threads)) == (len(LARGE), {threading.get_ident()})
            assert max(sizes) <= PIECE_BYTES


def test_an_interrupted_upload_is_never_visible(target: Target, storage: Storage) -> None:
    sent: list[int] = []

    def stop_halfway(size: int) -> None:
        sent.append(size)
        if sum(sent) > len(LARGE) // 2:
            assert list(storage.list("")) == []
            raise RaftmftError("stopped")

    with (
        closing(open_storage(target.location, pace=stop_halfway)) as stopping,
        pytest.raises(RaftmftError, match="^stopped$"),
    ):
        stopping.put("packs/ab/pack", LARGE)
    assert list(storage.list("")) == []
    assert not target.directory or not [path for path in target.directory.rglob("*") if path.is_file()]


@pytest.mark.parametrize("target", [S3, AZURE, SFTP], indirect=True)
def test_only_resolved_addresses_are_dialed(target: Target) -> None:
    location = replace(target.location, url=target.location.url.replace(HOST, "backup.invalid"))
    asked: list[tuple[str, int]] = []

    def resolve(host: str, port: int) -> DialRoute:
        asked.append((host, port))
        return DialRoute([HOST])

    def refuse(host: str, port: int) -> DialRoute:
        raise RaftmftError("refused")

    with closing(open_storage(location, resolve=resolve)) as storage:
        storage.put("config", b"x")
        assert storage.get("config") == b"x"
    assert asked == [location.endpoint]
    with (
        closing(open_storage(target.location, resolve=refuse)) as storage,
        pytest.raises(RaftmftError, match="^refused$"),
    ):
        storage.get("config")
