"""TLS and HTTP/1.1 of the HTTPS port, against real sockets: framing, limits, cut bodies and delivery."""

import hashlib
import json
import os
import queue
import socket
import ssl
import struct
from dataclasses import dataclass, field

import pytest

from raftmft.protocols.https.http import limits, replies
from raftmft.protocols.https.http.messages import BodyCut, Response, json_response
from raftmft.protocols.https.http.routing import HttpRoute, HttpRouter
from tests.support.https.raw_requests import answer, ask, request, rest_of
from tests.support.https.server import serving

pytestmark = pytest.mark.slow


@dataclass
class Form:
    name: str
    count: int | None = None
    tags: list[str] = field(default_factory=list)


@pytest.fixture
def site():
    events = queue.SimpleQueue()
    downloads = []

    async def echo(request):
        return json_response({"rest": request.rest.decode("latin-1"), "params": request.params})

    async def put(request):
        digest = hashlib.sha256()
        request.is_authenticated = "authorization" in request.headers
        events.put("reading")
        try:
            while piece := await request.read():
                digest.update(piece)
        except BodyCut:
            events.put("cut")
            raise
        events.put("whole")
        return Response(200, digest.hexdigest().encode())

    async def download(request):
        downloads.append(request)
        size = int(request.query["size"])
        reply = await request.respond(200, {}, None if "chunked" in request.query else size)
        try:
            for offset in range(0, size, 200_000):
                await reply.write(bytes(min(200_000, size - offset)))
            if "fail" in request.query:
                raise OSError("the disk has failed")
            await reply.finish()
            events.put("sent")
        finally:
            events.put(await reply.is_delivered())

    async def form(request):
        request.check_same_origin()
        return json_response(vars(await request.json(Form)))

    async def header(request):
        return Response(200, b"", {"x-name": request.query["name"]})

    router = HttpRouter(
        [
            HttpRoute("GET", "/files{path}", echo),
            HttpRoute("GET", "/s/{token}/files{path}", echo),
            HttpRoute("PUT", "/put", put),
            HttpRoute("GET", "/get", download),
            HttpRoute("POST", "/form", form),
            HttpRoute("GET", "/header", header),
        ]
    )
    with serving(lambda request: router.handler_of(request)(request)) as served:
        served.events = events
        served.downloads = downloads
        yield served


def test_requests_share_a_connection_and_may_be_pipelined(site):
    content = os.urandom(1_000_003)
    chunked = b"".join(b"%x\r\n%s\r\n" % (len(part), part) for part in (content[:7], content[7:], b""))
    with site.connect() as connection:
        connection.sendall(
            request("PUT /put", f"Content-Length: {len(content)}")
            + content
            + request("PUT /put", "Transfer-Encoding: chunked")
            + chunked
            + b"\r\n"
            + request("GET /files/unread", "Content-Length: 5")
            + b"GET /"
            + request("HEAD /files/head")
            + request("GET /files/last", "Connection: close")
        )
        received = rest_of(connection)
    assert received.count(b"HTTP/1.1 200 OK") == 5 and b'"/head"' not in received and b'"/last"' in received
    assert received.count(hashlib.sha256(content).hexdigest().encode()) == 2
    assert received.count(b"x-content-type-options: nosniff") == received.count(b"default-src 'none'") == 5
    assert len(site.reported) == 1, "the node is told once that the connection no longer waits"


@pytest.mark.parametrize(
    ("target", "rest"),
    [
        ("/files", "/"),
        ("/files/a%20b+c/", "/a b+c/"),
        ("/files/%ff\xc3\xa4", "/\xff\xc3\xa4"),
        ("/files/%252e%252e", "/%2e%2e"),
        ("/files/..a/b..?x=../", "/..a/b.."),
        ("https://files.example/files/a", "/a"),
        ("/s/abc-_/files/a", "/a"),
    ],
)
def test_a_path_is_decoded_exactly_once(site, target, rest):
    assert json.loads(ask(site, request(f"GET {target}")).body)["rest"] == rest


@pytest.mark.parametrize(
    ("data", "status"),
    [
        *(
            (request(f"GET /files/{path}"), 400)
            for path in ("..", "a/%2e%2E/b", "a/.%2e", "a%2Fb", "a%00", "./a", "a b")
        ),
        (request("GET /filesystem"), 404),
        (request("GET /s/../files/a"), 404),
        (request("GET /files{path}"), 404),
        (request("DELETE /put"), 405),
        (request("OPTIONS *"), 400),
        (b"GET / HTTP/1.1\r\n\r\n", 400),
        (request("GET /" + "a" * limits.MAX_TARGET_BYTES), 414),
        (b"GET /" + b"a" * limits.MAX_HEAD_BYTES, 414),
        (request("GET /files", "X: " + "a" * limits.MAX_HEAD_BYTES), 431),
        (request("GET /files", *["X: a"] * limits.MAX_HEADERS), 431),
        (request("GET /header?" + "a&" * limits.MAX_QUERY_FIELDS), 400),
        (request("PUT /put", "Content-Length: 5", "Transfer-Encoding: chunked"), 400),
        (request("PUT /put", "Content-Length: 5", "Content-Length: 6"), 400),
        (request("PUT /put", "Content-Length: -1"), 400),
        (request("PUT /put", "Transfer-Encoding: gzip"), 501),
        (request("PUT /put", "Transfer-Encoding: chunked") + b"zz\r\n", 400),
        (request("PUT /put", "Transfer-Encoding: chunked") + b"1;" + b"a" * 9000, 400),
        (request("GET /files", "Authorization: a", "Authorization: b"), 400),
        (b"GET /files HTTP/1.1\r\nHost: a/b\r\n\r\n", 400),
        (b"GET /files HTTP/2.0\r\nHost: a\r\n\r\n", 505),
        (request("POST /form", "X-Raftmft-Client: 1", f"Content-Length: {limits.MAX_JSON_BYTES + 1}"), 413),
        (request("GET /header?name=a%0d%0aset-cookie:%20b"), 500),
    ],
    ids=lambda value: str(value)[:60],
)
def test_a_bad_request_gets_a_json_error_and_no_cookie(site, data, status):
    response = ask(site, data)
    assert (response.status, response.getheader("set-cookie")) == (status, None)
    assert json.loads(response.body).keys() == {"error", "code"}


def test_plain_http_is_told_to_use_https(site):
    with site.connect_plain() as connection:
        connection.sendall(request("GET /"))
        assert b"https://" in answer(connection).body


@pytest.mark.parametrize(
    ("body", "problem"),
    [
        ('{"name": "a", "count": null, "tags": ["b"]}', ""),
        ("[", "JSON object"),
        ("[" * 60_000, "JSON object"),
        ("{}", "name is required"),
        ('{"name": 1}', "must be text"),
        ('{"name": "\\ud800"}', "must be text"),
        ('{"name": "a", "count": true}', "whole number"),
        ('{"name": "a", "tags": [1]}', "list of texts"),
        ('{"name": "a", "\\ud800": 1}', "no field"),
    ],
    ids=lambda value: value[:40],
)
def test_the_types_in_a_json_body_are_validated(site, body, problem):
    response = ask(site, request("POST /form", "X-Raftmft-Client: 1", f"Content-Length: {len(body)}") + body.encode())
    assert response.status == (400 if problem else 200) and problem in response.body.decode()


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ([], 403),
        (["X-Raftmft-Client: 1", "Sec-Fetch-Site: same-site"], 403),
        (["X-Raftmft-Client: 1", "Origin: https://other.example"], 403),
        (["X-Raftmft-Client: 1", "Origin: https://files.example"], 200),
    ],
)
def test_another_site_cannot_make_a_browser_change_anything(site, headers, status):
    assert ask(site, request("POST /form", "Content-Length: 12", *headers) + b'{"name": ""}').status == status


def test_a_body_is_requested_only_when_the_handler_reads_it(site):
    expecting = "Content-Length: 1", "Expect: 100-continue"
    assert ask(site, request("PUT /nowhere", *expecting)).getheader("connection") == "close"
    with site.connect() as connection:
        connection.sendall(request("PUT /put", *expecting))
        assert connection.recv(100) == b"HTTP/1.1 100 Continue\r\n\r\n"
        connection.sendall(b"x")
        assert answer(connection).status == 200


def test_a_client_that_is_still_sending_can_read_the_refusal(site):
    assert ask(site, request("PUT /nowhere", "Content-Length: 9000000") + bytes(9_000_000)).status == 404


@pytest.mark.parametrize("framing", ["Content-Length: 10", "Transfer-Encoding: chunked"])
@pytest.mark.parametrize("has_close_notify", [False, True])
def test_a_cut_body_never_looks_complete(site, framing, has_close_notify):
    with site.connect() as connection:
        connection.sendall(request("PUT /put", framing) + b"1\r\na\r\n")
        assert site.events.get() == "reading"
        if has_close_notify:
            connection.setblocking(False)
            with pytest.raises(ssl.SSLError):
                connection.unwrap()
    assert site.events.get() == "cut"


def test_slow_clients_are_cut_off(site, monkeypatch):
    connections = [site.connect() for _ in range(3)]
    for connection in connections:
        connection.sendall(request("GET /files"))
        answer(connection)
    for name in ("head_limit_s", "stall_limit_s"):
        monkeypatch.setattr(site.server.timings, name, 0.05)
    monkeypatch.setattr(replies, "STALL_BYTES", 1)
    slow_head, slow_body, slow_reader = connections
    slow_head.sendall(b"GET /fi")
    slow_body.sendall(request("PUT /put", "Content-Length: 10") + b"a")
    assert (answer(slow_head).status, answer(slow_body).status) == (408, 408)
    slow_reader.sendall(request("GET /get?size=900000000"))
    assert [site.events.get() for _ in range(3)] == ["reading", "cut", False]
    with site.connect_plain() as silent:
        assert silent.recv(1) == b"" or rest_of(silent)
    for connection in connections:
        connection.close()


def test_the_longest_idle_connection_is_evicted_at_capacity(site):
    site.server._capacity = 2
    with site.connect() as busy, site.connect() as idle:
        busy.sendall(request("PUT /put", "Content-Length: 1"))
        assert site.events.get() == "reading"
        assert ask(site, request("GET /files")).status == 200
        with pytest.raises((ssl.SSLError, ConnectionError)):
            rest_of(idle)
        busy.sendall(b"x")
        assert answer(busy).status == 200


def test_slow_anonymous_requests_are_evicted_at_capacity_but_authenticated_ones_are_not(site):
    site.server._capacity = 2
    with site.connect() as user, site.connect() as anonymous:
        for connection, headers in ((user, ["Authorization: yes"]), (anonymous, [])):
            connection.sendall(request("PUT /put", "Content-Length: 1", *headers))
            assert site.events.get() == "reading"
        assert ask(site, request("GET /files")).status == 200 and site.events.get() == "cut"
        user.sendall(b"x")
        assert answer(user).status == 200


def test_a_length_that_no_message_can_carry_is_refused(site):
    assert ask(site, request("PUT /put", f"Content-Length: {1 << 64}")).status == 413


def test_a_drain_lets_a_request_finish(site):
    with site.connect() as connection:
        connection.sendall(request("PUT /put", "Content-Length: 1"))
        assert site.events.get() == "reading"
        site.loop.call_soon_threadsafe(lambda: (site.server.drain(), site.events.put("draining")))
        assert site.events.get() == "draining"
        connection.sendall(b"x")
        assert answer(connection).getheader("connection") == "close"


@pytest.mark.parametrize("query", ["size=3000000", "size=3000000&chunked"])
@pytest.mark.parametrize("then", ["close", "request", "wait"])
def test_a_download_that_was_read_is_delivered(site, query, then, monkeypatch):
    monkeypatch.setattr(site.server.timings, "most_quiet_s", 0.01 if then == "wait" else 1000)
    with site.connect() as connection:
        connection.sendall(request(f"GET /get?{query}"))
        assert answer(connection).body == bytes(3_000_000)
        if then == "close":
            connection.close()
        elif then == "request":
            connection.sendall(request("GET /files"))
        assert (site.events.get(), site.events.get()) == ("sent", True)


@pytest.mark.parametrize("pipelined", [b"", request("GET /files")], ids=["alone", "pipelined"])
def test_a_download_that_was_sent_but_not_read_is_not_delivered(site, pipelined, monkeypatch):
    monkeypatch.setattr(site.server.timings, "least_quiet_s", 1000)
    monkeypatch.setattr(site.server.timings, "most_quiet_s", 1000)
    with site.connect() as connection:
        connection.sendall(request("GET /get?size=50000") + pipelined)
        assert site.events.get() == "sent"
        socket.socket.recv(connection, 1, socket.MSG_PEEK)
    assert site.events.get() is False


@pytest.mark.parametrize("then", ["close", "reset", "wait"])
def test_behind_a_proxy_an_acknowledged_download_waits_for_the_client(site, then, monkeypatch):
    monkeypatch.setattr(site, "proxied_host", "127.0.0.8")
    monkeypatch.setattr(site.server.timings, "most_quiet_s", 1000 if then == "wait" else 0)
    monkeypatch.setattr(site.server.timings, "proxied_quiet_s", 0.01 if then == "wait" else 1000)
    with site.connect() as connection:
        connection.sendall(request("GET /get?size=3000000"))
        assert len(answer(connection).body) == 3_000_000 and site.events.get() == "sent"
        if then == "reset":
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
            for _ in range(20):  # the server's event loop gets the turns in which it could decide too early
                assert ask(site, request("GET /files")).status == 200
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        if then != "wait":
            connection.close()
        assert site.events.get() is (then != "reset")


def test_an_interrupted_download_loses_its_connection_only_if_content_is_unsent(site, monkeypatch):
    monkeypatch.setattr(site.server.timings, "least_quiet_s", 1000)
    monkeypatch.setattr(site.server.timings, "most_quiet_s", 1000)
    with site.connect() as connection:
        connection.sendall(request("GET /get?size=10"))
        assert answer(connection).body == bytes(10) and site.events.get() == "sent"
        site.loop.call_soon_threadsafe(site.downloads[0].interrupt)
        assert site.events.get() is False

        connection.sendall(request("GET /get?size=100000000"))
        assert connection.recv(12) == b"HTTP/1.1 200"
        site.loop.call_soon_threadsafe(site.downloads[1].interrupt)
        assert site.events.get() is False
        with pytest.raises(OSError):
            rest_of(connection)


def test_a_download_through_a_proxy_is_not_delivered_if_the_client_closed_early(site, monkeypatch):
    monkeypatch.setattr(site, "proxied_host", "127.0.0.8")
    with site.connect() as connection:
        connection.sendall(request("GET /get?size=20000000"))
        socket.socket.shutdown(connection, socket.SHUT_WR)
        assert len(answer(connection).body) == 20_000_000
        assert (site.events.get(), site.events.get()) == ("sent", False)


def test_a_response_that_fails_midway_cannot_be_taken_for_complete(site):
    with site.connect() as connection:
        connection.sendall(b"GET /get?size=100&chunked&fail HTTP/1.0\r\n\r\n")
        with pytest.raises((ssl.SSLError, ConnectionError)):
            rest_of(connection)
