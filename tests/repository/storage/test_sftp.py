"""The SFTP backend against OpenSSH and against a raftmft node."""

from __future__ import annotations

import os
import random
import signal
import stat
import subprocess
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import asyncssh
import pytest

from raftmft.errors import FailureCondition
from raftmft.outbound import network
from raftmft.repository.configs import write_config
from raftmft.repository.storage import base
from raftmft.repository.storage.base import StorageError
from raftmft.repository.storage.locations import StorageLocation, open_storage
from tests.support.cluster.harness import Cluster
from tests.support.repository.refusals import failure, failures
from tests.support.repository.servers import Sshd

DATA = random.Random(1).randbytes(4 << 20)

pytestmark = [pytest.mark.slow, pytest.mark.contract(11)]


@pytest.fixture(autouse=True)
def no_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(network, "sleep", lambda seconds: None)


def files_in(directory: Path | None) -> set[str]:
    assert directory is not None
    return {str(path.relative_to(directory)) for path in directory.rglob("*") if path.is_file()}


def test_transfers_survive_a_lost_connection(backup_sshd: Sshd) -> None:
    target = backup_sshd.target()
    pieces = []

    def cut_once(size: int) -> None:
        pieces.append(size)
        if len(pieces) == 15:
            backup_sshd.signal_sessions(signal.SIGKILL)

    with closing(open_storage(target.location, pace=cut_once)) as storage:
        storage.put("packs/ab/pack", DATA)
        assert sum(pieces) > len(DATA)
        pieces.clear()
        assert storage.get("packs/ab/pack") == DATA
        assert sum(pieces) > len(DATA)
    assert files_in(target.directory) == {"packs/ab/pack"}


def test_a_file_is_complete_and_synced_before_it_gets_its_name(
    backup_sshd: Sshd, monkeypatch: pytest.MonkeyPatch
) -> None:
    target = backup_sshd.target()
    synced = []
    fsync = asyncssh.SFTPClientFile.fsync

    async def recording_fsync(file: asyncssh.SFTPClientFile) -> None:
        await fsync(file)
        synced.append(((await file.stat()).size, "pack" in files_in(target.directory)))

    monkeypatch.setattr(asyncssh.SFTPClientFile, "fsync", recording_fsync)
    with closing(open_storage(target.location)) as storage:
        storage.put("pack", DATA)
    assert synced == [(len(DATA), False)]


def test_a_hung_or_stopped_server_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Sshd(tmp_path) as sshd:
        storage = open_storage(sshd.target().location)
        storage.put("config", b"x")
        sshd.signal_sessions(signal.SIGSTOP)
        storage._session.stall_limit_s = 0.1  # the logins before and after it need more
        with monkeypatch.context() as patch:
            patch.setattr(network, "MAX_ATTEMPTS", 1)
            assert "does not answer, or is too slow" in failure(storage, lambda: storage.get("config"))
        assert storage.get("config") == b"x"
    assert all("(6 attempts)" in text and "Connection refused" in text for text in failures(storage))


def test_login_failures_name_their_cause(backup_sshd: Sshd, tmp_path: Path) -> None:
    target = backup_sshd.target()
    good = target.location
    key = tmp_path / "key"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "secret", "-a", "1", "-f", key], check=True)
    fingerprint = subprocess.check_output(["ssh-keygen", "-l", "-f", backup_sshd.host_key], text=True).split()[1]
    for location, expected in (
        (replace(good, options={"host_key": (tmp_path / "key.pub").read_text()}), f"{fingerprint}, not the pinned one"),
        (replace(good, secrets={"key": key.read_text(), "key_passphrase": "secret"}), "refused the login"),
        (replace(good, secrets={"key": key.read_text()}), "--sftp-key-passphrase-file"),
    ):
        with closing(open_storage(location)) as storage:
            assert expected in failure(storage, lambda: storage.put("config", b"x"))
            with pytest.raises(StorageError) as refused:
                storage.get("config")
            assert (refused.value.condition == FailureCondition.LOGIN_REFUSED) == (expected == "refused the login")
    assert target.directory is not None and not files_in(target.directory)
    in_home = good.url.replace(str(backup_sshd.folder), "/~")
    with closing(open_storage(replace(good, url=in_home, options={"host_key": fingerprint}))) as storage:
        storage.put("packs/pack", b"x")
    modes = [stat.S_IMODE((target.directory / name).stat().st_mode) for name in ("packs", "packs/pack")]
    assert modes == [0o700, 0o600]


def test_the_directory_is_never_created_and_old_temporary_files_are_deleted(backup_sshd: Sshd) -> None:
    target = backup_sshd.target()
    assert (root := target.directory) is not None
    root.rmdir()
    with closing(open_storage(target.location)) as storage:
        assert all("the directory does not exist on the server" in text for text in failures(storage))
        root.mkdir()
        old = base.temporary_name()
        recent = base.temporary_name()
        for name in (old, recent, "config"):
            (root / name).touch()
        for name in (old, "config"):
            os.utime(root / name, (0, 0))
        assert list(storage.list("")) == [("config", 0)]
        storage.put("packs/ab/pack", b"x")
        assert files_in(root) == {recent, "config", "packs/ab/pack"}
        root.rename(root.with_suffix(".unmounted"))
        root.mkdir()
        assert "still mounted" in failure(storage, lambda: storage.put("packs/cd/pack", b"x"))
    assert not list(root.iterdir())


def test_a_server_without_sftp_extensions_is_usable(tmp_path: Path) -> None:
    with Sshd(tmp_path, "-P posix-rename,fsync,limits") as sshd:
        target = sshd.target()
        with closing(open_storage(target.location)) as storage:
            for _ in range(2):  # as after a lost reply
                storage.put("pack", DATA[:600_000])
            assert "cannot write pack" in failure(storage, lambda: storage.put("pack", DATA[1:600_001]))
            assert storage.get("pack") == DATA[:600_000]
            for config in (b"old", b"new"):
                write_config(storage, "config", config)
    assert files_in(target.directory) == {"pack", "config"}


def test_a_raftmft_node_is_usable_as_storage_and_its_quota_is_reported(lone: Cluster) -> None:
    lone.run("user", "add", "vault", "--password-stdin", "--quota", "6MiB", input=b"a long password 1\n")
    location = StorageLocation(
        f"sftp://vault@{lone.node(lone.names[0])['sftp']}/",
        {"host_key": lone.about["host_key"]},
        {"password": "a long password 1"},
    )
    with closing(open_storage(location)) as storage:
        storage.put("packs/ab/one", DATA)
        assert storage.get("packs/ab/one", 1) == DATA[1:]
        assert "quota" in failure(storage, lambda: storage.put("packs/ab/two", DATA))
        assert list(storage.list("")) == [("packs/ab/one", len(DATA))]
        storage.delete("packs/ab/one")
        storage.put("packs/ab/two", DATA)
