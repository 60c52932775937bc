"""A process that removes the temporary files or multipart uploads of superseded pushes, as far as the server allows.

The node (features/rules/corrections.py) sends an endpoint, the target's path and the names, and gets an empty reply.
"""

from __future__ import annotations

import posixpath
from contextlib import closing, suppress

from raftmft.child.link import ChildLink
from raftmft.outbound.remote.base import FileError, RemoteError
from raftmft.outbound.remote.clients import connect, objects_of
from raftmft.outbound.remote.endpoint import BUCKETS, Endpoint


def remove(endpoint: Endpoint, target: bytes, names: list[str]) -> None:
    """Raises RemoteError if the connection fails."""
    if endpoint.kind in BUCKETS:
        with closing(objects_of(endpoint)) as objects:
            for upload in names:
                objects.abort_upload(objects.key_of(target), upload)
        return
    with closing(connect(endpoint)) as remote:
        for name in names:
            with suppress(FileError):
                if entry := remote.stat(path := posixpath.join(posixpath.dirname(target), name.encode())):
                    remote.delete(path, entry)


def main(node: ChildLink) -> None:
    """Carries out the order that the node sends."""
    endpoint, target, names = node.receive()
    with suppress(RemoteError):
        remove(Endpoint(**endpoint), target, names)
    node.send("")
