"""The data connections of a login through a gateway are tied to its TLS session."""

import ftplib
import ssl

import pytest

from raftmft.core.gateways.session_reuse import EXEMPT, PARALLEL
from raftmft.wire.worker.logins import CutGateway
from tests.support.ftp.certificates import Certificate
from tests.support.ftp.client import HOST, connect, dial
from tests.support.ftp.transfers import VERSIONS, without_handshake
from tests.support.worker.fake_node import FakeNode

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    config = {"lenient_gateways": ["lenient"], "allows_active": True}
    with FakeNode(tmp_path_factory.mktemp("node"), ftp=config, timings={"ftp_parallel_login_s": 0}) as fake:
        yield fake


def through(node, gateway, waives="", **options):
    node.gateway = gateway
    node.waives_reuse = waives
    return connect(node.ftp_port, node.ftp_ca, "anna", "anna-secret", **options)


def uploads(ftp, *reuses):
    codes = []
    for ftp.reuses_session in reuses:
        codes.append(int(ftp.put("STOR file", b"abc")[:3]))
    return codes


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize(
    ("gateway", "waives", "codes", "questions"),
    [
        ("", "", [226, 226, 226, 226], 0),
        ("lenient", "", [226, 226, 522, 226], 1),
        ("strict", "", [522, 226, 522, 226], 2),
        ("strict", EXEMPT, [226, 226, 226, 226], 1),
    ],
)
def test_the_gateway_of_a_login_decides_what_must_be_resumed(node, version, gateway, waives, codes, questions):
    before = len(node.ops("ftp.session_reuse"))
    with through(node, gateway, waives, version=version) as ftp:
        assert uploads(ftp, False, True, False, True) == codes
    assert len(node.ops("ftp.session_reuse")) == before + questions


@pytest.mark.parametrize("is_passive", [True, False])
def test_downloads_and_listings_must_keep_reusing_the_tls_session(node, is_passive):
    with through(node, "lenient") as ftp:
        ftp.set_pasv(is_passive)
        assert uploads(ftp, True, False) == [226, 522]
        for command in ("RETR file", "MLSD"):
            with pytest.raises(ftplib.error_perm, match="raftmft user set anna --ftp-session-reuse-exempt"):
                ftp.get(command)


@pytest.mark.parametrize("version", VERSIONS)
def test_the_tls_session_of_a_data_connection_does_not_count_as_that_of_the_login(node, version):
    def listing(session):
        with ftp.context.wrap_socket(ftp.data_socket(), server_hostname=HOST, session=session) as data:
            ftp.sendcmd("NLST")
            while data.recv(4096):
                pass
            return ftp.reply()[:3], data.session

    with through(node, "lenient", version=version) as ftp:
        _, obtained = listing(None)
        assert listing(obtained)[0] == "226" and uploads(ftp, False, True) == [226, 226]
        assert listing(obtained)[0] == "522"


def test_a_client_that_must_repeat_its_hello_can_resume_but_obtains_no_session(tmp_path):
    changes = (
        "from raftmft.protocols.ftp.contexts import SessionTls as T; new = T.new_context\n"
        "T.new_context = lambda self: (one := new(self)).set_ecdh_curve('secp521r1') or one"
    )
    with FakeNode(tmp_path, ftp={"lenient_gateways": ["lenient"]}, changes=changes) as node:
        with through(node, "lenient") as ftp, ftp.transfercmd("NLST") as data:
            while data.recv(4096):
                pass
            assert not data.session.has_ticket
        with through(node, "strict") as ftp:
            assert uploads(ftp, True, True, False) == [226, 226, 522]


@pytest.mark.parametrize(("gateway", "code"), [("lenient", "226"), ("strict", "522")])
def test_an_empty_file_without_a_handshake_is_refused_only_if_reuse_is_required(node, gateway, code):
    with through(node, gateway) as ftp:
        assert uploads(ftp, True) == [226] and without_handshake(ftp, f"STOR {gateway}")[:3] == code


def test_the_waiver_for_parallel_logins_ends_when_the_client_resumes_again(node):
    with through(node, "lenient", PARALLEL) as ftp:
        assert uploads(ftp, True, False) == [226, 226]
        node.waives_reuse = ""
        assert uploads(ftp, False, True, False) == [226, 226, 522]


@pytest.mark.parametrize(
    ("changes", "with_tls_1_2", "if_required"),
    [
        ("from raftmft.protocols.ftp.contexts import SessionTls; SessionTls.has_expired = True", 226, 421),
        ("from raftmft.protocols import tls_tickets; tls_tickets.openssl = lambda: None", 522, 522),
    ],
)
def test_a_client_without_a_valid_ticket_is_refused_only_if_reuse_is_required(
    tmp_path, changes, with_tls_1_2, if_required
):
    with FakeNode(
        tmp_path, ftp={"lenient_gateways": ["lenient"]}, changes=changes, timings={"ftp_parallel_login_s": 0}
    ) as node:
        with through(node, "lenient") as ftp:
            assert uploads(ftp, True, False) == [226, 226]
        with through(node, "lenient", version=ssl.TLSVersion.TLSv1_2) as ftp:
            assert uploads(ftp, True, False) == [226, with_tls_1_2]
        with through(node, "strict") as ftp:
            assert uploads(ftp, True, False) == [226, if_required]


def test_the_client_certificate_substitutes_for_session_reuse_unless_reuse_is_required(tmp_path):
    issuer = Certificate("issuer", has_usage=True, is_ca=True)
    with FakeNode(tmp_path, ftp={"lenient_gateways": ["lenient"], "client_cas": issuer.der}) as node:
        own, other = (Certificate("anna", issuer, has_usage=True).client_context(node.ftp_ca.read_text()) for _ in "ab")
        for node.gateway, code in (("lenient", 226), ("strict", 522)):
            with dial(node.ftp_port, node.ftp_ca) as ftp:
                anonymous = ftp.context
                ftp.context = own
                ftp.login("anna", "anna-secret")
                ftp.prot_p()
                assert uploads(ftp, True, False) == [226, code]
                for ftp.context in (other, anonymous):
                    assert uploads(ftp, False) == [522]


def test_cutting_off_a_gateway_ends_connections_in_flight_but_no_later_ones(node):
    node.ask(CutGateway("revoked", 65535, "its gateway was revoked"))
    with pytest.raises((ftplib.error_temp, ConnectionError)):
        through(node, "revoked")
    node.ask(CutGateway("revoked", 0, "its gateway was revoked"))
    through(node, "revoked").close()
