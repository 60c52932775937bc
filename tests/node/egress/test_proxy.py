"""Requests through a proxy, and the choice of a route. The test's proxy connects to nothing but the test's receiver."""

from __future__ import annotations

import base64
import socket
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
import trio

from raftmft.errors import ConfigError
from raftmft.features.rules.actions import webhook
from raftmft.node.egress import allowed_addresses, http, proxies
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings, parse
from tests.support.rules.action_world import CA_PEM, checked, do, job, serve, server_tls
from tests.support.rules.webhook_receiver import receiver

pytestmark = pytest.mark.slow

CREDENTIALS = "me%40corp:se:sa@me%25"
AUTHORIZATION = "proxy-authorization: Basic " + base64.b64encode(b"me@corp:se:sa@me%").decode()


@pytest.fixture(autouse=True)
def no_outside_dns(monkeypatch: pytest.MonkeyPatch) -> None:
    real = socket.getaddrinfo

    def resolve(host: str | bytes, *rest: Any, **more: Any) -> Any:
        if host in ("127.0.0.1", b"127.0.0.1", "inside.test"):
            return real("127.0.0.1", *rest, **more)
        raise socket.gaierror(socket.EAI_NONAME, "unknown name")

    monkeypatch.setattr(socket, "getaddrinfo", resolve)


async def proxy(nursery: trio.Nursery, upstream: str = "", refusal: str = "") -> tuple[str, list[list[str]]]:
    """Starts a proxy that relays to the URL `upstream`, or refuses. Returns its address and the request heads."""
    heads: list[list[str]] = []

    async def relay(source: trio.SocketStream, sink: trio.SocketStream) -> None:
        try:
            async for data in source:
                await sink.send_all(data)
        except trio.BrokenResourceError:
            pass

    async def handle(client: trio.SocketStream) -> None:
        request = bytes(await client.receive_some())
        heads.append(request.partition(b"\r\n\r\n")[0].decode().split("\r\n"))
        if refusal:
            await client.send_all(f"HTTP/1.1 {refusal}\r\n\r\n".encode())
            async for _ in client:
                pass
            return
        async with await trio.open_tcp_stream("127.0.0.1", urlsplit(upstream).port or 0) as server:
            if request.startswith(b"CONNECT"):
                await client.send_all(b"HTTP/1.0 200 Connection established\r\n\r\n")
            else:
                await server.send_all(request)
            async with trio.open_nursery() as both:
                both.start_soon(relay, client, server)
                both.start_soon(relay, server, client)

    return f"127.0.0.1:{await serve(nursery, handle)}", heads


async def test_https_is_tunnelled_and_only_the_proxy_gets_its_credentials(nursery: trio.Nursery) -> None:
    upstream, got = await receiver(nursery, tls=server_tls("hook.test"))
    address, heads = await proxy(nursery, upstream)
    options = {"proxy": f"http://{CREDENTIALS}@{address}\n", "ca": CA_PEM, "headers": "Authorization: Bearer token"}
    await do("webhook", job(allowed=address), url="https://hook.test/in?a=1", **options)
    assert heads == [["CONNECT hook.test:443 HTTP/1.1", "host: hook.test:443", "user-agent: raftmft", AUTHORIZATION]]
    with pytest.raises(Failed, match="certificate is not trusted"):
        await do("webhook", job(allowed=address), url="https://other.test/", **options)
    [(target, headers, _)] = got
    assert (target, headers["host"]) == ("/in?a=1", "hook.test") and "proxy-authorization" not in headers


async def test_http_is_sent_in_absolute_form(nursery: trio.Nursery) -> None:
    upstream, got = await receiver(nursery)
    address, heads = await proxy(nursery, upstream)
    await do(
        "webhook", job(allowed=address), url="http://hook.test:81/{{name}}", proxy=f"http://{CREDENTIALS}@{address}/"
    )
    [head] = heads
    assert head[:2] == ["POST http://hook.test:81/a.csv HTTP/1.1", "host: hook.test:81"] and AUTHORIZATION in head
    assert len(got) == 1


@pytest.mark.parametrize(
    ("scheme", "status", "credentials", "message"),
    [
        ("https", 407, "", "requires authentication"),
        ("https", 407, "u:sesame@", "rejected the user name or password"),
        ("https", 403, "u:sesame@", "denies access to hook.test:443"),
        ("https", 502, "", "cannot reach hook.test:443"),
        ("https", 410, "", "did not open a tunnel"),
        ("http", 407, "u:sesame@", "rejected the user name or password"),
        ("https", 401, "u:sesame@", "rejected the user name or password"),
        ("https", 500, "", "cannot reach"),
        ("http", 403, "u:sesame@", "proxy allows this host"),
        ("http", 502, "", "proxy can reach"),
    ],
)
async def test_a_refusal_names_the_proxy_and_the_cause(
    nursery: trio.Nursery, scheme: str, status: int, credentials: str, message: str
) -> None:
    address, _ = await proxy(nursery, refusal=f"{status} No\r\nRetry-After: 9")
    with pytest.raises(Failed, match=f"the proxy {address} .*answered {status}.*{message}") as failure:
        await do("webhook", job(), url=f"{scheme}://hook.test/", proxy=f"http://{credentials}{address}")
    assert (failure.value.final, failure.value.retry_after_s) == (False, 9) and "sesame" not in str(failure.value)


async def test_the_address_of_the_proxy_is_checked(nursery: trio.Nursery) -> None:
    address, heads = await proxy(nursery, refusal="403 No")
    with pytest.raises(allowed_addresses.Refused, match=f"^the proxy {address} is a loopback address"):
        await do("webhook", job(allowed=""), url="http://hook.test/", proxy=f"http://u:sesame@{address}")
    assert not heads


@pytest.mark.parametrize("host", ["127.0.0.1", "inside.test", "LOCALHOST.", "app.localhost", "0x7f.1"])
async def test_a_refused_target_stays_refused_until_it_is_allowed(nursery: trio.Nursery, host: str) -> None:
    upstream, got = await receiver(nursery)
    address, heads = await proxy(nursery, upstream)
    target = f"{host}:{urlsplit(upstream).port}"
    with pytest.raises(allowed_addresses.Refused, match="loopback.*rules.allowed_hosts"):
        await do("webhook", job(allowed=address), url=f"http://{target}/", proxy=f"http://{address}")
    assert not heads
    await do("webhook", job(allowed=f"{address},{target}"), url=f"http://{target}/", proxy=f"http://{address}")
    assert len(got) == 1


@pytest.mark.parametrize(
    "value",
    [
        "u:sesame@h:3128",
        "https://u:sesame@h:3128",
        "http://u:sesame@h",
        "http://u:sesame",
        "http://u:sesame@h:3128/path",
        "http://{{user}}:3128",
    ],
)
def test_an_invalid_proxy_is_refused_without_being_repeated(value: str) -> None:
    with pytest.raises(ValueError, match="proxy must be") as error:
        checked("webhook", url="https://h/", proxy=value)
    assert "sesame" not in str(error.value) and "proxy" in webhook.KIND.secrets


def host_with(proxy: str = "http://127.0.0.1:3128", **settings: Any) -> Settings:
    return Settings("a", "a", proxy=proxy, **settings)


async def test_requests_use_the_hosts_proxy_unless_a_webhook_has_its_own(nursery: trio.Nursery, tmp_path: Path) -> None:
    upstream, got = await receiver(nursery, tls=server_tls("hook.test"))
    (of_host, host_heads), (own, own_heads) = await proxy(nursery, upstream), await proxy(nursery, upstream)
    (file := tmp_path / "password").write_bytes(b"\xef\xbb\xbfse:sa@me%\r\n")
    work = job(allowed=own, proxy=f"http://me%40corp@{of_host}", proxy_password_file=str(file))
    await http.request(work.machine, work.settings, "POST", "https://hook.test/token", {}, b"", ca=CA_PEM)
    await do("webhook", work, url="https://hook.test/", ca=CA_PEM, proxy=f"http://{own}")
    assert [AUTHORIZATION in head for head in (*host_heads, *own_heads)] == [True, False] and len(got) == 2
    file.unlink()
    with pytest.raises(Failed, match="cannot read the proxy's password .*No such file"):
        await do("webhook", work, url="https://hook.test/")


async def test_a_page_of_the_proxy_is_never_taken_for_a_scanners_answer(nursery: trio.Nursery) -> None:
    address, heads = await proxy(nursery, refusal="403 No")
    with pytest.raises(Failed, match=f"the proxy {address} answered 403"):
        await http.request(job().machine, host_with(f"http://{address}"), "POST", "http://scanner.test/", {}, b"")
    assert heads[0][0] == "CONNECT scanner.test:80 HTTP/1.1"


@pytest.mark.parametrize(
    ("host", "entry", "is_direct"),
    [
        ("inside.test", "test", True),
        ("inside.test", "*.Test.", True),
        ("inside.test", ".inside.test", True),
        ("inside.test", "side.test", False),
        ("inside.test", "127.0.0.0/8", True),
        ("127.0.0.1", "127.0.0.1", True),
        ("127.0.0.1", "::/0", False),
        ("outside.test", "0.0.0.0/0", False),
    ],
)
async def test_only_listed_names_and_networks_bypass_the_proxy(host: str, entry: str, is_direct: bool) -> None:
    route = await proxies.route(None, host_with(proxy_bypass=(entry,)), host, 22)
    assert (not route.proxy) == is_direct


@pytest.mark.parametrize("bypass", [(), ("test",), ("127.0.0.0/8",)])
async def test_the_hosts_proxy_does_not_widen_the_allowed_addresses(bypass: tuple[str, ...]) -> None:
    for host in ("inside.test", "app.localhost", "127.0.0.1"):
        with pytest.raises(allowed_addresses.Refused):
            await proxies.route(job(allowed="").machine, host_with(proxy_bypass=bypass), host, 22)


async def test_an_allowed_loopback_address_never_means_that_of_another_host() -> None:
    assert await proxies.route(job().machine, host_with("http://192.0.2.7:3128"), "127.0.0.1", 22) == (
        ["127.0.0.1"],
        "",
    )


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        ('proxy = "http://u:sesame@h:1"', "contains a password"),
        ('proxy = "u:sesame@h:1"', "must be http://HOST:PORT"),
        ('proxy = "socks5://u@h:1"', "belong together"),
        ('proxy_bypass = ["h:22"]', "omit any scheme or port"),
        ('proxy_bypass = "h"', "must be a list"),
        ('proxy_password_file = "p"', "an absolute path"),
    ],
)
def test_invalid_settings_are_refused_without_repeating_a_password(lines: str, message: str) -> None:
    with pytest.raises(ConfigError, match=message) as error:
        parse(f'name = "a"\nadvertise = "a"\n{lines}', "raftmft.toml")
    assert "sesame" not in str(error.value)
