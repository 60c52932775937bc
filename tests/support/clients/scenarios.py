"""The SFTP clients, the scenarios that each must pass, and the cluster that they use."""

from __future__ import annotations

import base64
import hashlib
import os
import random
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.clients.base import Client, Door, quoted, run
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
from tests.support.clients.through_gateway import gateway_if_selected
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster

CLIENTS: tuple[Client, ...] = (
    Sftp(),
    Dropbear(),
    Scp(),
    OldScp(),
    Lftp(),
    Rclone(),
    Curl(),
    Psftp(),
    Pscp(),
    OldPscp(),
    Paramiko(),
    Fsspec(),
    Asyncssh(),
    Libssh2(),
    Libssh(),
    Node(),
)
LIBRARIES: tuple[Library, ...] = (
    Phpseclib2(),
    Phpseclib3(),
    Jsch(),
    NetSftp(),
    Foreign(),
    Ssh2V10(),
    Ssh2V12(),
    Ssh2V13(),
    Ssh2(),
    Paramiko3(),
    Paramiko4(),
)
"""In the suite, `test_library` stands in for their rows of the matrix."""
MIB = 1 << 20
ODD_NAME = "ein Wort, ünï & more+50%.txt"
THEN = 1_500_000_000
MODE = 0o640
PARTNER = "table-partner"
CLERK = "table-clerk"


class Judge(Sftp):
    """In the shared folder it is the other user."""

    def _batch(self, door: Door, *lines: str) -> str:
        return super()._batch(replace(door, user=CLERK) if door.user == PARTNER else door, *lines)


judge = Judge()


class Place:
    """A client's own directory on the server, the doors of three nodes, and a local folder."""

    def __init__(self, doors: list[Door], remote: str, folder: Path) -> None:
        self.doors = doors
        self.remote = remote
        self.folder = folder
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
        whole = self.file("whole", 2 * MIB)
        part = self.folder / "part"
        part.write_bytes(whole.read_bytes()[: MIB + 5])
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


def round_trip(client: Client, place: Place) -> None:
    """As `upload` and `download` in fewer sessions: OpenSSH's sftp and the client both get what the client put."""
    one, two, three = place.doors
    files = [place.file(ODD_NAME, 2 * MIB + 77), place.file("empty", 0)]  # more than an SSH window
    for local in files:
        client.put(one, local, f"{place.remote}/{local.name}")
    seen = place.folder / "seen"
    down = place.folder / "down"
    judge._batch(two, f"get -rp {quoted(place.remote)} {quoted(seen)}")
    assert contents(seen) == {local.name: local.read_bytes() for local in files}
    client.get(three, f"{place.remote}/{ODD_NAME}", down)
    assert down.read_bytes() == files[0].read_bytes()
    assert not client.keeps_times or (seen / ODD_NAME).stat().st_mtime == down.stat().st_mtime == THEN
    assert not client.keeps_modes or {path.stat().st_mode & 0o777 for path in (down, *seen.iterdir())} == {MODE}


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
    local = place.folder / "some"
    down = place.folder / "matching"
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
    local = place.file("dropped", 70_000)
    remote = f"/shared/drop/{client.name}"
    client.put(one, local, remote)
    assert place.seen(two, remote).read_bytes() == local.read_bytes()


def password(client: Client, place: Place) -> None:
    """Logs in by password, at each node."""
    for door in place.doors:
        client.login(door)


SCENARIOS: dict[Callable[[Client, Place], None], tuple[str, ...]] = {
    upload: ("put",),
    overwrite: ("put",),
    download: ("get",),
    round_trip: ("put", "get"),
    tree: ("put_tree", "get_tree"),
    patterns: ("get_matching",),
    names: ("make", "rename", "names", "remove", "unmake"),
    resume_upload: ("go_on_putting",),
    resume_download: ("go_on_getting",),
    drop_box: ("put",),
    password: ("login",),
}
"""With the verbs that each needs of a client."""


def contents(folder: Path) -> dict[str, bytes | None]:
    """Every path below it, with its bytes if it is a file."""
    return {str(path.relative_to(folder)): path.read_bytes() if path.is_file() else None for path in folder.rglob("*")}


def doors(cluster: Cluster, folder: Path) -> list[Door]:
    """The nodes' doors for the demo user."""
    user = cluster.about["users"][0]
    known_hosts = Path(cluster.about["known_hosts"])
    found = []
    for name in cluster.names:
        host, port = cluster.node(name)["sftp"].rsplit(":", 1)
        keys = {
            words[1]: words[2]
            for line in known_hosts.read_text().splitlines()
            if (words := line.split())[0] == f"[{host}]:{port}"
        }
        prints = [
            base64.b64encode(hashlib.sha256(base64.b64decode(keys[kind])).digest()).decode()
            for kind in ("ssh-ed25519", "ecdsa-sha2-nistp256")
        ]
        found.append(
            Door(int(port), user["name"], user["password"], Path(user["key"]), known_hosts, *prints, folder, host)
        )
    return found


@pytest.fixture(scope="module")
def shared_cluster(module_clusters: Clusters) -> Iterator[Cluster]:
    """The first two nodes relay their sessions to each other, and the third serves its own: clients meet both paths."""
    cluster = module_clusters(3)
    cluster.pin("n1", "n2")
    cluster.pin("n2", "n1")
    with gateway_if_selected(cluster):
        yield cluster


@pytest.fixture(scope="module")
def old_keys(shared_cluster: Cluster) -> None:
    """The user has keys of other kinds, too, in the format that all clients read."""
    user = shared_cluster.about["users"][0]
    door = doors(shared_cluster, Path())[0]
    for kind in ("ecdsa", "rsa"):
        key = door.key_of(kind)
        run("ssh-keygen", "-q", "-t", kind, "-m", "PEM", "-N", "", "-f", key)
        shared_cluster.run("user", "key", "add", user["name"], f"{key}.pub")
