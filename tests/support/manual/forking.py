"""Lets a shell run raftmft commands and nodes as forks (tests/support/suite/forked.py), through fork_client.py.

A fork gets the shell's streams, environment, directory and umask. Signals to the client are not passed on.
"""

from __future__ import annotations

import marshal
import os
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.suite import forked

FORK_CLIENT = Path(__file__).with_name("fork_client.py")
_RUN_AND_EXIT = """
import os, sys
os.umask({umask})
try:
    sys.modules["raftmft.cli.main"].main()
except SystemExit as end:
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(end.code or 0)
"""
"""Skips the interpreter's shutdown, which takes longer than most commands."""


class _Server(socketserver.ThreadingUnixStreamServer):
    socket_type = socket.SOCK_SEQPACKET

    def __init__(self, path: str) -> None:
        super().__init__(path, _Command)
        self.processes: list[subprocess.Popen[bytes]] = []


class _Command(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        request, (stdin, stdout, stderr), _, _ = socket.recv_fds(self.request, forked.MAX_REQUEST_BYTES, 3)
        words, variables, cwd, umask = marshal.loads(request)
        env = {os.fsdecode(name): os.fsdecode(value) for name, value in variables.items()}
        is_node = words[:1] == ["node"]
        prelude = f"import os; os.umask({umask})" if is_node else _RUN_AND_EXIT.format(umask=umask)
        try:
            process = forked.popen(
                [*forked.RAFTMFT, *words],
                prelude=prelude,
                env=env,
                cwd=cwd,
                stdin=stdin,
                stdout=stdout,
                stderr=stderr,
                start_new_session=is_node,
            )
        finally:
            for fd in (stdin, stdout, stderr):
                os.close(fd)
        self.server.processes.append(process)
        self.request.sendall(b"%d" % process.wait())


@contextmanager
def command_server() -> Iterator[str]:
    """Serves in a thread, and gives the value for FORK_SOCKET. Commands that still run at the end are killed."""
    with tempfile.TemporaryDirectory() as folder, _Server(f"{folder}/socket") as server:
        threading.Thread(target=server.serve_forever, args=(0.1,)).start()
        try:
            yield f"{folder}/socket"
        finally:
            server.shutdown()
            for process in server.processes:
                process.kill()


@contextmanager
def forking_program() -> Iterator[Path]:
    """Gives a directory for PATH, with a `raftmft` that runs short commands as forks."""
    with tempfile.TemporaryDirectory() as folder, command_server() as fork_socket:
        program = Path(folder, "raftmft")
        program.write_text(f'#!/bin/sh\nFORK_SOCKET="{fork_socket}" exec "{sys.executable}" -IS "{FORK_CLIENT}" "$@"\n')
        program.chmod(0o755)
        yield program.parent
