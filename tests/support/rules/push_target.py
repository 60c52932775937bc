"""The SFTP server and the keys for tests of `push`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import asyncssh
import pytest

from tests.support.rules.sftp_partner import Files, Partner

HOST, SECOND, USER = map(asyncssh.generate_private_key, ("ssh-ed25519", "ecdsa-sha2-nistp256", "ssh-ed25519"))
LOGIN = {"user": "u", "host_key": "h " + HOST.export_public_key().decode(), "key": USER.export_private_key().decode()}


@pytest.fixture
def remote(listen: Any, tmp_path: Path) -> Partner:
    remote = Partner(tmp_path)
    remote.options = LOGIN | {
        "server": listen(
            lambda _: asyncssh.listen(
                "127.0.0.1",
                0,
                server_host_keys=[HOST],
                gss_host=None,
                max_startups=None,
                sftp_factory=lambda channel: Files(channel, remote),
                authorized_client_keys=asyncssh.import_authorized_keys(USER.export_public_key().decode()),
            )
        )
    }
    return remote
