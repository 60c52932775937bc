"""Encrypted packets take a short way of our own: the same bytes as asyncssh's, however they arrive."""

from __future__ import annotations

import asyncio
import ctypes.util
import os
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any
from unittest import mock

import asyncssh
import pytest
from asyncssh.constants import MSG_IGNORE
from asyncssh.encryption import GCMEncryption, get_encryption

from raftmft.protocols.ssh import umac
from raftmft.protocols.ssh.ciphers import in_place_of
from raftmft.protocols.ssh.sftp import packets as p
from tests.support.worker.fake_node import CONNECTION_ENDED, FakeNode
from tests.support.worker.raw_client import RawSftp, s

pytestmark = pytest.mark.slow

GCM = "aes128-gcm@openssh.com"
CTR = "aes128-ctr"
CONTENT = Random(7).randbytes(3_000_001)
every_kind = pytest.mark.parametrize(
    "name, mac",
    [
        (GCM, "hmac-sha2-256"),
        (CTR, "hmac-sha2-256-etm@openssh.com"),
        ("aes256-ctr", "hmac-sha2-512"),
        *([(CTR, umac.NAME)] if umac.IS_AVAILABLE else []),
    ],
)


@every_kind
def test_the_cipher_output_matches_asyncssh(name: str, mac: str) -> None:
    key = os.urandom(int(name[3:6]) // 8)
    mac_key = os.urandom(umac.KEY_BYTES if mac == umac.NAME else 32)
    iv = os.urandom(4 if name == GCM else 8) + b"\xff" * 7 + b"\xfe"  # its counter passes zero
    theirs, *stock = (get_encryption(name.encode(), key, iv, mac.encode(), mac_key, "etm" in mac) for _ in range(3))
    ours, opener = map(in_place_of, stock)
    for number in range(4):
        packet = os.urandom(16 * number + 16)
        header = len(packet).to_bytes(4, "big")
        line = memoryview(b"".join(theirs.encrypt_packet(number, header, packet)))
        assert b"".join(ours.encrypt(number, header, packet)) == line
        assert opener.unpack_length(line, 0) == opener.unpack_length(line, 0) == (len(packet),)
        assert opener.open(number, line) == packet
    opener.unpack_length(line, 0)
    with pytest.raises(asyncssh.MACError):
        opener.open(4, line)  # the same once more


def test_openssh_negotiates_the_cheapest_mac_that_is_available(node: FakeNode) -> None:
    """Its list begins with UMAC-64, which is not offered."""
    mac = umac.NAME if ctypes.util.find_library("nettle") == "libnettle.so.8" else "hmac-sha2-256-etm@openssh.com"
    assert f"cipher: {CTR} MAC: {mac} " in node.sftp("ls\n", "-v", "-c", CTR).stderr.decode()


async def exchange(sftp: RawSftp, name: str) -> None:
    """Content goes in and comes out whole."""
    await sftp.put(name, CONTENT)
    assert await sftp.read_all(name) == CONTENT


@every_kind
def test_packets_are_decrypted_however_the_stream_is_split(node: FakeNode, name: str, mac: str) -> None:
    """The client's bytes leave in pieces that have nothing to do with its packets."""

    async def main() -> None:
        sftp = await RawSftp.open(node, encryption_algs=[name], mac_algs=[mac])
        transport = sftp.connection._transport
        chance = Random(3)

        def send(data: bytes) -> None:
            start = 0
            while start < len(data):
                end = start + chance.choice((1, 3, 17, 1000, 70_000))
                held.extend(data[start:end])
                start = end
                if chance.random() < 0.5:
                    transport.write(bytes(held))
                    held.clear()
            asyncio.get_running_loop().call_soon(flush)

        def flush() -> None:
            transport.write(bytes(held))
            held.clear()

        held = bytearray()
        sftp.connection._send = send
        await exchange(sftp, "/cut")
        await sftp.close()

    asyncio.run(main())


@every_kind
def test_packets_of_two_channels_and_other_packets_arrive_together(node: FakeNode, name: str, mac: str) -> None:
    async def main() -> None:
        first = await RawSftp.open(node, encryption_algs=[name], mac_algs=[mac])
        connection = first.connection
        chance = Random(5)
        wire = bytearray()
        channels = [first, await RawSftp.open(node, connection)]
        send_packet = connection.send_packet

        def send_with_few_ignores(kind: int, *args: Any, **options: Any) -> None:
            if kind != MSG_IGNORE or chance.random() < 0.02:
                send_packet(kind, *args, **options)

        with mock.patch.multiple(connection, _send=wire.extend, send_packet=send_with_few_ignores):
            senders = [first] * 200 + chance.choices(channels, k=100)
            numbers = [sftp.send(p.EXTENDED, s("limits@openssh.com")) for sftp in senders]
        connection._send(bytes(wire))
        for sftp, number in zip(senders, numbers, strict=True):
            await sftp.answer(number)
        await first.close()

    asyncio.run(asyncio.wait_for(main(), 60))


@every_kind
def test_a_changed_packet_ends_the_connection(node: FakeNode, name: str, mac: str) -> None:
    async def main() -> None:
        sftp = await RawSftp.open(node, encryption_algs=[name], mac_algs=[mac])
        await sftp.put("/before", b"whole")
        cipher = sftp.connection._send_encryption
        encrypt: Callable[..., tuple[bytes, bytes]] = cipher.encrypt_packet

        def changed(*args: Any) -> tuple[bytes, bytes]:
            packet, tag = encrypt(*args)
            return packet[:-1] + bytes((packet[-1] ^ 1,)), tag

        cipher.encrypt_packet = changed
        with node.disconnects("MAC verification failed"), pytest.raises(CONNECTION_ENDED):
            await sftp.remove("/before")
        await sftp.connection.wait_closed()
        again = await RawSftp.open(node)
        assert await again.read_all("/before") == b"whole"
        await again.close()

    asyncio.run(main())


@pytest.mark.parametrize("ciphers", [(GCM, GCM), (GCM, CTR, GCM), (CTR, GCM, CTR)], ids=["same", "left", "taken up"])
def test_keys_and_ciphers_change_in_the_middle(node: FakeNode, ciphers: tuple[str, ...]) -> None:
    async def main() -> None:
        sftp = await RawSftp.open(node, encryption_algs=[ciphers[0]])
        connection: Any = sftp.connection
        for cipher in ciphers[1:]:
            before = connection._recv_encryption
            connection._enc_algs, connection._rekey_bytes = [cipher.encode()], 1 << 20
            await exchange(sftp, "/rekeyed")
            connection._rekey_bytes = 1 << 40
            assert connection._recv_encryption is not before
            assert (type(connection._recv_encryption) is GCMEncryption) == (cipher == GCM)
        await sftp.close()

    asyncio.run(main())


def test_the_server_asks_for_new_keys_once_enough_was_sent(tmp_path: Path) -> None:
    """A GCM key is good for so much only; the client here would not ask."""
    node = FakeNode(tmp_path, changes="import asyncssh.connection as c; c._DEFAULT_REKEY_BYTES = 1 << 20")

    async def main() -> None:
        sftp = await RawSftp.open(node, encryption_algs=[GCM])
        await sftp.put("/long", CONTENT)
        before = sftp.connection._recv_encryption
        assert await sftp.read_all("/long") == CONTENT
        assert sftp.connection._recv_encryption is not before
        await sftp.close()

    try:
        asyncio.run(main())
    finally:
        node.close()


def test_a_small_client_window_is_respected(node: FakeNode) -> None:
    """asyncssh's client ends a connection that sends more than its window."""

    async def main() -> None:
        connection = await node.connect(encryption_algs=[GCM])
        stdin, stdout, _ = await connection.open_session(
            subsystem="sftp", encoding=None, window=40_000, max_pktsize=5_000
        )
        sftp = RawSftp(connection, stdin, stdout, stdin.channel)
        sftp.raw(b"\x01\x00\x00\x00\x03")
        await sftp._packet()
        await exchange(sftp, "/narrow")
        await sftp.close()

    asyncio.run(main())
