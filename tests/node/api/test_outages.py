"""A failing directory or inspector is known to every member, and is forgotten when it works again."""

from __future__ import annotations

import pytest
import trio

from raftmft.errors import NotApplied
from raftmft.features.accounts.directory_monitor import CHECK_EVERY_S, REFUSED_CHECK_EVERY_S, DirectoryMonitor
from raftmft.node.api.outages import DIRECTORY, INSPECTOR, Outage, Outages
from raftmft.node.auth.directory.entries import NOBODY, BindRefused
from raftmft.node.auth.directory.model import Directory
from raftmft.node.auth.directory.servers import DirectoryHealth, Servers


class Links:
    """Delivers each message immediately to the other members in `everyone`."""

    def __init__(self, me: str, everyone: dict[str, Links]) -> None:
        self.me = me
        self.everyone = everyone
        self.sent = 0
        self.is_congested = False
        everyone[me] = self

    def on_message(self, _, callback) -> None:
        self.receive = callback

    def connected(self) -> set[str]:
        return set(self.everyone) - {self.me}

    def send(self, member, _, body) -> bool:
        if self.is_congested:
            return False
        self.sent += 1
        self.everyone[member].receive(self.me, body)
        return True


class OneDirectory:
    """Stands in for `Directories`. Each check has the result `health`."""

    def __init__(self) -> None:
        self.health = DirectoryHealth()
        self.checks = 0
        self.is_changed = False

    def fail(self, **more: bool) -> None:
        self.health = DirectoryHealth(True, True, **more)
        self.on_result("corp", self.health)

    def is_reconfigured(self, _: str) -> bool:
        return self.is_changed

    async def check(self, name: str) -> None:
        self.checks += 1
        self.on_result(name, self.health)


@pytest.fixture
def links() -> dict[str, Links]:
    return {}


@pytest.fixture
async def pair(links, nursery) -> tuple[Outages, Outages]:
    a, b = (Outages(name, Links(name, links)) for name in "ab")
    nursery.start_soon(a.run)
    nursery.start_soon(b.run)
    return a, b


@pytest.fixture
async def corp(pair, nursery) -> OneDirectory:
    """The directory as member a sees it."""
    directory = OneDirectory()
    directory.monitor = DirectoryMonitor(directory, pair[0], lambda: False)
    nursery.start_soon(directory.monitor.run)
    return directory


async def test_a_report_that_a_congested_link_refuses_is_sent_later(pair, links, autojump_clock) -> None:
    links["a"].is_congested = True
    pair[0].inspected("virus", 1, "no answer")
    await trio.sleep(10)
    links["a"].is_congested = False
    await trio.sleep(10)
    assert pair[1].of(INSPECTOR) == {"virus": {"a": Outage("no answer", 1)}} and links["a"].sent == 1


async def test_a_directory_is_checked_only_while_it_fails(pair, corp, links, autojump_clock) -> None:
    await trio.sleep(3600)
    assert corp.checks == links["a"].sent == 0
    corp.fail()
    await trio.sleep(3.5 * CHECK_EVERY_S)
    assert pair[1].of(DIRECTORY) == {"corp": {"a": Outage()}} and corp.checks == 3 and links["a"].sent == 1
    corp.health = DirectoryHealth()
    await trio.sleep(3600)
    assert not pair[0].of(DIRECTORY) and not pair[1].of(DIRECTORY) and corp.checks == 4


@pytest.mark.parametrize("sign", ["new password", "works elsewhere"])
async def test_a_refused_bind_is_not_repeated_without_a_sign_of_change(pair, corp, sign, autojump_clock) -> None:
    corp.fail(refuses_bind=True)
    corp.monitor.configuration_changed()  # of something else
    await trio.sleep(REFUSED_CHECK_EVERY_S / 2)
    assert corp.checks == 0
    corp.health = DirectoryHealth()
    corp.is_changed = True
    corp.monitor.configuration_changed() if sign == "new password" else pair[1].works((DIRECTORY, "corp"))
    await trio.sleep(5)
    assert corp.checks == 1 and not pair[1].of(DIRECTORY)


async def test_an_inspection_on_any_member_ends_an_inspectors_outage(pair, autojump_clock) -> None:
    a, b = pair
    a.inspected("scan", 7, "no answer")
    await trio.sleep(5)
    assert b.of(INSPECTOR) == {"scan": {"a": Outage("no answer", 7)}}
    b.inspected("scan", 7, "")
    await trio.sleep(5)
    assert not a.of(INSPECTOR) and not b.of(INSPECTOR)


async def test_the_outages_of_an_unreachable_member_are_not_shown_until_it_is_back(pair, autojump_clock) -> None:
    a, b = pair
    a.inspected("scan", 7, "no answer")
    await trio.sleep(5)
    b.link_down("a")
    assert not b.of(INSPECTOR)
    a.link_up("b")
    await trio.sleep(5)
    assert b.of(INSPECTOR)


async def test_a_malformed_message_is_ignored(pair, links, autojump_clock) -> None:
    for body in (b"", b"\xc1", b"\x01", b"\x92\x91\x01\x90", b"\x92\x90\x91\x92\x90\x90", b"\x92\x80\x80"):
        links["a"].receive("b", body)
    assert not pair[0].of(DIRECTORY)


async def test_a_directorys_health_follows_each_of_its_servers() -> None:
    errors = {"a": NotApplied("gone"), "b": BindRefused("wrong password")}

    def ask(_, url, *__):
        if url in errors:
            raise errors[url]
        return NOBODY

    servers = Servers("corp", Directory(servers=["a", "b"]), b"", ask)
    for expected in (DirectoryHealth(True, True, True), DirectoryHealth(True, False, False), DirectoryHealth()):
        await servers.check()
        assert servers.health == expected
        errors.pop(max(errors, default=""), None)
