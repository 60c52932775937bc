"""Starts raftmft commands, nodes and workers as forks of a process that has already imported them.

Interpreter start-up and imports are most of what such a process costs in a test. A fork is still a real process, with
its own arguments, environment, streams, signals and exit code. `tests/e2e/deployment/test_processes.py`, the README's
commands, the demo, the soaks and the benchmarks start the program as users do.

A *fork server* has the modules loaded, and the caches filled that depend on nothing but the code (warm_up.py).
A long-lived fork must be a child of the process that asked for it, so that `wait` and the workers' parent-death signal
work: the server forks twice while that process is a subreaper (prctl(2)). A node has threads and locks and cannot fork
safely, so its first workers are forked before it starts, and wait for their arguments. It gets its backup
processes from the fork server of the commands, except in soaks and after its prelude has changed a namespace.
"""

from __future__ import annotations

import ctypes
import faulthandler
import functools
import gc
import importlib
import inspect
import itertools
import json
import math
import os
import runpy
import signal
import socket
import subprocess
import sys
import threading
import traceback
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from tempfile import TemporaryFile
from types import SimpleNamespace
from typing import Any

RAFTMFT = [sys.executable, "-m", "raftmft"]
WORKER_MODULE = "raftmft.worker.main"
BACKUP_MODULE = "raftmft.features.backup.tasks.main"
NOT_SHORT = {"node", "dev", "bench"}
READ_AT_START = ("PYTHON", "LD_", "LC_", "LANG", "TZ", "MALLOC_")
"""Variables that a running interpreter does not read again. A process that needs other values is not forked,
except within `server_with`.
"""
NODE_SERVERS = 2
"""Each server has its own hash seed. Nodes use them in turn, so state that depends on the order of a set diverges."""
MAX_REQUEST_BYTES = 1 << 17
MAX_DESCRIPTORS = 16
PR_SET_CHILD_SUBREAPER = 36

_ENVIRONMENT = dict(os.environ)
_adoption_lock = threading.Lock()
_turns = itertools.cycle(range(NODE_SERVERS))
_special_servers: dict[frozenset[tuple[str, str]], socket.socket] = {}

uses_one_server = False
"""Set in the quick tier, which is too short to pay for the start of three servers."""


@dataclass
class Request:
    """What a fork runs. The descriptors sent with it get the `numbers`; one more follows them, for the answer."""

    arguments: list[str]
    env: dict[str, str]
    cwd: str
    numbers: list[int]
    timeout_s: int = 0
    """Only short commands have one."""
    new_session: bool = False
    prelude: str = ""
    server_fd: int | None = None
    """The number of a node's connection to the fork server of its backup processes."""

    def encoded(self) -> bytes:
        return json.dumps(asdict(self)).encode()


def run(
    words: Sequence[Any], *, env: Mapping[str, str], timeout: float, input: bytes | None = None
) -> subprocess.CompletedProcess[bytes]:
    """As `subprocess.run([*RAFTMFT, *words], capture_output=True, ...)`. May be called from any thread."""
    arguments = [*RAFTMFT, *map(os.fsdecode, words)]
    request = Request(arguments, dict(env), os.getcwd(), [0, 1, 2], math.ceil(timeout)).encoded()
    if NOT_SHORT & set(words[:1]) or not _can_fork(env) or len(request) > MAX_REQUEST_BYTES:
        return subprocess.run(arguments, capture_output=True, env=env, timeout=timeout, input=input)
    server = _special_servers.get(_read_at_start(env)) or _server("commands")
    ours, theirs = socket.socketpair()
    with ours, TemporaryFile() as stdin, TemporaryFile() as stdout, TemporaryFile() as stderr:
        os.pwrite(stdin.fileno(), input or b"", 0)
        with theirs:
            socket.send_fds(server, [request], [file.fileno() for file in (stdin, stdout, stderr, theirs)])
        code = ours.recv(2, socket.MSG_WAITALL)  # one byte, and the end of the process
        stdout.seek(0)
        stderr.seek(0)
        if not code:
            raise subprocess.TimeoutExpired(words, timeout, stdout.read(), stderr.read())
        return subprocess.CompletedProcess(words, code[0], stdout.read(), stderr.read())


def popen(arguments: Sequence[Any], *, prelude: str = "", **options: Any) -> subprocess.Popen[Any]:
    """As `subprocess.Popen`, for `[*RAFTMFT, ...]` and `[sys.executable, "-m", WORKER_MODULE, ...]`.

    `prelude` is Python code that runs first, after the imports. The options that apply are the streams, `text`, `env`,
    `cwd`, `pass_fds` and `start_new_session`. If `env` changes a variable of READ_AT_START, a new interpreter starts.
    """
    arguments = list(map(os.fsdecode, arguments))
    assert arguments[:2] == RAFTMFT[:2] and arguments[2] in ("raftmft", WORKER_MODULE), arguments
    if _can_fork(options.get("env") or os.environ):
        return _Forked(arguments, prelude, **options)
    program = f"{prelude}\nimport runpy\nrunpy.run_module({arguments[2]!r}, run_name='__main__')"
    return subprocess.Popen([sys.executable, "-c", program, *arguments[3:]] if prelude else arguments, **options)


@contextmanager
def server_with(**variables: str) -> Iterator[None]:
    """Also forks the processes that need these variables of READ_AT_START, from one additional fork server.

    The server costs about as much as starting one node in a new interpreter. Its forks share one hash seed.
    """
    env = _ENVIRONMENT | variables
    with _start_server("both", env) as server:
        _special_servers[_read_at_start(env)] = server
        try:
            yield
        finally:
            del _special_servers[_read_at_start(env)]


class _Forked(subprocess.Popen):
    """Popen makes the pipes, and waits and signals as always; only the creation of the child is replaced."""

    def __init__(self, arguments: list[str], prelude: str = "", **options: Any) -> None:
        self._prelude = prelude
        super().__init__(arguments, **options)

    def _execute_child(self, *values: Any) -> None:
        given = inspect.signature(subprocess.Popen._execute_child).bind(self, *values).arguments
        streams = (given["p2cread"], given["c2pwrite"], given["errwrite"])
        fds = {number: number if fd == -1 else fd for number, fd in enumerate(streams)}
        fds |= {fd: fd for fd in given["pass_fds"]}
        request = Request(
            given["args"],
            dict(given["env"] or os.environ),
            os.fsdecode(given["cwd"] or os.getcwd()),
            list(fds),
            new_session=given["start_new_session"],
            prelude=self._prelude,
        )
        self.pid = self._fork(request, list(fds.values()))
        self._child_created = True
        self._close_pipe_fds(
            *(given[end] for end in ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite"))
        )

    def _fork(self, request: Request, fds: list[int]) -> int:
        from tests.support import tiers

        with _adopting():
            server = _special_servers.get(_read_at_start(request.env)) or _server(_server_for(request.arguments))
            if request.arguments[3:4] == ["node"] and not tiers.IN_SOAK:
                request.server_fd = max(request.numbers) + 1
                request.numbers.append(request.server_fd)
                fds.append(_server("commands").fileno())
            return _ask(server, request, fds)


@contextmanager
def _adopting() -> Iterator[None]:
    """Within the block, this process becomes the parent of any descendant whose own parent ends."""
    prctl = ctypes.CDLL(None).prctl
    with _adoption_lock:
        prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        try:
            yield
        finally:
            prctl(PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)


def _server_for(arguments: list[str]) -> str:
    if arguments[2] == WORKER_MODULE:
        return "nodes0"
    return f"nodes{next(_turns)}" if arguments[3:4] == ["node"] else "commands"


def _ask(server: socket.socket, request: Request, fds: list[int]) -> int:
    """The id of the process that took the request."""
    ours, theirs = socket.socketpair()
    with ours:
        with theirs:
            socket.send_fds(server, [request.encoded()], [*fds, theirs.fileno()])
        answer = ours.recv(32)
    assert answer, "the fork server has ended; `python -m tests.support.suite.forked nodes < /dev/null` shows why"
    return int(answer)


def _can_fork(env: Mapping[str, str]) -> bool:
    return _read_at_start(env) in (_read_at_start(_ENVIRONMENT), *_special_servers)


def _read_at_start(env: Mapping[str, str]) -> frozenset[tuple[str, str]]:
    return frozenset((name, env[name]) for name in env if name.startswith(READ_AT_START))


def _server(name: str) -> socket.socket:
    """The connection to a fork server, which ends with this process."""
    return _lasting_server("both" if uses_one_server else name)


@functools.cache
def _lasting_server(name: str) -> socket.socket:
    return _start_server(name, _ENVIRONMENT)


def _start_server(name: str, env: Mapping[str, str]) -> socket.socket:
    """The connection to a new fork server, which ends when the connection is closed."""
    from tests.support.suite import slow_results

    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    results = str(slow_results.folder or "")
    with theirs:
        os.posix_spawn(
            sys.executable,
            [sys.executable, "-P", __file__, name, results],
            env,
            file_actions=[
                (os.POSIX_SPAWN_DUP2, theirs.fileno(), 0),
                (os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0),
                (os.POSIX_SPAWN_DUP2, 1, 2),
            ],
        )
    return ours


# --- in the fork server and its forks -------------------------------------------------------------
def _serve(name: str, results: str = "") -> None:
    gc.disable()  # nearly all objects that are created before the first fork live until the end
    from raftmft.cli.main import COMMANDS
    from tests.support.suite import slow_results, warm_up

    os.closerange(3, os.sysconf("SC_OPEN_MAX"))  # an inherited pipe would never be closed, and its reader would hang
    modules = []
    if name in ("commands", "both"):
        modules += [COMMANDS[command][0] for command in COMMANDS.keys() - NOT_SHORT]
    if name != "commands":
        modules += ["raftmft.cli.server.node", "raftmft.server.process", WORKER_MODULE]
    for module in [*modules, "raftmft.node.host.restart", "tests.support.cluster.injection"]:
        importlib.import_module(module)
    if name in ("commands", "both"):
        warm_up.for_commands()
    if name != "commands":
        warm_up.for_nodes()
    if results:
        slow_results.reuse(Path(results))
    gc.collect()
    gc.freeze()
    gc.enable()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # nobody waits for the forks here
    requests = socket.socket(fileno=os.dup(0))
    while received := _receive(requests):
        request, fds = received
        if request.arguments[-1] == BACKUP_MODULE:
            warm_up.for_backups()
        if not os.fork():
            requests.close()
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            if request.timeout_s:
                _run_short(request, fds)
            _leave_parent()
            _run(request, fds)
        for fd in fds:
            os.close(fd)


def _receive(requests: socket.socket) -> tuple[Request, list[int]] | None:
    message, fds, _, _ = socket.recv_fds(requests, MAX_REQUEST_BYTES, MAX_DESCRIPTORS)
    return (Request(**json.loads(message)), fds) if message else None


def _leave_parent() -> None:
    """Continues in a child of this process, once this one has ended and the subreaper has adopted the child."""
    parent = os.getpid()
    if os.fork():
        os._exit(0)
    while os.getppid() == parent:
        os.sched_yield()


def _enter(request: Request, fds: list[int]) -> None:
    """Takes over the descriptors, directory, environment and arguments of the request."""
    highest = max(*fds, *request.numbers)
    for offset, fd in enumerate(fds, 1):  # in two steps, since a number may be in use for another descriptor
        os.dup2(fd, highest + MAX_DESCRIPTORS + offset)
        os.close(fd)
    for offset, number in enumerate(request.numbers, 1):
        os.dup2(highest + MAX_DESCRIPTORS + offset, number)
        os.close(highest + MAX_DESCRIPTORS + offset)
    os.chdir(request.cwd)
    os.environ.clear()
    os.environ.update(request.env)
    module_at = request.arguments.index("-m") + 1
    sys.orig_argv, sys.argv = request.arguments, request.arguments[module_at:]


def _run_short(request: Request, fds: list[int]) -> None:
    from raftmft.cli.main import main

    code = 1
    try:
        signal.alarm(request.timeout_s)
        _enter(request, fds[:-1])
        main()
    except SystemExit as end:
        code = int(end.code or 0)
    except Exception:
        traceback.print_exc()
    finally:
        try:
            sys.stdout.flush()
            sys.stderr.flush()
            os.write(fds[-1], bytes([code]))
        finally:
            os._exit(0)


def _run(request: Request, fds: list[int]) -> None:
    """Runs a long-lived program. It ends by SystemExit, so the interpreter shuts down as it normally does."""
    if request.new_session:
        os.setsid()
    with socket.socket(fileno=fds.pop()) as answer:
        answer.sendall(str(os.getpid()).encode())
    _enter(request, fds)
    faulthandler.enable()
    sys.modules["raftmft.node.host.restart"]._ENVIRONMENT = request.env  # it was read at import
    namespaces = _namespaces()
    exec(request.prelude, {})
    if sys.argv[0] == WORKER_MODULE:
        sys.exit(sys.modules[WORKER_MODULE].main())
    if sys.argv[0] == BACKUP_MODULE:
        runpy.run_module(BACKUP_MODULE, run_name="__main__")
    if sys.argv[1] == "node":
        _fork_workers(Path(sys.argv[sys.argv.index("--data-dir") + 1]))
    if request.server_fd is not None:
        if _namespaces() == namespaces:
            _fork_backup_processes(socket.socket(fileno=request.server_fd))
        else:
            os.close(request.server_fd)  # its forks would use the machine's real network
    sys.modules["raftmft.cli.main"].main()


def _namespaces() -> list[str]:
    return [os.readlink(f"/proc/thread-self/ns/{kind}") for kind in ("net", "mnt")]


def _fork_workers(data_dir: Path) -> None:
    """Forks the first workers of the node that this process is about to be. Replacements start as in production."""
    from raftmft.errors import ConfigError
    from raftmft.node.host.settings import load
    from raftmft.node.workers import workers

    try:
        count = load(data_dir).worker_count
    except ConfigError:
        return  # the node reports it
    waiting: list[socket.socket] = []
    for _ in range(count):
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        if not os.fork():
            for other in (ours, *waiting):
                other.close()
            if not (received := _receive(theirs)):
                os._exit(0)
            theirs.close()
            _run(*received)
        theirs.close()
        waiting.append(ours)

    class Worker(_Forked):
        def _fork(self, request: Request, fds: list[int]) -> int:
            with waiting.pop() as connection:
                return _ask(connection, request, fds)

    def start(arguments: list[str], **options: Any) -> subprocess.Popen[bytes]:
        return (Worker if waiting else subprocess.Popen)(arguments, **options)

    workers.subprocess = SimpleNamespace(Popen=start, DEVNULL=subprocess.DEVNULL)


def _fork_backup_processes(server: socket.socket) -> None:
    """Makes the node that this process is about to be ask `server` for its backup processes."""
    import trio

    server.set_inheritable(False)

    class BackupProcess(_Forked):
        def _fork(self, request: Request, fds: list[int]) -> int:
            # In the session of the tests, its threads of low priority would hardly get to run.
            request.new_session = True
            with _adopting():
                return _ask(server, request, fds)

    def start(arguments: list[str], **options: Any) -> subprocess.Popen[bytes]:
        return (BackupProcess if arguments[-1] == BACKUP_MODULE else subprocess.Popen)(arguments, **options)

    trio._subprocess.subprocess = SimpleNamespace(**vars(subprocess) | {"Popen": start})


if __name__ == "__main__":
    _serve(*sys.argv[1:])
