"""Opens the client of an endpoint."""

from __future__ import annotations

import warnings

from raftmft.outbound.remote.base import OnPassed, Remote
from raftmft.outbound.remote.endpoint import DIRECTORY, FTPS, S3, SFTP, Endpoint


def connect(endpoint: Endpoint, on_passed: OnPassed = lambda step, detail: None) -> Remote:
    """Connects, verifies the server and logs in. Raises RemoteError.

    Clients are imported here, because their libraries are slow to import.
    """
    if endpoint.kind == FTPS:
        from raftmft.outbound.remote.ftps import FtpsRemote

        return FtpsRemote(endpoint, on_passed)
    if endpoint.kind == S3:
        from raftmft.outbound.remote.s3 import S3Remote

        return S3Remote(endpoint, on_passed)
    if endpoint.kind == DIRECTORY:
        from raftmft.outbound.remote.directory import DirectoryRemote

        return DirectoryRemote(endpoint, on_passed)
    assert endpoint.kind == SFTP, endpoint.kind
    with warnings.catch_warnings(action="ignore"):  # asyncssh refers to DSA, which cryptography deprecates
        from raftmft.outbound.remote.sftp import SftpRemote

    return SftpRemote(endpoint, on_passed)
