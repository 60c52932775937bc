"""TLS, logins, limits and the end of sessions, against a real worker."""

import ftplib
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from unittest.mock import AsyncMock, Mock

import pytest
import trustme

from raftmft.errors import Overloaded, RaftmftError
from raftmft.protocols.ftp import limits, login
from raftmft.text import certificate_lists
from raftmft.wire.worker.control import Drain
from raftmft.wire.worker.logins import KillSession
from tests.support.ftp.client import HOST, connect, dial
from tests.support.worker.fake_node import FakeNode, wait_for

pytestmark = pytest.mark.slow


@pytest.fixture
def stranger(node):
    with dial(node.ftp_port, node.ftp_ca) as client:
        yield client


def test_nothing_is_accepted_without_tls_and_a_login(node, stranger):
    logins = len(node.ops("ftp.login"))
    assert stranger.codes("USER anna", "PASS anna-secret", "PROT P", "EPSV", "AUTH GSSAPI") == [530, 503, 503, 530, 504]
    assert len(node.ops("ftp.login")) == logins
    stranger.auth()
    assert stranger.codes("SIZE a", "AUTH TLS", "CCC", "PROT C", "CLNT Tool 1.0") == [530, 503, 534, 534, 200]
    stranger.login("anna", "anna-secret")
    assert node.ops("ftp.login")[-1].client == "Tool 1.0"
    assert stranger.codes("EPSV", "STOR a", "USER bert") == [229, 521, 530]


def test_a_command_pipelined_after_auth_is_never_executed(stranger):
    stranger.tell("AUTH TLS", "USER anna")
    assert stranger.rest() == ["421 Nothing may be sent between AUTH and its reply"]


def test_plain_ftp_works_from_an_allowed_network_and_understands_urgent_data(node, set_ftp):
    set_ftp(plain_networks=["127.0.0.0/8"])
    with dial(node.ftp_port, node.ftp_ca) as plain:
        plain.login("anna", "anna-secret", secure=False)
        assert plain.put("STOR plain", b"a" * 300_000).startswith("226")
        assert plain.get("RETR plain") == b"a" * 300_000
        with plain.transfercmd("STOR aborted"):
            plain.sock.sendall(b"\xff\xf4\xff", socket.MSG_OOB)
            plain.tell(b"\xf2ABOR")
            assert [plain.reply()[:3], plain.reply()[:3]] == ["426", "226"]
    assert not node.has("aborted")


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_a_data_connection_must_resume_the_session_of_its_own_login(node, set_ftp, version):
    set_ftp(requires_session_reuse=True)
    login = node.ftp_ca, "anna", "anna-secret"
    with connect(node.ftp_implicit_port, *login, is_implicit=True, version=version) as ftp:
        assert ftp.put("STOR unproven", b"a").startswith("522")
        ftp.reuses_session = True
        assert ftp.put("STOR proven", b"a").startswith("226")
        with dial(node.ftp_port, node.ftp_ca) as other:
            other.context = ftp.context
            other.login("bert", "bert-secret")
            with ftp.data_socket() as data:
                assert ftp.ask("RETR proven").startswith("150")
                other.reuses_session = True
                with other.secure(data):
                    assert ftp.reply().startswith("522")
    assert not node.has("unproven")


def test_active_mode_is_opt_in_and_refuses_third_party_addresses(node, ftp, set_ftp):
    assert ftp.codes("PORT 127,0,0,1,200,0", "LIST") == [500, 425]
    set_ftp(allows_active=True)
    with (
        connect(node.ftp_port, node.ftp_ca, "anna", "anna-secret") as active,
        socket.create_server(("127.0.0.2", 0)) as elsewhere,
    ):
        assert active.codes(f"EPRT |1|127.0.0.2|{elsewhere.getsockname()[1]}|", "LIST") == [500, 425]
        active.set_pasv(False)
        assert active.put("STOR active", b"abc").startswith("226") and active.get("RETR active") == b"abc"
        assert active.codes("EPSV ALL", "PASV", "EPSV") == [200, 503, 229]


def test_wrong_passwords_and_too_many_commands_before_the_login_end_the_connection(node, stranger):
    stranger.tell(*["NOOP"] * 100)
    assert [reply[:3] for reply in stranger.rest()] == ["200"] * limits.MAX_COMMANDS_BEFORE_LOGIN + ["421"]
    with dial(node.ftp_port, node.ftp_ca) as guesser:
        guesser.auth()
        guesser.tell(*["USER anna", "PASS wrong"] * limits.MAX_PASSWORDS, "USER anna", "PASS anna-secret")
        assert [reply[:3] for reply in guesser.rest()] == ["331", "530"] * limits.MAX_PASSWORDS + ["421"]


def test_a_long_line_ends_the_connection(ftp):
    ftp.tell("STOR " + "a" * limits.MAX_LINE_BYTES + "NOOP")
    assert [reply[:24] for reply in ftp.rest()] == ["421 The line is too long"]


def test_floods_and_clients_that_never_read_or_log_in_are_disconnected(tmp_path):
    changes = "from raftmft.protocols.ftp import limits; limits.MAX_IDLE_COMMANDS = 50"
    timings = {"ftp_reply_limit_s": 0.1, "ftp_idle_commands_period_s": 1e9}
    with FakeNode(tmp_path, ftp=True, changes=changes, timings=timings) as node:
        with connect(node.ftp_port, node.ftp_ca, "anna", "anna-secret") as ftp:
            ftp.tell("SIZE a", *["NOOP"] * 100)
            assert [reply[:3] for reply in ftp.rest()] == ["550", *["200"] * 50, "421"]
        with connect(node.ftp_port, node.ftp_ca, "anna", "anna-secret") as deaf:
            path = ""
            for _ in range(15):
                deaf.mkd(path := path + "/" + "a" * 250)
            deaf.cwd(path)
            with suppress(OSError):
                while node.last_session in node.sessions:
                    deaf.tell("CWD .", *["PWD"] * 40)
            node.wait_last_ended()
        node.login_timeout_s = 1
        with socket.create_connection((HOST, node.ftp_port)) as idle:
            assert idle.makefile("rb").read().endswith(b"421 The time to log in has passed\r\n")


def test_a_data_connection_must_have_the_client_certificate_of_its_login(node, set_ftp):
    authority = trustme.CA()
    contexts = {}
    set_ftp(client_cas=b"".join(certificate_lists.parse(authority.cert_pem.bytes().decode())))
    for name in ("anna", "bert", "none"):
        contexts[name] = ssl.create_default_context(cafile=node.ftp_ca)
        if name != "none":
            authority.issue_cert("client.example", common_name=name).configure_cert(contexts[name])
    with dial(node.ftp_port, node.ftp_ca) as ftp:
        ftp.context = contexts["anna"]
        ftp.login("anna", "anna-secret")
        ftp.prot_p()
        for name, code in (("bert", "522"), ("none", "522"), ("anna", "226")):
            ftp.context = contexts[name]
            assert (ftp.put("STOR certified", b"a")[:3], node.has("certified")) == (code, code == "226")
        ftp.reuses_session = True
        assert ftp.get("RETR certified") == b"a"


def test_data_without_tls_after_a_login_with_tls_is_logged_once(tmp_path, capfd):
    with FakeNode(tmp_path, ftp={"plain_networks": ["127.0.0.0/8"]}) as node:
        with connect(node.ftp_port, node.ftp_ca, "anna", "anna-secret") as ftp:
            ftp.prot_c()
            assert ftp.put("STOR clear", b"a").startswith("226") and ftp.get("RETR clear") == b"a"
        node.wait_last_ended()
    assert capfd.readouterr().err.count("(PROT C)") == 1


def test_a_killed_session_gets_the_reason_and_keeps_its_partial_upload(node, ftp):
    with ftp.transfercmd("STOR killed") as data:
        data.sendall(b"a" * 100_000)
        wait_for("the bytes", lambda: ftp.ask("STAT").startswith("213 100000 "))
        session = node.last_session
        node.ask(KillSession(session, "the user was disabled", False))
        assert ftp.rest() == ["421 the user was disabled"]
    assert (session, "the user was disabled") in node.ended
    assert (node.has("killed"), node.partials["anna", (b"killed",)].size) == (False, 99_999)


def test_a_drain_ends_idle_sessions_and_waits_for_a_transfer(tmp_path):
    with FakeNode(tmp_path, ftp=True, timings={"ftp_active_s": 0}) as node, ThreadPoolExecutor(1) as pool:
        idle, busy = (connect(node.ftp_port, node.ftp_ca, "anna", "anna-secret") for _ in range(2))
        with idle, busy, busy.transfercmd("STOR late") as data:
            drained = pool.submit(node.ask, Drain(600))
            assert idle.rest() == ["421 this server is shutting down; please reconnect"]
            data.sendall(b"abc")
            data.unwrap()
            assert [reply[:3] for reply in busy.rest()] == ["226", "421"]
        drained.result()
        assert node.content("late") == b"abc"


def test_ftplib_works_with_its_defaults(node):
    with ftplib.FTP_TLS(context=ssl.create_default_context(cafile=node.ftp_ca)) as ftp:
        ftp.connect(HOST, node.ftp_port)
        ftp.login("bert", "bert-secret")
        ftp.prot_p()
        with open(__file__, "rb") as file:
            ftp.storlines("STOR text", file)
        lines = []
        ftp.retrlines("RETR text", lines.append)
        assert (ftp.nlst(), ftp.size("text")) == (["text"], len(node.content("text", "bert")))
    with open(__file__, "rb") as file:
        assert file.read() == node.content("text", "bert") == "".join(line + "\n" for line in lines).encode()


@pytest.mark.parametrize(("error", "is_logged"), [(Overloaded(), False), (RaftmftError("it cannot"), True)])
async def test_an_undecided_login_is_logged_unless_the_queue_was_full(error, is_logged, caplog) -> None:
    caplog.set_level("INFO")
    authenticator = Mock(log_in_by_ftp=AsyncMock(side_effect=error))
    client = Mock(software="", address="192.0.2.1:5000")
    with pytest.raises(login.LoginFailed, match="try again"):
        await login.log_in(authenticator, client, "ann", "secret", is_tls=True, certificate=None, is_verified=False)
    assert ("could not be decided" in caplog.text) == is_logged
