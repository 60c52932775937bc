"""OpenID Connect uses the host's proxy, and still reaches a provider that needs none."""

from __future__ import annotations

import ipaddress
import os
import socket
import threading
from itertools import count
from urllib.parse import parse_qsl, urlsplit

import pytest

from raftmft.core.identity.admins import accounts
from raftmft.node.auth import oidc_provider
from raftmft.node.runtime.errors import Rejected
from raftmft.outbound import resolver
from raftmft.outbound.optional_proxy import OptionalProxy
from tests.support.browser.provider import CLIENT, SECRET, Provider
from tests.support.partners.proxies import Microsocks, Tinyproxy
from tests.support.rules.action_world import CA_PEM, server_tls

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("kind", [Tinyproxy, Microsocks])
def test_the_route_depends_on_the_providers_address(kind, tmp_path, monkeypatch):
    def is_tunneled(*exceptions):
        before = proxy.tunnels()
        route = OptionalProxy(proxy.url, str(proxy.password_file), exceptions)
        stored = accounts.StoredProvider(1, provider.url, CLIENT, b"", "openid", "sub", {})
        begun = oidc_provider.begin(stored, SECRET, "https://files.example/back", route)
        code = dict(parse_qsl(urlsplit(provider.authorize(begun["url"])).query))["code"]
        assert oidc_provider.finish(stored, SECRET, begun, code, route)["sub"] == "1"
        return proxy.tunnels() > before

    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    (ca := tmp_path / "ca.pem").write_text(CA_PEM)
    for name in ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"):
        monkeypatch.setenv(name, str(ca))
    with Provider("127.0.0.1", server_tls()) as provider, kind(tmp_path / "proxy", host="127.0.0.2") as proxy:
        provider.claims = {"sub": "1"}
        assert not is_tunneled()
        monkeypatch.setattr(ipaddress.IPv4Address, "is_global", True)
        assert is_tunneled() and not is_tunneled("127.0.0.0/8")
        proxy.stop()
        assert not is_tunneled()


def test_a_silent_resolver_is_awaited_only_after_the_proxy_has_failed(tmp_path, monkeypatch):
    def query(host):
        may_answer.wait()
        return answer

    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    may_answer = threading.Event()
    answer = None
    monkeypatch.setattr(resolver, "shared", resolver.Resolver(query, count(step=resolver.MAX_WAIT_S).__next__))
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        with Tinyproxy(tmp_path / "proxy", host="127.0.0.2") as proxy:
            route = OptionalProxy(proxy.url, str(proxy.password_file))
            with route.connect("localhost", port) as tunnel:
                assert tunnel.getpeername() == (proxy.host, proxy.port)
        may_answer.set()
        stored = accounts.StoredProvider(1, f"https://localhost:{port}", CLIENT, b"", "openid", "sub", {})
        with pytest.raises(Rejected, match=f"^identity provider: the proxy {proxy.address}"):
            oidc_provider.begin(stored, SECRET, "https://files.example/back", route)
        answer = ["127.0.0.1"]
        route.connect("localhost", port).close()
