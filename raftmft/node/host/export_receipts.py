"""Receipts of key exports: small files that `raftmft key export` leaves in a data directory for its node.

An export needs neither a running node nor a quorum. The node records each receipt in the replicated state when it can,
and then deletes it (node/keys/export_recorder.py). A receipt has the names of the exported keys, never the keys.
Receipts survive `join --replace` and `recover`, so that the cluster still learns that an outdated export exists.
"""

from __future__ import annotations

import fnmatch
import os
from dataclasses import asdict
from pathlib import Path

from raftmft.cluster.certificates import write_file
from raftmft.errors import ConfigError
from raftmft.immutable import immutable
from raftmft.node.host import jsonfile
from raftmft.node.host.datadir import DataDir

KIND = "key export receipt"
FORMAT = 1
PATTERN = "key-export.*.json"


@immutable
class Receipt:
    """The cluster's name and id, the time of the export, and the names of the keys in it."""

    cluster: str
    cluster_id: str
    made_ms: int
    keys: list[str]


def write_receipt(data_dir: DataDir, receipt: Receipt) -> Path:
    """Writes a receipt durably, and returns its path. Raises OSError."""
    path = data_dir.path / PATTERN.replace("*", str(receipt.made_ms))
    write_file(path, jsonfile.render(KIND, FORMAT, asdict(receipt)))
    return path


def list_receipts(data_dir: DataDir) -> list[Path]:
    """Returns the paths of the receipts, oldest first."""
    return [data_dir.path / name for name in sorted(fnmatch.filter(os.listdir(data_dir.path), PATTERN))]


def read_receipt(path: Path) -> Receipt | None:
    """Returns None if the file is damaged or has another format. Raises OSError."""
    try:
        receipt = Receipt(**jsonfile.read(path, KIND, FORMAT))
    except ValueError, TypeError, ConfigError:
        return None
    has_names = type(receipt.keys) is list and all(type(name) is str and name.isascii() for name in receipt.keys)
    return receipt if has_names and type(receipt.made_ms) is int and 0 < receipt.made_ms < 1 << 63 else None
