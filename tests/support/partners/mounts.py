"""A real network file system that a test can hang: sshfs, connected directly to OpenSSH's sftp-server."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.cluster.harness import wait_for
from tests.support.openssh.reference_server import SERVER


def marked(directory: Path) -> Path:
    """Creates a directory with the marker of a mount."""
    directory.mkdir()
    (directory / ".raftmft-mount").touch()
    return directory


@contextmanager
def mounted(share: Path, point: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Yields the file server. After SIGSTOP to it, a process that uses the mount cannot be killed."""
    point.mkdir(exist_ok=True)
    here, there = socket.socketpair()
    with here, there:
        server = subprocess.Popen([SERVER], stdin=here, stdout=here)
        client = subprocess.Popen(["sshfs", "-f", "-o", "passive", f":{share}", point], stdin=there, stdout=there)
    with server, client:
        try:
            wait_for("the mount", lambda: os.path.ismount(point))
            yield server
        finally:
            server.send_signal(signal.SIGCONT)
            subprocess.run(["fusermount3", "-u", "-z", point], check=False)
            client.kill()
            server.kill()
