"""Root works on the data directory of the service's user, as the docs set it up, and its files stay that user's."""

from __future__ import annotations

import functools
import os
import site
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

import raftmft
from raftmft.cluster.keyring import KeyRing
from tests.support import tiers
from tests.support.cluster.harness import wait_for
from tests.support.cluster.hosts import Hosts, port_options, refused
from tests.support.cluster.timeouts import run_with

OWNER = 12345
PROGRAM = [Path(raftmft.__file__).parents[1], *map(Path, site.getsitepackages())]


@functools.cache
def readable_python() -> str:
    """A Python that the owner of the directories can run the program with, or ""."""
    for python in (sys.executable, "/usr/bin/python3"):
        done = subprocess.run(
            [
                python,
                "-c",
                f"import os; os.setegid({OWNER}); os.seteuid({OWNER}); open(os.__file__); "
                "import trio, cryptography.x509, blake3, msgpack, raftmft.cli.main",
            ],
            capture_output=True,
            cwd="/",
            env={"PYTHONPATH": ":".join(map(str, PROGRAM))},
        )
        if done.returncode == 0:
            return python
    return ""


pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


@pytest.fixture
def owned() -> Iterator[Hosts]:
    """Hosts whose folder other users may pass through, which pytest's own folders do not let them."""
    python = readable_python()
    if not python:
        pytest.skip("a Python that other users can run is missing")
    with tempfile.TemporaryDirectory(prefix="raftmft-owned-") as folder:
        os.chmod(folder, 0o755)
        hosts = Hosts(Path(folder), [python, "-m", "raftmft"], tiers.scaled({}, None))
        if python != sys.executable:  # otherwise nodes and root's short commands can be forked
            hosts.env["PYTHONPATH"] = ":".join(map(str, PROGRAM))
        try:
            yield hosts
        finally:
            hosts.destroy()


def give(folder: Path) -> None:
    subprocess.run(["chown", "-R", f"{OWNER}:{OWNER}", str(folder)], check=True)


def foreign(folder: Path) -> list[str]:
    """What does not belong to the directory's owner."""
    return [str(p) for p in (folder, *folder.rglob("*")) if (p.lstat().st_uid, p.lstat().st_gid) != (OWNER, OWNER)]


def done(hosts: Hosts, *words: str) -> str:
    result = hosts.run(*words)
    assert result.returncode == 0, result.stderr.decode()
    return result.stdout.decode()


def test_root_recovers_exports_restores_and_joins_for_the_service(owned: Hosts) -> None:
    hosts = owned
    folder = owned.folder
    secret = folder / "secret"
    secret.mkdir(mode=0o700)
    (secret / "pass").write_text("a long passphrase\n")
    (secret / "pass").chmod(0o600)
    phrase = ("--passphrase-file", str(secret / "pass"))
    (folder / "a").mkdir(mode=0o700)
    give(folder / "a")
    a = hosts.init("a", "--name", "a")
    where = ("--data-dir", str(a.data_dir))
    assert foreign(a.data_dir) == []
    assert "belongs to user 12345, not to root" in refused(run_with({}, "node", *where))
    hosts.start_as(OWNER, a)
    hosts.wait_ready(a)  # root at the owner's socket
    token = hosts.token(a)

    key_file = a.data_dir / "keys" / "cluster.key"
    [first_key] = KeyRing.load(key_file).names()
    b = hosts.join("b", token)
    give(b.data_dir)
    (b.data_dir / "keys" / "cluster.key").unlink()
    done(hosts, *hosts.join_words("b", hosts.token(a), "--replace", "--name", "b"))
    assert foreign(b.data_dir) == []
    # Replacing b rotates the cluster key. b does not vote yet, so the rotation ends without it.
    wait_for("the rotation of the cluster key", lambda: first_key not in KeyRing.load(key_file))

    done(hosts, "backup", "create", *where, "--out", str(secret / "backup"))
    done(hosts, "key", "export", *where, *phrase, "--out", str(secret / "export"))
    done(hosts, "key", "verify", str(secret / "export"), *phrase, "--against", str(a.data_dir))
    assert (secret / "export").stat().st_uid == 0
    hosts.end(a)
    assert "files" in done(hosts, "recover", *where, "--dry-run")
    done(hosts, "recover", *where, "--i-accept-data-loss", "files", "--key-export", str(secret / "export"), *phrase)
    assert foreign(a.data_dir) == []
    hosts.start_as(OWNER, a)
    hosts.wait_ready(a)

    (folder / "c").mkdir(mode=0o700)
    give(folder / "c")
    restore = (
        "restore",
        str(secret / "backup"),
        "--key-export",
        str(secret / "export"),
        *phrase,
        "--data-dir",
        str(folder / "c"),
        "--advertise",
        "127.0.0.1",
        "--listen",
        "127.0.0.1",
        *port_options(),
    )
    done(hosts, *restore)
    assert foreign(folder / "c") == []


def test_a_symlink_in_the_data_directory_cannot_make_root_modify_other_files(owned: Hosts) -> None:
    a = owned.init("a")
    folder = owned.folder
    give(a.data_dir)
    mine = folder / "mine"
    mine.mkdir(mode=0o700)
    (mine / "lock").write_text("root's")
    (a.data_dir / "lock").unlink(missing_ok=True)
    (a.data_dir / "lock").symlink_to(mine / "lock")
    assert "Permission denied" in refused(owned.run("recover", "--data-dir", str(a.data_dir), "--dry-run"))
    assert (mine / "lock").read_text() == "root's" and (mine / "lock").stat().st_uid == 0


def test_users_other_than_root_and_the_owner_are_refused(owned: Hosts) -> None:
    a = owned.init("a")
    for command in (["node"], ["recover", "--dry-run"]):
        done = owned.run_as(OWNER, *command, "--data-dir", str(a.data_dir))
        assert "belongs to root, not to user 12345" in refused(done)
    done = owned.run_as(OWNER, "user", "list", "--data-dir", str(a.data_dir))
    assert "run this as root, or as the owner" in refused(done, 5)
