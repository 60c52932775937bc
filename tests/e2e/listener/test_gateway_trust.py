"""What a member enforces without the help of its gateway. The last test removes the gateway."""

import os
import signal
import socket
import subprocess
from base64 import b64encode
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.clients import ftps, https
from tests.support.cluster.gateways import HOST, gateway
from tests.support.cluster.harness import wait_for
from tests.support.ftp.client import connect
from tests.support.ftp.transfers import without_handshake

pytestmark = pytest.mark.contract("guarantees")

ESTABLISHED = "01"


@pytest.fixture(scope="module")
def cluster(module_clusters):
    cluster = module_clusters(1)
    cluster.suit_old_rclone()
    return cluster


@pytest.fixture(scope="module")
def dmz(cluster):
    with gateway(cluster) as running:
        yield running


def upload(front):
    with ftps.ftplib_client(front, "n1") as ftp:
        return ftp.put("STOR file", b"abc")[:3]


def test_a_login_must_keep_reusing_its_session_unless_its_client_has_another(cluster, dmz):
    with ftps.ftplib_client(dmz.front, "n1") as ftp:
        for ftp.reuses_session, code in ((True, "226"), (False, "522")):
            assert ftp.put("STOR file", b"abc")[:3] == code
        assert upload(dmz.front) == ftp.put("STOR file", b"abc")[:3] == "226"
    wait_for("the refusal", lambda: b"as earlier ones did" in cluster.run("user", "show", "demo").stdout)
    log = (cluster.folder / "n1.log").read_text()
    assert "without TLS session reuse for demo through the gateway dmz: the client has parallel logins" in log


def test_parallel_logins_that_share_one_session_work(dmz, tmp_path):
    for number in range(24):
        (tmp_path / str(number)).write_bytes(bytes(number))
    ftps.rclone(dmz.front, "n1", "copy", tmp_path, ":ftp:parallel")
    ftps.rclone(dmz.front, "n1", "check", "--download", tmp_path, ":ftp:parallel")


def test_curl_can_alternate_between_two_users(cluster, dmz):
    cluster.run("user", "add", "bert", "--password-stdin", "--protocols", "all", input=b"bert-secret")
    _, *demo = ftps.curl_command(dmz.front, "n1", "/", "--tls-max", "1.2")
    bert = [*demo, "--user", "bert:bert-secret"]
    subprocess.run(["curl", *demo, "--fail-early", "--next", *bert, "--next", *demo, "--next", *bert], check=True)
    with connect(dmz.ftp_port, cluster.ca, "bert", "bert-secret"), ftps.ftplib_client(dmz.front, "n1") as ftp:
        for ftp.reuses_session, code in ((True, "226"), (False, "522")):  # TLS 1.3 has no need for that
            assert ftp.put("STOR file", b"abc")[:3] == code


@pytest.mark.parametrize("kind", "AI")
def test_an_upload_without_a_handshake_does_not_empty_a_file_that_has_appeared_meanwhile(cluster, dmz, kind):
    with ftps.ftplib_client(dmz.front, "n1") as stuck, ftps.ftplib_client(cluster, "n1") as retry:
        stuck.voidcmd(f"TYPE {kind}")
        reply = without_handshake(stuck, f"STOR {kind}", lambda _: retry.put(f"STOR {kind}", b"abc"))
        assert (retry.get(f"RETR {kind}"), reply[:3]) == (b"abc", "426")


def test_required_session_reuse_does_not_apply_to_direct_logins_or_exempt_users(cluster, dmz):
    cluster.run("gateway", "set", "dmz", "--require-session-reuse")
    wait_for("the requirement", lambda: upload(dmz.front) == "522")
    assert upload(cluster) == "226" and ftps.curl(dmz.front, "n1", "/file") == b"abc"
    cluster.run("user", "set", "demo", "--ftp-session-reuse-exempt")
    assert upload(dmz.front) == "226"
    assert b"the exempt user demo" in cluster.run("doctor", "-o", "json", check=False).stdout


def test_an_exemption_follows_its_account_and_refusals_ban_nobody(cluster, dmz):
    def uploads(user, count=1):
        with connect(dmz.ftp_port, cluster.ca, user, "bert-secret") as ftp:
            return {ftp.put("STOR file", b"abc")[:3] for _ in range(count)}

    cluster.run("config", "set", "guess.always", "none")
    cluster.run("config", "set", "guess.ban_after", "1")
    cluster.run("user", "set", "bert", "--ftp-session-reuse-exempt")
    cluster.run("user", "rename", "bert", "carl", "--yes")
    assert uploads("carl") == {"226"}
    cluster.run("user", "remove", "carl", "--yes")
    cluster.run("user", "add", "carl", "--password-stdin", "--protocols", "all", input=b"bert-secret")
    with connect(dmz.ftp_port, cluster.ca, "carl", "bert-secret"):  # a parallel login is no excuse here
        assert uploads("carl", 5) == {"522"}
    wait_for("the refusals", lambda: b"did not reuse" in cluster.run("user", "show", "carl").stdout)
    assert uploads("carl") == {"522"}


def links_to(port):
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
    return sum(row[2:4] == [f"0100007F:{port:04X}", ESTABLISHED] for row in rows)


def test_the_member_closes_every_connection_of_a_revoked_gateway(cluster, dmz):
    login = b64encode(":".join(https.demo_login(cluster)).encode())
    head = b"HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: Basic " + login
    with ExitStack() as stack:
        idle, uploading, direct = (stack.enter_context(https.connect(one)) for one in (dmz.front, dmz.front, cluster))
        idle.sendall(b"HEAD /files/ %s\r\n\r\n" % head)
        assert idle.recv(4096)
        for name, one in ((b"cut", uploading), (b"kept", direct)):
            one.sendall(b"PUT /files/%s %s\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n" % (name, head))
            assert b" 100 " in one.recv(4096)
        for port in (dmz.sftp_port, dmz.ftp_port):
            assert stack.enter_context(socket.create_connection((HOST, port))).recv(4096)
        ftp = stack.enter_context(ftps.ftplib_client(dmz.front, "n1"))
        ftp.reuses_session = True
        stack.enter_context(ftp.transfercmd("STOR cut-too")).sendall(b"abc")
        assert links_to(dmz.member_port) >= 7

        os.kill(dmz.process.pid, signal.SIGSTOP)
        cluster.run("gateway", "remove", "dmz", "--yes")
        wait_for("the end of all links", lambda: not links_to(dmz.member_port))
        direct.sendall(b"a")
        assert b" 201 " in direct.recv(4096)
    assert b"cut" not in https.curl(cluster, "/files/").stdout
