"""What old clients are offered, how long sessions can be resumed, and what is logged about failed handshakes."""

import dataclasses
import signal
import socket
import ssl
from contextlib import contextmanager, suppress

import pytest
import trustme

from raftmft.protocols.ftp import limits
from raftmft.wire.worker import handover
from tests.support.ftp.client import HOST, connect, dial
from tests.support.ftp.transfers import VERSIONS, without_handshake
from tests.support.worker.fake_node import FakeNode, wait_for

pytestmark = pytest.mark.slow

RSA_ONLY = "ECDHE-RSA-AES128-GCM-SHA256"
OLD = "AES128-SHA"
AUTHORITY = trustme.CA()


class TlsNode(FakeNode):
    rsa = b""

    def _tls_rsa_certificate(self):
        return self.rsa

    def offer(self, rsa=b"", **settings):
        self.rsa = rsa
        self.ask(dataclasses.replace(self.ssh_settings(), **settings))

    def open(self, kind):
        """Returns a connection on which the worker expects TLS."""
        if kind == "FTPS":
            return socket.create_connection((HOST, self.ftp_implicit_port))
        with socket.create_server((HOST, 0)) as listener:
            client = socket.create_connection(listener.getsockname())
            with listener.accept()[0] as accepted:
                message = handover.NewConnection(f"{HOST}:{client.getsockname()[1]}", 1, 120.0, "https")
                socket.send_fds(self.handover_socket, [handover.encode(message)], [accepted.fileno()])
        return client

    @contextmanager
    def logs(self, text):
        """Expects exactly one line."""
        with open(self.folder / "failures") as file:
            file.read()
            with suppress(ssl.SSLError, ConnectionError):
                yield
            (line,) = wait_for("the line", file.readlines)
        assert text in line and HOST in line


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("node")
    changes = (
        "import logging; log_each_tls_failure()\n"
        "import gc, signal; signal.signal(signal.SIGURG, lambda *_: gc.collect())\n"
        f"logging.getLogger('raftmft.protocols.tls_failures').addHandler(logging.FileHandler('{folder}/failures'))"
    )
    with TlsNode(folder, ftp=True, changes=changes) as fake:
        yield fake


@pytest.fixture(scope="module")
def rsa():
    return AUTHORITY.issue_cert(HOST, key_type=trustme.KeyType.RSA).private_key_and_cert_chain_pem.bytes()


def limited_to(node, ciphers):
    context = ssl.create_default_context(cafile=node.ftp_ca)
    AUTHORITY.configure_trust(context)
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(ciphers)
    return context


def cipher(node, kind, context):
    with context.wrap_socket(node.open(kind), server_hostname=HOST) as connection:
        return connection.cipher()[0]


def hello(version, random=bytes(32)):
    return b"\x16\3\0\0\x2d\1\0\0\x29\3" + bytes([version]) + random + b"\0\0\2\0\x2f\1\0"


@pytest.mark.parametrize("kind", ["FTPS", "HTTPS"])
def test_only_clients_that_need_them_get_rsa_and_old_ciphers(node, rsa, kind):
    node.offer()
    with node.logs(f"set https_rsa_certificate. It offers {RSA_ONLY}"):
        cipher(node, kind, limited_to(node, RSA_ONLY))
    node.offer(rsa)
    requests = len(node.ops("tls.rsa_certificate"))
    prefers_rsa = limited_to(node, "ECDHE-RSA-AES256-GCM-SHA384:ECDHE-ECDSA-CHACHA20-POLY1305")
    assert "ECDSA" in cipher(node, kind, prefers_rsa) and len(node.ops("tls.rsa_certificate")) == requests
    assert cipher(node, kind, limited_to(node, RSA_ONLY)) == RSA_ONLY and "ECDSA" in cipher(node, kind, prefers_rsa)
    with node.logs("to allow it, run: raftmft config set tls.ciphers compat"):
        cipher(node, kind, limited_to(node, OLD))
    assert len(node.ops("tls.rsa_certificate")) == requests + 1
    node.offer(rsa, allows_old_tls_ciphers=True)
    assert [cipher(node, kind, limited_to(node, names)) for names in (OLD, f"{OLD}:{RSA_ONLY}")] == [OLD, RSA_ONLY]


@pytest.mark.parametrize("kind", ["FTPS", "HTTPS"])
def test_failures_are_logged_and_health_checks_are_not(node, kind):
    def send(data):
        with node.open(kind) as connection:
            connection.sendall(data)
            connection.shutdown(socket.SHUT_WR)
            connection.recv(1000)

    with node.logs(f"{kind} connection"):
        send(b"")
        send(hello(0, b"timeHAPROXYSSLCHK\n".ljust(32)))
        cipher(node, kind, limited_to(node, "DEFAULT"))
        send(b"text")
    for data, text in ((b"GET /", "plain text"), (hello(1), "neither TLS 1.2"), (b"\x16\3", "closed the connection")):
        with node.logs(text):
            send(data)
    with node.logs("rejected the server's certificate"):
        cipher(node, kind, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))


def test_the_wrong_kind_of_ftps_is_logged(node, ftp):
    with node.logs("uses implicit TLS"), dial(node.ftp_port, node.ftp_ca) as client:
        client.sock.sendall(hello(3))
    with node.logs("tried to log in without"), dial(node.ftp_port, node.ftp_ca) as client:
        client.ask("USER anna")
    with node.logs("(user anna) failed: the client sent plain text"):
        without_handshake(ftp, "STOR plain", lambda data: data.send(b"text"))


def test_an_old_client_resumes_after_a_cut_and_a_renewal(node, rsa, set_ftp):
    """It has no tickets, so the server must keep its session."""
    set_ftp(requires_session_reuse=True)
    node.offer(rsa, allows_old_tls_ciphers=True)
    with dial(node.ftp_port, node.ftp_ca) as ftp:
        ftp.context = limited_to(node, OLD)
        ftp.reuses_session = True
        ftp.context.options |= ssl.OP_NO_TICKET
        ftp.login("anna", "anna-secret")
        ftp.prot_p()
        node.offer(https_certificate=AUTHORITY.issue_cert(HOST).private_key_and_cert_chain_pem.bytes())
        with ftp.transfercmd("STOR old"):
            assert [ftp.ask("ABOR")[:3], ftp.reply()[:3]] == ["426", "226"]
            node.process.send_signal(signal.SIGURG)  # OpenSSL would forget the session when the connection is freed
            assert [ftp.put("STOR old", b"abc")[:3] for _ in range(3)] == ["226"] * 3


def test_each_transfer_gets_a_new_ticket(node, set_ftp):
    set_ftp(requires_session_reuse=True)
    with connect(node.ftp_port, node.ftp_ca, "anna", "anna-secret") as ftp:
        ftp.reuses_session = True
        tickets = set()
        for _ in range(4):
            assert ftp.put("STOR ticket", b"abc").startswith("226")
            tickets.add(ftp.sock.session.id)
    assert len(tickets) == 4


@pytest.mark.parametrize("version", VERSIONS)
def test_only_the_control_connection_gets_a_reusable_tls_session_which_lasts_a_week(node, set_ftp, version):
    set_ftp(requires_session_reuse=True)
    with connect(node.ftp_port, node.ftp_ca, "anna", "anna-secret", version=version) as ftp:
        assert ftp.sock.session.ticket_lifetime_hint == limits.TLS_SESSION_S
        with node.logs("ftp.require_session_reuse"), ftp.secure(ftp.data_socket()) as refused:
            assert [ftp.ask("NLST")[:3], ftp.reply()[:3]] == ["150", "522"]
            obtained = refused.session
        with ftp.context.wrap_socket(ftp.data_socket(), server_hostname=HOST, session=obtained):
            assert [ftp.ask("NLST")[:3], ftp.reply()[:3]] == ["150", "522"]
        assert without_handshake(ftp, "STOR unproven").startswith("522")
