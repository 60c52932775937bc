"""Promise 3 of docs/contract.md: the clients that people use, each through every scenario that it has verbs for: it
works at one node, and another client sees the outcome at another. The two are different users, and meet in a shared
folder. tests/e2e/clients holds the clients.

The suite runs each client and each scenario at least once. `./scripts/soak clients` runs and prints the whole matrix.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import random
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.clients.base import Client, Door, run
from tests.support.clients.bindings import Libssh, Libssh2
from tests.support.clients.languages import (
    Foreign,
    Jsch,
    Library,
    NetSftp,
    Paramiko3,
    Paramiko4,
    Phpseclib2,
    Phpseclib3,
    Ssh2,
    Ssh2V10,
    Ssh2V12,
    Ssh2V13,
)
from tests.support.clients.libraries import Asyncssh, Fsspec, Paramiko
from tests.support.clients.node import Node
from tests.support.clients.programs import Curl, Dropbear, Lftp, OldScp, Rclone, Scp, Sftp
from tests.support.clients.putty import OldPscp, Pscp, Psftp
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster

CLIENTS: tuple[Client, ...] = (
    Sftp(), Dropbear(), Scp(), OldScp(), Lftp(), Rclone(), Curl(), Psftp(), Pscp(), OldPscp(), Paramiko(), Fsspec(),
    Asyncssh(), Libssh2(), Libssh(), Node())
LIBRARIES: tuple[Library, ...] = (
    Phpseclib2(), Phpseclib3(), Jsch(), NetSftp(), Foreign(), Ssh2V10(), Ssh2V12(), Ssh2V13(), Ssh2(), Paramiko3(),
    Paramiko4())
"""In the suite, `test_library` stands in for their rows of the matrix."""
MIB = 1 << 20
ODD_NAME = "ein Wort, ünï & more+50%.txt"
THEN, MODE = 1_500_000_000, 0o640
PARTNER, CLERK = "table-partner", "table-clerk"


class Judge(Sftp):
    """In the shared folder it is the other user."""

    def _batch(self, door: Door, *lines: str) -> str:
        return super()._batch(replace(door, user=CLERK) if door.user == PARTNER else door, *lines)


judge = Judge()


class Place:
    """A client's own directory on the server, the doors of three nodes, and a local folder."""

    def __init__(self, doors: list[Door], remote: str, folder: Path) -> None:
        self.doors, self.remote, self.folder = doors, remote, folder
        self.random = random.Random(remote)
        judge.make(doors[0], remote)

    def file(self, name: str, size: int) -> Path:
        """A local file of that size that was written a while ago."""
        path = self.folder / name
        path.write_bytes(self.random.randbytes(size))
        os.utime(path, (THEN, THEN))
        path.chmod(MODE)
        return path

    def whole_and_part(self) -> tuple[Path, Path]:
        """A local file, and another that is its first part."""
        whole, part = self.file("whole", 2 * MIB), self.folder / "part"
        part.write_bytes(whole.read_bytes()[:MIB + 5])
        return whole, part

    def seen(self, door: Door, remote: str) -> Path:
        """The remote file as OpenSSH's sftp gets it there, with its times."""
        path = self.folder / "seen"
        path.unlink(missing_ok=True)
        judge.get(door, remote, path)
        return path


def upload(client: Client, place: Place) -> None:
    """A file of some MiB and an empty one; the content and, where the client keeps them, the times."""
    one, two, _ = place.doors
    for name, size in (("large", 3 * MIB + 77), (ODD_NAME, 0)):
        local = place.file("up", size)
        client.put(one, local, f"{place.remote}/{name}")
        seen = place.seen(two, f"{place.remote}/{name}")
        assert seen.read_bytes() == local.read_bytes()
        assert not client.keeps_times or size == 0 or seen.stat().st_mtime == THEN
        assert not client.keeps_modes or seen.stat().st_mode & 0o777 == MODE


def overwrite(client: Client, place: Place) -> None:
    """A shorter file over a longer one, through another node."""
    one, two, three = place.doors
    remote = f"{place.remote}/{ODD_NAME}"
    judge.put(one, place.file("longer", 200_000), remote)
    shorter = place.file("shorter", 1_000)
    client.put(two, shorter, remote)
    assert place.seen(three, remote).read_bytes() == shorter.read_bytes()


def download(client: Client, place: Place) -> None:
    """What OpenSSH's sftp put at another node."""
    one, _, three = place.doors
    local = place.file("source", 3 * MIB + 1)
    judge.put(one, local, f"{place.remote}/{ODD_NAME}")
    client.get(three, f"{place.remote}/{ODD_NAME}", place.folder / "down")
    assert (place.folder / "down").read_bytes() == local.read_bytes()
    assert not client.keeps_times or (place.folder / "down").stat().st_mtime == THEN
    assert not client.keeps_modes or (place.folder / "down").stat().st_mode & 0o777 == MODE


def tree(client: Client, place: Place) -> None:
    """A tree with odd names goes up at one node, and comes down at two others, by this client and by OpenSSH's."""
    one, two, three = place.doors
    local = place.folder / "tree"
    (local / "a b" / "ü").mkdir(parents=True)
    for name, size in (("plain", 70_000), (f"a b/{ODD_NAME}", 10), ("a b/ü/deep", 0)):
        (local / name).write_bytes(place.random.randbytes(size))
    client.put_tree(one, local, f"{place.remote}/tree")
    judge.get_tree(two, f"{place.remote}/tree", place.folder / "judged")
    client.get_tree(three, f"{place.remote}/tree", place.folder / "back")
    assert contents(place.folder / "judged") == contents(local)
    assert contents(place.folder / "back") == contents(local)


def patterns(client: Client, place: Place) -> None:
    """What matches *.csv comes down, and nothing else; where the client can, it is then removed, and nothing else."""
    one, two, three = place.doors
    tables = {"a.csv", "b ü.csv"}
    local, down = place.folder / "some", place.folder / "matching"
    local.mkdir()
    down.mkdir()
    for name in {*tables, "c.txt", "csv"}:
        (local / name).write_bytes(name.encode())
    judge.put_tree(one, local, f"{place.remote}/some")
    client.get_matching(two, f"{place.remote}/some", "*.csv", down)
    assert contents(down) == {name: name.encode() for name in tables}
    if not client.lacks("remove_matching"):
        client.remove_matching(three, f"{place.remote}/some", "*.csv")
        assert judge.names(one, f"{place.remote}/some") == {"c.txt", "csv"}


def names(client: Client, place: Place) -> None:
    """Makes, lists, renames and removes; each is seen at the next node."""
    one, two, three = place.doors
    folder = f"{place.remote}/made here"
    client.make(one, folder)
    judge.put(two, place.file("small", 10), f"{folder}/before")
    client.rename(three, f"{folder}/before", f"{folder}/{ODD_NAME}")
    assert client.names(one, folder) == judge.names(two, folder) == {ODD_NAME}
    client.remove(two, f"{folder}/{ODD_NAME}")
    assert judge.names(three, folder) == set()
    client.unmake(three, folder)
    assert "made here" not in judge.names(one, place.remote)


def resume_upload(client: Client, place: Place) -> None:
    """Goes on, at another node, behind the first part of a file."""
    one, two, three = place.doors
    whole, part = place.whole_and_part()
    judge.put(one, part, f"{place.remote}/whole")
    client.go_on_putting(two, whole, f"{place.remote}/whole")
    assert place.seen(three, f"{place.remote}/whole").read_bytes() == whole.read_bytes()


def resume_download(client: Client, place: Place) -> None:
    """Goes on, from another node, behind the first part of a file."""
    one, _, three = place.doors
    whole, part = place.whole_and_part()
    judge.put(one, whole, f"{place.remote}/whole")
    client.go_on_getting(three, f"{place.remote}/whole", part)
    assert part.read_bytes() == whole.read_bytes()


def drop_box(client: Client, place: Place) -> None:
    """Uploads where it may neither list nor read."""
    one, two, _ = place.doors
    local, remote = place.file("dropped", 70_000), f"/shared/drop/{client.name}"
    client.put(one, local, remote)
    assert place.seen(two, remote).read_bytes() == local.read_bytes()


def password(client: Client, place: Place) -> None:
    """Logs in by password, at each node."""
    for door in place.doors:
        client.login(door)


SCENARIOS: dict[Callable[[Client, Place], None], tuple[str, ...]] = {
    upload: ("put",), overwrite: ("put",), download: ("get",), tree: ("put_tree", "get_tree"),
    patterns: ("get_matching",),
    names: ("make", "rename", "names", "remove", "unmake"), resume_upload: ("go_on_putting",),
    resume_download: ("go_on_getting",), drop_box: ("put",), password: ("login",)}
"""With the verbs that each needs of a client."""
FURTHER_IN_SUITE = {
    "sftp": tuple(SCENARIOS), "scp -O": (tree, patterns), "pscp -scp": (tree,), "dropbear": (password,),
    "rclone": (drop_box,), "curl": (resume_upload,), "psftp": (names,), "libssh": (names,)}
"""The scenarios that the suite runs besides upload and download: all with OpenSSH, and where a client is peculiar."""


def matrix() -> Iterator[object]:
    """Each client with each scenario that it has the verbs for."""
    for client in (*CLIENTS, *LIBRARIES):
        in_suite = (upload, download, *FURTHER_IN_SUITE.get(client.name, ())) if client in CLIENTS else ()
        for scenario, verbs in SCENARIOS.items():
            if not client.lacks(*verbs):
                yield pytest.param(client, scenario, id=f"{client.name}-{scenario.__name__}",
                                   marks=() if scenario in in_suite else pytest.mark.soak)


def contents(folder: Path) -> dict[str, bytes | None]:
    """Every path below it, with its bytes if it is a file."""
    return {str(path.relative_to(folder)): path.read_bytes() if path.is_file() else None
            for path in folder.rglob("*")}


def doors(cluster: Cluster, folder: Path) -> list[Door]:
    """The nodes' doors for the demo user."""
    user, known_hosts = cluster.about["users"][0], Path(cluster.about["known_hosts"])
    found = []
    for name in cluster.names:
        host, port = cluster.node(name)["sftp"].rsplit(":", 1)
        keys = {words[1]: words[2] for line in known_hosts.read_text().splitlines()
                if (words := line.split())[0] == f"[{host}]:{port}"}
        prints = [base64.b64encode(hashlib.sha256(base64.b64decode(keys[kind])).digest()).decode()
                  for kind in ("ssh-ed25519", "ecdsa-sha2-nistp256")]
        found.append(Door(int(port), user["name"], user["password"], Path(user["key"]), known_hosts, *prints, folder,
                          host))
    return found


@pytest.fixture(scope="module")
def shared_cluster(module_clusters: Clusters) -> Cluster:
    """The first two nodes relay their sessions to each other, and the third serves its own: clients meet both paths."""
    cluster = module_clusters(3)
    cluster.pin("n1", "n2")
    cluster.pin("n2", "n1")
    return cluster


@pytest.fixture(scope="module")
def old_keys(shared_cluster: Cluster) -> None:
    """The user has keys of other kinds, too, in the format that all clients read."""
    user = shared_cluster.about["users"][0]
    door = doors(shared_cluster, Path())[0]
    for kind in ("ecdsa", "rsa"):
        key = door.key_of(kind)
        run("ssh-keygen", "-q", "-t", kind, "-m", "PEM", "-N", "", "-f", key)
        shared_cluster.run("user", "key", "add", user["name"], f"{key}.pub")


@pytest.fixture(scope="module")
def shared_folder(shared_cluster: Cluster, old_keys: None) -> None:
    """Two users with the demo user's keys and password."""
    demo = json.loads(shared_cluster.run("export", "--with-hashes", "-o", "json").stdout)["users"]["demo"]
    whole = {"folder": "table", "at": "/shared", "rights": "all"}
    shared_cluster.run("apply", "-f", "-", input=json.dumps({"folders": {"table": {}}, "users": {
        CLERK: {**demo, "grants": [whole]},
        PARTNER: {**demo, "grants": [whole, {**whole, "path": "/drop", "rights": "drop-box"}]}}}).encode())
    shared_cluster.sftp("n1", "mkdir /shared/drop\n", user=CLERK)


@pytest.mark.parametrize("client", LIBRARIES, ids=lambda client: client.name)
@pytest.mark.usefixtures("old_keys")
def test_library(shared_cluster: Cluster, tmp_path: Path, client: Library) -> None:
    """Puts, overwrites, gets, lists, renames and removes through three nodes, by key and by password."""
    if client.missing():
        pytest.skip(client.missing())
    place = Place(doors(shared_cluster, tmp_path), f"/library {client.name}", tmp_path)
    one, two, three = place.doors
    remote, large, small = f"{place.remote}/{ODD_NAME}", place.file("large", 2 * MIB + 7), place.file("small", 99)
    client.do(one, ("put", large, remote), ("put", small, f"{place.remote}/small"))
    assert place.seen(two, remote).read_bytes() == large.read_bytes()
    told = client.do(two, ("get", remote, tmp_path / "back"), ("put", small, remote), ("names", place.remote),
                     ("rename", f"{place.remote}/small", f"{place.remote}/renamed"))
    assert (tmp_path / "back").read_bytes() == large.read_bytes()
    assert set(told) - {".", ".."} == {ODD_NAME, "small"}
    told = client.do(three, ("get", remote, tmp_path / "again"), ("remove", remote), ("names", place.remote),
                     by_password=True)
    assert (tmp_path / "again").read_bytes() == small.read_bytes()
    assert set(told) - {".", ".."} == {"renamed"} == judge.names(one, place.remote)


@pytest.mark.parametrize(("client", "scenario"), list(matrix()))
@pytest.mark.usefixtures("shared_folder")
def test_client(shared_cluster: Cluster, tmp_path: Path, client: Client,
                scenario: Callable[[Client, Place], None]) -> None:
    if client.missing():
        pytest.skip(client.missing())
    own = tmp_path / "client"
    own.mkdir()
    place = Place([replace(door, user=PARTNER) for door in doors(shared_cluster, own)],
                  f"/shared/{client.name} {scenario.__name__}", tmp_path)
    scenario(client, place)
