"""Inspects and damages what the nodes of a real cluster store."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.support.cluster.harness import Cluster

MIB = 1 << 20
PROMISED_S = 120


def partial_size(cluster: Cluster, name: str, target: str) -> int:
    done = cluster.sftp(name, f"ls -ln {target}\n", check=False)
    fields = done.stdout.split(b"\n")[1].split() if done.returncode == 0 else []
    return int(fields[4]) if len(fields) > 4 else 0


def segments(cluster: Cluster, name: str) -> list[int]:
    """The numbers of a node's journal segments."""
    folder = Path(cluster.node(name)["data_dir"]) / "raft"
    return sorted(int(path.suffix[1:]) for path in folder.glob("journal.*[0-9]"))


def places(cluster: Cluster, name: str, data: bytes) -> Iterator[tuple[Path, int]]:
    """Where a member's segments have these bytes."""
    for path, content in cluster.segments(name, Path.read_bytes):
        at = content.find(data)
        while at >= 0:
            yield path, at
            at = content.find(data, at + 1)


def flip(path: Path, at: int) -> None:
    with open(path, "r+b") as file:
        file.seek(at)
        (byte,) = file.read(1)
        file.seek(at)
        file.write(bytes([byte ^ 16]))


def json_of(cluster: Cluster, *words: str, code: int = 0) -> Any:
    done = cluster.run(*words, "-o", "json", check=False)
    assert done.returncode == code, (words, done.returncode, done.stderr.decode())
    return json.loads(done.stdout)


def on_disk(cluster: Cluster) -> list[int]:
    """What the chunks of each node take."""
    return [sum(stat.st_blocks * 512 for _, stat in cluster.segments(name, Path.stat)) for name in cluster.names]
