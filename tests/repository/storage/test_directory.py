"""The directory backend is durable and private, and never writes to the place of a missing mount."""

from __future__ import annotations

import errno
import os
import stat
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftmft.repository.storage import base
from raftmft.repository.storage.directory import DirectoryStorage
from tests.support.repository.refusals import failure, failures

pytestmark = pytest.mark.contract(11)


def test_a_file_is_synced_before_it_gets_its_name_and_every_directory_is_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pack = tmp_path / "packs/ab/pack"
    synced = []
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append((os.fstat(fd).st_ino, pack.exists())))
    DirectoryStorage(tmp_path).put("packs/ab/pack", b"x")
    assert synced == [
        (path.stat().st_ino, is_named)
        for path, is_named in ((tmp_path, False), (tmp_path / "packs", False), (pack, False), (pack.parent, True))
    ]
    assert [stat.S_IMODE(path.stat().st_mode) for path in (pack, *pack.parents[:2])] == [0o600, 0o700, 0o700]


def test_a_missing_directory_is_an_error_and_is_not_created(tmp_path: Path) -> None:
    assert all("does not exist; mount it" in text for text in failures(DirectoryStorage(tmp_path / "nas")))
    assert not (tmp_path / "nas").exists()


def test_an_empty_mount_point_is_not_mistaken_for_the_directory(tmp_path: Path) -> None:
    (root := tmp_path / "nas").mkdir()
    storage = DirectoryStorage(root)
    storage.put("config", b"x")
    root.rename(tmp_path / "unmounted")
    root.mkdir()
    assert all("was unmounted" in text for text in failures(storage))
    (tmp_path / "unmounted").replace(root)
    assert storage.get("config") == b"x"


@pytest.mark.parametrize(
    ("call", "code", "advice"),
    [
        ("write", errno.ENOSPC, "backup prune"),
        ("fsync", errno.EDQUOT, "free space"),
        ("rename", errno.EROFS, "ReadWritePaths"),
    ],
)
def test_a_failed_write_leaves_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, call: str, code: int, advice: str
) -> None:
    def fail(*_: object) -> None:
        raise OSError(code, os.strerror(code))

    storage = DirectoryStorage(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(os, call, fail)
        text = failure(storage, lambda: storage.put("config", b"x"))
    assert os.strerror(code) in text and advice in text
    assert not list(tmp_path.iterdir())


def test_temporary_files_are_not_listed_and_old_ones_are_deleted(tmp_path: Path) -> None:
    (folder := tmp_path / "packs/ab").mkdir(parents=True)
    (tmp_path / "lost+found").mkdir()
    old = folder / base.temporary_name()
    recent = folder / base.temporary_name()
    pack = folder / "old"
    for path in (old, recent, pack, tmp_path / "lost+found/1"):
        path.touch()
    for path in (old, pack):
        os.utime(path, (0, 0))
    storage = DirectoryStorage(tmp_path)
    assert list(storage.list("")) == [("packs/ab/old", 0)]
    assert old.exists()
    storage.put("packs/ab/new", b"")
    assert set(folder.iterdir()) == {recent, pack, folder / "new"}


def test_only_errors_that_can_concern_one_file_make_it_unreadable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    storage = DirectoryStorage(tmp_path)
    for name in ("fine", "locked"):
        storage.put(name, b"x")
    (tmp_path / "locked").chmod(0)
    (tmp_path / "dangling").symlink_to("nowhere")
    (tmp_path / "loop").symlink_to("loop")
    monkeypatch.setattr(os, "access", lambda *_, **__: False)  # as for any user but root
    assert sorted(storage.list("")) == [("fine", 1), ("locked", 1)] and storage.doubtful == {"locked"}
    for code, expected in (
        (errno.EIO, base.ObjectUnreadable),
        (errno.EACCES, base.ObjectUnreadable),
        (errno.ESTALE, base.StorageError),
        (errno.EMFILE, base.StorageError),
    ):
        monkeypatch.setattr(os, "pread", Mock(side_effect=OSError(code, os.strerror(code))))
        with pytest.raises(base.StorageError) as caught:
            storage.get("fine")
        assert caught.type is expected


def test_special_files_do_not_block(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "config")
    (tmp_path / "loop").symlink_to(tmp_path)
    storage = DirectoryStorage(tmp_path)
    assert "not a regular file" in failure(storage, lambda: storage.get("config"))
    assert "not part of a backup" in failure(storage, lambda: list(storage.list("")))
