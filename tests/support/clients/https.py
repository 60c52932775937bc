"""HTTPS clients for a test cluster: a `requests` session, curl, and a bare TLS connection. All verify the server."""

from __future__ import annotations

import socket
import ssl
import subprocess
from typing import Any
from urllib.parse import urlsplit

import requests

from tests.support.cluster.harness import Cluster

TIMEOUT_S = 180


def demo_login(cluster: Cluster) -> tuple[str, str]:
    """The name and password of the user `demo`."""
    user = cluster.about["users"][0]
    return user["name"], user["password"]


class Session(requests.Session):
    """A session with one node, which accepts paths as well as URLs: `Session(cluster).get("/files/")`.

    `auth` is a (user, password) pair for Basic authentication, True for the user `demo`, or None for no credentials.
    """

    def __init__(self, cluster: Cluster, node: str | None = None, auth: tuple[str, str] | bool | None = True) -> None:
        super().__init__()
        self.url = cluster.https_url(node)
        self.verify = cluster.ca
        self.trust_env = False
        self.auth = demo_login(cluster) if auth is True else auth or None

    def request(self, method: str, url: str, **options: Any) -> requests.Response:
        options.setdefault("timeout", TIMEOUT_S)
        return super().request(method, self.url + url if url.startswith("/") else url, **options)


def curl_command(
    cluster: Cluster, path: str, *options: str, node: str | None = None, auth: tuple[str, str] | bool | None = True
) -> list[str]:
    """The command line of curl for a path on a node. `auth` is as for Session."""
    login = demo_login(cluster) if auth is True else auth
    return [
        "curl",
        "-q",
        "--silent",
        "--show-error",
        "--noproxy",
        "*",
        "--cacert",
        cluster.ca,
        *(("--user", ":".join(login)) if login else ()),
        *options,
        cluster.https_url(node) + path,
    ]


def curl(
    cluster: Cluster,
    path: str,
    *options: str,
    node: str | None = None,
    auth: tuple[str, str] | bool | None = True,
    check: bool = True,
    input: bytes | None = None,
) -> subprocess.CompletedProcess[bytes]:
    """Runs curl. If `check` is set, any failure fails the test, including a status of 400 or above."""
    command = curl_command(cluster, path, *(("--fail-with-body",) if check else ()), *options, node=node, auth=auth)
    done = subprocess.run(command, input=input, capture_output=True, timeout=TIMEOUT_S)
    assert not check or done.returncode == 0, f"curl {path}: {done.stderr!r} {done.stdout[:500]!r}"
    return done


def connect(cluster: Cluster, node: str | None = None, ca: str | None = None, name: str | None = None) -> ssl.SSLSocket:
    """A TLS connection to a node. Its certificate is verified strictly, for `name` or else for its address."""
    url = urlsplit(cluster.https_url(node))
    context = ssl.create_default_context(cafile=ca or cluster.ca)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    with socket.create_connection((url.hostname, url.port), TIMEOUT_S) as plain:
        return context.wrap_socket(plain, server_hostname=name or url.hostname)


def rsa_certificate(cluster: Cluster, node: str, ca: str | None = None) -> bytes:
    """The verified DER certificate that a client gets which can use only RSA."""
    url = urlsplit(cluster.https_url(node))
    context = ssl.create_default_context(cafile=ca or cluster.ca)
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers("ECDHE+aRSA+AESGCM")
    with (
        socket.create_connection((url.hostname, url.port), TIMEOUT_S) as plain,
        context.wrap_socket(plain, server_hostname=url.hostname) as connection,
    ):
        return connection.getpeercert(binary_form=True)
