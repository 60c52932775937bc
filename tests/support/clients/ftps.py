"""FTPS clients for a test cluster, as the user `demo`: ftplib, curl, lftp and rclone. All verify the server."""

from __future__ import annotations

import os
import subprocess
from functools import cache
from pathlib import Path

from raftmft.cli.common.client import Client as AdminClient
from tests.support.clients.https import TIMEOUT_S, demo_login
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.ftp.client import HOST, Client, connect


def ftplib_client(cluster: Cluster, node: str) -> Client:
    return connect(cluster.ftp_port(node), cluster.ca, *demo_login(cluster))


def serving_member(cluster: Cluster, node: str) -> str | None:
    """Returns the member that serves a new session through this node."""
    with ftplib_client(cluster, node) as client:
        address = f"{HOST}:{client.sock.getsockname()[1]}"
        rows = AdminClient(cluster.node(node)["data_dir"], None).get("/api/v1/sessions")["sessions"]
        return next((row["member"] for row in rows if row["address"] == address), None)


def relay(cluster: Cluster, node: str, to: str) -> None:
    """Pins the sessions of a node, and waits until gossip has told it that the other member accepts them."""
    cluster.pin(node, to)
    wait_for(f"a session on {to}", lambda: node == to or serving_member(cluster, node) == to)


def curl_command(cluster: Cluster, node: str, path: str, *options: str | Path) -> list[str]:
    return [
        "curl",
        "-q",
        "-sS",
        "--noproxy",
        "*",
        "--ssl-reqd",
        "--cacert",
        cluster.ca,
        "--user",
        ":".join(demo_login(cluster)),
        *map(str, options),
        f"ftp://{HOST}:{cluster.ftp_port(node)}{path}",
    ]


def curl(cluster: Cluster, node: str, path: str, *options: str | Path) -> bytes:
    return _run(curl_command(cluster, node, path, *options))


def lftp(cluster: Cluster, node: str, folder: Path, script: str) -> bytes:
    """Runs commands in a local directory."""
    user, password = demo_login(cluster)
    settings = f"set ssl:ca-file {cluster.ca}; set ftp:ssl-force yes; set net:max-retries 1; set cmd:fail-exit yes"
    login = f"open --env-password -u {user} ftp://{HOST}:{cluster.ftp_port(node)}"
    return _run(
        ["lftp", "--norc", "-c", f"{settings}; {login}; lcd {folder}; {script}"],
        HOME=str(folder),
        LFTP_PASSWORD=password,
    )


def rclone(cluster: Cluster, node: str, *words: str | Path) -> bytes:
    """The remote is ":ftp:"."""
    user, password = demo_login(cluster)
    return _run(
        [
            "rclone",
            "--config",
            os.devnull,
            "--retries",
            "1",
            "--low-level-retries",
            "1",
            "--ftp-host",
            HOST,
            "--ftp-port",
            str(cluster.ftp_port(node)),
            "--ftp-explicit-tls",
            "--ftp-user",
            user,
            "--ftp-pass",
            _obscured(password),
            *map(str, words),
        ],
        SSL_CERT_FILE=cluster.ca,
    )


@cache
def _obscured(password: str) -> str:
    return _run(["rclone", "--config", os.devnull, "obscure", "--", password]).decode().strip()


def _run(command: list[str], **variables: str) -> bytes:
    done = subprocess.run(
        command,
        capture_output=True,
        timeout=TIMEOUT_S,
        stdin=subprocess.DEVNULL,
        env={"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", **variables},
    )
    assert done.returncode == 0, done.stderr.decode(errors="replace")
    return done.stdout
