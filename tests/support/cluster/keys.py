"""Observes the host keys, CAs and cluster keys of real nodes."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

from raftmft.cluster.keyring import KeyRing
from tests.support.cluster.harness import Cluster, wait_for


def host_key(port: int) -> str:
    found = subprocess.run(
        ["ssh-keyscan", "-T", "60", "-t", "ed25519", "-p", str(port), "127.0.0.1"],
        capture_output=True,
        text=True,
        timeout=90,
    )
    return found.stdout.split()[-1]


def ca(cluster: Cluster, node: str, *words: str) -> Any:
    return json.loads(cluster.run("ca", *words, "-o", "json", node=node).stdout)


def await_adoption(cluster: Cluster, *nodes: str) -> None:
    files = [cluster.folder / node / "keys/ca.crt" for node in nodes]
    wait_for(
        "the members to drop the former CA",
        lambda: (
            len(found := {file.read_bytes() for file in files}) == 1
            and b"FORMER" not in found.pop()
            and not ca(cluster, nodes[0], "status")["awaited_members"]
        ),
    )


def keys(cluster: Cluster, name: str) -> list[str]:
    return KeyRing.load(Path(cluster.node(name)["data_dir"]) / "keys" / "cluster.key").names()
