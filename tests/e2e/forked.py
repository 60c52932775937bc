"""Runs raftmft commands in forks of a process that has imported them already.

Tests ask nodes by thousands of commands, and nine tenths of what such a command costs are Python's start and imports.
A fork is still a process of its own, with its arguments, environment, streams and exit code. Nodes are never forked,
and `tests/cli`, `tests/docs` and the demo start commands as users do.
"""

from __future__ import annotations

import functools
import gc
import importlib
import json
import math
import os
import signal
import socket
import subprocess
import sys
import traceback
from collections.abc import Mapping, Sequence
from tempfile import TemporaryFile

RAFTMFT = [sys.executable, "-m", "raftmft"]
NEVER_FORKED = {"node", "dev", "bench"}
READ_AT_START = ("PYTHON", "LD_", "LC_", "LANG", "TZ")
"""Variables that a running interpreter does not look at again."""
MAX_REQUEST_BYTES = 1 << 17


def run(words: Sequence[str], *, env: Mapping[str, str], timeout: float,
        input: bytes | None = None) -> subprocess.CompletedProcess[bytes]:
    """As `subprocess.run([*RAFTMFT, *words], capture_output=True, ...)`. May be called from any thread."""
    parent, began_with = _parent()
    request = json.dumps([list(map(os.fsdecode, words)), dict(env), os.getcwd(), math.ceil(timeout)]).encode()
    if NEVER_FORKED & set(words[:1]) or _read_at_start(env) != began_with or len(request) > MAX_REQUEST_BYTES:
        return subprocess.run([*RAFTMFT, *words], capture_output=True, env=env, timeout=timeout, input=input)
    ours, theirs = socket.socketpair()
    with ours, TemporaryFile() as stdin, TemporaryFile() as stdout, TemporaryFile() as stderr:
        os.pwrite(stdin.fileno(), input or b"", 0)
        with theirs:
            socket.send_fds(parent, [request], [file.fileno() for file in (stdin, stdout, stderr, theirs)])
        code = ours.recv(2, socket.MSG_WAITALL)  # one byte, and the end of the process
        stdout.seek(0)
        stderr.seek(0)
        if not code:
            raise subprocess.TimeoutExpired(words, timeout, stdout.read(), stderr.read())
        return subprocess.CompletedProcess(words, code[0], stdout.read(), stderr.read())


def _read_at_start(env: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in env.items() if name.startswith(READ_AT_START)}


@functools.cache
def _parent() -> tuple[socket.socket, dict[str, str]]:
    """The process that is forked; it ends with this one."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        os.posix_spawn(sys.executable, [sys.executable, "-P", __file__], os.environ, file_actions=[
            (os.POSIX_SPAWN_DUP2, theirs.fileno(), 0), (os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0),
            (os.POSIX_SPAWN_DUP2, 1, 2)])
    return ours, _read_at_start(os.environ)


def _serve() -> None:
    from raftmft.cli.main import COMMANDS

    for name in COMMANDS.keys() - NEVER_FORKED:
        importlib.import_module(COMMANDS[name][0])
    gc.freeze()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # nobody waits for the forks
    requests = socket.socket(fileno=0)
    while True:
        request, fds, _, _ = socket.recv_fds(requests, MAX_REQUEST_BYTES, 4)
        if not request:
            return
        if not os.fork():
            try:
                os.write(fds[3], bytes([_command(fds[:3], *json.loads(request))]))
            finally:
                os._exit(0)
        for fd in fds:
            os.close(fd)


def _command(streams: list[int], words: list[str], env: dict[str, str], folder: str, timeout_s: int) -> int:
    from raftmft.cli.main import main

    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.alarm(timeout_s)
    for number, fd in enumerate(streams):
        os.dup2(fd, number)
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(env)
    sys.argv = ["raftmft", *words]
    try:
        main()
    except SystemExit as end:
        return int(end.code or 0)
    except Exception:
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
    return 1


if __name__ == "__main__":
    _serve()
