"""Names that strain clients and servers, through OpenSSH's own client. See also test_openssh_requests.py."""

from __future__ import annotations

import asyncio
import os
import subprocess
import time
from pathlib import Path

import asyncssh
import pytest

from raftmft.protocols.ssh.sftp import packets as p
from tests.support import tiers
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import SFTP, Cluster
from tests.support.cluster.memory import processes, resident_mib
from tests.support.worker.raw_client import RawSftp, s

SERVER = Path("/usr/lib/openssh/sftp-server")
NAMES = tiers.scaled(2_500, 10_000)
SESSIONS = 40
ROUNDS = tiers.scaled(1, 3)
MAX_TIMES_SLOWER = 8
MAX_GROWTH_MIB = 24


def test_names_with_any_bytes_and_long_paths_survive_a_round_trip(shared_cluster: Cluster, tmp_path: Path) -> None:
    """Each byte but NUL and slash in some name, names of 255 bytes, a path of nearly 4096: there and back again."""
    there = tmp_path / "there"
    back = tmp_path / "back"
    there.mkdir()
    every = bytes(byte for byte in range(1, 256) if byte != ord("/"))
    names = [
        every[:127],
        every[127:],
        b"n" * 255,
        b" ",
        b"-rf",
        b"~",
        b"*?[a]",
        b"...",
        "größe".encode(),
        b"\\",
        b'"\n',
    ]
    for name in names:
        (there / os.fsdecode(name)).write_bytes(name)
    # The local path would be too long to be named whole: each step is a folder's own.
    folder = os.open(there, os.O_RDONLY)
    for _ in range(15):
        os.mkdir("d" * 240, dir_fd=folder)
        folder, above = os.open("d" * 240, os.O_RDONLY, dir_fd=folder), folder
        os.close(above)
    os.close(os.open("last", os.O_CREAT | os.O_WRONLY, dir_fd=folder))
    os.close(folder)
    one, two, _ = shared_cluster.names
    shared_cluster.sftp(one, f"mkdir odd\nput -r {there}/. odd\n")
    shared_cluster.sftp(two, f"lmkdir {back}\nget -r odd/. {back}\n")
    done = subprocess.run(["diff", "-r", str(there), str(back)], capture_output=True)
    assert done.returncode == 0, done.stdout[:1000]
    assert sorted(os.listdir(os.fsencode(back))) == sorted([*names, b"d" * 240])


@pytest.mark.timed
def test_a_directory_with_thousands_of_entries_is_listed_efficiently(clusters: Clusters, tmp_path: Path) -> None:
    """`ls -l` of it, beside the same client with OpenSSH's server on this machine's disk."""
    cluster = clusters(tiers.scaled(1, 3))
    node = cluster.names[0]
    asyncio.run(fill(cluster, node))
    (tmp_path / "many").mkdir()
    for number in range(NAMES):
        (tmp_path / "many" / f"name{number:05}").mkdir()
    before = {pid: resident_mib(pid) for pid in processes(cluster)}
    ours = []
    theirs = []
    for _ in range(ROUNDS):
        begun = time.monotonic()
        lines = cluster.sftp(node, "ls -l many\n").stdout.splitlines()
        ours.append(time.monotonic() - begun)
        assert len(lines) == NAMES + 1 and lines[-1].endswith(b"many/name%05d" % (NAMES - 1)), lines[-1]
        begun = time.monotonic()
        local = subprocess.run(
            [str(SFTP), "-q", "-b", "-", "-D", str(SERVER)],
            capture_output=True,
            check=True,
            input=f"ls -l {tmp_path}/many\n".encode(),
        )
        theirs.append(time.monotonic() - begun)
        assert len(local.stdout.splitlines()) == NAMES + 1
    growth = max(resident_mib(pid) - was for pid, was in before.items())
    print(f"ls -l of {NAMES}: {min(ours):.2f} s, OpenSSH's without SSH {min(theirs):.2f} s, growth {growth:.0f} MiB")
    tiers.assert_within(min(ours), MAX_TIMES_SLOWER * min(theirs), "ls -l")
    assert growth < MAX_GROWTH_MIB


async def fill(cluster: Cluster, node: str) -> None:
    """Makes the names, by several sessions at once."""
    host, port = cluster.node(node)["sftp"].rsplit(":", 1)
    sessions = [
        await RawSftp.open(
            None,
            await asyncssh.connect(
                host,
                int(port),
                known_hosts=cluster.about["known_hosts"],
                username="demo",
                config=[],
                agent_path=None,
                client_keys=[cluster.about["users"][0]["key"]],
            ),
        )
        for _ in range(SESSIONS)
    ]
    await sessions[0].call(p.MKDIR, s("many"))

    async def some(sftp: RawSftp, first: int) -> None:
        for number in range(first, NAMES, SESSIONS):
            await sftp.call(p.MKDIR, s(f"many/name{number:05}"))
        await sftp.close()

    await asyncio.gather(*(some(sftp, first) for first, sftp in enumerate(sessions)))
