"""Backup programs keep their stores in a home, and are sent to another node for every step."""

from __future__ import annotations

import os
import random
import shlex
import shutil
from pathlib import Path

import pytest

from tests.support import tiers
from tests.support.clients.base import Door, run
from tests.support.clients.scenarios import contents, doors
from tests.support.cluster.harness import Cluster

LARGE_BYTES = tiers.scaled(1, 5) << 20
needs_restic = pytest.mark.skipif(shutil.which("restic") is None, reason="restic is missing: apt-get install restic")
needs_duplicity = pytest.mark.skipif(
    shutil.which("duplicity") is None, reason="duplicity is missing: apt-get install duplicity"
)


@pytest.fixture
def source(tmp_path: Path) -> Path:
    """What is to be kept."""
    source = tmp_path / "source"
    (source / "sub").mkdir(parents=True)
    for name, size in (("large", LARGE_BYTES), ("sub/small ü", 100), ("sub/empty", 0)):
        (source / name).write_bytes(random.Random(name).randbytes(size))
    return source


@needs_restic
def test_restic_backs_up_checks_restores_and_prunes(shared_cluster: Cluster, source: Path, tmp_path: Path) -> None:
    one, two, three = doors(shared_cluster, tmp_path)

    def restic(door: Door, *words: object) -> str:
        ssh = shlex.join(["ssh", "-p", str(door.port), *door.ssh_options(), f"{door.user}@{door.host}", "-s", "sftp"])
        return run(
            "restic",
            "--no-cache",
            "-r",
            "sftp:demo@any:/backups-restic",
            "-o",
            f"sftp.command={ssh}",
            *words,
            RESTIC_PASSWORD="of this test",
            HOME=str(tmp_path),
        )

    restic(one, "init")
    restic(one, "backup", source)
    (source / "large").write_bytes(os.urandom(LARGE_BYTES - 1))
    restic(two, "backup", source)
    restic(three, "forget", "--keep-last", "1", "--prune")
    assert "no errors were found" in restic(one, "check", "--read-data")
    restic(two, "restore", "latest", "--target", tmp_path / "back")
    assert contents(tmp_path / "back" / source.relative_to("/")) == contents(source)


@needs_duplicity
def test_duplicity_backs_up_and_restores(shared_cluster: Cluster, source: Path, tmp_path: Path) -> None:
    one, two, three = doors(shared_cluster, tmp_path)
    (tmp_path / ".ssh").mkdir()
    shutil.copy(one.known_hosts, tmp_path / ".ssh" / "known_hosts")

    def duplicity(door: Door, *words: object, before: tuple[object, ...] = (), after: tuple[object, ...] = ()) -> str:
        store = f"sftp://{door.user}@{door.host}:{door.port}/backups-duplicity"
        return run(
            "duplicity",
            *words,
            "--no-encryption",
            "--archive-dir",
            tmp_path / "archive",
            *before,
            store,
            *after,
            FTP_PASSWORD=door.password,
            HOME=str(tmp_path),
        )

    os.utime(source / "large", (1e9, 1e9))  # duplicity overlooks a change that leaves the mtime in the same second
    duplicity(one, "full", before=(source,))
    (source / "large").write_bytes(os.urandom(LARGE_BYTES - 1))
    duplicity(two, "incremental", before=(source,))
    shutil.rmtree(tmp_path / "archive")  # what it knows of its store comes from there
    if tiers.IN_SOAK:  # it reads the same files as the restore
        assert "0 differences found" in duplicity(three, "verify", "--compare-data", after=(source,))
    duplicity(one, "restore", after=(tmp_path / "back",))
    assert contents(tmp_path / "back") == contents(source)
