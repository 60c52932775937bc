"""A transfer that the server ends has the server's reason, with every protocol."""

from __future__ import annotations

import asyncio
import base64
import json
import os
import signal
from contextlib import ExitStack

import asyncssh
import pytest

from tests.support.clients import https
from tests.support.clients.ftps import ftplib_client
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.small_files import connect
from tests.support.worker.raw_client import PUT

pytestmark = pytest.mark.contract(5)
PATHS = ("/download", "/ftps", "/https", "/sftp")


def shown(cluster: Cluster, *words: str):
    return json.loads(cluster.run(*words, "-o", "json").stdout)


def failed(cluster: Cluster) -> list[tuple[str, str, str]]:
    transfers = shown(cluster, "transfer", "list")["transfers"]
    return sorted((one["path"], one["reason"], one["detail"]) for one in transfers if one["result"] == "failed")


def begin_stream_uploads(cluster: Cluster, stack: ExitStack) -> None:
    login = base64.b64encode(":".join(https.demo_login(cluster)).encode()).decode()
    ftp = stack.enter_context(ftplib_client(cluster, "n1"))
    stack.enter_context(ftp.transfercmd("STOR ftps")).sendall(b"12345")
    web = stack.enter_context(https.connect(cluster, "n1"))
    head = f"PUT /files/https HTTP/1.1\r\nHost: x\r\nAuthorization: Basic {login}\r\nContent-Length: 9\r\n"
    web.sendall(f"{head}Expect: 100-continue\r\n\r\n".encode())
    assert web.recv(1000).startswith(b"HTTP/1.1 100")


def kill_sessions(cluster: Cluster) -> None:
    for session in shown(cluster, "sessions", "list"):
        cluster.run("sessions", "kill", str(session["id"]))


def restart(cluster: Cluster) -> None:
    os.kill(cluster.pid("n1"), signal.SIGTERM)
    wait_for("the exit", lambda: not cluster.running())
    cluster.restart("n1")
    wait_for("the start", lambda: not cluster.run("status", check=False).returncode)


def command(*words: str):
    return lambda cluster: cluster.run(*words)


@pytest.mark.parametrize(
    ("cut", "cause"),
    [
        (kill_sessions, "killed"),
        (command("user", "set", "demo", "--expires", "2020-01-01"), "expired"),
        pytest.param(command("user", "disable", "demo"), "disabled", marks=pytest.mark.soak),
        pytest.param(command("ban", "add", "127.0.0.1", "--force"), "banned", marks=pytest.mark.soak),
        pytest.param(command("user", "revoke", "demo", "--yes"), "revoked", marks=pytest.mark.soak),
        pytest.param(command("user", "remove", "demo", "--yes"), "removed", marks=pytest.mark.soak),
        pytest.param(restart, "drained", marks=pytest.mark.soak),
    ],
)
def test_transfers_that_the_server_ends_have_its_reason(lone: Cluster, cut, cause: str) -> None:
    async def transfer(stack: ExitStack) -> None:
        sftp = await connect(lone, "n1")
        await sftp.put("download", b"12345")
        await sftp.open_file("download", asyncssh.FXF_READ)
        await sftp.write(await sftp.open_file("sftp", PUT), 0, b"12345")
        begin_stream_uploads(lone, stack)
        cut(lone)
        await sftp.connection.wait_closed()

    with ExitStack() as stack:
        asyncio.run(transfer(stack))
        expected = [(path, "ended by server", True) for path in PATHS]
        wait_for("the reasons", lambda: [(*one[:2], cause in one[2]) for one in failed(lone)] == expected)


@pytest.mark.timings(
    {"protocols.ftp.limits.STALL_LIMIT_S": 1.0, "protocols.https.http.limits.HttpTimings.stall_limit_s": 1.0}
)
def test_uploads_for_which_the_server_stops_waiting_have_its_reason(lone: Cluster) -> None:
    with ExitStack() as stack:
        begin_stream_uploads(lone, stack)
        wait_for("the failures", lambda: len(failed(lone)) == 2)
    assert failed(lone) == [
        ("/ftps", "ended by server", "nothing has arrived for 1 seconds"),
        ("/https", "ended by server", "the body of the request arrived too slowly"),
    ]
