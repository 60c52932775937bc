"""Opens the client of an endpoint."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftmft.outbound.remote.base import OnPassed, Remote
from raftmft.outbound.remote.endpoint import AZURE, BUCKETS, DIRECTORY, FTPS, SFTP, Endpoint

if TYPE_CHECKING:
    from raftmft.outbound.remote.objects import Objects


def connect(endpoint: Endpoint, on_passed: OnPassed = lambda step, detail: None) -> Remote:
    """Connects, verifies the server and logs in. Raises RemoteError.

    Clients are imported here, because their libraries are slow to import.
    """
    if endpoint.kind == FTPS:
        from raftmft.outbound.remote.ftps import FtpsRemote

        return FtpsRemote(endpoint, on_passed)
    if endpoint.kind in BUCKETS:
        from raftmft.outbound.remote.bucket import BucketRemote

        return BucketRemote(objects_of(endpoint, on_passed), endpoint, on_passed)
    if endpoint.kind == DIRECTORY:
        from raftmft.outbound.remote.directory import DirectoryRemote

        return DirectoryRemote(endpoint, on_passed)
    assert endpoint.kind == SFTP, endpoint.kind
    from raftmft.outbound.remote.sftp import SftpRemote

    return SftpRemote(endpoint, on_passed)


def objects_of(endpoint: Endpoint, on_passed: OnPassed = lambda step, detail: None) -> Objects:
    """Returns the objects of one of the BUCKETS. It connects on first use. Raises RemoteError."""
    if endpoint.kind == AZURE:
        from raftmft.outbound.remote.azure import AzureObjects

        return AzureObjects(endpoint, on_passed)
    from raftmft.outbound.remote.s3 import S3Objects

    return S3Objects(endpoint, on_passed)
