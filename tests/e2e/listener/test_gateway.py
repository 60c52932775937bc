"""A gateway in front of a real cluster, with real clients. The last test kills a member."""

import json
import os
import signal
import socket
import ssl
import subprocess
from base64 import b64encode
from contextlib import ExitStack, suppress

import pytest

from raftmft.cli.common.client import Client
from raftmft.wire.gateway import MAGIC
from tests.support.clients import https
from tests.support.clients.ftps import curl, ftplib_client
from tests.support.clients.https import Session, demo_login
from tests.support.clients.network import is_listening
from tests.support.cluster.gateways import HOST, Gateway, gateway
from tests.support.cluster.harness import wait_for
from tests.support.ftp.client import connect

FAST = {"wire.gateway.HEARTBEAT_S": 0.2, "gateway.main.CLOSE_AFTER_S": 0.5}
pytestmark = [
    pytest.mark.timings(
        {
            "features.rules.scheduler.LOOK_EVERY_S": 0.2,
            "wire.gateway.HEARTBEAT_S": 0.2,
            "features.gateways.link.LONGEST_PAUSE_S": 0.2,
        }
    ),
    pytest.mark.contract("guarantees"),
]
BIG = os.urandom(2_500_000)


@pytest.fixture(scope="module")
def cluster(module_clusters):
    cluster = module_clusters(3)
    cluster.run("rule", "add", "collect", "--on", "download", "--names", "*-cut,*-whole", "--do", "delete")
    return cluster


@pytest.fixture(scope="module")
def dmz(cluster):
    with gateway(cluster, timings={"wire.gateway.HEARTBEAT_S": 0.2}) as running:
        yield running


def sessions(cluster, address):
    rows = Client(cluster.node(cluster.running()[0])["data_dir"], None).get("/api/v1/sessions")["sessions"]
    return [row for row in rows if row["address"].startswith(f"{address}:")]


def hold_session(dmz, stack, address, user="demo"):
    """Opens an SFTP session from an address, and returns its client."""
    before = len(sessions(dmz.cluster, address))
    command = dmz.front.sftp_command("n1", "-o", f"BindAddress={address}", user=user)
    client = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL))
    stack.callback(client.kill)
    wait_for("the session", lambda: len(sessions(dmz.cluster, address)) > before)
    return client


def greeting(port, address, stack):
    connection = stack.enter_context(socket.create_connection((HOST, port), 60, (address, 0)))
    with suppress(ConnectionError):
        return connection.recv(4096)
    return b""


def test_each_protocol_works_and_is_audited_with_the_address_of_its_client(cluster, dmz, tmp_path):
    (big := tmp_path / "big").write_bytes(BIG)
    dmz.front.sftp("n1", f"put {big} by-sftp", "-o", "BindAddress=127.0.0.11")
    https.curl(dmz.front, "/files/by-https", "-T", str(big), "--interface", "127.0.0.12")
    curl(dmz.front, "n1", "/by-ftps", "-T", big, "--interface", "127.0.0.13", "--disable-epsv")
    assert curl(dmz.front, "n1", "/by-sftp") == https.curl(dmz.front, "/files/by-ftps").stdout == BIG
    with connect(dmz.implicit_port, cluster.ca, *demo_login(cluster), is_implicit=True) as ftp:
        assert ftp.get("RETR by-https") == BIG
    assert {
        (record["protocol"], record["address"].rpartition(":")[0]) for record in cluster.audit("--kind", "login")
    } >= {("sftp", "127.0.0.11"), ("https", "127.0.0.12"), ("ftps", "127.0.0.13")}
    assert [path.name for path in dmz.data_dir.iterdir()] == ["gateway.json"]
    wait_for("the status", lambda: dmz.state()["state"] == "connected")


def test_bans_and_allowed_networks_apply_to_the_address_of_the_client(cluster, dmz):
    with ExitStack() as stack:
        hold_session(dmz, stack, "127.0.0.21")
        cluster.run("ban", "add", "127.0.0.21", "--force", "--yes")
        cluster.settle()
        wait_for("the end of the session", lambda: not sessions(cluster, "127.0.0.21"))
        assert greeting(dmz.sftp_port, "127.0.0.21", stack) == greeting(dmz.ftp_port, "127.0.0.21", stack) == b""
        assert greeting(dmz.sftp_port, "127.0.0.22", stack).startswith(b"SSH-2.0")
    cluster.run(
        "user", "add", "local", "--key", cluster.about["users"][0]["key"] + ".pub", "--networks", "127.0.0.1/32"
    )
    assert dmz.front.sftp("n1", "ls", "-o", "BindAddress=127.0.0.22", user="local", check=False).returncode
    dmz.front.sftp("n1", "ls", user="local")


def test_a_download_that_the_client_has_not_received_is_not_complete(cluster, dmz):
    with Session(dmz.front) as web:
        for name in ("https-cut", "https-whole", "ftps-cut", "ftps-whole"):
            web.put(f"/files/out/{name}?parents", data=BIG[:50_000]).raise_for_status()
        basic = b64encode(":".join(demo_login(cluster)).encode()).decode()
        with ssl.create_default_context(cafile=cluster.ca).wrap_socket(socket.socket(), server_hostname=HOST) as cut:
            cut.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)  # so that the gateway holds most of the file
            cut.bind(("127.0.0.14", 0))
            cut.connect((HOST, dmz.https_port))
            cut.sendall(
                f"GET /files/out/https-cut HTTP/1.1\r\nHost: {HOST}\r\nAuthorization: Basic {basic}\r\n\r\n".encode()
            )
            assert cut.recv(12) == b"HTTP/1.1 200"
            cut.shutdown(socket.SHUT_WR)
            web.get("/files/out/").raise_for_status()  # the gateway has seen the FIN by now
        with ftplib_client(dmz.front, "n1") as ftp:
            with ftp.transfercmd("RETR out/ftps-cut") as data:
                assert data.recv(1) and ftp.reply().startswith("226")
            wait_for(
                "both ends",
                lambda: (
                    sorted(
                        (record["path"], record["outcome"])
                        for record in cluster.audit("--kind", "read_end")
                        if record["path"].startswith("/out/")
                    )
                    == [("/out/ftps-cut", "connection lost"), ("/out/https-cut", "connection lost")]
                ),
            )
            curl(dmz.front, "n1", "/out/ftps-whole")
            https.curl(dmz.front, "/files/out/https-whole")
            wait_for("the rule", lambda: sorted(ftp.nlst("out")) == ["out/ftps-cut", "out/https-cut"])


def test_sessions_spread_over_the_members_that_serve(cluster, dmz):
    with ExitStack() as stack:
        cluster.run("member", "drain", "n3")
        stack.callback(cluster.run, "member", "undrain", "n3")
        cluster.settle()

        def serving_after_one_more():
            hold_session(dmz, stack, "127.0.0.31")
            return {row["member"] for row in sessions(cluster, "127.0.0.31")}

        assert wait_for("two members", lambda: len(found := serving_after_one_more()) > 1 and found) == {"n1", "n2"}


def test_a_gateway_limits_connections_per_address_and_closes_unknown_ones_on_its_member_port(cluster):
    with gateway(cluster, "small", "--max-connections", 8, timings=FAST) as small, ExitStack() as stack:
        answers = [greeting(small.ftp_port, "127.0.0.41", stack) for _ in range(3)]
        assert [answer[:3] for answer in answers] == [b"220", b"220", b"421"] and b"too many" in answers[2]
        for first in (MAGIC + bytes(16), b"GET / HTTP/1.1\r\nHost: gateway\r\n\r\n"):
            with socket.create_connection((HOST, small.member_port), 60) as stranger, suppress(ConnectionError):
                stranger.sendall(first)
                assert stranger.recv(1) == b""
        small.front.sftp("n1", "ls")
        wait_for("the count", lambda: small.state()["refused"] == 1)
    cluster.run("gateway", "remove", "small", "--yes")


def test_a_token_enrolls_one_host_and_a_revoked_gateway_loses_its_sessions(cluster):
    one = Gateway(cluster, "one", FAST)
    with ExitStack() as stack:
        stack.callback(one.kill)
        one.start()
        one.kill()
        enrolled = one.data_dir
        one.data_dir = one.data_dir.with_name("gateway-copy")
        one.spawn("--token", one.token)
        wait_for("the refusal", lambda: "already used by another host" in one.state()["detail"])
        wait_for("its log", lambda: "already used by another host" in one.log)
        assert not is_listening(HOST, one.sftp_port)
        one.kill()

        one.data_dir = enrolled
        one.spawn()
        wait_for("the port", lambda: is_listening(HOST, one.sftp_port))
        hold_session(one, stack, "127.0.0.51")
        one.token = json.loads(cluster.run("gateway", "token", "one", "--yes", "-o", "json").stdout)["token"]
        wait_for("the end of the session", lambda: not sessions(cluster, "127.0.0.51"))
        wait_for("the closed port", lambda: not is_listening(HOST, one.sftp_port))
        wait_for("the reason", lambda: "started with another token" in one.state()["detail"])
        assert "its token was replaced" in one.log
        one.process.terminate()
        assert one.process.wait() == 0
        one.start()
        one.front.sftp("n1", "ls")
    cluster.run("gateway", "remove", "one", "--yes")


def test_an_upload_through_a_killed_gateway_is_not_published(cluster):
    with gateway(cluster, "killed", timings=FAST) as killed, Session(cluster) as web:
        with suppress(OSError, EOFError), ftplib_client(killed.front, "n1") as ftp, ftp.transfercmd("STOR cut") as data:
            data.sendall(BIG)
            killed.kill()
        wait_for("the record", lambda: "/cut" in [one["path"] for one in cluster.audit("--kind", "upload_failed")])
        assert not [one for one in cluster.audit("--kind", "upload") if one["path"] == "/cut"]
        assert len(web.get("/files/cut").content) != len(BIG)
    cluster.run("gateway", "remove", "killed", "--yes")


def test_the_session_of_a_gateway_that_has_gone_silent_does_not_count_toward_a_limit(cluster, dmz):
    cluster.run("user", "add", "single", "--key", cluster.about["users"][0]["key"] + ".pub", "--max-sessions", "1")
    with gateway(cluster, "silent", timings=FAST) as silent, ExitStack() as stack:
        hold_session(silent, stack, "127.0.0.61", "single")
        assert dmz.front.sftp("n1", "ls", user="single", check=False).returncode
        os.kill(silent.process.pid, signal.SIGSTOP)
        wait_for("a login", lambda: not dmz.front.sftp("n1", "ls", user="single", check=False).returncode)
        assert not sessions(cluster, "127.0.0.61")
    cluster.run("gateway", "remove", "silent", "--yes")


def test_new_clients_avoid_a_hung_member_and_its_clients_are_disconnected(cluster):
    timings = FAST | {"gateway.members.Members.lost_s": 0.1, "gateway.clients.FIRST_WORD_S": 1.0}
    with gateway(cluster, "last", timings=timings) as last, ExitStack() as stack:
        held = stack.enter_context(ftplib_client(last.front, "n1"))
        (member,) = {
            row["member"] for row in sessions(cluster, HOST) if row["address"] == f"{HOST}:{held.sock.getsockname()[1]}"
        }
        os.kill(cluster.pid(member), signal.SIGSTOP)
        stack.callback(cluster.kill, member)
        wait_for("a session on another member", lambda: not last.front.sftp("n1", "ls", check=False).returncode)
        with pytest.raises(OSError) as reset:
            held.sock.suppress_ragged_eofs = False
            held.sock.recv(1)
        assert not isinstance(reset.value, TimeoutError)
