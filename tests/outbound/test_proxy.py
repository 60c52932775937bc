"""The clients of other servers work through real proxies, and explain why a proxy gives them no tunnel."""

from __future__ import annotations

import os
import socket
import ssl
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from raftmft.features.rules.actions import push
from raftmft.node.egress import allowed_addresses, proxies
from raftmft.outbound import dialer, tls
from raftmft.outbound.dialer import DialRoute
from raftmft.outbound.ftps.data import DataConnection
from raftmft.outbound.proxy import ProxyError, parse
from raftmft.outbound.remote import clients
from raftmft.outbound.remote.base import RemoteError
from raftmft.outbound.remote.probe import probe
from raftmft.repository.storage.base import StorageError
from raftmft.repository.storage.locations import open_storage
from tests.support.partners.directories import DirectoryPartner, Partner
from tests.support.partners.proxies import PASSWORD, Microsocks, RealProxy, Tinyproxy
from tests.support.partners.pushing import Event
from tests.support.repository.servers import HOST
from tests.support.rules.action_world import CA_PEM, checked, do, job, server_tls

pytestmark = pytest.mark.slow

BANNER = b"SSH-2.0-server\r\n"
SOCKS_OK = b"\x05\x00\x05\x00\x00"


@pytest.fixture(scope="module", params=[Tinyproxy, Microsocks])
def proxy(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealProxy]:
    with request.param(tmp_path_factory.mktemp("proxy")) as started:
        yield started


@pytest.fixture
def closed_port() -> Iterator[int]:
    with socket.socket() as reserved:
        reserved.bind((HOST, 0))
        yield reserved.getsockname()[1]


@contextmanager
def scripted(reply: bytes, *, hangs: bool = False) -> Iterator[int]:
    """Yields the port of a server that sends one client the reply in one packet, and connects to nothing."""

    def serve() -> None:
        with server.accept()[0] as client:
            client.sendall(reply)
            if not hangs:
                with suppress(OSError):  # a client that refuses the reply may already have reset the connection
                    client.shutdown(socket.SHUT_WR)
            is_over.wait()

    is_over = threading.Event()
    with socket.create_server((HOST, 0)) as server:
        (thread := threading.Thread(target=serve, daemon=True)).start()
        try:
            yield server.getsockname()[1]
        finally:
            is_over.set()
            thread.join(60)


async def blocking(url: str, host: str, port: int, limit_s: float = 60) -> bytes:
    with dialer.reach(DialRoute([HOST], url), host, port, tunnel_limit_s=limit_s) as sock:
        return sock.recv(100)


async def in_the_node(url: str, host: str, port: int, limit_s: float = 60) -> bytes:
    parsed: Any = parse(url)
    async with await allowed_addresses.dial(HOST, parsed.port, [HOST]) as stream:
        await proxies.open_tunnel(stream, parsed, host, port, limit_s=limit_s)
        return bytes(await stream.receive_some())


@pytest.mark.parametrize("dial", [blocking, in_the_node])
@pytest.mark.parametrize(
    ("scheme", "reply"),
    [
        ("http", b"HTTP/1.1 200 OK\r\nVia: 1.1 squid\r\nContent-Length: 9\r\n\r\n"),
        ("http", b"HTTP/1.0 200\n\n"),
        ("http", b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\n\r\n"),
        ("socks5", SOCKS_OK + b"\x01" + bytes(6)),
        ("socks5", SOCKS_OK + b"\x04" + bytes(18)),
        ("socks5h", SOCKS_OK + b"\x03\x02ab\x00\x00"),
    ],
)
async def test_a_greeting_in_the_packet_of_the_proxys_reply_is_not_lost(dial: Any, scheme: str, reply: bytes) -> None:
    with scripted(reply + BANNER) as port:
        assert await dial(f"{scheme}://{HOST}:{port}", "partner.test", 22) == BANNER


@pytest.mark.parametrize("dial", [blocking, in_the_node])
@pytest.mark.parametrize(
    ("scheme", "reply", "cause"),
    [
        ("http", b"HTTP/1.1 403 No\r\n\r\n", "403: it denies access to partner.test:22; .*only to port 443"),
        ("http", BANNER, "no valid reply.*an HTTP proxy"),
        ("http", b"HTTP/1.1 200 OK\r\n", "no valid reply"),
        ("http", b"HTTP/1.1 100 Continue\r\n\r\n" * 1400, "no valid reply"),
        ("http", b"", "no valid reply"),
        ("socks5", b"HTTP/1.1 400 Bad\r\n\r\n", "no valid reply.*a SOCKS5 proxy"),
        ("socks5", b"\x05\x00\x05\x02", "code 2: it denies access"),
        ("socks5", b"\x05\x00\x05\x63", "code 99"),
        ("socks5", SOCKS_OK + b"\x09\x00", "no valid reply"),
    ],
    ids=range(9),
)
async def test_any_other_reply_names_the_proxy_and_the_cause(dial: Any, scheme: str, reply: bytes, cause: str) -> None:
    with scripted(reply) as port, pytest.raises(ProxyError, match=f"^the proxy {HOST}:{port} .*{cause}"):
        await dial(f"{scheme}://{HOST}:{port}", "partner.test", 22)


@pytest.mark.parametrize("dial", [blocking, in_the_node])
async def test_a_silent_proxy_is_given_up(dial: Any) -> None:
    with scripted(b"HTTP/", hangs=True) as port, pytest.raises(ProxyError, match="did not open a tunnel .* in time"):
        await dial(f"http://{HOST}:{port}", "partner.test", 22, 0.01)


def test_the_url_for_a_child_process_keeps_any_password_and_no_text_shows_it() -> None:
    parsed: Any = parse("socks5://CORP%5Cme:se:sa@me%25/%ff@[::1]:1080")
    assert (parsed.user, parsed.password) == (b"CORP\\me", b"se:sa@me%/\xff") and parse(parsed.secret_url) == parsed
    assert "sa" not in f"{parsed} {parsed!r} {DialRoute([], parsed.secret_url)}"


async def test_a_real_proxy_explains_its_refusals(proxy: RealProxy, closed_port: int) -> None:
    for url, cause in (
        (f"{proxy.scheme}://{proxy.address}", "requires authentication"),
        (proxy.secret_url.replace(PASSWORD, "wrong"), "rejected the user name or password"),
        (proxy.secret_url, f"cannot reach {HOST}:{closed_port}|code 5: {HOST}:{closed_port} refuses"),
    ):
        with pytest.raises(ProxyError, match=f"^the proxy {proxy.address} .*({cause})"):
            await blocking(url, HOST, closed_port)


def test_each_kind_of_server_is_read_and_written_through_a_proxy(each_partner: Partner, proxy: RealProxy) -> None:
    endpoint = replace(each_partner.endpoint, proxy=proxy.secret_url)
    content = os.urandom(3 << 20)
    before = proxy.tunnels(), proxy.tunnels(endpoint.port)
    if endpoint.kind == "sftp":
        each_partner.put("a", content)
    else:
        Event(endpoint, content, b"a").push()
    with closing(clients.connect(endpoint)) as remote:
        (entry,) = remote.entries(b"")
        assert b"".join(remote.read(b"a", entry)) == content
    to_port = proxy.tunnels(endpoint.port) - before[1]
    assert to_port and (proxy.tunnels() - before[0] > to_port) == (endpoint.kind == "ftps"), "data connections"


def test_a_failed_proxy_is_never_bypassed(each_partner: Partner, closed_port: int, tmp_path: Path) -> None:
    with Tinyproxy(tmp_path, ["ConnectPort 443"]) as strict:
        for url, text in (
            (f"socks5://{HOST}:{closed_port}", f"the proxy {HOST}:{closed_port} refuses the connection"),
            (strict.secret_url, f"the proxy {strict.address} answered 403"),
        ):
            failed: Any = probe(replace(each_partner.endpoint, proxy=url))["failed"]
            assert failed["step"] == "connect" and failed["text"].startswith(text)


def test_a_proxy_that_denies_the_passive_ports_is_named(ftps_partner: Partner, tmp_path: Path) -> None:
    with Tinyproxy(tmp_path, [f"ConnectPort {ftps_partner.endpoint.port}"]) as strict:
        failed: Any = probe(replace(ftps_partner.endpoint, proxy=strict.secret_url))["failed"]
    assert "passive port" in failed["text"] and f"the proxy {strict.address} answered 403" in failed["text"]


def test_an_ftps_push_that_the_proxy_cuts_names_it_and_is_resumed(ftps_partner: Partner, tmp_path: Path) -> None:
    with Microsocks(tmp_path) as socks:
        event = Event(replace(ftps_partner.endpoint, proxy=socks.secret_url), os.urandom(3 << 20), b"a")
        event.before_request = lambda _: event.position > 1 << 20 and socks.stop()
        with pytest.raises(RemoteError, match="check the server, the proxy and its idle timeout"):
            event.push()
    with socks:
        event.before_request = lambda _: None
        event.push()
    assert ftps_partner.files() == {"a": event.content}


@pytest.mark.parametrize("server", ["minio", "backup_sshd"])
def test_a_backup_location_is_reached_through_a_proxy(
    server: str, proxy: RealProxy, request: pytest.FixtureRequest
) -> None:
    location = request.getfixturevalue(server).target().location
    before = proxy.tunnels()
    with closing(open_storage(location, resolve=lambda *_: DialRoute([HOST], proxy.secret_url))) as storage:
        storage.put("config", b"x")
        assert storage.get("config") == b"x" and proxy.tunnels() > before
    wrong = DialRoute([HOST], proxy.secret_url.replace(PASSWORD, "wrong"))
    with (
        closing(open_storage(location, resolve=lambda *_: wrong)) as storage,
        pytest.raises(StorageError, match=f"cannot read config: the proxy {proxy.address} .*rejected the user"),
    ):
        storage.get("config")


async def test_a_push_without_a_connection_and_its_scan_of_the_host_key_use_the_proxy(
    sftp_partner: DirectoryPartner, tmp_path: Path
) -> None:
    endpoint = sftp_partner.endpoint
    options = {
        "server": sftp_partner.address,
        "user": endpoint.user,
        "key": endpoint.key,
        "to": f"{endpoint.directory}/",
    }
    with Microsocks(tmp_path) as socks:
        await do("push", job(**socks.settings), host_key=endpoint.host_keys[0], **options)
        assert sftp_partner.files() == {"a.csv": b"content"} and socks.tunnels() == 1
        with pytest.raises(push.UnknownHostKey):
            await push.KIND.test(checked("push", host_key=push.NO_PIN, **options), job(**socks.settings))
        assert socks.tunnels() > 1


def test_an_ftps_upload_survives_a_session_ticket_that_arrives_after_its_last_byte(proxy: RealProxy) -> None:
    content = bytes(60_000)
    is_finished = threading.Event()

    def distant_server() -> bytes:
        incoming = ssl.MemoryBIO()
        outgoing = ssl.MemoryBIO()
        received = b""
        secured = server_tls(HOST).wrap_bio(incoming, outgoing, server_side=True)
        with server.accept()[0] as sock, suppress(ConnectionError):
            while data := sock.recv(1000):
                incoming.write(data)
                with suppress(ssl.SSLWantReadError):
                    while piece := secured.read():
                        received += piece
                    break
                if outgoing.pending and secured.version():
                    is_finished.wait(0.2)  # the tickets are still on their way if the client does not wait for them
                sock.sendall(outgoing.read())
        return received

    with socket.create_server((HOST, 0)) as server, ThreadPoolExecutor(1) as thread:
        server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        receiving = thread.submit(distant_server)
        sock = dialer.reach(DialRoute([HOST], proxy.secret_url), HOST, server.getsockname()[1])
        upload = DataConnection(sock, tls.client_context(CA_PEM), HOST, None, 60, is_proxied=True)
        upload.shake_hands()
        upload.send(content)
        upload.finish(is_upload=True)
        is_finished.set()
        assert len(receiving.result()) == len(content)
