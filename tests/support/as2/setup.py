"""Configures AS2 on a test cluster."""

from __future__ import annotations

from pathlib import Path

from tests.support.as2.peers import Peer
from tests.support.cluster.harness import Cluster

IDENTITY = "main"
OUR_ID = "RAFTMFT"


def enable_as2(cluster: Cluster, as2_id: str = OUR_ID) -> str:
    """Turns receiving on, adds the identity, and returns its certificate in PEM."""
    cluster.wait_upgraded()
    cluster.run("config", "set", "as2.enabled", "on")
    cluster.run("config", "set", "as2.url", as2_url(cluster))
    cluster.run("as2", "identity", "add", IDENTITY, "--id", as2_id, "--bits", "2048")
    return our_certificate(cluster)


def our_certificate(cluster: Cluster) -> str:
    return cluster.run("as2", "identity", "certificate", "export", IDENTITY).stdout.decode()


def as2_url(cluster: Cluster, node: str | None = None) -> str:
    return f"{cluster.https_url(node)}/as2"


def add_partner(cluster: Cluster, name: str, as2_id: str, certificate: str | bytes | Path, *options: str) -> None:
    """Adds a partner with a user of the same name, as whom `cluster.sftp` can also log in."""
    data = certificate.read_bytes() if isinstance(certificate, Path) else certificate
    cluster.run("user", "add", name, "--protocols", "all", "--key", cluster.about["users"][0]["key"] + ".pub")
    cluster.run(
        "as2",
        "partner",
        "add",
        name,
        "--id",
        as2_id,
        "--identity",
        IDENTITY,
        "--user",
        name,
        "--certificate-file",
        "-",
        *options,
        input=data.encode() if isinstance(data, str) else data,
    )


def introduce(cluster: Cluster, name: str, peer: Peer, *options: str) -> None:
    """Makes a cluster with `enable_as2` and a peer partners of each other."""
    add_partner(cluster, name, peer.id, peer.certificate_file, "--mdn-url", peer.mdn_url, *options)
    peer.their_id, peer.their_certificate = OUR_ID, our_certificate(cluster)
