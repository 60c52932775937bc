"""A hung process is ended and reports where it was. One that only waits keeps sending its heartbeat."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from raftmft.errors import ConfigError
from raftmft.node.host import heartbeat, watchdog
from raftmft.node.host.heartbeat import Heartbeat

pytestmark = pytest.mark.slow

HUNG_NODE = """
import ctypes, os, signal
from raftmft.node.host.heartbeat import HEARTBEAT

def hang_here():
    HEARTBEAT.start(in_container=True)
    {}

hang_here()
"""


@pytest.fixture
def systemd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """The socket of a systemd whose unit has WatchdogSec=80ms."""
    monkeypatch.setattr(heartbeat.faulthandler, "register", lambda *_, **__: None)  # These would outlast the test.
    monkeypatch.setattr(heartbeat.faulthandler, "enable", lambda *_: None)
    monkeypatch.setenv("NOTIFY_SOCKET", f"@{tmp_path}")
    monkeypatch.setenv("WATCHDOG_USEC", "80000")
    monkeypatch.setenv("WATCHDOG_PID", str(os.getpid()))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify:
        notify.bind(f"\0{tmp_path}")
        notify.setblocking(False)
        yield notify


def received(systemd: socket.socket) -> list[bytes]:
    messages = []
    try:
        while True:
            messages.append(systemd.recv(100))
    except BlockingIOError:
        return messages


def await_heartbeats(systemd: socket.socket) -> None:
    received(systemd)
    systemd.settimeout(60)
    assert [systemd.recv(100) for _ in range(3)] == [b"WATCHDOG=1"] * 3
    systemd.setblocking(False)


@pytest.mark.parametrize(
    ("hang", "code"),
    [
        ("os.kill(os.getpid(), signal.SIGSTOP); signal.pause()", -signal.SIGUSR2),  # another thread may get the signal
        ("ctypes.PyDLL(None).pause()", -signal.SIGUSR2),  # keeps the interpreter lock
        ("with HEARTBEAT.from_event_loop(True): signal.pause()", -signal.SIGUSR2),
        ("signal.signal(signal.SIGUSR2, signal.SIG_IGN); HEARTBEAT.stop(); signal.pause()", -signal.SIGKILL),
    ],
)
def test_the_watchdog_ends_a_hung_process(hang: str, code: int) -> None:
    done = subprocess.run(
        [sys.executable, "-c", HUNG_NODE.format(hang)],
        capture_output=True,
        text=True,
        timeout=120,
        env=os.environ | {heartbeat.LIMIT_VARIABLE: "1"},
    )
    assert done.returncode == code
    assert "is hung: it has not responded for 1 s" in done.stderr
    assert code == -signal.SIGKILL or "in hang_here" in done.stderr


def test_only_consecutive_periods_without_a_heartbeat_count(monkeypatch: pytest.MonkeyPatch) -> None:
    periods = iter(([False] * (watchdog.PERIODS - 1) + [True]) * 3)

    class Poll:
        def register(self, *_: int) -> None:
            pass

        def poll(self, _: float) -> bool:
            if (has_heartbeat := next(periods, None)) is None:
                os.close(writer)
                return True
            return has_heartbeat and bool(os.write(writer, b"."))

    reader, writer = os.pipe()
    monkeypatch.setattr(watchdog.select, "poll", Poll)
    assert not watchdog.is_hung(reader, 1)
    os.close(reader)


async def test_the_heartbeat_needs_the_event_loop_only_while_the_components_run(systemd: socket.socket) -> None:
    beating = Heartbeat()
    beating.start(in_container=False)
    try:
        assert "WATCHDOG_USEC" not in os.environ, "workers would inherit it"
        await_heartbeats(systemd)  # as during a long start
        with beating.from_event_loop(True):
            pass
        await_heartbeats(systemd)  # as while the files are closed
        with beating.from_event_loop(True):
            received(systemd)
            threading.Event().wait(0.1)  # blocks the event loop for ten periods
            assert len(received(systemd)) <= 1, "only a heartbeat that was already being sent may arrive"
            async with trio.open_nursery() as nursery:
                nursery.start_soon(beating.run)
                await trio.to_thread.run_sync(await_heartbeats, systemd)
                nursery.cancel_scope.cancel()
            with beating.from_event_loop(False):
                await_heartbeats(systemd)  # as during a drill's pause
            received(systemd)
            beating.suspend(60)
        assert received(systemd)[-1] == b"EXTEND_TIMEOUT_USEC=60080000"
    finally:
        beating.stop()


def test_a_watchdog_process_gets_the_heartbeat_and_is_replaced_if_it_ends(
    systemd: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("WATCHDOG_USEC")
    monkeypatch.delenv(heartbeat.LIMIT_VARIABLE, raising=False)
    # The stand-in exits after one byte, with that byte's count as its exit code.
    monkeypatch.setattr(heartbeat, "python_command", lambda *_: ["sh", "-c", "exit $(head -c 1 | wc -c)"])
    beating = Heartbeat()
    beating.start(in_container=True)
    try:
        first = beating._watchdog
        assert first is not None and first.wait(10) == 1
        beating.stop()  # sends a last heartbeat
        second = beating._watchdog
        assert second is not None and second is not first and second.wait(10) == 1
    finally:
        beating.suspend(0)


def test_the_watchdog_of_another_process_gets_no_heartbeat(
    systemd: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WATCHDOG_PID", str(os.getppid()))
    monkeypatch.setenv(heartbeat.LIMIT_VARIABLE, "0")
    threads = set(threading.enumerate())
    Heartbeat().start(in_container=True)
    assert received(systemd) == [] and set(threading.enumerate()) <= threads


@pytest.mark.parametrize("text", ["2m", "-1", "1.5", "86401", "9" * 5000], ids=lambda text: text[:5])
def test_an_invalid_limit_is_refused(text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(heartbeat.LIMIT_VARIABLE, text)
    with pytest.raises(ConfigError, match="RAFTMFT_WATCHDOG_S must be the number of seconds"):
        Heartbeat().start(in_container=True)
