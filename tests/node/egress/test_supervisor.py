"""A supervisor runs one program after another, and no program notices the previous one."""

import json
import os
import signal
import socket
import subprocess
from collections.abc import AsyncGenerator
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from raftmft.interpreter import python_command
from raftmft.node.egress import running, supervisor
from raftmft.node.host.settings import Settings
from tests.support.cluster.harness import process_is_alive

pytestmark = pytest.mark.slow
SETTINGS = Settings("a", "a", commands=("/bin/",))
IN_A_UNIT = """
import os, runpy, sys
main = runpy.run_path(sys.argv[1])["main"]
main.__globals__["_TEMPORARY_DIRECTORIES"] = [sys.argv[2]]
main()
os._exit(0)
"""


async def local_supervisor(script: str = "true", stdin: running.Stdin = None) -> int:
    """Runs a script, and returns the pid of its supervisor."""
    return int((await running.run(["/bin/sh", "-c", f"echo $PPID; {script}"], stdin)).output)


async def unit_supervisor(script: str = "true", shell: str = "/bin/sh") -> int:
    return int((await running.run_allowed(SETTINGS, [shell, "-c", f"echo $PPID; {script}"])).output)


async def wait_for_exit(pid: int) -> None:
    with trio.fail_after(running.LIFETIME_S / 2):
        while process_is_alive(pid):
            await trio.sleep(0.01)


@pytest.fixture
async def private_tmp(nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Starts a supervisor for each connection, as systemd does. Returns the directory that stands for its /tmp."""
    (directory := tmp_path / "tmp").mkdir()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(os, "geteuid", lambda: 123456)
    monkeypatch.setattr(running, "SUPERVISOR_SOCKET", "socket")
    listener = trio.socket.socket(trio.socket.AF_UNIX)
    await listener.bind("socket")
    listener.listen()

    async def run_unit(connection: trio.socket.SocketType) -> None:
        command = python_command("-I", "-S", "-c", IN_A_UNIT, supervisor.__file__, str(directory))
        with connection:
            await trio.run_process(command, stdin=connection)

    async def accept() -> None:
        with listener:
            while True:
                nursery.start_soon(run_unit, (await listener.accept())[0])

    nursery.start_soon(accept)
    return directory


async def test_consecutive_programs_need_one_interpreter_even_if_they_ignore_their_input() -> None:
    async def content(size: int) -> AsyncGenerator[bytes]:
        yield bytes(size)

    assert len({await local_supervisor(stdin=content(size)) for size in (0, 10, 60_000, 1 << 20) * 5}) == 1


async def test_a_program_inherits_nothing_from_the_previous_one() -> None:
    report = ["/bin/sh", "-c", "env; ls /proc/self/fd; grep -E 'SigBlk|SigIgn' /proc/self/status"]
    first = await running.run(report)
    await running.run(["/bin/true"], env={"SECRET": "word"})
    assert await running.run(report) == first


async def test_a_request_may_be_larger_than_the_buffer_of_the_socket() -> None:
    words = ["a" * 100_000] * 5
    assert (await running.run(["/bin/echo", *words])).output.decode().split() == words


async def test_child_processes_are_killed_although_the_supervisor_stays() -> None:
    await wait_for_exit(int((await running.run(["/bin/sh", "-c", "sleep 120 & echo $!"])).output))


async def test_a_supervisor_that_has_died_is_replaced() -> None:
    os.kill(dead := await local_supervisor(), signal.SIGKILL)
    await wait_for_exit(dead)
    assert await local_supervisor() != dead


def test_an_idle_supervisor_ends_with_the_event_loop() -> None:
    assert not process_is_alive(trio.run(local_supervisor))


def test_a_node_of_an_older_version_gets_one_reply_and_then_the_end_of_the_stream() -> None:
    node, there = socket.socketpair()
    with there, subprocess.Popen(running.SUPERVISOR, stdin=there), node, open(os.devnull, "r+b") as null:
        there.close()
        socket.send_fds(node, [b"."], [null.fileno()] * 4)
        node.sendall(json.dumps({"args": ["/bin/true"]}).encode() + b"\n")
        assert node.recv(10) == b"0"
        assert node.recv(10) == b""


async def test_a_unit_is_reused_only_for_the_same_program(private_tmp: Path) -> None:
    first = await unit_supervisor(f"touch {private_tmp}/a; rm {private_tmp}/a")
    assert await unit_supervisor() == first
    assert await unit_supervisor(shell="/bin/bash") != first


@pytest.mark.parametrize("script", ["false", "touch {tmp}/a"])
async def test_a_unit_ends_after_a_failure_or_with_a_temporary_file(private_tmp: Path, script: str) -> None:
    await wait_for_exit(await unit_supervisor(script.format(tmp=private_tmp)))


async def test_a_unit_ends_if_a_process_has_left_the_group(private_tmp: Path, tmp_path: Path) -> None:
    os.mkfifo(fifo := tmp_path / "pid")
    script = f"setsid sh -c 'echo $$ > {fifo}; exec sleep 120' > /dev/null 2>&1 & echo $PPID $(cat {fifo})"
    parent, daemon = map(int, (await running.run_allowed(SETTINGS, ["/bin/sh", "-c", script])).output.split())
    try:
        await wait_for_exit(parent)
    finally:
        with suppress(ProcessLookupError):
            os.kill(daemon, signal.SIGKILL)
