"""What precedes a login on the HTTPS port: reverse proxies, and bodies that are sent before the Basic challenge."""

import io
import queue
import urllib.request
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from raftmft.core import commands as c
from raftmft.core.identity.credentials.bans import parse_network
from raftmft.core.old_logs.commands import Guessed
from raftmft.core.outcome import Code
from raftmft.files.errors import Refused
from raftmft.node.api.outages import Outages
from raftmft.node.runtime.errors import Rejected
from raftmft.node.services.https.challenges import Challenges
from raftmft.node.services.https.clients import HttpsClients
from raftmft.protocols.https import challenges
from raftmft.protocols.https.http import limits
from raftmft.protocols.https.http.messages import HttpError, Response
from raftmft.protocols.https.proxies import ReverseProxies
from raftmft.server.attention import entries
from raftmft.wire.worker import https_clients as m
from tests.support.https.login_node import Node
from tests.support.https.raw_requests import answer, ask, request, rest_of
from tests.support.https.server import certificates, serving
from tests.support.node.listeners import FakeRules, Member

pytestmark = pytest.mark.slow

LOGIN = "Authorization: Basic YTpi"
BANNED = "127.0.0.66"
PROXY = "127.0.0.2"


@pytest.fixture
def site():
    challenged = {}
    reports = queue.SimpleQueue()

    async def ask_node(message):
        match message:
            case m.AdmitForwarded() if message.address == f"{BANNED}:0":
                raise Refused(Code.PERMISSION, "banned")
            case m.NoteChallenge():
                challenged[message.key] = message.has_content
            case m.TakeChallenge():
                return challenged.pop(message.key, False)
            case m.ReportUnlistedProxy() | m.ReportUnreadChallenge():
                reports.put(message)
        return 0

    async def handle(request):
        if request.headers.get("authorization") != "Basic YTpi":
            raise HttpError(401, "log in", headers={"www-authenticate": 'Basic realm="test"'})
        while await request.read():
            pass
        return Response(200, request.client.address.rpartition(":")[0].encode())

    host = SimpleNamespace(ask=ask_node)
    trusted = [parse_network("127.0.0.0/30")]
    with serving(ReverseProxies(host, partial(challenges.guarded, host, handle), lambda: trusted).handle) as served:
        vars(served.server._host).update(ask=ask_node, spawn=served.loop.create_task)
        served.trusted = trusted
        served.reports = reports
        yield served


def test_the_client_is_the_last_forwarded_address_that_is_not_a_trusted_proxy(site):
    def client_of(*values):
        connection.sendall(
            request(
                "GET /",
                LOGIN,
                "Forwarded: for=127.0.0.9",
                "X-Real-IP: 127.0.0.9",
                *(f"X-Forwarded-For: {value}" for value in values),
            )
        )
        response = answer(connection)
        return response.body.decode() if response.status == 200 else response.status

    with site.connect() as connection:
        for values in (
            ["127.0.0.5"],
            ["127.0.0.9, 127.0.0.5"],
            ["junk", "127.0.0.5:80"],
            ["::ffff:127.0.0.5"],
            [f"127.0.0.9,127.0.0.5, {PROXY}"],
        ):
            assert client_of(*values) == "127.0.0.5"
        assert (client_of("::1"), client_of(PROXY), client_of()) == ("[::1]", PROXY, "127.0.0.1")
        assert client_of("127.0.0.9, unknown") == client_of("") == 400
        network = site.trusted.pop()
        assert client_of("127.0.0.5") == "127.0.0.1"
        assert ask(site, request("GET /", "Authorization: wrong", "X-Forwarded-For: 127.0.0.5")).status == 401
        assert isinstance(site.reports.get_nowait(), m.ReportUnlistedProxy)
        site.trusted.append(network)
        assert client_of(f"127.0.0.9, {BANNED}") == 403


async def test_the_connection_rate_and_bans_apply_to_the_clients_of_a_proxy(autojump_clock):
    listener = Member("a", rate=1, proxies=(parse_network(PROXY),)).https
    assert all([await listener._apply_rate_limit(None, f"{PROXY}:1") for _ in range(50)]) and not trio.current_time()
    admit = partial(HttpsClients(FakeRules(rate=1, banned=(parse_network(BANNED),)), None, None)._admit, None)
    assert [await admit(m.AdmitForwarded("127.0.0.5:0", True)) for _ in range(40)][-1] == 8
    for address, text in (("127.0.0.5:0", "too many"), (f"{BANNED}:0", "banned")):
        with pytest.raises(Rejected, match=text):
            await admit(m.AdmitForwarded(address, True))
    assert await admit(m.AdmitForwarded("127.0.0.6:0", True)) == 0


async def test_a_banned_proxy_is_reported_and_a_trusted_one_is_only_delayed(tmp_path):
    node = Node(tmp_path)
    outages = Outages("a", SimpleNamespace(on_message=lambda *_: None))
    machine = node.machine
    node.ok(c.ConfigSet("guess.always", "none"))
    node.ok(c.ConfigSet("guess.ban_after", "3"))
    await HttpsClients(None, None, outages)._note_unlisted(None, m.ReportUnlistedProxy(f"{PROXY}:1"))
    assert not list(entries._banned_proxies(machine, outages, machine.now_ms))
    node.ok(Guessed(((PROXY, "ann"), (BANNED, "ann")) * 3))
    assert [entry.count for entry in entries._banned_proxies(machine, outages, machine.now_ms)] == [1]
    node.ok(c.ConfigSet("https.trusted_proxies", PROXY))
    node.ok(Guessed(((PROXY, "ann"),) * 4))
    assert [ban.network for ban in machine.bans.active()] == [f"{BANNED}/32"]
    assert machine.brute_force.delay_ms(PROXY, "bob", machine.now_ms)


def test_urllib_answers_the_challenge_but_never_with_a_file_that_it_has_already_read(site, monkeypatch):
    def put(body):
        with opener.open(urllib.request.Request(url, body, method="PUT")) as response:
            return response.status

    monkeypatch.setattr(site.server.timings, "linger_s", 0)
    monkeypatch.setattr(site.server.timings, "first_chunk_wait_s", 1000)
    url = f"https://127.0.0.1:{site.port}/a"
    basic = urllib.request.HTTPBasicAuthHandler()
    basic.add_password("test", url, "a", "b")
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), basic, urllib.request.HTTPSHandler(context=certificates()[0])
    )
    assert put(bytes(9_000_000)) == put(io.BytesIO()) == put(b"") == 200
    with pytest.raises(urllib.request.HTTPError, match="400") as refusal:
        put(io.BytesIO(b"content"))
    refusal.value.close()
    by_nginx = partial(request, "PUT /a", "Accept-Encoding: identity", "X-Forwarded-For: 127.0.0.5")
    assert ask(site, by_nginx("Content-Length: 1") + b"a").status == 401
    assert ask(site, by_nginx("Content-Length: 0", LOGIN)).status == 400


def test_a_challenged_stream_cannot_be_repeated_with_a_length_of_zero(site):
    def stream(*headers):
        return request("PUT /a", "Transfer-Encoding: chunked", *headers) + b"1\r\na\r\n0\r\n\r\n"

    def statuses(*requests):
        return [ask(site, one).status for one in requests]

    empty = partial(request, "PUT /a", "Content-Length: 0")
    forwarded = "X-Forwarded-For: 127.0.0.5"
    assert statuses(stream(), empty(LOGIN, "User-Agent: other"), empty(LOGIN)) == [401, 200, 400]
    assert statuses(request("PUT /a", "Content-Length: 1", forwarded) + b"a", empty(LOGIN, forwarded)) == [401, 400]
    assert statuses(stream(), stream(LOGIN), empty(LOGIN)) == [401, 200, 200]
    assert statuses(stream(), empty(), empty(LOGIN)) == [401, 401, 200]
    proxied = [request("PUT /a", "Content-Length: 1", forwarded, *login) + b"a" for login in ((), (LOGIN,))]
    assert statuses(*proxied, empty(LOGIN, forwarded)) == [401, 200, 200]


@pytest.mark.parametrize(
    "headers", [("Expect: 100-continue", "Connection: keep-alive"), (f"X-Forwarded-For: {PROXY}",)]
)
def test_mono_is_challenged_only_after_its_body(site, headers):
    with site.connect() as connection:
        for login, status in (((), 401), ((LOGIN,), 200)):  # an early challenge would end the connection
            connection.sendall(request("PUT /a", "Content-Length: 100000", *(login or headers)) + bytes(100_000))
            assert answer(connection).status == status


async def test_the_latest_challenge_of_any_member_counts_once(autojump_clock):
    links = SimpleNamespace(
        handle=lambda *_: None,
        connected=lambda: ["other"],
        request=lambda member, _, arguments, timeout_s: other._answer(member, arguments),
    )
    own = Challenges(links)
    other = Challenges(links)
    for has_content in (False, True):
        await own._note(None, m.NoteChallenge(b"key", not has_content))
        autojump_clock.jump(1)
        await other._note(None, m.NoteChallenge(b"key", has_content))
        assert [await own._take(None, m.TakeChallenge(b"key")) for _ in range(2)] == [has_content, False]


@pytest.mark.parametrize(
    ("framing", "limit", "value", "reason"),
    [
        ("Content-Length: 100000", "discard_limit_s", 0, "took too long"),
        (f"Content-Length: {3 << 30}", "linger_s", 0, "larger than 2 GiB"),
        ("Transfer-Encoding: chunked", "MAX_DISCARDED_BYTES", 5000, "larger than"),
    ],
)
def test_an_anonymous_body_is_bounded_and_its_end_is_reported(site, monkeypatch, framing, limit, value, reason):
    monkeypatch.setattr(limits if limit.isupper() else site.server.timings, limit, value)
    with site.connect() as connection:
        connection.sendall(request("PUT /a", framing) + b"1\r\na\r\n" * 10)
        assert rest_of(connection).startswith(b"HTTP/1.1 401")
    assert reason in site.reports.get().reason
