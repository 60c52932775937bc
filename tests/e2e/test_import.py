"""Imported users log in as they did on their old server; an import is all or nothing, and can be repeated."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftmft.node.keys.sshkeys import make_ssh_key
from tests.cli.importing.samples import HASH, SECRET, without_secrets, write
from tests.e2e.harness import Cluster
from tests.node.test_hashes import HASHES, PASSWORD

pytestmark = pytest.mark.slow


def ours(cluster: Cluster, kind: str = "user") -> list[str]:
    things = json.loads(cluster.run(kind, "list", "-o", "json").stdout)
    return sorted(thing["name"] for thing in things if "imp-" in thing["name"])


def imported(cluster: Cluster, file: Path, *options: str) -> Any:
    done = cluster.run("user", "import", str(file), "-o", "json", *options)
    return json.loads(without_secrets((done.stdout + done.stderr).decode()))


@pytest.fixture
def target(shared_cluster: Cluster) -> Iterator[Cluster]:
    yield shared_cluster
    shared_cluster.run("config", "set", "password.min_length", "")
    for kind, *options in (("user", "--yes"), ("folder",)):
        for name in ours(shared_cluster, kind):
            shared_cluster.run(kind, "remove", name, *options)


def test_users_log_in_by_their_old_password_and_key(target: Cluster, tmp_path: Path) -> None:
    private, public = make_ssh_key()
    key = write(tmp_path / "key", private)
    key.chmod(0o600)
    shadows = {"imp-a": f"{HASH}:1::::::", "imp-expired": f"{HASH}:1:::::1:", "imp-locked": f"!{HASH}:1::::::"}
    passwd = write(tmp_path / "etc/passwd", "".join(f"{name}:x:1001:100::/in:/bin/false\n" for name in shadows))
    write(tmp_path / "etc/shadow", "".join(f"{name}:{rest}\n" for name, rest in shadows.items()))
    write(tmp_path / "in/.ssh/authorized_keys", public)
    assert imported(target, passwd, "--dry-run")["added"] == list(shadows) and not ours(target)
    assert imported(target, passwd)["disabled"] == ["imp-locked"]
    _, second, third = target.names
    assert target.sftp_with_password(second, "pwd\n", PASSWORD, "imp-a").returncode == 0
    assert [name for name in shadows
            if target.sftp(third, "pwd\n", user=name, key=str(key), check=False).returncode == 0] == ["imp-a"]
    assert imported(target, passwd)["changes"] == []

    user = {"username": "imp-go", "status": 1, "password": HASHES["bcrypt"], "public_keys": [public],
            "permissions": {"/": ["list"], "/in": ["*"]},
            "virtual_folders": [{"name": "imp-pool", "mapped_path": "/srv/pool", "virtual_path": "/in"}]}
    imported(target, write(tmp_path / "dump", json.dumps({"users": [user, {**user, "username": "imp-a"}]})))
    assert ours(target, "folder") == ["home-imp-go", "imp-pool"], "imp-a is left alone"
    assert target.sftp_with_password(third, "pwd\n", PASSWORD, "imp-go").returncode == 0
    target.sftp(second, f"put {passwd} /in/a\nrm /in/a\n", user="imp-go", key=str(key))
    assert b"denied" in target.sftp(second, f"put {passwd} /a\n", user="imp-go", key=str(key), check=False).stderr
    stranger = write(tmp_path / "other", json.dumps({"users": [{**user, "username": "imp-other"}]}))
    assert imported(target, stranger, "--dry-run")["disabled"] == ["imp-other"], "its folder may be a namesake"


def test_one_weak_password_keeps_the_whole_table_out(target: Cluster, tmp_path: Path) -> None:
    table = write(tmp_path / "t.csv", f"User;Password\nimp-1;{PASSWORD}\nimp-2;{SECRET}\n".encode("cp1252"))
    target.run("config", "set", "password.min_length", "10")
    refused = target.run("user", "import", str(table), check=False)
    assert "t.csv, line 3: a password has at least 10" in without_secrets(refused.stderr.decode())
    assert refused.returncode != 0 and not ours(target)
    target.run("config", "set", "password.min_length", "")
    assert target.run("user", "import", str(table)).stdout.endswith(b"2 users added\n")
    again = write(table, "user,password\nimp-1,another one\n")
    assert target.run("user", "import", str(again)).stdout.endswith(b"0 users added; 1 there already\n")
    assert target.sftp_with_password(target.names[1], "pwd\n", PASSWORD, "imp-1").returncode == 0
