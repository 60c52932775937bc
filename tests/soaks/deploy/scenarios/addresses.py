"""The addresses that a container prints lead to it from outside, and its certificates are valid for its names."""

from __future__ import annotations

import ftplib
import http.client
import json
import socket
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any
from urllib.parse import urlsplit

from tests.soaks.deploy.clients import USER, Address
from tests.soaks.deploy.commands import until
from tests.soaks.deploy.compose import Compose
from tests.soaks.deploy.deployment import MEMBERS, Deployment
from tests.soaks.deploy.kubernetes import CHART, RELEASE, Kubernetes
from tests.soaks.deploy.registry import scenario
from tests.support.manual.fences import shell_blocks
from tests.support.one_time_codes import code

PANEL_PAGE = "docs/operations/panel.md"
HTTPS_PAGE = "docs/operations/https.md"
FORWARDED_AT = "127.0.0.74"
"""Compose runs at the same time, and has the port 7480 of 127.0.0.1."""
TIMEOUT_S = 60


def admin_trust(cluster: Deployment) -> ssl.SSLContext:
    return ssl.create_default_context(cadata=cluster.exec(0, "cat", "/data/member/keys/ca.crt"))


def client_trust(cluster: Deployment) -> ssl.SSLContext:
    return ssl.create_default_context(cadata=cluster.raftmft("https", "ca"))


@contextmanager
def request(
    address: Address, name: str, trust: ssl.SSLContext, method: str, path: str, body: Any = None, **headers: str
) -> Iterator[http.client.HTTPResponse]:
    """Yields a successful response from the address, whose certificate must be valid for the name."""
    with closing(http.client.HTTPConnection(name, address[1])) as connection:
        connection.sock = trust.wrap_socket(socket.create_connection(address, TIMEOUT_S), server_hostname=name)
        connection.request(method, path, body and json.dumps(body), {"x-raftmft-panel": "1", **headers})
        response = connection.getresponse()
        assert response.status == 200, f"{name}{path}: {response.status} {response.read()!r}"
        yield response


def check_https(address: Address, name: str, trust: ssl.SSLContext, path: str = "/") -> None:
    with request(address, name, trust, "GET", path) as response:
        assert response.read()


def check_ftps(address: Address, name: str, trust: ssl.SSLContext) -> None:
    with closing(ftplib.FTP_TLS(context=trust, timeout=TIMEOUT_S)) as client:
        client.connect(*address)
        client.host = name
        client.auth()


def accept_invitation(printed: str, host: str, trust: ssl.SSLContext) -> str:
    """Does what the panel does with the link, and returns the cookie. `host` stands for the machine's 127.0.0.1."""
    link = urlsplit(next(word for word in printed.split() if "#/invitation" in word))
    assert (link.scheme, link.hostname) == ("https", "127.0.0.1") and link.port, link
    panel = ((host, link.port), "127.0.0.1", trust)
    token = link.fragment.partition("token=")[2]
    check_https(*panel)
    with request(*panel, "POST", "/panel/invitation", {"token": token}) as response:
        seed = json.load(response)["seed"]
    answer = {"token": token, "password": "correct horse battery", "seed": seed, "code": code(seed)}
    with request(*panel, "PUT", "/panel/invitation", answer) as response:
        cookie = response.headers["set-cookie"].partition(";")[0]
    with request(*panel, "GET", "/panel/me", cookie=cookie) as response:
        assert json.load(response)["role"] == "admin"
    return cookie


def follow(cluster: Deployment, page: str, label: str) -> str:
    """Like `Deployment.manual`, for pages that also have blocks without a label."""
    return cluster.terminal.run(next(block for block in shell_blocks(page) if block.label == label))


@scenario("compose", order=10)
def published_ports(cluster: Compose) -> None:
    """An invitation opens the panel, its sign-in is valid on all members, and a connection sheet's addresses work."""
    trust = admin_trust(cluster)
    cookie = accept_invitation(follow(cluster, PANEL_PAGE, "compose-invite"), cluster.address, trust)
    for member in range(MEMBERS):
        port = urlsplit(cluster.json("admin", "oidc", "show", member=member)["redirect_uri"]).port
        assert port == 7480 + member
        with request((cluster.address, port), "localhost", trust, "GET", "/api/v1/admins", cookie=cookie):
            pass

    follow(cluster, HTTPS_PAGE, "compose-addresses")
    cluster.raftmft("user", "set", USER, "--protocols", "sftp,https,ftps")
    sheet = cluster.json("user", "sheet", USER)
    trust = client_trust(cluster)

    def published(address: str) -> Address:
        assert address.startswith("127.0.0.1:"), sheet
        return cluster.address, int(address.partition(":")[2])

    assert list(map(published, sheet["addresses"])) == cluster.addresses()
    check_https(published(sheet["https_urls"][0].removeprefix("https://")), "127.0.0.1", trust)
    assert len(sheet["ftps_addresses"]) == MEMBERS
    for address in sheet["ftps_addresses"]:
        check_ftps(published(address), "127.0.0.1", trust)


@scenario("kubernetes", order=10)
def port_forward(cluster: Kubernetes) -> None:
    """An invitation opens the panel through the port-forward command that the manual and `admin invite` give."""
    forward = f"port-forward service/{RELEASE}-members 7480"
    cluster.absent[f"kubectl {forward}"] = "it runs until Ctrl-C"
    printed = follow(cluster, PANEL_PAGE, "kubernetes-invite")
    other = cluster.call(1, "raftmft", "admin", "invite", "bob", "--role", "admin")
    assert f"kubectl -n {cluster.namespace} {forward}\n" in other.stderr
    with subprocess.Popen(
        ["kubectl", "--kubeconfig", cluster.environment["KUBECONFIG"], *forward.split(), "--address", FORWARDED_AT],
        stdout=subprocess.PIPE,
        text=True,
    ) as tunnel:
        try:
            assert tunnel.stdout and tunnel.stdout.readline().startswith("Forwarding from")
            for link in (printed, other.stdout):
                accept_invitation(link, FORWARDED_AT, admin_trust(cluster))
        finally:
            tunnel.terminate()


@scenario("kubernetes", order=12)
def certificate_names(cluster: Kubernetes) -> None:
    """After an upgrade that adds HTTPS, FTPS and a name, the certificates are valid for all Services and pods."""
    cluster.helm(
        "upgrade",
        RELEASE,
        CHART,
        "--reuse-values",
        "--set",
        "https.enabled=true,ftp.enabled=true,"
        "ftp.domain=ftp.example,ftp.passivePorts=2,certificateNames={files.example}",
    )
    cluster.kubectl("rollout", "status", f"statefulset/{RELEASE}")
    cluster.wait_healthy()
    until(
        "one certificate group",
        lambda: {one["certificate_group"] for one in cluster.json("https", "show")["members"]} == {1},
    )
    for_admins = admin_trust(cluster)
    for_clients = client_trust(cluster)

    def names(host: str) -> list[str]:
        return [host, *(f"{host}.{cluster.namespace}{suffix}" for suffix in ("", ".svc", ".svc.cluster.local"))]

    def service(name: str, port: int) -> Address:
        return cluster.get(f"service/{name}")["spec"]["clusterIP"], port

    shared = [*names(RELEASE), *names(f"{RELEASE}-members"), "files.example", "localhost", "127.0.0.1"]
    https = service(RELEASE, 443)
    for name in shared:
        check_https(https, name, for_clients)
    for pod in (f"{RELEASE}-{member}" for member in range(MEMBERS)):
        about = cluster.get(f"pod/{pod}")
        own = names(f"{pod}.{RELEASE}-members")
        address = about["status"]["podIP"]
        annotations = about["metadata"]["annotations"]
        assert annotations["prometheus.io/scheme"] == "https"
        for name in (address, *own, *shared):  # Prometheus uses the address
            check_https((address, int(annotations["prometheus.io/port"])), name, for_admins, "/metrics")
        for name in own:
            check_https((address, 8443), name, for_clients)
        ftps = service(f"{pod}-ftp", 21)
        for name in (*names(f"{pod}-ftp"), f"{pod}.ftp.example", "files.example"):
            check_ftps(ftps, name, for_clients)
