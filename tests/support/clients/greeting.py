"""Reads the first answer of a node's SSH port."""

from __future__ import annotations

import socket

from tests.support.cluster.harness import Cluster


def greeting(cluster: Cluster, name: str, first: bytes = b"", port: str = "sftp") -> bytes:
    """What the port answers to these bytes: the beginning of SSH's banner, or b"" when it is closed."""
    host, number = cluster.node(name)[port].rsplit(":", 1)
    with socket.create_connection((host, int(number)), 60) as connection:
        try:
            if first:
                connection.sendall(first)
            return connection.recv(8)
        except ConnectionError:
            return b""
