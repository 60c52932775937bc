"""The cluster's CA is rotated on real nodes, while clients transfer files and members fail."""

from __future__ import annotations

import io
import os
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.clients import ftps, https
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.hosts import Host, Hosts, port_options, refused
from tests.support.cluster.keys import await_adoption, ca

CONTENT = os.urandom(200_000)
UNTRUSTED = 60
"""The exit code of curl."""


def install_bundle(cluster: Cluster, node: str) -> int:
    """Gives the clients the present bundle, and returns the number of its CAs."""
    bundle = cluster.run("https", "ca", node=node).stdout
    Path(cluster.ca).write_bytes(bundle)
    return bundle.count(b"BEGIN")


@contextmanager
def uploading(cluster: Cluster, node: str) -> Iterator[None]:
    """Uploads in one FTPS session until after the block. No upload may fail."""
    client = ftps.ftplib_client(cluster, node)
    is_over = threading.Event()

    def upload() -> None:
        is_last = False
        while not is_last:
            is_last = is_over.wait(0.05)
            client.storbinary("STOR load", io.BytesIO(os.urandom(len(CONTENT))))

    with client, ThreadPoolExecutor(1) as threads:
        running = threads.submit(upload)
        try:
            yield
        finally:
            is_over.set()
        running.result()


def test_transfers_continue_and_a_member_that_missed_a_rotation_can_form_the_quorum(
    cluster: Cluster, tmp_path: Path
) -> None:
    old = tmp_path / "old.crt"
    old.write_bytes(Path(cluster.ca).read_bytes())
    with uploading(cluster, "n2"):
        assert ca(cluster, "n1", "rotate")["overlap_ends"]
        await_adoption(cluster, *cluster.names)
        https.curl(cluster, "/files/data", "-T", "-", input=CONTENT, node="n3")
        assert cluster.attention() == [["authority"]] * 3 and install_bundle(cluster, "n3") == 2
        assert ftps.lftp(cluster, "n1", tmp_path, "cat data") == CONTENT
        assert not ca(cluster, "n1", "finish")["warning"]
        wait_for(
            "the switch",
            lambda: all(
                https.curl(cluster, "/", "--cacert", str(old), node=node, check=False).returncode == UNTRUSTED
                for node in cluster.names
            ),
        )
        assert ftps.lftp(cluster, "n1", tmp_path, "cat data") == CONTENT

    leader = cluster.leader()
    absent, other = (name for name in cluster.names if name != leader)
    cluster.kill(absent)
    assert b"remove a stolen host first" in cluster.run("ca", "rotate", node=leader, check=False).stderr
    ca(cluster, leader, "rotate", "--overlap", "1s", "--allow-offline")
    wait_for("the renewals", lambda: ca(cluster, other, "status")["awaited_members"] == [absent])
    cluster.kill(leader)
    cluster.restart(absent)
    await_adoption(cluster, absent, other)
    assert install_bundle(cluster, absent) == 1
    for node in (absent, other):
        wait_for(
            "the new certificate",
            lambda node=node: https.curl(cluster, "/files/data", node=node, check=False).stdout == CONTENT,
        )


@pytest.mark.soak
@pytest.mark.parametrize("awaited", [2, 1, 0])
def test_the_leader_and_then_all_members_are_killed_during_a_rotation(cluster: Cluster, awaited: int) -> None:
    https.curl(cluster, "/files/data", "-T", "-", input=CONTENT)
    leader = cluster.leader()
    with ThreadPoolExecutor(1) as threads:
        threads.submit(cluster.run, "ca", "rotate", node=leader, check=False)
        wait_for(
            "the phase",
            lambda: (
                (about := ca(cluster, leader, "status"))["overlap_ends"] and len(about["awaited_members"]) <= awaited
            ),
        )
        cluster.kill(leader)
    cluster.leader()
    cluster.kill(*cluster.running())
    cluster.restart(*cluster.names)
    cluster.wait_ready(*cluster.names)
    await_adoption(cluster, *cluster.names)
    for node in cluster.names:
        assert https.curl(cluster, "/files/data", node=node).stdout == CONTENT


@pytest.mark.soak
def test_hosts_join_rejoin_recover_and_restore_after_a_rotation(hosts: Hosts, tmp_path: Path) -> None:
    def rotate(host: Host, *options: str, awaited: tuple[str, ...] = ()) -> int:
        hosts.json(host, "ca", "rotate", *options)
        wait_for("the renewals", lambda: tuple(hosts.json(host, "ca", "status")["awaited_members"]) == awaited)
        return len(hosts.json(host, "ca", "status")["authorities"])

    def start(*some: Host) -> None:
        hosts.start(*some)
        hosts.wait_ready(*some)

    start(a := hosts.init("a", "--name", "a"))
    passphrase, export, backup = (tmp_path / name for name in ("passphrase", "export", "backup"))
    passphrase.touch(0o600)
    passphrase.write_text("a long passphrase of ours")
    hosts.json(a, "key", "export", "--passphrase-file", str(passphrase), "--out", str(export))
    outdated = hosts.token(a)
    rotate(a)
    assert "create a new token" in refused(hosts.run_join("x", outdated))
    start(b := hosts.join("b", hosts.token(a)), witness := hosts.join("w", hosts.token(a, "--mode", "witness")))
    hosts.wait_members(a, 3)
    assert hosts.json(b, "https", "ca") == hosts.json(a, "https", "ca")

    hosts.end(b)
    rotate(a, "--allow-offline", awaited=("b",))
    for file in (b.data_dir / "raft").glob("journal*"):
        file.unlink()
    start(b)
    wait_for("the adoption", lambda: not hosts.json(a, "ca", "status")["awaited_members"])
    hosts.json(a, "backup", "create", "--out", str(backup))

    for host in (a, b, witness):
        hosts.end(host)
    hosts.json(a, "recover", "--i-accept-data-loss", "files")
    start(a)
    assert rotate(a) == 4
    hosts.end(a)
    restored = Host("r", tmp_path / "r")
    hosts.json(
        restored,
        "restore",
        str(backup),
        "--name",
        "r",
        "--advertise",
        "127.0.0.1",
        "--listen",
        "127.0.0.1",
        "--key-export",
        str(export),
        "--passphrase-file",
        str(passphrase),
        *port_options(),
    )
    start(restored)
    assert rotate(restored) == 2


@pytest.mark.soak
def test_no_transfer_fails_on_any_node_during_many_rotations(cluster: Cluster, tmp_path: Path) -> None:
    is_over = threading.Event()

    def transfer(node: str) -> None:
        sent = tmp_path / node
        back = tmp_path / f"{node}.back"
        while not is_over.is_set():
            sent.write_bytes(os.urandom(5 << 20))
            cluster.sftp(node, f"put {sent} {node}\nget {node} {back}")
            assert back.read_bytes() == sent.read_bytes()

    with ThreadPoolExecutor(3) as threads, uploading(cluster, "n1"):
        running = threads.map(transfer, cluster.names)
        try:
            for node in 3 * cluster.names:
                ca(cluster, node, "rotate", "--overlap", "0s")
                await_adoption(cluster, *cluster.names)
        finally:
            is_over.set()
        list(running)
