"""A server name with several addresses, like that of an Active Directory domain."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from raftmft.errors import NotApplied
from raftmft.node.auth.directory import addresses, ldap
from raftmft.node.auth.directory.entries import BindRefused, LdapEntry
from raftmft.node.auth.directory.model import Directory, DirectoryModel
from raftmft.outbound import resolver
from tests.support.accounts.slapd import HOST, NAME, OTHER_HOST, PEOPLE, SECRET, Slapd
from tests.support.readiness import readable

pytestmark = pytest.mark.slow

DEAD = "127.0.38.11"
PATTERN = {"bind_dn": "", "bind_pattern": f"uid={{user}},{PEOPLE}"}


class Dns:
    """Gives every name the same addresses."""

    def __init__(self) -> None:
        self.addresses = [DEAD, OTHER_HOST]
        self.answers = threading.Event()
        self.answers.set()

    def query(self, _: str) -> list[str]:
        self.answers.wait()
        return self.addresses


@pytest.fixture
def dns(monkeypatch: pytest.MonkeyPatch) -> Iterator[Dns]:
    dns = Dns()
    monkeypatch.setattr(resolver, "shared", resolver.Resolver(dns.query))
    monkeypatch.setattr(addresses, "_failed_s", {})
    yield dns
    dns.answers.set()


def ask(slapd: Slapd, url: str, secret: str = SECRET, **changes: Any) -> LdapEntry:
    it = Directory(**DirectoryModel.complete(slapd.fields(servers=url.replace(HOST, NAME), **changes)))
    return ldap.ask(it, it.servers[0], secret.encode(), "anna", b"right")


@pytest.mark.parametrize("fault", ["drops packets", "no handshake", "no answer"])
def test_a_silent_address_delays_one_login_and_fails_none(slapd: Slapd, dns: Dns, fault: str) -> None:
    slapd.person("anna")
    is_plain = fault == "no answer"
    url, port = (slapd.ldap, slapd.port) if is_plain else (slapd.ldaps, slapd.tls_port)
    way = {"plain": True, **PATTERN} if is_plain else {}
    with ExitStack() as stack:
        dead = stack.enter_context(socket.create_server((DEAD, port), backlog=0))
        if fault == "drops packets":
            stack.enter_context(socket.create_connection((DEAD, port)))  # it fills the backlog
        assert ask(slapd, url, timeout_seconds=10, **way).is_proven
        with dead.accept()[0] as first:
            assert fault == "drops packets" or b"right" not in first.recv(4096)
        assert ask(slapd, url, **way).is_proven and not readable(dead)


def test_an_address_that_has_failed_is_used_again_when_the_others_fail(slapd: Slapd, dns: Dns) -> None:
    slapd.person("anna")
    dns.addresses = [HOST]
    slapd.stop()
    with pytest.raises(NotApplied, match="refused"):
        ask(slapd, slapd.ldap)
    slapd.start()
    dns.addresses = [HOST, DEAD]
    with socket.socket() as closed:
        closed.bind((DEAD, slapd.port))
        assert ask(slapd, slapd.ldap).is_proven


def test_a_closed_address_does_not_hide_the_error_of_another(slapd: Slapd, dns: Dns) -> None:
    dns.addresses = [HOST, DEAD]
    with socket.socket() as closed, pytest.raises(NotApplied, match="noSuchObject; .*refused"):
        closed.bind((DEAD, slapd.port))
        ask(slapd, slapd.ldap, base=f"ou=typo,{PEOPLE}")


def test_the_certificate_must_have_the_name_and_not_the_address(slapd: Slapd, dns: Dns) -> None:
    dns.addresses = [HOST]
    with pytest.raises(NotApplied, match="certificate is not trusted"):
        ask(slapd, slapd.ldaps.replace(HOST, "other.example"))


def test_a_refused_bind_password_is_not_sent_to_further_addresses(slapd: Slapd, dns: Dns) -> None:
    dns.addresses = [HOST, DEAD]
    with socket.create_server((DEAD, slapd.tls_port)) as other:
        with pytest.raises(BindRefused):
            ask(slapd, slapd.ldaps, "wrong")
        assert not readable(other)


def test_the_previous_addresses_are_used_while_the_dns_server_is_silent(slapd: Slapd, dns: Dns) -> None:
    slapd.person("anna")
    dns.addresses = []
    with pytest.raises(NotApplied, match=f"{NAME} cannot be resolved"):
        ask(slapd, slapd.ldaps)
    dns.addresses = [HOST]
    assert ask(slapd, slapd.ldaps).is_proven
    dns.answers.clear()
    assert ask(slapd, slapd.ldaps, timeout_seconds=10).is_proven
