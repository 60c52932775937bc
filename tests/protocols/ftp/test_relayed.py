"""Relayed sessions. One real worker is both the entry and the server, with TCP connections in between."""

import asyncio
import os
import socket

import pytest

from raftmft.core.protocols import SFTP
from raftmft.wire import link as wire
from raftmft.wire.worker import handover
from raftmft.wire.worker.relays import CutRelay
from tests.support.ftp.client import HOST, TIMEOUT_S, connect, dial
from tests.support.ftp.relaying import RelayingNode, relaying_node
from tests.support.ftp.transfers import wait_for_bytes
from tests.support.sockets import tcp_pair
from tests.support.worker.fake_node import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.contract("uploads")]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with relaying_node(tmp_path_factory.mktemp("node")) as fake:
        yield fake


def problems(node):
    return {problem for op, note in node.notes if op == "ftp.problems" for problem in note.counts}


@pytest.mark.parametrize("is_passive", [True, False])
def test_tls_ends_at_the_server_in_both_modes(node, set_ftp, is_passive):
    set_ftp(allows_active=True, requires_session_reuse=True)
    with connect(node.ftp_implicit_port, node.ftp_ca, "anna", "anna-secret", is_implicit=True) as ftp:
        ftp.set_pasv(is_passive)
        assert ftp.put("STOR modes", b"abc").startswith("522")
        ftp.reuses_session = True
        assert ftp.put("STOR modes", b"abc").startswith("226") and ftp.get("RETR modes") == b"abc"


def test_the_relaying_node_advertises_its_address_and_accepts_only_the_client(node, ftp):
    assert "(127,0,0,1," in ftp.ask("PASV")
    with socket.create_connection(ftp.makepasv(), source_address=("127.0.0.3", 0)) as stranger:
        assert stranger.recv(1) == b""
    wait_for("the count", lambda: "other_address" in problems(node))


def test_a_port_is_released_by_the_next_request_and_by_abor(node):
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind((HOST, 0))
        port = reserved.getsockname()[1]
        usual = node._ftp.passive_ports
        node.set_ftp(passive_ports=f"{port}-{port}")
        with (
            connect(node.ftp_port, node.ftp_ca, "anna", "anna-secret") as one,
            connect(node.ftp_port, node.ftp_ca, "anna", "anna-secret") as other,
        ):
            node.set_ftp(passive_ports=usual)
            assert one.codes("EPSV", "EPSV") == [229, 229]
            assert other.ask("EPSV") == "425 No passive port is free; try again."
            one.ask("ABOR")
            wait_for("the port", lambda: other.codes("EPSV") == [229])


def test_a_link_that_cannot_be_made_is_tried_again(node):
    node.wait_for_relays()
    attempts = len(node.ops("relay.sign"))
    node.trouble["relay.sign"] = (wire.FAILED, "not now")
    with connect(node.ftp_port, node.ftp_ca, "anna", "anna-secret") as ftp:
        wait_for("another attempt", lambda: len(node.ops("relay.sign")) > attempts + 1)
        node.trouble.clear()
        assert ftp.put("STOR retried", b"abc").startswith("226")


def test_a_relayed_session_never_omits_tls(node, set_ftp):
    set_ftp(plain_networks=["127.0.0.0/8"])
    with dial(node.ftp_port, node.ftp_ca) as ftp:
        assert ftp.ask("USER anna").startswith("530")


def test_cutting_a_relay_ends_its_data_connection_and_works_before_the_handover(node, ftp):
    with ftp.transfercmd("STOR banned") as data, socket.socket(fileno=os.dup(data.fileno())) as raw:
        data.sendall(b"abc")
        wait_for_bytes(ftp, 3)
        node.tell(CutRelay(node.relays))
        node.wait_last_ended()
        raw.setblocking(True)
        with pytest.raises(ConnectionResetError):
            raw.recv(1)
    assert not node.has("banned")
    node.tell(CutRelay(node.relays + 1))
    with pytest.raises((EOFError, ConnectionError)):
        dial(node.ftp_port, node.ftp_ca)


def test_a_worker_relays_before_its_hello_is_answered_and_serves_what_has_waited(tmp_path):
    class WithoutQuorum(RelayingNode):
        async def _begin(self):
            self.gates["hello"] = asyncio.Event()
            await super()._begin()

        def ask(self, request):
            return wire.OK, None

    (client, near), (server, far), (waiting, accepted) = tcp_pair(), tcp_pair(), tcp_pair()
    with WithoutQuorum(tmp_path) as node, client, server, waiting:
        node._pass(handover.NewConnection("192.0.2.1:5", 1, 120.0), accepted)
        node._pass(handover.NewRelay(1, SFTP, "192.0.2.1:6"), near, far)
        for sock in (client, waiting):
            sock.settimeout(TIMEOUT_S)
        server.send(b"banner")
        assert client.recv(100) == b"banner"
        node._loop.call_soon_threadsafe(node.gates["hello"].set)
        assert waiting.recv(4) == b"SSH-"
