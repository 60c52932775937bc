"""Runs a program without a shell, with a clean environment and limited output, and then kills its process group.

`run_allowed` is for programs that a rule names, and `run` is for those that raftmft itself names. The caller enforces a
timeout by cancelling, which kills the process group. The program's parent process is `supervisor.py`. Starting
one costs more than most programs do, so it is kept for the next program.
"""

from __future__ import annotations

import array
import json
import os
import pwd
import socket
import subprocess
import time
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import trio
from trio.lowlevel import FdStream

from raftmft.errors import first_exception
from raftmft.immutable import immutable
from raftmft.interpreter import python_command
from raftmft.node.egress.errors import Failed
from raftmft.node.egress.idle_pool import IdlePool
from raftmft.node.egress.supervisor import CHILD_OPTION, REUSE
from raftmft.node.egress.watched_input import WatchedInput
from raftmft.node.host.settings import COMMAND_USER, FILE_NAME, Settings
from raftmft.text.display import clipped

MAX_OUTPUT_BYTES = 1 << 20
MAX_END_S = 5.0
MAX_IDLE_SUPERVISORS = 16
ACCOUNT_CACHE_S = 1.0
LIFETIME_S = 60.0
"""An older supervisor starts no further program, so a change to its systemd unit applies after this time."""
SUPERVISOR = python_command("-I", "-S", str(Path(__file__).with_name("supervisor.py")), CHILD_OPTION)
SUPERVISOR_SOCKET = "/run/raftmft-command.sock"
ENVIRONMENT = {"PATH": "/usr/local/bin:/usr/bin:/bin", "LANG": "C.UTF-8"}
_IS_EXECUTABLE = """test -f "$1" && test -x "$1" || exit 1
read -r line < "$1"
case $line in '#!'*) set -f -- ${line#??}; test -x "$1";; esac"""
Stdin = AsyncIterable[bytes] | WatchedInput | None
Sink = Callable[[bytes], Awaitable[object]]
_ACCOUNTS: dict[str, tuple[dict[str, Any], float]] = {}
# The socket of an idle supervisor is readable only if the process has exited.
_SUPERVISORS = IdlePool[trio.SocketStream](MAX_IDLE_SUPERVISORS, lambda stream: not stream.socket.is_readable())


@immutable
class Ran:
    """The result of a program. `status` is the exit code, or the negated number of the signal that killed it."""

    status: int
    output: bytes
    errors: bytes

    @property
    def last_line(self) -> str:
        """The last line of standard error, or of standard output if there is none. It is safe to print."""
        return clipped((self.errors.strip() or self.output.strip()).rpartition(b"\n")[2].decode(errors="replace"), 200)


def check_program(program: str) -> None:
    """Raises ValueError unless the path has a form that the setting `commands` can allow."""
    if not program.startswith("/") or os.path.normpath(program) != program or "{{" in program or "\0" in program:
        raise ValueError("the program must be an absolute path like /usr/local/bin/import, without .. or placeholders")


async def run_allowed(
    settings: Settings,
    argv: Sequence[str],
    stdin: Stdin = None,
    *,
    env: Mapping[str, str] | None = None,
    sink: Sink | None = None,
) -> Ran:
    """Like `run`, but only for a program in the setting `commands`, and as `command_user`."""
    return await _run_for(argv[0], settings, argv, stdin, env, sink)


async def check_allowed(settings: Settings, program: str) -> None:
    """Raises Failed unless `run_allowed` could start the program, which is not run."""
    if (await _run_for(program, settings, ["/bin/sh", "-c", _IS_EXECUTABLE, "sh", program], None, None, None)).status:
        raise Failed(
            f"{program} or its interpreter is missing on {settings.name}, or {settings.command_user} may not "
            "run it; install it, and check its permissions",
            is_local=True,
        )


async def _run_for(
    program: str,
    settings: Settings,
    argv: Sequence[str],
    stdin: Stdin,
    env: Mapping[str, str] | None,
    sink: Sink | None,
) -> Ran:
    user = settings.command_user
    if os.path.normpath(program) != program or {program, os.path.dirname(program) + "/"}.isdisjoint(settings.commands):
        raise Failed(
            f'{settings.name} does not allow this program; add commands = ["{clipped(program)}"] to its '
            f"{FILE_NAME} and restart it",
            unavailable=True,
            is_local=True,
        )
    account, expires_s = _ACCOUNTS.get(user, ({}, 0.0))
    if not account or time.monotonic() >= expires_s:
        account = await trio.to_thread.run_sync(_account, user, abandon_on_cancel=True)
        _ACCOUNTS[user] = account, time.monotonic() + ACCOUNT_CACHE_S
    if account.get("user") == os.geteuid():
        return await run(argv, stdin, env=env, sink=sink)
    request = {"args": argv, "env": {**ENVIRONMENT, **(env or {})}}
    if os.geteuid() == 0:
        if not account:
            raise Failed(
                f"{settings.name} has no user {user} to run commands as; on that host, run useradd --system {user}",
                unavailable=True,
                is_local=True,
            )
        async with _SUPERVISORS.borrowed(None, partial(_start_supervisor, program), LIFETIME_S) as supervisor:
            return await _communicate(supervisor, request | account, stdin, sink)
    if user != COMMAND_USER:
        raise Failed(
            f"{settings.name} does not run as root and cannot switch to {user}; remove command_user from its "
            f"{FILE_NAME}, and set User= with systemctl edit raftmft-command@.service",
            unavailable=True,
            is_local=True,
        )
    # Different programs never share a unit.
    async with _SUPERVISORS.borrowed(program, partial(_start_unit, settings), LIFETIME_S) as supervisor:
        return await _communicate(supervisor, request, stdin, sink)


async def run(
    argv: Sequence[str],
    stdin: Stdin = None,
    *,
    env: Mapping[str, str] | None = None,
    sink: Sink | None = None,
) -> Ran:
    """Runs a program as the node's user, in "/". Raises Failed if it cannot start or writes too much.

    If there is a `sink`, it receives standard output, without a limit. An exception from `stdin` or `sink` is
    propagated, and the program is then killed without seeing the end of its input.
    """
    async with _SUPERVISORS.borrowed(None, partial(_start_supervisor, argv[0]), LIFETIME_S) as supervisor:
        return await _communicate(supervisor, {"args": argv, "env": {**ENVIRONMENT, **(env or {})}}, stdin, sink)


def _account(user: str) -> dict[str, Any]:
    if user.isdecimal():  # In a container, the user may have no name.
        return {"user": int(user), "group": int(user), "extra_groups": []}
    try:
        entry = pwd.getpwnam(user)
    except KeyError, ValueError:
        return {}
    return {"user": entry.pw_uid, "group": entry.pw_gid, "extra_groups": os.getgrouplist(user, entry.pw_gid)}


@asynccontextmanager
async def _start_unit(settings: Settings) -> AsyncIterator[trio.SocketStream]:
    try:
        supervisor = await trio.open_unix_socket(SUPERVISOR_SOCKET)
    except OSError:
        raise Failed(
            f"{settings.name} cannot run commands as {settings.command_user}; on that host, run systemctl enable --now "
            "raftmft-command.socket (without systemd, set command_user to the node's own user)",
            unavailable=True,
            is_local=True,
        ) from None
    with supervisor.socket:
        yield supervisor


@asynccontextmanager
async def _start_supervisor(program: str) -> AsyncIterator[trio.SocketStream]:
    here, there = trio.socket.socketpair()
    with here:
        try:
            with there:
                process = await trio.lowlevel.open_process(
                    SUPERVISOR,
                    stdin=there.fileno(),
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.DEVNULL,
                    env=ENVIRONMENT,
                    start_new_session=True,
                )
        except OSError as error:
            raise Failed(f"{program} cannot be started: {error.strerror}", unavailable=True, is_local=True) from None
        try:
            yield trio.SocketStream(here)
        finally:
            here.close()
            with trio.move_on_after(MAX_END_S, shield=True):
                await process.wait()


async def _send_request(
    supervisor: trio.SocketStream, request: dict[str, Any], stdin: Stdin, kept: ExitStack
) -> list[FdStream]:
    """Sends the request and three pipes to the supervisor. Returns this process's ends of stdin, stdout and stderr."""
    ours = []
    theirs = []
    with ExitStack() as given:
        for our_end in (1, 0, 0):
            ends = os.pipe()
            ours.append(FdStream(ends[our_end]))
            theirs.append(ends[1 - our_end])
            kept.callback(ours[-1].close)
            given.callback(os.close, theirs[-1])
            with suppress(OSError):
                os.fchmod(ends[0], 0o666)  # Lets another user open /dev/stdin.
        if isinstance(stdin, WatchedInput):
            kept.enter_context(stdin.watching(theirs[0]))
        rights = array.array("i", [*theirs, ours[0].fileno()]).tobytes()
        message = REUSE + json.dumps(request).encode() + b"\n"
        sent = await supervisor.socket.sendmsg([message], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, rights)])
    if sent < len(message):
        await supervisor.send_all(message[sent:])
    return ours


async def _communicate(supervisor: trio.SocketStream, request: dict[str, Any], stdin: Stdin, sink: Sink | None) -> Ran:
    program = request["args"][0]
    output = bytearray()
    errors = bytearray()
    end = bytearray()

    async def feed(pipe: FdStream) -> None:
        if isinstance(stdin, WatchedInput):
            await stdin.write_to(pipe)
        elif stdin is not None:
            async for piece in stdin:
                try:
                    await pipe.send_all(piece)
                except trio.BrokenResourceError:  # The program need not read its input.
                    return
        pipe.close()
        with suppress(trio.BrokenResourceError):
            await supervisor.send_all(b".")

    async def gather(stream: trio.abc.ReceiveStream, into: bytearray, sink: Sink | None = None) -> None:
        async for piece in stream:
            if sink:
                await sink(bytes(piece))
            elif len(into) + len(piece) > MAX_OUTPUT_BYTES:
                raise Failed(
                    f"{program} wrote more than {MAX_OUTPUT_BYTES >> 20} MiB and was killed; reduce its output"
                )
            else:
                into += piece

    with ExitStack() as kept:
        try:
            pipes = await _send_request(supervisor, request, stdin, kept)
        except (OSError, trio.BrokenResourceError) as error:
            raise Failed(f"{program} cannot be started: {error}", unavailable=True, is_local=True) from None
        try:
            async with trio.open_nursery() as feeding:
                feeding.start_soon(feed, pipes[0])
                async with trio.open_nursery() as reading:
                    reading.start_soon(gather, pipes[1], output, sink)
                    reading.start_soon(gather, pipes[2], errors)
                    with suppress(trio.BrokenResourceError):
                        while not end.endswith(b"\n") and (piece := await supervisor.receive_some()):
                            end += piece
                feeding.cancel_scope.cancel()
        except ExceptionGroup as group:
            raise first_exception(group) from None
    try:
        return Ran(int(end), bytes(output), bytes(errors))
    except ValueError:
        why = clipped(end.decode(errors="replace").strip('"')) or "its supervisor process exited; see the system log"
        raise Failed(f"{program} cannot be run: {why}", unavailable=True, is_local=bool(end)) from None
