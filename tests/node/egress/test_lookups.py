"""Behind a proxy, a resolver that does not answer costs little time, and the address checks still apply."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from queue import SimpleQueue
from types import SimpleNamespace

import pytest
import trio

from raftmft.node.egress import lookups, proxies
from raftmft.node.egress.allowed_addresses import Refused
from raftmft.node.host.settings import Settings
from raftmft.outbound import resolver
from raftmft.outbound.resolver import MAX_WAIT_S, MIN_WAIT_S, SILENT_WAIT_S
from tests.support.rules.action_world import machine

pytestmark = pytest.mark.slow

LOOPBACK = ["127.0.0.1"]
INTERNAL = ["192.0.2.1"]
SETTINGS = Settings("a", "a", proxy="http://proxy.test:3128", proxy_bypass=("192.0.2.0/24",))


class Dns:
    """Answers a name in `records` after `delay_s` of simulated time. Other queries hang until `ended` is set."""

    def __init__(self) -> None:
        self.records: dict[str, list[str] | None] = {"proxy.test": LOOPBACK}
        self.now_s = self.delay_s = 0.0
        self.hanging: SimpleQueue[threading.Thread] = SimpleQueue()
        self.ended = threading.Event()
        self.resolver = resolver.Resolver(self._query, lambda: self.now_s)

    def _query(self, host: str) -> list[str] | None:
        if host in self.records:
            self.now_s += self.delay_s
            return self.records[host]
        self.hanging.put(threading.current_thread())
        self.ended.wait()
        return None

    def once(self, host: str, answer: list[str] | None, after_s: float = 0) -> None:
        """Completes one lookup of a name, whose later queries hang."""
        self.records[host] = answer
        self.delay_s = after_s
        self.resolver.start(host).answer.result()
        del self.records[host]
        self.delay_s = 0

    def wait_s(self, host: str, *, is_essential: bool = False) -> float:
        """Returns how long a caller waits for a name that hangs."""
        lookup = self.resolver.start(host, is_essential=is_essential)
        self.now_s += (left_s := self.resolver.left_s(lookup))
        self.resolver.conclude(lookup)
        return round(left_s, 6)

    def drop_outside_names(self) -> None:
        for number in range(resolver.SILENT_NAMES):
            self.once(f"outside{number}.test", None, 10)


@pytest.fixture
def dns(monkeypatch: pytest.MonkeyPatch) -> Iterator[Dns]:
    monkeypatch.setattr(resolver, "shared", (dns := Dns()).resolver)
    yield dns
    dns.ended.set()


def test_an_unanswered_lookup_is_awaited_once_and_does_not_shorten_the_wait_for_another_name(dns: Dns) -> None:
    assert [dns.wait_s(host) for host in ("a.test", "A.test", "a.test", "b.test")] == [MAX_WAIT_S, 0, 0, MAX_WAIT_S]


@pytest.mark.parametrize(
    ("answer", "after_s", "wait_s"),
    [
        (None, 10, SILENT_WAIT_S),
        (None, 2, SILENT_WAIT_S),
        ([], 10, SILENT_WAIT_S),
        (INTERNAL, 6, SILENT_WAIT_S),
        (INTERNAL, 3, MAX_WAIT_S),
        ([], 0, MAX_WAIT_S),
        (None, 0, MAX_WAIT_S),
    ],
)
def test_the_wait_for_dns_depends_on_the_previous_lookup(
    dns: Dns, answer: list[str] | None, after_s: int, wait_s: float
) -> None:
    dns.once("a.test", answer, after_s)
    assert dns.wait_s("a.test") == wait_s


def test_only_the_first_of_many_unanswered_names_get_the_full_wait(dns: Dns) -> None:
    assert [dns.wait_s(f"n{number}.test") for number in range(100)] == [MAX_WAIT_S] * 3 + [MIN_WAIT_S] * 97
    assert dns.wait_s("member.test", is_essential=True) == MAX_WAIT_S


def test_a_slow_resolver_is_awaited_although_it_drops_other_names(dns: Dns) -> None:
    dns.once("inside.test", INTERNAL, 1)
    dns.drop_outside_names()
    assert dns.wait_s("other.test") > 3


def test_unanswered_outside_names_do_not_shorten_the_wait_in_an_internal_domain(dns: Dns) -> None:
    dns.once("a.corp.test", INTERNAL)
    dns.drop_outside_names()
    assert dns.wait_s("b.corp.test") == MAX_WAIT_S


def test_the_full_wait_returns_when_the_resolver_recovers(dns: Dns) -> None:
    dns.drop_outside_names()
    dns.once("outside0.test", INTERNAL)
    assert dns.wait_s("a.other.test") == dns.wait_s("outside0.test") == MAX_WAIT_S


async def test_hanging_lookups_are_bounded_and_neither_starve_nor_admit_other_names(dns: Dns) -> None:
    dns.once("known.test", INTERNAL)
    for number in range(1000):
        dns.resolver.start(f"n{number}.test")
    assert all(dns.hanging.get().daemon for _ in range(resolver.MAX_THREADS_FOR_NEW_NAMES))
    dns.records |= {"known.test": LOOPBACK, "new.test": LOOPBACK}
    assert await lookups.current("proxy.test") == dns.resolver.start("known.test").answer.result() == LOOPBACK
    assert dns.hanging.empty() and not dns.resolver.start("new.test").begun.done()
    dns.ended.set()
    with pytest.raises(Refused):
        await proxies.route(machine(), SETTINGS, "new.test", 443)


async def test_late_dns_answers_are_used_while_the_resolver_does_not_respond(dns: Dns) -> None:
    for host, answer in {"refused": LOOPBACK, "inside": INTERNAL, "proxy": LOOPBACK, "outside": None}.items():
        dns.once(f"{host}.test", answer, 6)
    dns.once("refused.test", None, 10)
    with pytest.raises(Refused):
        await proxies.route(machine(), SETTINGS, "refused.test", 443)
    assert await proxies.route(machine(), SETTINGS, "inside.test", 443) == (INTERNAL, "")
    assert await proxies.route(machine(), SETTINGS, "outside.test", 443) == (LOOPBACK, SETTINGS.proxy)


@pytest.mark.parametrize(
    ("answered", "asked", "previous"),
    [("a.test", "A.test.", LOOPBACK), ("a.test.", "a.test", LOOPBACK), ("a", "a.", []), ("a.", "a", [])],
)
def test_a_final_dot_does_not_hide_previous_addresses(dns: Dns, answered: str, asked: str, previous: list[str]) -> None:
    dns.once(answered, LOOPBACK)
    assert dns.resolver.conclude(dns.resolver.start(asked)) == previous


async def test_each_request_checks_all_current_addresses(dns: Dns) -> None:
    dns.records["a.test"] = INTERNAL
    await proxies.route(machine(), SETTINGS, "a.test", 443)
    dns.records["a.test"] = INTERNAL * 8 + LOOPBACK
    with pytest.raises(Refused):
        await proxies.route(machine(), SETTINGS, "a.test", 443)


async def test_an_unanswered_name_of_a_member_does_not_prevent_the_check(dns: Dns) -> None:
    dns.once("member.test", None, 10)
    dns.records["a.test"] = LOOPBACK
    member = SimpleNamespace(host="member.test", sftp_port=22, peer_port=7)
    with pytest.raises(Refused):
        await proxies.route(machine("", member), SETTINGS, "a.test", 22)


@pytest.mark.parametrize(
    "host", ["127.0.0.1", "::ffff:7f00:1", "127.1", "0x7F000001", "0177.0.0.1.", "2130706433", "LocalHost."]
)
async def test_loopback_is_refused_in_any_spelling_without_an_answer(
    dns: Dns, host: str, autojump_clock: trio.abc.Clock
) -> None:
    with pytest.raises(Refused):
        await proxies.check_target(machine(), SETTINGS, host, 443)
