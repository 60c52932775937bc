"""Files that wait for one server share a login, whichever members have received them."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.lines import ServerLine
from tests.support.partners.directories import DirectoryPartner

pytestmark = pytest.mark.timings(
    {"features.rules.actions.push_pool.MAX_IDLE_S": 300.0, "features.rules.actions.push_pool.MAX_FIRST_ANSWER_S": 300.0}
)


def test_files_from_all_members_share_one_login(
    cluster: Cluster, sftp_partner: DirectoryPartner, tmp_path: Path
) -> None:
    files = {name: os.urandom(100) for name in cluster.names}
    with ServerLine(sftp_partner.endpoint.port) as line:
        url, *options = sftp_partner.arguments
        cluster.run("config", "set", "rules.allowed_hosts", address := f"127.0.0.1:{line.port}")
        cluster.run("connection", "add", "bank", url.replace(sftp_partner.address, address), *options)
        cluster.run("rule", "add", "send", "--on", "upload", "--order", "sender", "--do", "push connection=bank")
        for name, content in files.items():
            (tmp_path / name).write_bytes(content)
            cluster.sftp(name, f"put {tmp_path / name}\n")
        wait_for("the pushes", lambda: sftp_partner.names() == sorted(files))
        assert sftp_partner.files() == files and line.accepted == 1
