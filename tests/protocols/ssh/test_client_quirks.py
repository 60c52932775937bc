"""What clients in the field do that OpenSSH's server takes: answers that nobody asked for, a service that is asked for
again, SYMLINK's paths in either order. The clients are real ones where they can be had.
"""

from __future__ import annotations

import asyncio
import socket
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import paramiko
import pytest
from asyncssh.constants import MSG_REQUEST_FAILURE, MSG_REQUEST_SUCCESS, MSG_SERVICE_ACCEPT, MSG_SERVICE_REQUEST
from asyncssh.packet import String

from raftmft.protocols.ssh.quirks import MAX_SERVICE_REQUESTS, MAX_UNASKED_ANSWERS
from raftmft.protocols.ssh.sftp import packets as p
from tests.support.clients.node import PACKAGES
from tests.support.worker.fake_node import FakeNode
from tests.support.worker.handshakes import is_refused, sending
from tests.support.worker.raw_client import RawSftp, s

pytestmark = pytest.mark.slow

KEY_TYPES = (["-t", "ed25519"], ["-t", "ecdsa"], ["-t", "rsa", "-b", "2048"])


# --- answers -----------------------------------------------------------------------------------------------------
def test_unsolicited_replies_are_ignored_up_to_a_limit(node: FakeNode) -> None:
    async def main() -> None:
        sftp = await RawSftp.open(node)
        for number in range(MAX_UNASKED_ANSWERS):
            sftp.connection.send_packet((MSG_REQUEST_SUCCESS, MSG_REQUEST_FAILURE)[number % 2])
        await sftp.stat("/")
        sftp.connection.send_packet(MSG_REQUEST_FAILURE)
        await asyncio.wait_for(sftp.connection.wait_closed(), 60)

    with node.disconnects("Too many unsolicited replies"):
        asyncio.run(main())


# --- the login ---------------------------------------------------------------------------------------------------
def connected(node: FakeNode, **options: Any) -> paramiko.SSHClient:
    """paramiko as its users call it."""
    client = paramiko.SSHClient()
    client.load_host_keys(str(node.known_hosts))
    client.connect(
        "127.0.0.1", node.port, "anna", allow_agent=False, timeout=60, banner_timeout=60, auth_timeout=60, **options
    )
    return client


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A home whose .ssh has a key of each type, none of them known to the server."""
    folder = tmp_path / "home" / ".ssh"
    folder.mkdir(parents=True)
    for options in KEY_TYPES:
        subprocess.run(["ssh-keygen", "-q", "-N", "", *options, "-f", folder / f"id_{options[1]}"], check=True)
    monkeypatch.setenv("HOME", str(folder.parent))
    return folder


def test_paramiko_logs_in_by_password_whatever_keys_are_in_its_home(node: FakeNode, home: Path) -> None:
    offered = len(node.ops("auth.key"))
    with connected(node, password="anna-secret") as client:
        assert client.open_sftp().listdir("/") is not None
    assert len(node.ops("auth.key")) == offered + len(KEY_TYPES)
    with pytest.raises(paramiko.AuthenticationException):
        connected(node, password="wrong")


def test_paramiko_logs_in_with_the_last_of_its_keys(node: FakeNode, home: Path) -> None:
    others = [str(home / f"id_{kind}") for _, kind, *_ in KEY_TYPES]
    with connected(node, key_filename=[*others, str(node.key_file)]) as client:
        assert client.open_sftp().listdir("/") is not None


def test_a_service_request_after_the_login_ends_the_connection(node: FakeNode) -> None:
    """After it, that is how a session that somebody else had begun was taken for the client's own (CVE-2023-46446)."""

    async def main() -> None:
        connection = await node.connect()
        connection.send_packet(MSG_SERVICE_REQUEST, String("ssh-userauth"))
        await asyncio.wait_for(connection.wait_closed(), 60)

    with node.disconnects("Unexpected service in service request"):
        asyncio.run(main())


@pytest.mark.parametrize(
    ("service", "count", "reason"),
    [
        ("ssh-connection", 1, "Unexpected service in service request"),
        ("ssh-userauth", MAX_SERVICE_REQUESTS + 1, "Too many service requests"),
    ],
)
def test_unknown_or_excessive_service_requests_are_refused(
    node: FakeNode, service: str, count: int, reason: str
) -> None:
    def inject(conn: Any) -> None:
        # Otherwise the client itself would end the connection, at the first answer that it does not expect.
        conn._packet_handlers = conn._packet_handlers | {MSG_SERVICE_ACCEPT: lambda *_: None}
        for _ in range(count):
            conn.send_packet(MSG_SERVICE_REQUEST, String(service))

    is_refused(node, reason, sending(50, inject, strict=True))


# --- symbolic links ----------------------------------------------------------------------------------------------
def by_asyncssh(node: FakeNode, target: str, link: str) -> None:
    async def main() -> None:
        async with await node.connect() as connection, connection.start_sftp_client() as sftp:
            await sftp.symlink(target, link)

    asyncio.run(main())


def by_paramiko(node: FakeNode, target: str, link: str) -> None:
    with connected(node, key_filename=str(node.key_file), look_for_keys=False) as client:
        client.open_sftp().symlink(target, link)


def by_openssh(node: FakeNode, target: str, link: str) -> None:
    node.sftp(f"symlink {target} {link}\n")


def by_libssh(node: FakeNode, target: str, link: str) -> None:
    import ssh.key  # only in the extra test-all
    import ssh.options
    import ssh.session

    session = ssh.session.Session()
    session.options_set(ssh.options.USER, "anna")
    session.options_set(ssh.options.HOST, "127.0.0.1")
    session.options_set_port(node.port)
    session.connect()
    session.userauth_publickey(ssh.key.import_privkey_file(str(node.key_file)))
    sftp = session.sftp_new()
    sftp.init()
    sftp.symlink(target, link)
    session.disconnect()


def by_libssh2(node: FakeNode, target: str, link: str) -> None:
    import ssh2.session  # only in the extra test-all

    with socket.create_connection(("127.0.0.1", node.port), 60) as connection:
        session = ssh2.session.Session()
        session.handshake(connection)
        session.userauth_publickey_fromfile("anna", str(node.key_file))
        session.sftp_init().symlink(target, link)
        session.disconnect()


def by_node(node: FakeNode, target: str, link: str) -> None:
    if not (PACKAGES / "ssh2").exists():
        pytest.skip("ssh2 of node.js is missing: ./scripts/setup test-all")
    subprocess.run(
        [
            "node",
            "-e",
            """
        const [port, key, target, link] = process.argv.slice(1)
        const client = new (require('ssh2').Client)()
        const ended = error => { if (error) { console.error(error); process.exitCode = 1 }; client.end() }
        client.on('error', ended).on('ready', () => client.sftp((error, sftp) =>
          error ? ended(error) : sftp.symlink(target, link, ended)))
        client.connect({ host: '127.0.0.1', port, username: 'anna', privateKey: require('fs').readFileSync(key) })
        """,
            str(node.port),
            str(node.key_file),
            target,
            link,
        ],
        check=True,
        timeout=60,
        env={"NODE_PATH": str(PACKAGES), "PATH": "/usr/local/bin:/usr/bin:/bin"},
    )


@pytest.mark.parametrize("client", [by_openssh, by_asyncssh, by_paramiko, by_libssh, by_libssh2, by_node])
def test_every_client_creates_symbolic_links_in_the_right_direction(
    node: FakeNode, client: Callable[[FakeNode, str, str], None]
) -> None:
    link = f"link_{client.__name__}"
    client(node, "target", link)
    made = node.ops("fs.symlink")[-1]
    assert (made.path, made.target) == ((link.encode(),), b"target")


@pytest.mark.parametrize(
    ("version", "is_link_first"),
    [
        ("phpseclib_3.0 (openssl)", True),
        ("phpseclib_0.3", False),
        ("WinSCP_release_6.3.5", True),
        ("libssh-0.5.4", True),
        ("libssh2_1.11.0", False),
        ("ssh2js0.4.10", True),
        ("Go", False),
        ("JSCH-0.1.54", False),
        ("PuTTY_Release_0.83", False),
    ],
)
def test_the_symlink_argument_order_depends_on_the_client(node: FakeNode, version: str, is_link_first: bool) -> None:
    async def main() -> None:
        sftp = await RawSftp.open(node, client_version=version)
        paths = ("link", "target") if is_link_first else ("target", "link")
        await sftp.call(p.SYMLINK, *map(s, paths))
        await sftp.close()
        made = node.ops("fs.symlink")[-1]
        assert (made.path, made.target) == ((b"link",), b"target")
        del node.files["anna"][(b"link",)]

    asyncio.run(main())
