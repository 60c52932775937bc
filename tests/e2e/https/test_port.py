"""The HTTPS port of a real cluster: certificates, relaying, a killed member, a lost quorum, and a flood."""

from __future__ import annotations

import http.client
import json
import socket
import ssl
from contextlib import ExitStack, suppress
from typing import Any
from urllib.parse import urlsplit

import pytest

from raftmft.cli.common.client import Client
from tests.support.clients import https
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.metrics import metric
from tests.support.https.certificates import issue
from tests.support.readiness import readable

pytestmark = pytest.mark.timings(
    {
        "node.listener.ports.CHECK_FILES_S": 0.2,
        "node.listener.client_listener.PATIENCE_S": 0.5,
        "node.listener.handshakes.FRESH_S": 0.05,
    }
)


def about(cluster: Cluster, node: str) -> dict[str, Any]:
    return Client(cluster.node(node)["data_dir"], None).get("/api/v1/https")


def groups(cluster: Cluster, node: str) -> list[int | None]:
    return [member["certificate_group"] for member in about(cluster, node)["members"]]


def status_of(connection: ssl.SSLSocket) -> int:
    connection.sendall(b"GET /no-such-page HTTP/1.1\r\nHost: localhost\r\n\r\n")
    with http.client.HTTPResponse(connection) as response:
        response.begin()
        response.read()
        return response.status


def test_clients_get_a_certificate_for_the_name_that_they_dialed_wherever_they_are_served(clusters: Clusters) -> None:
    cluster = clusters(3, start=False)
    with open(cluster.folder / "n3/raftmft.toml", "a") as settings:
        settings.write('https_certificate = "site.pem"\n')
    for name in ("n1", "n2"):
        with open(cluster.folder / name / "raftmft.toml", "a") as settings:
            settings.write('certificate_names = ["{member}.ftp.example"]\n')
    cluster.start()
    cluster.run("config", "set", "https.public_url", "https://files.example")
    assert cluster.run("https", "ca", node="n2").stdout == open(cluster.ca, "rb").read()
    assert [member["https"] for member in json.loads(cluster.run("member", "list", "-o", "json").stdout)] == [
        cluster.https_url(name) for name in cluster.names
    ]
    sheet = json.loads(cluster.run("user", "sheet", "demo", "-o", "json").stdout)
    assert sheet["https_urls"] == ["https://files.example"] and "https://files.example\n" in sheet["text"]

    # A site's certificate is loaded without a restart, and its member then shares no connections with the others.
    assert b"site.pem cannot be read" in cluster.run("https", "show", node="n3").stdout
    site = issue(None, "site", "n3.example")
    (cluster.folder / "n3/site.pem").write_bytes(site.certificate + site.key)
    # The groups alone would not show this: they are the same while gossip about the public URL is on its way.
    wait_for(
        "the new certificates",
        lambda: (
            about(cluster, "n3")["certificate"]["source"] == "site"
            and all("files.example" in about(cluster, name)["certificate"]["names"] for name in ("n1", "n2"))
        ),
    )
    wait_for("all to know them", lambda: all(groups(cluster, name) == [1, 1, 2] for name in cluster.names))
    items = json.loads(cluster.run("expiring", "--within", "9999d", "-o", "json").stdout)["items"]
    assert [item["name"] for item in items if "https_certificate" in item["fix"]] == ["n3"]
    cluster.pin("n3", to="n1")
    cluster.pin("n2", to="n3")
    cluster.pin("n1", to="n2")
    with https.connect(cluster, "n3", str(cluster.folder / "n3/site.pem"), "n3.example") as connection:
        assert status_of(connection) == 404
    for node, name in (("n2", "files.example"), ("n1", "n1.ftp.example")):
        with https.connect(cluster, node, name=name) as connection:
            assert status_of(connection) == 404
    assert metric(cluster, "n3", "https_relayed_connections_total") == 0
    assert (
        0
        < metric(cluster, "n3", "https_certificate_end_timestamp_seconds")
        != metric(cluster, "n1", "https_certificate_end_timestamp_seconds")
    )
    assert (
        metric(cluster, "n3", "https_certificate_warning_timestamp_seconds")
        == metric(cluster, "n3", "https_certificate_end_timestamp_seconds") - 14 * 86400
    )
    assert b"demo" in https.curl(cluster, "/api/me", node="n1").stdout

    # A browser's parallel connections are relayed, and end when their member is killed. New ones go elsewhere.
    with ExitStack() as opened:
        before = metric(cluster, "n1", "https_relayed_connections_total")
        connections = [opened.enter_context(https.connect(cluster, "n1", name="files.example")) for _ in range(6)]
        assert [status_of(one) for one in connections] == [404] * 6
        assert metric(cluster, "n1", "https_relayed_connections_total") == before + 6
        cluster.kill("n2")
        for connection in connections:
            with suppress(ConnectionError):
                assert connection.recv(1) == b""
    cluster.leader()
    wait_for("a quorum", lambda: metric(cluster, "n1", "has_quorum"))
    with https.connect(cluster, "n1") as connection:
        assert status_of(connection) == 404

    cluster.kill("n3")
    wait_for("the loss of the quorum", lambda: not metric(cluster, "n1", "has_quorum"))
    with https.Session(cluster, "n1") as session:
        assert session.get("/api/me").status_code == 503


@pytest.mark.timings({"protocols.https.http.limits.HttpTimings.head_limit_s": 3600})
def test_idle_connections_make_way_for_new_ones_and_for_sftp(lone: Cluster) -> None:
    lone.run("config", "set", "login.limit_s", "3600")
    lone.run("config", "set", "login.max_startups", "3:100:3")
    url = urlsplit(lone.https_url())
    with ExitStack() as opened:
        idle = [opened.enter_context(socket.create_connection((url.hostname, url.port), 60)) for _ in range(3)]
        wait_for("the hand-over", lambda: metric(lone, "n1", "https_waiting_connections") == 3)
        lone.sftp("n1", "ls\n")
        with https.connect(lone) as connection:
            assert status_of(connection) == 404
        (dropped,) = wait_for("the end of an idle connection", lambda: readable(*idle))
        with suppress(ConnectionError):
            assert dropped.recv(1) == b""
