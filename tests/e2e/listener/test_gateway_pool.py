"""Two gateways behind HAProxy, which balances all ports in turn. The last test revokes a gateway."""

import ftplib
import json
import os
import random
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress

import pytest

from raftmft.cli.server.dev import free_ports
from tests.support.clients.ftps import curl, ftplib_client, lftp, rclone
from tests.support.clients.https import demo_login
from tests.support.cluster.gateways import HOST, Gateway
from tests.support.cluster.haproxy import running_haproxy
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.ftp.client import TIMEOUT_S, connect
from tests.support.manual.fences import blocks

FAST = {"wire.gateway.HEARTBEAT_S": 0.2}
pytestmark = [
    pytest.mark.slow,
    pytest.mark.timings(
        {**FAST, "features.gateways.link.LONGEST_PAUSE_S": 0.2, "features.rules.scheduler.LOOK_EVERY_S": 0.2}
    ),
]
LISTEN = ("127.0.78.1", "127.0.78.2")
TRUSTED = "127.0.78.8"
UNTRUSTED = "127.0.78.9"
PORTS = 80
CONTENT = os.urandom(300_000)


@pytest.fixture(scope="module")
def cluster(module_clusters):
    cluster = module_clusters(1)
    cluster.suit_old_rclone()
    cluster.run("rule", "add", "collect", "--on", "download", "--names", "*handshake*", "--do", "delete")
    cluster.run("config", "set", "proxy.trusted", TRUSTED)
    cluster.run("config", "set", "ftp.public_address", HOST)
    with ftplib_client(cluster, "n1") as ftp:
        assert ftp.put("STOR file", CONTENT).startswith("226")
    return cluster


@pytest.fixture(scope="module")
def passive():
    while True:
        first = random.SystemRandom().randrange(63000, 65000)
        with suppress(OSError):
            for port in range(first, first + PORTS):
                socket.create_server((HOST, port)).close()
            return f"{first}-{first + PORTS - 1}"


@pytest.fixture(scope="module")
def pool(cluster, passive):
    gateways = []
    with ExitStack() as stack:
        for number, listen in enumerate(LISTEN, 1):
            gateways.append(gateway := Gateway(cluster, f"dmz{number}", FAST))
            stack.callback(gateway.kill)
            gateway.start(
                "--listen", listen, "--member-listen", HOST, "--ftp-passive-ports", passive, "--ftp-advertise", HOST
            )
        assert "gateway set dmz1 --pool public and" in cluster.run("doctor", check=False).stdout.decode()
        with session(cluster, gateways) as ftp:
            assert ftp.codes("EPSV", "EPSV", "EPSV") == [229] * 3
        wait_for("the advice", lambda: "gateway set NAME --pool" in gateways[0].log)
        for gateway in gateways:
            cluster.run("gateway", "set", gateway.name, "--pool", "public")
        wait_for("the pool", lambda: all(gateway.state()["ftps"]["peers"] for gateway in gateways))
        yield gateways


@contextmanager
def balancer(cluster, pool, passive, *, sends_header):
    """Runs the manual's configuration. Yields the cluster as clients see it, and the port for implicit TLS."""
    (config,) = [block.text for block in blocks("docs/operations/gateway.md") if "listen ftp-data" in block.text]
    explicit, implicit = free_ports(2)
    changes = {
        "203.0.113.7:21": f"{HOST}:{explicit}",
        "203.0.113.7:990": f"{HOST}:{implicit}",
        "203.0.113.7:61000-61999": f"{HOST}:{passive}",
        "maxconn 10000": "maxconn 100",
        "mode tcp": f"mode tcp\n    source {TRUSTED if sends_header else UNTRUSTED}",
    }
    for address, listen, gateway in zip(("192.0.2.11", "192.0.2.12"), LISTEN, pool, strict=True):
        changes |= {
            f"{address}:21": f"{listen}:{gateway.ftp_port}",
            f"{address}:990": f"{listen}:{gateway.implicit_port}",
            address: listen,
        }
    if not sends_header:  # the simplest load balancer does not try another gateway either
        changes |= {"default-server send-proxy-v2": "", "option redispatch 1": "retries 0"}
    for old, new in changes.items():
        assert old in config
        config = config.replace(old, new)
    front = Cluster(cluster.folder)
    front.about = {**cluster.about, "nodes": [{**cluster.node("n1"), "ftp": f"{HOST}:{explicit}"}]}

    def is_ready():
        with suppress(OSError, EOFError), ftplib_client(front, "n1"):
            return True

    with running_haproxy(cluster.folder, config):
        wait_for("HAProxy", is_ready)
        yield front, implicit


@contextmanager
def session(cluster, pool):
    """A session on the first gateway, whose data connections go to the second."""
    with ftplib_client(cluster, "n1") as ftp:
        ftp.close()
        ftp.connect(LISTEN[0], pool[0].ftp_port, source_address=(HOST, 0))
        ftp.host = HOST
        ftp.login(*demo_login(cluster))
        ftp.prot_p()
        ftp.voidcmd("TYPE I")
        ftp.makepasv = lambda: ftplib.parse229(ftp.sendcmd("EPSV"), (LISTEN[1],))
        yield ftp


@pytest.mark.parametrize("sends_header", [True, False])
def test_each_client_gets_its_own_data_through_a_round_robin_balancer(cluster, pool, passive, tmp_path, sends_header):
    with balancer(cluster, pool, passive, sends_header=sends_header) as (front, implicit):
        for options in [(), (), ("--disable-epsv", "--no-ftp-skip-pasv-ip"), ("--disable-epsv",)]:
            assert curl(front, "n1", "/file", *options, f"ftp://{front.node('n1')['ftp']}/file") == 2 * CONTENT
        assert lftp(front, "n1", tmp_path, "get file; put file -o a; put file -o b; cat a b") == 2 * CONTENT
        assert rclone(front, "n1", "cat", ":ftp:file") == CONTENT

        def transfer(number):
            with connect(implicit, cluster.ca, *demo_login(cluster), is_implicit=True) as ftp:
                ftp.voidcmd("TYPE I")
                for size in (0, 1, 20_000, 200_000):
                    assert ftp.put(f"STOR {number}", content := os.urandom(size)).startswith("226")
                    assert ftp.get(f"RETR {number}") == content

        with ThreadPoolExecutor(6) as threads:
            list(threads.map(transfer, range(6)))


def test_members_name_the_ports_of_the_gateways(cluster, pool, passive):
    assert pool[0].state()["ftps"] == {"passive_ports": passive, "advertise": HOST, "peers": ["dmz2"]}
    assert passive.encode() in cluster.run("gateway", "list").stdout
    assert f"{LISTEN[0]}:{pool[0].ftp_port}".encode() in cluster.run("ftp", "show").stdout
    cluster.run("config", "set", "ftp.public_address", f"{LISTEN[0]}:{pool[0].ftp_port}")
    sheet = json.loads(cluster.run("user", "sheet", "demo", "-o", "json").stdout)
    assert sheet["ftps_implicit_addresses"] == [f"{LISTEN[0]}:{pool[0].implicit_port}"]
    doctor = cluster.run("doctor", check=False).stdout.decode()
    assert "dmz1 forwards to dmz2" in doctor and "lead to this node" not in doctor


@pytest.mark.parametrize(
    "order", ["connect handshake command", "connect command handshake", "command connect handshake"]
)
def test_a_forwarded_download_is_complete_only_if_the_client_has_received_it(cluster, pool, order):
    name = order.replace(" ", "-")
    with session(cluster, pool) as ftp:
        assert ftp.put(f"STOR {name}", CONTENT[:50_000]).startswith("226")
        address = ftp.makepasv()
        data = socket.socket()
        data.settimeout(TIMEOUT_S)
        data.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)  # so that the gateway holds most of the file
        for step in order.split():
            if step == "connect":
                data.connect(address)
            elif step == "command":
                assert ftp.ask(f"RETR {name}").startswith("150")
            else:
                data = ftp.secure(data)
        with data:
            assert data.recv(1) == CONTENT[:1] and ftp.reply().startswith("226")
            data.shutdown(socket.SHUT_WR)
            assert ftp.get("RETR file") == CONTENT  # the gateways have seen the FIN by now
        wait_for(
            "the cut download",
            lambda: (
                [record["outcome"] for record in cluster.audit("--kind", "read_end") if record["path"] == f"/{name}"]
                == ["connection lost"]
            ),
        )
        assert ftp.get(f"RETR {name}") == CONTENT[:50_000]
        wait_for("the rule", lambda: name not in ftp.nlst())


def test_revoking_a_gateway_cuts_what_it_forwards(cluster, pool):
    with session(cluster, pool) as ftp, ftp.transfercmd("STOR cut") as data:
        data.sendall(CONTENT)
        cluster.run("gateway", "remove", "dmz2", "--yes")
        assert ftp.reply().startswith("4")
        ftp.makepasv = lambda: ftplib.parse229(ftp.sendcmd("EPSV"), (LISTEN[0],))
        assert ftp.get("RETR file") == CONTENT
