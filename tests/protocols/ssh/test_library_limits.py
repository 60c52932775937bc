"""The worker's own limits apply to clients, and asyncssh's stricter defaults do not."""

from __future__ import annotations

import asyncio
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack
from random import Random

import asyncssh
import pytest
from asyncssh.constants import MSG_GLOBAL_REQUEST
from asyncssh.packet import Boolean, String

from raftmft.protocols.ssh.server import MAX_CHANNELS, MAX_OFFERS
from raftmft.protocols.ssh.sftp import packets as p
from tests.support.worker.channels import channel, run
from tests.support.worker.fake_node import CONNECTION_ENDED, FakeNode
from tests.support.worker.raw_client import RawSftp, s

pytestmark = pytest.mark.slow

MIB = 1 << 20
CONTENT = Random(11).randbytes(6 * MIB)


@pytest.fixture(scope="module")
def rekeying_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FakeNode]:
    """Asks for new keys after each MiB."""
    changes = f"import asyncssh.connection as c; c._DEFAULT_REKEY_BYTES = {MIB}"
    with FakeNode(tmp_path_factory.mktemp("rekeying"), changes=changes) as node:
        yield node


def test_a_client_logs_in_while_more_than_100_others_have_not(node: FakeNode) -> None:
    with ExitStack() as stack:
        for _ in range(110):
            waiting = stack.enter_context(socket.create_connection(("127.0.0.1", node.port), 60))
            assert waiting.recv(8, socket.MSG_WAITALL) == b"SSH-2.0-"
        assert run(node, lambda sftp: sftp.stat("/")).mode


def test_an_agent_may_offer_many_keys_before_the_right_one(node: FakeNode) -> None:
    others = [asyncssh.generate_private_key("ssh-ed25519") for _ in range(MAX_OFFERS)]
    # The client's first request, with the method "none", counts too.
    assert run(node, lambda sftp: sftp.stat("/"), client_keys=[*others[1:], node.key]).mode
    with node.disconnects("Too many authentication failures"), pytest.raises(CONNECTION_ENDED):
        run(node, lambda sftp: sftp.stat("/"), client_keys=[*others, node.key])


def test_a_closed_channel_counts_while_its_data_is_unread(node: FakeNode) -> None:
    async def test(sftp: RawSftp) -> None:
        loop = asyncio.get_running_loop()
        for _ in range(MAX_CHANNELS - 1):
            unstarted = asyncssh.SSHClientChannel(sftp.connection, loop, "strict", None, "strict", MIB, 32768)
            await unstarted._open(b"session")
            unstarted.write(b"unread")
            unstarted.close()
            await unstarted.wait_closed()
        with pytest.raises(asyncssh.ChannelOpenError, match="Session refused"):
            await channel(sftp.connection)

    run(node, test)


def test_a_client_may_send_other_packets_during_a_key_exchange(node: FakeNode) -> None:
    async def test(sftp: RawSftp) -> None:
        before = sftp.connection._recv_encryption
        sftp.connection._send_kexinit()
        sftp.connection._kexinit_sent = True
        sftp.connection._send_packet(MSG_GLOBAL_REQUEST, (String("keepalive@openssh.com"), Boolean(False)))
        assert (await sftp.stat("/")).mode
        assert sftp.connection._recv_encryption is not before

    run(node, test)


def test_a_client_may_not_begin_two_key_exchanges_at_once(node: FakeNode) -> None:
    async def test(sftp: RawSftp) -> None:
        sftp.connection._recv_handler = lambda: False
        sftp.connection._send_kexinit()
        sftp.connection._send_kexinit()
        await sftp.connection.wait_closed()

    with node.disconnects("Key exchange already in progress"):
        run(node, test)


def test_the_server_asks_for_new_keys_once_enough_was_received(rekeying_node: FakeNode) -> None:
    async def test(sftp: RawSftp) -> None:
        before = sftp.connection._recv_encryption
        await sftp.put("/received", CONTENT)
        assert sftp.connection._recv_encryption is not before

    run(rekeying_node, test)
    assert rekeying_node.content("received") == CONTENT


def test_new_packets_do_not_overtake_those_that_waited_for_a_key_exchange(rekeying_node: FakeNode) -> None:
    """With small packets, more of them wait than asyncssh sends in one step."""

    async def test(sftp: RawSftp) -> bytes:
        await sftp.put("/ordered", CONTENT)
        reader = await channel(sftp.connection, window=400_000, max_pktsize=1024)
        handle = await reader.open_file("/ordered", p.FXF_READ)
        offsets = range(0, len(CONTENT), p.MAX_DATA)
        numbers = [reader.send(p.READ, s(handle), struct.pack(">QI", offset, p.MAX_DATA)) for offset in offsets]
        return b"".join([await reader.answer(number) for number in numbers])

    assert run(rekeying_node, test) == CONTENT
