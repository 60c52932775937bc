"""Runs lftp, other client programs and asyncssh against a real cluster."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from pathlib import Path

import asyncssh
import pytest

from tests.support.clients.metered_ssh import RUN, Meter, program_in
from tests.support.cluster.harness import Cluster
from tests.support.worker.raw_client import RawSftp

needs_lftp = pytest.mark.skipif(shutil.which("lftp") is None, reason="lftp is missing: apt-get install lftp")
needs_rclone = pytest.mark.skipif(shutil.which("rclone") is None, reason="rclone is missing: apt-get install rclone")


def metered(folder: Path) -> tuple[Meter, dict[str, str]]:
    """A meter that lets everything pass, and the environment of a client whose ssh is to be metered."""
    file = folder / f"meter{time.monotonic_ns()}"
    meter = Meter(file)
    meter["gate"] = RUN
    return meter, {**os.environ, "METER": str(file), "HOME": str(folder)}


def run(words: list[str], batch: str, environment: dict[str, str]) -> None:
    done = subprocess.run(words, input=batch.encode(), capture_output=True, timeout=120, env=environment)
    assert done.returncode == 0, done.stderr.decode()


def lftp(cluster: Cluster, node: str, folder: Path, commands: str) -> list[str]:
    """lftp with metered ssh."""
    host, port = cluster.node(node)["sftp"].rsplit(":", 1)
    connect = (
        f"{program_in(folder)} -a -x -F /dev/null -i {cluster.about['users'][0]['key']} -o IdentitiesOnly=yes "
        f"-o BatchMode=yes -o UserKnownHostsFile={cluster.about['known_hosts']}"
    )
    return [
        "lftp",
        "-c",
        f'set sftp:connect-program "{connect}"; set net:max-retries 1; '
        f"open -p {port} -u demo, sftp://{host}; {commands}",
    ]


async def connect(cluster: Cluster, node: str, user: str = "demo") -> RawSftp:
    """A session of its own."""
    host, port = cluster.node(node)["sftp"].rsplit(":", 1)
    return await RawSftp.open(
        None,
        await asyncssh.connect(
            host,
            int(port),
            username=user,
            client_keys=[cluster.about["users"][0]["key"]],
            known_hosts=cluster.about["known_hosts"],
            config=[],
            agent_path=None,
        ),
    )
