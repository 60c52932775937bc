"""Real clients fail in several ways, and the audit log says why (docs/contract.md, promise 5)."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import asyncssh
import pytest

from raftmft.core.audit.kinds import FAILURE_KINDS, Failure
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.small_files import connect
from tests.support.worker.raw_client import PUT

pytestmark = pytest.mark.contract(5)


def test_failures_clients_and_last_logins_are_recorded(lone: Cluster, tmp_path: Path) -> None:
    (node,), source = lone.names, tmp_path / "source"
    source.write_bytes(bytes(700_000))
    lone.run("user", "set", "demo", "--names", "*.csv", "--max-upload", "600KiB")
    lone.sftp(node, f"-put {source} a.exe\n-put {source} big.csv\nmkdir d\n-mkdir d\n-rmdir no\n")

    async def scp_and_kill() -> None:
        sftp = await connect(lone, node)
        with pytest.raises(asyncssh.SFTPError, match=r"Permission denied: the name scp\.exe is not allowed"):
            await asyncssh.scp(source, (sftp.connection, "scp.exe"))
        with pytest.raises(asyncssh.SFTPError, match="too large"):
            await asyncssh.scp(source, (sftp.connection, "scp.csv"))
        with pytest.raises(asyncssh.SFTPError, match="No such file"):
            await asyncssh.scp((sftp.connection, "no.csv"), tmp_path)
        await sftp.write(await sftp.open_file("cut.csv", PUT), 0, b"12345")
        session = json.loads(lone.run("sessions", "list", "-o", "json").stdout)[-1]
        assert session["client"].startswith("SSH-2.0-AsyncSSH")
        lone.run("sessions", "kill", str(session["id"]))
        await sftp.connection.wait_closed()

    asyncio.run(scp_and_kill())

    wait_for("the last record", lambda: lone.audit("--kind", "upload_failed", "--path", "/cut.csv"))
    records = lone.audit("--user", "demo")
    failures = [record for record in records if record["kind"] in FAILURE_KINDS]
    assert [(one["kind"], one["path"], Failure.parse(one["outcome"]).reason) for one in failures] == [
        ("upload_failed", "/a.exe", "name not allowed"),
        ("upload_failed", "/big.csv", "too large"),
        ("operation_failed", "/no", "not found"),
        ("upload_failed", "/scp.exe", "name not allowed"),
        ("upload_failed", "/scp.csv", "too large"),
        ("download_failed", "/no.csv", "not found"),
        ("upload_failed", "/cut.csv", "ended by server"),
    ]
    assert [failures[at]["size"] for at in (1, 4, 6)] == [700_000, 700_000, 5]
    clients = [record for record in records if record["kind"] == "client"]
    assert clients[-2]["target"].startswith("SSH-2.0-OpenSSH") and clients[-2]["session"] == failures[0]["session"]

    lone.run("user", "set", "demo", "--expires", "2020-01-01")
    (user,) = json.loads(lone.run("user", "list", "-o", "json").stdout)
    assert (user["enabled"], user["state"]) == (True, "expired") and b" expired " in lone.run("user", "list").stdout
    assert (user["last_login"], user["last_address"]) == (clients[-1]["time"], clients[-1]["address"])
