"""Files are all there is: commands, shells, forwarding, agents, X11, tunnels and variables are refused, at once."""

from __future__ import annotations

import asyncio
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import asyncssh
import pytest
from asyncssh.constants import MSG_REQUEST_FAILURE
from asyncssh.packet import String, UInt32

from tests.support.readiness import readable
from tests.support.worker.fake_node import FakeNode, wait_for
from tests.support.worker.raw_client import RawSftp
from tests.support.worker.refused_requests import CHANNELS, REQUESTS

pytestmark = pytest.mark.slow

LIMIT_S = 60
FORWARDS = {
    "tcpip-forward": (String("127.0.0.1"), UInt32(0)),
    "no-more-sessions@openssh.com": (),
    "no-such-request": (),
}


def ssh(node: FakeNode, *words: str) -> list[str]:
    """OpenSSH's ssh to the worker."""
    return [
        "ssh",
        "-T",
        "-p",
        str(node.port),
        "-F",
        "/dev/null",
        "-i",
        str(node.key_file),
        "-o",
        "BatchMode=yes",
        "-o",
        "ExitOnForwardFailure=yes",
        "-o",
        f"UserKnownHostsFile={node.known_hosts}",
        *words,
    ]


@pytest.fixture
def target() -> Iterator[int]:
    """The port that forwarding is requested to. Nothing may connect to it."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener.getsockname()[1]
        assert not readable(listener), "a connection was forwarded"


def test_each_unsupported_request_is_refused_and_the_session_continues(
    node: FakeNode, target: int, tmp_path: Path
) -> None:
    path = String(str(tmp_path / "socket"))
    forwards = FORWARDS | {"streamlocal-forward@openssh.com": (path,)}
    channels = CHANNELS | {
        "direct-tcpip": (String("127.0.0.1"), UInt32(target), String("127.0.0.1"), UInt32(1)),
        "direct-streamlocal@openssh.com": (path, String(""), UInt32(0)),
    }

    async def main() -> None:
        sftp = await RawSftp.open(node)
        connection = sftp.connection
        for name, fields in REQUESTS.items():
            assert await asyncio.wait_for(sftp.channel._make_request(name.encode(), *fields), LIMIT_S) is False, name
        for name, fields in forwards.items():
            kind, _ = await asyncio.wait_for(connection._make_global_request(name.encode(), *fields), LIMIT_S)
            assert kind == MSG_REQUEST_FAILURE, name
        for name, fields in channels.items():
            channel: Any = asyncssh.channel.SSHClientChannel(
                connection, asyncio.get_running_loop(), "strict", None, "strict", 1 << 20, 32768
            )
            with pytest.raises(asyncssh.ChannelOpenError, match="refused|Unknown channel type"):
                await asyncio.wait_for(channel._open(name.encode(), *fields), LIMIT_S)
        assert (await sftp.stat("/")).mode
        await sftp.close()

    asyncio.run(main())


@pytest.mark.parametrize(
    ("words", "says"),
    [
        (["anna@127.0.0.1", "id"], b"exec request failed"),
        (["anna@127.0.0.1"], b"shell request failed"),
        (["-s", "anna@127.0.0.1", "netconf"], b"subsystem request failed"),
        (["-N", "-R", "0:127.0.0.1:{port}", "anna@127.0.0.1"], b"remote port forwarding failed"),
        (["-W", "127.0.0.1:{port}", "anna@127.0.0.1"], b"stdio forwarding failed"),
    ],
)
def test_openssh_reports_the_refusal_and_exits(node: FakeNode, target: int, words: list[str], says: bytes) -> None:
    words = [word.format(port=target) for word in words]
    done = subprocess.run(ssh(node, *words), input=b"", capture_output=True, timeout=LIMIT_S)
    assert done.returncode == 255 and says in done.stderr, done


@pytest.fixture
def port() -> Iterator[int]:
    """A port that ssh can listen on. It stays bound, so the kernel gives it to no other process."""
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        yield holder.getsockname()[1]


@pytest.mark.parametrize("option", ["-L", "-D"])
def test_connections_to_a_port_forwarded_by_openssh_are_closed(
    node: FakeNode, port: int, target: int, option: str
) -> None:
    where = f"127.0.0.1:{port}" + (f":127.0.0.1:{target}" if option == "-L" else "")
    client = subprocess.Popen(ssh(node, "-N", option, where, "anna@127.0.0.1"), stderr=subprocess.DEVNULL)

    def connect() -> socket.socket | None:
        try:
            return socket.create_connection(("127.0.0.1", port), LIMIT_S)
        except ConnectionRefusedError:
            return None

    try:
        with wait_for("the forwarding port", connect) as connection:
            if option == "-D":  # SOCKS 5 to the target
                connection.sendall(bytes.fromhex("050100 05010001 7f000001") + target.to_bytes(2))
                assert connection.recv(2) == b"\x05\x00"
            assert connection.recv(100) == b""
    finally:
        client.kill()
        client.wait()


def test_sftp_works_despite_refused_agent_x11_and_environment_requests(node: FakeNode, tmp_path: Path) -> None:
    """-A, X11 and variables are asked for beside the subsystem: refused, and no reason to end."""
    done = node.sftp("pwd\n", "-o", "ForwardAgent=yes", "-o", "ForwardX11=yes", "-o", "SetEnv=ANY=thing")
    assert b"Remote working directory: /" in done.stdout
