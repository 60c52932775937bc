"""What systemd does not take is passed over: a node serves, and stops, without it."""

from __future__ import annotations

import logging
import socket
from pathlib import Path

import pytest
import trio

from raftmft.node.host.systemd import notify_systemd


async def test_a_notification_reaches_path_and_abstract_sockets(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for address, path in (
        (str(tmp_path / "notify"), str(tmp_path / "notify")),
        (f"\0{tmp_path}/notify", f"@{tmp_path}/notify"),
    ):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            systemd.bind(address)
            monkeypatch.setenv("NOTIFY_SOCKET", path)
            await notify_systemd("READY=1", 30)
            assert systemd.recv(100) == b"READY=1"


@pytest.mark.parametrize("kind", ["missing", "full", "no socket", "too long", "a stream"])
async def test_an_unusable_notification_socket_logs_one_warning(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    path = tmp_path / "notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM if kind == "a stream" else socket.SOCK_DGRAM) as systemd:
        if kind in ("full", "a stream"):
            systemd.bind(str(path))
        if kind == "full":
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as other, pytest.raises(BlockingIOError):
                other.setblocking(False)
                while True:
                    other.sendto(b"x", str(path))
        if kind == "no socket":
            path.write_text("")
        monkeypatch.setenv("NOTIFY_SOCKET", str(path / ("x" * 200)) if kind == "too long" else str(path))
        with caplog.at_level(logging.WARNING), trio.fail_after(60):
            await notify_systemd("READY=1", 0.05)
    (line,) = caplog.messages
    assert "could not notify systemd of READY=1" in line and str(path) in line
