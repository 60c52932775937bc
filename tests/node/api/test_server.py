"""The admin server as the raftmft command reaches it: TLS beyond loopback, the cluster's authority pinned."""

from __future__ import annotations

import socket
import ssl
import struct
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import click
import pytest
import trio
import trustme

from raftmft.cli.common.client import Client
from raftmft.cluster import authority_file
from raftmft.cluster.certificates import issue_member, make_authority, succeed_authority, write_member_files
from raftmft.errors import ConfigError, NodeUnreachable, NoQuorum, OutcomeUnknown, RaftmftError
from raftmft.node.api import server, tls
from raftmft.node.api.guard import Guard
from raftmft.node.api.operations import VIEWER, ApiOperation, Call, build
from raftmft.node.api.tokens import make_secret, render
from raftmft.node.host.datadir import DataDir
from raftmft.node.host.settings import Settings
from raftmft.server.panel.downloads import Downloads
from tests.support.node.api_world import bearer
from tests.support.steady_clock import GUARD_S, steady_clock  # noqa: F401
from tests.support.store.scarce_descriptors import leave_only_the_reserve
from tests.support.tiers import scaled

pytestmark = pytest.mark.slow


async def hello(call: Call) -> Any:
    return {"actor": call.actor}


APP = build([ApiOperation("GET", "/api/x", "Hello", hello)])


def listen() -> tuple[socket.socket, int]:
    sock = socket.create_server(("127.0.0.1", 0))
    return sock, int(sock.getsockname()[1])


@asynccontextmanager
async def serving(certificates: tls.AdminTls | None = None) -> AsyncIterator[int]:
    sock, port = listen()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.run, Guard(APP, bearer(VIEWER)), sock, certificates)
        if certificates:
            nursery.start_soon(certificates.run)
        yield port
        nursery.cancel_scope.cancel()


class Host:
    """A member's keys, and an admin port that listens at all addresses."""

    def __init__(self, folder: Path) -> None:
        self.data_dir = DataDir(folder)
        self.data_dir.keys.mkdir(parents=True)
        self.authority = self.data_dir.certificates.authority
        self.renew()

    def renew(self) -> None:
        self.signer = make_authority("c")
        write_member_files(self.data_dir.certificates, self.signer.certificate, issue_member(self.signer, "m"))

    def tls(self, **settings: Any) -> tls.AdminTls:
        return tls.AdminTls(
            Settings("m", "m.example", **settings), self.data_dir, "0.0.0.0", lambda: self.signer, look_every_s=0.02
        )


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


@pytest.fixture
def token(tmp_path: Path) -> str:
    (tmp_path / "token").write_text("secret\n")
    return str(tmp_path / "token")


async def ask(make: Callable[[], Client]) -> Any:
    return await trio.to_thread.run_sync(lambda: make().get("/api/x"))


async def test_the_admin_port_verifies_only_with_the_ca_of_its_cluster(host: Host, token: str, tmp_path: Path) -> None:
    async with serving(host.tls()) as port:
        url = f"https://127.0.0.1:{port}"
        assert await ask(lambda: Client(None, url, token, str(host.authority))) == {"actor": "someone"}
        with pytest.raises(RaftmftError, match="token"):
            await ask(lambda: Client(None, url, None, str(host.authority)))
        other = Host(tmp_path / "other")
        with pytest.raises(NodeUnreachable, match="certificate"):
            await ask(lambda: Client(None, url, token, str(other.authority)))
        with pytest.raises(NodeUnreachable):
            await ask(lambda: Client(None, f"http://127.0.0.1:{port}", token))


async def is_believed(port: int, authority: bytes, name: str = "m.example") -> bool:
    """By a client that checks all, as Prometheus and browsers do."""
    context = ssl.create_default_context(cadata=authority.decode())
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        try:
            await trio.SSLStream(stream, context, server_hostname=name).do_handshake()
        except trio.BrokenResourceError:
            return False
    return True


async def until_believed(port: int, authority: bytes) -> None:
    with trio.fail_after(GUARD_S):
        while not await is_believed(port, authority):
            pass


async def test_the_certificate_names_the_host_and_is_kept_over_a_restart(host: Host) -> None:
    async with serving(host.tls(admin_url="https://files.example")) as port:
        for name in ("m.example", "files.example", "localhost", "127.0.0.1"):
            assert await is_believed(port, host.signer.certificate, name), name
        assert not await is_believed(port, host.signer.certificate, "other.example")
    kept = host.data_dir.admin_certificate.read_bytes()
    host.tls()
    assert host.data_dir.admin_certificate.read_bytes() == kept
    async with serving(host.tls(admin_url="https://other.example", certificate_names=("{member}.svc",))) as port:
        for name in ("other.example", "m.svc"):
            assert await is_believed(port, host.signer.certificate, name), name


async def test_a_renewed_certificate_is_served_without_a_restart(host: Host) -> None:
    async with serving(host.tls()) as port:
        assert await is_believed(port, host.signer.certificate)
        host.renew()
        await until_believed(port, host.signer.certificate)


async def test_a_bundle_verifies_the_port_before_and_after_a_rotation_of_the_ca(host: Host) -> None:
    old = host.signer
    new, cross = succeed_authority(host.signer, datetime.now(UTC))
    bundle = authority_file.encode([new.certificate, old.certificate], [old.certificate], [cross])
    async with serving(host.tls()) as port:
        assert await is_believed(port, bundle)
        host.signer = new
        await until_believed(port, new.certificate)
        assert await is_believed(port, bundle) and not await is_believed(port, old.certificate)


async def test_custom_certificate_files_are_reloaded_only_when_key_and_certificate_match(
    host: Host, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with serving(host.tls(admin_certificate="site.crt", admin_key="site.key")) as port:
        assert "site.crt cannot be read" in caplog.text and await is_believed(port, host.signer.certificate)
        first = trustme.CA()
        second = trustme.CA()
        old = first.issue_cert("m.example")
        new = second.issue_cert("m.example", key_type=trustme.KeyType.RSA)
        old.cert_chain_pems[0].write_to_path(tmp_path / "site.crt")
        old.private_key_pem.write_to_path(tmp_path / "site.key")
        await until_believed(port, first.cert_pem.bytes())
        new.private_key_pem.write_to_path(tmp_path / "site.key")
        with trio.fail_after(GUARD_S):
            while "the key does not match the certificate" not in caplog.text:
                assert await is_believed(port, first.cert_pem.bytes())
        assert await is_believed(port, first.cert_pem.bytes())
        (tmp_path / "site.crt").write_bytes(ssl.PEM_cert_to_DER_cert(new.cert_chain_pems[0].bytes().decode()))
        await until_believed(port, second.cert_pem.bytes())


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
async def test_one_pem_file_may_contain_the_key_and_the_chain_in_any_order(
    host: Host, tmp_path: Path, token: str, encoding: str
) -> None:
    site = trustme.CA()
    made = site.create_child_ca().issue_cert("localhost")
    text = b"Bag Attributes\n".join(part.bytes() for part in [*made.cert_chain_pems[::-1], made.private_key_pem])
    (tmp_path / "all.pem").write_text(text.decode(), encoding, newline="\r\n")
    site.cert_pem.write_to_path(authority := str(tmp_path / "site.crt"))
    async with serving(host.tls(admin_certificate="all.pem")) as port:
        assert await ask(lambda: Client(None, f"https://localhost:{port}", token, authority)) == {"actor": "someone"}
        with pytest.raises(NodeUnreachable, match="mismatch"):  # this authority signs for others, too
            await ask(lambda: Client(None, f"https://127.0.0.1:{port}", token, authority))
        with pytest.raises(NodeUnreachable, match="--admin-ca"):
            await ask(lambda: Client(None, f"https://localhost:{port}", token))


def test_no_damage_to_a_certificate_stops_the_node(host: Host) -> None:
    host.tls()
    file = host.data_dir.admin_certificate
    good = ssl.PEM_cert_to_DER_cert(file.read_text())
    for at in range(0, len(good), scaled(12, 3)):
        file.write_text(ssl.DER_cert_to_PEM_cert(good[:at] + bytes([good[at] ^ 4]) + good[at + 1 :]))
        assert host.tls(admin_certificate=str(file), admin_key=str(host.data_dir.certificates.key)).context
        assert 0 < host.tls().validity.begin_ms < 1000 * time.time() < host.tls().validity.end_ms


async def test_a_download_that_fails_does_not_look_complete() -> None:
    async def pages(call: Call) -> Any:
        if "after" in call.query:
            raise NoQuorum("no quorum")
        return {"through": 9, "records": [{"index": 1}]}

    names = ("audit/chain", "audit/search", "transfers", "export")
    api = [ApiOperation("GET", f"/api/v1/{name}", "", pages) for name in names]
    sock, port = listen()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.run, Guard(build(Downloads(api).operations()), None), sock)
        with pytest.raises(NodeUnreachable, match="IncompleteRead"):
            await trio.to_thread.run_sync(Client(None, f"http://127.0.0.1:{port}").get, "/panel/audit.jsonl")
        nursery.cancel_scope.cancel()


async def test_loopback_speaks_plain_http(token: str) -> None:
    async with serving() as port:
        assert await ask(lambda: Client(None, f"http://127.0.0.1:{port}", token)) == {"actor": "someone"}
        assert await ask(lambda: Client(None, f"http://localhost:{port}", token)) == {"actor": "someone"}


@pytest.mark.parametrize(
    ("bound", "wanted"),
    [
        ("127.0.0.1", False),
        ("127.0.0.9", False),
        ("::1", False),
        ("0.0.0.0", True),
        ("::", True),
        ("10.0.0.1", True),
        ("fe80::1%eth0", True),
    ],
)
def test_only_local_addresses_are_served_without_tls(bound: str, wanted: bool) -> None:
    assert tls.needs_tls(bound) is wanted


@pytest.mark.parametrize(
    ("url", "says"),
    [
        ("http://10.0.0.1:7480", "unencrypted"),
        ("http://example.org", "unencrypted"),
        ("ftp://127.0.0.1", "must be a URL"),
        ("127.0.0.1:7480", "must be a URL"),
        ("http://", "must be a URL"),
        ("http://127.0.0.1:x", "must be a URL"),
        ("http://127.0.0.1:99999", "must be a URL"),
        ("", "must be a URL"),
        ("http://[::1", "must be a URL"),
        ("http://127.0.0.1:0", "must be a URL"),
    ],
)
def test_insecure_and_malformed_admin_urls_are_refused(url: str, says: str) -> None:
    with pytest.raises(click.UsageError, match=says):
        Client(None, url)


def test_a_wrong_authority_file_gets_a_one_line_error(tmp_path: Path) -> None:
    (tmp_path / "no.crt").write_text("nonsense")
    for file, says in (
        (tmp_path / "no.crt", "not a PEM certificate"),
        (tmp_path / "missing", "cannot be read"),
        (tmp_path, "cannot be read"),
    ):
        with pytest.raises(ConfigError, match=says):
            Client(None, "https://127.0.0.1:1", None, str(file)).get("/api/x")


def test_a_wrong_token_file_gets_a_one_line_error(tmp_path: Path) -> None:
    for content in (b"", b"\n", b"two\nlines", b"\xff\xfe", b"sp ace", b"\0"):
        (tmp_path / "token").write_bytes(content)
        with pytest.raises(ConfigError, match="exactly one token"):
            Client(None, "http://127.0.0.1:1", str(tmp_path / "token"))
    for path in (tmp_path / "missing", tmp_path):
        with pytest.raises(ConfigError, match="cannot be read"):
            Client(None, "http://127.0.0.1:1", str(path))


@pytest.mark.parametrize(
    "form",
    [
        str.encode,
        "{}\r\n\r\n".format,
        "'{}'".format,
        "Bearer {}".format,
        lambda token: token.encode("utf-16"),
        lambda token: f"> {token[:40]}\n> {token[40:]}\n",
        "Hi,\nyour token is {}\nRegards".format,
    ],
)
def test_a_token_file_is_accepted_after_reformatting_by_mail_programs(
    tmp_path: Path, form: Callable[[str], str | bytes]
) -> None:
    token = render(4711, make_secret()[0])
    data = form(token)
    (tmp_path / "token").write_bytes(data if isinstance(data, bytes) else data.encode("utf-8-sig"))
    assert Client(None, "http://127.0.0.1:1", str(tmp_path / "token"))._headers["authorization"] == f"Bearer {token}"


@pytest.mark.parametrize(
    ("answer", "get", "post"),
    [
        (b"", NodeUnreachable, OutcomeUnknown),
        (b"nonsense\r\n\r\n", NodeUnreachable, OutcomeUnknown),
        (b"HTTP/1.1 200 OK\r\ncontent-length: 50\r\n\r\n{}", NodeUnreachable, OutcomeUnknown),
        (b"HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\n<html>", RaftmftError, RaftmftError),
        (b"HTTP/1.1 500 X\r\ncontent-length: 4\r\n\r\na\n\nb", RaftmftError, RaftmftError),
    ],
)
async def test_the_client_reports_an_invalid_response_in_one_line(
    answer: bytes, get: type[Exception], post: type[Exception]
) -> None:
    sock, port = listen()
    sock.settimeout(60)
    client = Client(None, f"http://127.0.0.1:{port}")

    def serve() -> None:
        for _ in range(2):
            connection, _ = sock.accept()
            with connection:
                connection.recv(4096)
                connection.sendall(answer)

    def both() -> None:
        for method, expected in (("GET", get), ("POST", post)):
            with pytest.raises(expected) as raised:
                client.call(method, "/api/v1/x")
            assert type(raised.value) is expected and "\n" not in str(raised.value)
            assert ("outcome unknown" in str(raised.value)) is (expected is OutcomeUnknown)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.to_thread.run_sync, serve)
        await trio.to_thread.run_sync(both)
    sock.close()
    with pytest.raises(NodeUnreachable):
        client.call("POST", "/api/v1/x")


async def test_websocket_and_http2_are_not_served(token: str) -> None:
    async with serving() as port:
        for request, status in (
            (
                b"GET /api/x HTTP/1.1\r\nhost: x\r\nconnection: upgrade\r\nupgrade: websocket\r\n"
                b"sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\nsec-websocket-version: 13\r\n\r\n",
                b"400",
            ),
            (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b"400"),
            (
                b"GET /api/x HTTP/1.1\r\nhost: x\r\nauthorization: Bearer secret\r\nconnection: upgrade, "
                b"http2-settings, close\r\nupgrade: h2c\r\nhttp2-settings: AAMAAABkAAQAoAAA\r\n\r\n",
                b"200",
            ),
        ):
            stream = await trio.open_tcp_stream("127.0.0.1", port)
            await stream.send_all(request)
            answer = b""
            with trio.fail_after(GUARD_S):
                while got := await stream.receive_some(65536):
                    answer += got
            assert answer.startswith(b"HTTP/1.1 " + status), answer
            await stream.aclose()


async def test_the_scheme_of_the_token_may_have_any_letter_case(token: str) -> None:
    async with serving() as port:
        for given, status in (
            (b"bearer secret", b"200"),
            (b"BEARER secret", b"200"),
            (b"Bearer  secret ", b"200"),
            (b"bearer SECRET", b"401"),
            (b"bearersecret", b"401"),
            (b"Basic secret", b"401"),
            (b"bearer", b"401"),
            (b"secret", b"401"),
        ):
            async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
                await stream.send_all(
                    b"GET /api/x HTTP/1.1\r\nhost: x\r\nconnection: close\r\nauthorization: " + given + b"\r\n\r\n"
                )
                answer = b""
                with trio.fail_after(GUARD_S):
                    while got := await stream.receive_some(65536):
                        answer += got
            assert answer.startswith(b"HTTP/1.1 " + status), (given, answer)


async def test_a_wrong_token_is_distinguished_from_a_missing_one(token: str) -> None:
    async with serving() as port:
        for header, text in (
            (b"", b"token is required"),
            (b"authorization: Bearer old\r\n", b"invalid or was revoked"),
        ):
            async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
                await stream.send_all(b"GET /api/x HTTP/1.1\r\nhost: x\r\nconnection: close\r\n" + header + b"\r\n")
                answer = b""
                with trio.fail_after(GUARD_S):
                    while got := await stream.receive_some(65536):
                        answer += got
            assert text in answer, answer


UPGRADE = b"GET /api/x HTTP/1.1\r\nhost: x\r\nconnection: upgrade, http2-settings\r\nupgrade: h2c\r\nhttp2-settings: "
GARBAGE = (
    b"",
    b"\0" * 5000,
    b"\xff" * 70_000,
    b"GET",
    b"GET /api/x HTTP/9.9\r\n\r\n",
    b"GET  /hello\r\n\r\n",
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0" * 100,
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\x01\x02\x03" * 9,
    UPGRADE + b"!!\r\n\r\n",
    UPGRADE + b"AAAA\r\n\r\n",
    b"GET /api/x HTTP/1.1\r\nhost: x\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-key: x\r\n"
    b"sec-websocket-version: 13\r\n\r\n\x81\xff\xff\xff\xff\xff\xff\xff",
    b"POST /api/x HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\nffffffffffffffffffff\r\nx",
    b"POST /api/x HTTP/1.1\r\nhost: x\r\ncontent-length: -1\r\n\r\n",
    b"GET /api/x HTTP/1.1\r\n" + b"a: b\r\n" * 20_000,
    b"POST /api/x HTTP/1.1\r\nhost: x\r\ncontent-length: 5\r\ncontent-length: 6\r\n\r\nabcde",
    b"GET http://[::1 HTTP/1.1\r\nhost: x\r\n\r\n",
    b"GET //\\\xfe%zz%00 HTTP/1.1\r\nhost: \xfe\r\n\r\n",
    b"OPTIONS * HTTP/1.1\r\nhost: x\r\n\r\n",
    b"CONNECT x:1 HTTP/1.1\r\nhost: x\r\n\r\n",
    b"GET /api/x HTTP/1.1\r\nhost: x\r\nauthorization: Bearer \xff\xfe\r\nauthorization: Bearer x\r\n\r\n",
)


@pytest.mark.parametrize("end", ["fin", "reset"])
async def test_the_server_survives_malformed_input(token: str, end: str) -> None:
    async with serving() as port:
        for payload in GARBAGE:
            stream = await trio.open_tcp_stream("127.0.0.1", port)
            try:
                await stream.send_all(payload)
                if end == "fin":
                    await stream.send_eof()
                    with trio.fail_after(GUARD_S):
                        while await stream.receive_some(65536):
                            pass
                else:
                    stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            except trio.BrokenResourceError:
                pass
            await stream.aclose()
            assert await ask(lambda: Client(None, f"http://127.0.0.1:{port}", token)) == {"actor": "someone"}, payload


@pytest.mark.parametrize("rest", [b"content-length: 50\r\n\r\nabc", b"connection: close\r\n\r\nGET / HTTP"])
async def test_a_connection_that_closes_during_the_response_logs_no_error(
    token: str, rest: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    async with serving() as port:
        for _ in range(60):
            stream = await trio.open_tcp_stream("127.0.0.1", port)
            await stream.send_all(b"GET /api/x HTTP/1.1\r\nhost: x\r\nauthorization: Bearer secret\r\n" + rest)
            await stream.send_eof()
            with trio.fail_after(GUARD_S):
                while await stream.receive_some(65536):
                    pass
            await stream.aclose()
    assert not [record for record in caplog.records if record.name == "hypercorn.error"]


async def test_the_tls_server_survives_malformed_input(host: Host, token: str) -> None:
    async with serving(host.tls()) as port:
        for payload in (*GARBAGE[:6], b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + b"\x07" * 600):
            stream = await trio.open_tcp_stream("127.0.0.1", port)
            try:
                await stream.send_all(payload)
                await stream.send_eof()
                while await stream.receive_some(65536):
                    pass
            except trio.BrokenResourceError:
                pass
            await stream.aclose()
        client = partial(Client, None, f"https://127.0.0.1:{port}", token, str(host.authority))
        assert await ask(client) == {"actor": "someone"}


async def test_connections_beyond_the_bound_are_closed(token: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "MAX_CONNECTIONS", 1)
    async with serving() as port:
        first = await trio.open_tcp_stream("127.0.0.1", port)
        with trio.fail_after(GUARD_S):
            second = await trio.open_tcp_stream("127.0.0.1", port)
            assert await second.receive_some(1) == b""
            await second.aclose()
            await first.send_eof()
            assert await first.receive_some(1) == b""
            await first.aclose()
        assert await ask(lambda: Client(None, f"http://127.0.0.1:{port}", token)) == {"actor": "someone"}


async def test_the_port_leaves_the_last_descriptors_to_the_journal(monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving() as port:
        leave_only_the_reserve(monkeypatch)
        async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
            with suppress(trio.BrokenResourceError):
                await stream.send_all(b"GET /api/x HTTP/1.1\r\nHost: localhost\r\n\r\n")
                assert await stream.receive_some() == b""
