"""OpenSSH's client is led to AES-GCM, and every other client connects as it would without that."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path
from typing import Any
from unittest import mock

import asyncssh
import pytest

from raftmft.protocols.ssh.cipher_offer import ciphers_to_offer
from raftmft.protocols.ssh.options import PROFILES
from tests.support.worker.fake_node import FakeNode, random_file

pytestmark = pytest.mark.slow

GCM128 = b"aes128-gcm@openssh.com"
GCM256 = b"aes256-gcm@openssh.com"
PATIENT = {"ssh_offer_wait_s": 3600, "ssh_nearby_round_trip_s": 3600}
EARLY_REKEY = "import asyncssh.connection as c; c._DEFAULT_REKEY_BYTES = 1 << 19\n"


def offer_to_silent_client(node: FakeNode, software: str) -> bytes:
    """Returns the KEXINIT for a client that always lets the server speak first."""
    with socket.create_connection(("127.0.0.1", node.port), 60) as client, client.makefile("rb") as stream:
        stream.readline()
        client.sendall(f"SSH-2.0-{software}\r\n".encode())
        return stream.read(int.from_bytes(stream.read(4), "big"))


@pytest.mark.parametrize("profile", PROFILES)
def test_the_offer_is_narrowed_only_to_listed_ciphers_that_are_as_strong(profile: str) -> None:
    allowed = [name.encode() for name in PROFILES[profile].encryption]
    for listed, offered in [
        ([b"other", b"aes128-ctr", GCM256, GCM128], [GCM128, GCM256]),
        ([b"aes192-ctr", GCM128, GCM256], [GCM256]),
        ([b"aes256-ctr", GCM128], allowed),
        ([b"other"], allowed),
        ([], allowed),
    ]:
        assert ciphers_to_offer(allowed, listed, listed) == offered
    assert all(name in ciphers_to_offer(allowed, [name], [name]) for name in allowed)
    assert ciphers_to_offer(allowed, [GCM128], [b"aes128-ctr"]) == allowed


def test_openssh_keeps_gcm_whoever_rekeys_and_no_other_client_is_waited_for(tmp_path: Path) -> None:
    data = random_file(tmp_path / "sent", 3_000_000)
    with FakeNode(tmp_path, changes=EARLY_REKEY, timings=PATIENT) as node:
        for batch, limit in ((f"put {tmp_path}/sent f\n", "700K"), (f"get f {tmp_path}/back\n", "1G")):
            log = node.sftp(batch, "-v", "-c", f"aes128-ctr,{GCM128.decode()}", "-o", f"RekeyLimit={limit}").stderr
            assert log.count(b"client->server cipher: ") == log.count(b"client->server cipher: " + GCM128) > 1
        for software in ("OpenSSH-keyscan", "paramiko_3.4.0"):
            assert b"aes128-ctr" in offer_to_silent_client(node, software)
    assert (tmp_path / "back").read_bytes() == data


def test_a_client_that_claims_to_be_openssh_and_waits_gets_the_full_offer(node: FakeNode) -> None:
    class Waiting(asyncssh.SSHClient):
        def connection_made(self, conn: Any) -> None:
            def receive_version() -> bool:
                with mock.patch.object(conn, "_send_kexinit"):
                    is_complete: bool = conn._recv_version()
                conn._kexinit_sent = False
                return is_complete

            conn._recv_handler = receive_version

    async def main() -> None:
        async with await node.connect(
            client_factory=Waiting, client_version="OpenSSH_9.2", encryption_algs=["aes128-ctr", GCM128.decode()]
        ) as connection:
            assert connection.get_extra_info("send_cipher") == "aes128-ctr"

    asyncio.run(main())
