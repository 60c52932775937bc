"""Encryption at rest on real nodes: no disk has the content of a file, nor its hash."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from blake3 import blake3

from tests.support.cluster.harness import Cluster

pytestmark = pytest.mark.contract("guarantees")

MIB = 1 << 20


def copies(cluster: Cluster, needle: bytes) -> dict[str, int]:
    """In how many files of chunks each member has these bytes; members without any are left out."""
    found = {
        name: sum(needle in content for _, content in cluster.segments(name, Path.read_bytes, "*"))
        for name in cluster.names
    }
    return {name: count for name, count in found.items() if count}


def test_no_disk_has_plaintext_content_unless_encryption_is_off(cluster: Cluster, tmp_path: Path) -> None:
    one, other, third = cluster.names
    assert cluster.run("config", "get", "content.encryption").stdout.strip() == b"on", "the default of new clusters"
    for number, size in enumerate((900, MIB, 3 * MIB + 17)):
        data = os.urandom(size)
        (tmp_path / "source").write_bytes(data)
        cluster.sftp(one, f"put {tmp_path}/source hidden{number}\n")
        cluster.sftp(other, f"get hidden{number} {tmp_path}/back\n")
        assert (tmp_path / "back").read_bytes() == data
        cluster.settle()
        assert copies(cluster, data[:64]) == copies(cluster, data[-64:]) == {}
        assert copies(cluster, blake3(data[:MIB]).digest()) == {}, "an id would tell whoever has the file"

    cluster.store_plain()
    plain = os.urandom(5000)
    (tmp_path / "source").write_bytes(plain)
    cluster.sftp(other, f"put {tmp_path}/source plain\n")
    cluster.settle()
    assert len(copies(cluster, plain[:64])) == 3
    cluster.run("config", "set", "content.encryption", "on")
    cluster.settle()
    for name, expected in (("hidden2", data), ("plain", plain)):
        cluster.sftp(third, f"get {name} {tmp_path}/back\n")
        assert (tmp_path / "back").read_bytes() == expected
