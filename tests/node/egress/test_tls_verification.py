"""Every client of an outside service accepts and refuses the same certificates, on every Python version."""

from __future__ import annotations

import json
import os
import socket
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

import pytest
import trustme

from raftmft import traces
from raftmft.cli.common import client
from raftmft.cli.server import stateful_set
from raftmft.core.identity.admins.accounts import StoredProvider
from raftmft.errors import RaftmftError
from raftmft.features.audit import syslog
from raftmft.node.auth import oidc_provider as provider
from raftmft.node.auth.directory import ldap
from raftmft.node.auth.directory import model as directories
from raftmft.node.egress import allowed_addresses
from raftmft.node.runtime.errors import Rejected
from raftmft.outbound import https

HOST = "127.0.0.1"
Connect = Callable[[Path, int], object]


class Case(NamedTuple):
    """The CA that the client is given, and the certificate that the server presents."""

    ca: str
    server: ssl.SSLContext


pytestmark = pytest.mark.slow  # needs openssl


def issued(ca: trustme.CA, by: trustme.CA, name: str = HOST, **validity: datetime) -> Case:
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    by.issue_cert(name, **validity).configure_cert(server)
    return Case(ca.cert_pem.bytes().decode(), server)


def made_by_openssl(directory: Path) -> Case:
    """Its CA certificate has no key usage extension."""
    key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    (directory / "names").write_text(f"subjectAltName=IP:{HOST}")
    for command in (
        f"req -x509 {key} -subj /CN=CA -keyout ca.key -out ca.pem",
        f"req {key} -subj /CN=server -keyout server.key -out server.csr",
        "x509 -req -in server.csr -CA ca.pem -CAkey ca.key -CAcreateserial -extfile names -out server.pem",
    ):
        subprocess.run(["openssl", *command.split()], cwd=directory, check=True, capture_output=True)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(directory / "server.pem", directory / "server.key")
    return Case((directory / "ca.pem").read_text(), server)


@pytest.fixture(scope="module")
def cases(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Case]:
    root = trustme.CA()
    intermediate = root.create_child_ca()
    misnamed = root.issue_cert("other.example")
    pinned = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    misnamed.configure_cert(pinned)
    return {
        "openssl": made_by_openssl(tmp_path_factory.mktemp("openssl")),
        "intermediate": issued(intermediate, intermediate),
        "root": issued(root, intermediate),
        "wrong name": issued(intermediate, intermediate, "other.example"),
        "pinned, wrong name": Case(misnamed.cert_chain_pems[0].bytes().decode(), pinned),
        "expired": issued(
            intermediate,
            intermediate,
            not_before=datetime(2020, 1, 1, tzinfo=UTC),
            not_after=datetime(2021, 1, 1, tzinfo=UTC),
        ),
        "unknown CA": issued(root, trustme.CA()),
        "sibling CA": issued(intermediate, root.create_child_ca()),
    }


@contextmanager
def serving(context: ssl.SSLContext) -> Iterator[int]:
    """Yields the port of an HTTPS server that ends each answer by closing the connection, without close_notify."""

    def serve() -> None:
        while True:
            try:
                plain, _ = listener.accept()
            except OSError:
                return
            with plain, suppress(OSError), context.wrap_socket(plain, server_side=True) as stream:
                stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                with stream.makefile("rb") as request:
                    while request.readline().strip():
                        pass
                stream.sendall(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(answer).encode())

    with socket.create_server((HOST, 0)) as listener:
        port = listener.getsockname()[1]
        urls = ("issuer", "authorization_endpoint", "token_endpoint", "jwks_uri")
        answer = {"spec": {"replicas": 3}, **dict.fromkeys(urls, f"https://{HOST}:{port}")}
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield port
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()


def fetch(context: ssl.SSLContext, port: int) -> bytes:
    """Reads the answer, and not the end of the connection."""
    with context.wrap_socket(socket.create_connection((HOST, port)), server_hostname=HOST) as stream:
        stream.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return stream.recv()


def text(ca: Path) -> str:
    """As the admin API receives it: a byte-order mark and CRs are still there."""
    return ca.read_bytes().decode(errors="replace")


@pytest.fixture(params=["actions", "ldap", "syslog", "cli", "kubernetes", "oidc", "traces"])
def connect(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Connect:
    """One of the product's clients, as a function of a CA file and a port."""
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("no_proxy", HOST)

    def kubernetes(ca: Path, port: int) -> object:
        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", HOST)
        monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(port))
        for name in ("namespace", "token"):
            ca.with_name(name).write_text(name)
        return stateful_set.StatefulSet(ca.parent, "files").read_replicas()

    def oidc(ca: Path, port: int) -> object:
        monkeypatch.setenv("SSL_CERT_FILE", str(ca))
        issuer = f"https://{HOST}:{port}"
        return provider.begin(StoredProvider(1, issuer, "raftmft", b"", "openid", "groups", {}), "", issuer)

    def collector(ca: Path, port: int) -> object:
        url = f"https://{HOST}:{port}"
        with traces._session(url) as session:
            return session.get(url, verify=str(ca)).json()

    clients: dict[str, Connect] = {
        "actions": lambda ca, port: fetch(allowed_addresses.tls_context(text(ca)), port),
        "ldap": lambda ca, port: fetch(ldap._context(directories._certificates(text(ca))), port),
        "syslog": lambda ca, port: fetch(syslog.tls_context(text(ca), b""), port),
        "cli": lambda ca, port: fetch(client._tls(str(ca)), port),
        "kubernetes": kubernetes,
        "oidc": oidc,
        "traces": collector,
    }
    return clients[request.param]


def attempt(connect: Connect, ca: bytes, server: ssl.SSLContext, directory: Path) -> object:
    (directory / "ca.crt").write_bytes(ca)
    with serving(server) as port:
        return connect(directory / "ca.crt", port)


@pytest.mark.parametrize("name", ["openssl", "intermediate", "root"])
def test_a_valid_certificate_is_accepted(connect: Connect, cases: dict[str, Case], name: str, tmp_path: Path) -> None:
    assert attempt(connect, cases[name].ca.encode(), cases[name].server, tmp_path)


def test_an_invalid_certificate_is_refused(connect: Connect, cases: dict[str, Case], tmp_path: Path) -> None:
    for name, reason in (
        ("wrong name", "mismatch"),
        ("pinned, wrong name", "mismatch"),
        ("expired", "has expired"),
        ("unknown CA", "local issuer"),
        ("sibling CA", "local issuer"),
    ):
        with pytest.raises((OSError, RaftmftError, Rejected), match=reason):
            attempt(connect, cases[name].ca.encode(), cases[name].server, tmp_path)


def test_a_ca_file_is_accepted_as_people_save_it(connect: Connect, cases: dict[str, Case], tmp_path: Path) -> None:
    (ca, server), other = cases["root"], cases["openssl"].ca
    for saved in (
        f"# Zürich – Büro\n{ca}Ende ✓".replace("\n", "\r\n").encode("utf-8-sig"),
        f"# Zürich\n{ca}".encode("cp1252"),
        other.encode("utf-8-sig") + ca.encode("utf-8-sig"),
        (other.strip() + ca).encode(),
        f"ca: |\n{ca}".replace("\n", "\n    ").encode(),
    ):
        assert attempt(connect, saved, server, tmp_path), saved


def test_a_certificate_that_is_commented_out_is_not_trusted(cases: dict[str, Case]) -> None:
    with serving(cases["root"].server) as port, pytest.raises(ssl.SSLCertVerificationError):
        fetch(allowed_addresses.tls_context(f"{cases['openssl'].ca}# {cases['root'].ca}"), port)


@pytest.mark.parametrize(
    "ca",
    [" ", "Zürich", *(f"-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n" for body in ("AAAA", "A"))],
)
def test_a_text_without_a_certificate_does_not_fall_back_to_the_system(ca: str) -> None:
    with pytest.raises(ValueError, match="no certificate"):
        allowed_addresses.tls_context(ca)


def test_a_session_follows_a_replaced_ca_file(cases: dict[str, Case], tmp_path: Path) -> None:
    file = tmp_path / "ca.crt"
    file.write_text(cases["root"].ca)
    os.utime(file, (1, 1))
    with serving(cases["root"].server) as port, https.new_session() as session:
        session.trust_env = False
        assert session.get(f"https://{HOST}:{port}", verify=str(file)).ok
        file.write_text(cases["openssl"].ca)
        with pytest.raises(OSError, match="local issuer"):
            session.get(f"https://{HOST}:{port}", verify=str(file))


def test_a_client_certificate_is_loaded_by_a_python_without_memfd_create(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(os, "memfd_create", raising=False)
    clients = trustme.CA()
    root = trustme.CA()
    ca, server = issued(root, root)
    server.verify_mode = ssl.CERT_REQUIRED
    clients.configure_trust(server)
    identity = clients.issue_cert("node.example").private_key_and_cert_chain_pem.bytes()
    with serving(server) as port:
        assert fetch(syslog.tls_context(ca, identity), port).startswith(b"HTTP/1.0 200")


def test_only_syslog_requires_close_notify(cases: dict[str, Case]) -> None:
    def read_all(context: ssl.SSLContext) -> bytes:
        with (
            serving(server) as port,
            context.wrap_socket(
                socket.create_connection((HOST, port)), server_hostname=HOST, suppress_ragged_eofs=False
            ) as stream,
        ):
            stream.sendall(b"GET / HTTP/1.0\r\n\r\n")
            return b"".join(iter(stream.recv, b""))

    ca, server = cases["root"]
    assert read_all(allowed_addresses.tls_context(ca)).endswith(b"}")
    with pytest.raises(ssl.SSLError, match="EOF"):
        read_all(syslog.tls_context(ca, b""))
