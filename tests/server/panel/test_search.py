"""The node's part of the search box: what it finds, for whom, and how much it reads."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmft.core import commands as c
from raftmft.node.api.operations import Caller
from raftmft.server.panel import search
from tests.support.node.api_world import Client
from tests.support.node.document_world import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.trio]
SETUP = """
folders: {acme-inbox: {}}
groups: {acme-desk: {managers: ["token:boss"]}, acme-others: {grants: [{folder: acme-inbox, rights: all}]}}
users:
  acme: {groups: [acme-desk], display_name: Road Supplies, email: edi@example.org}
  a-acme: {groups: [acme-desk, acme-others]}
rules: {acme-cleanup: {"on": [upload], actions: [delete]}}
"""


class Searched(Cluster):
    async def set_up(self) -> Searched:
        self.panel = Client(search.Search(self.state, self).operations(), self._authenticate)
        self.panel.token = "any"
        self.ok(c.AdminTokenAdd("boss", "manager", "1" * 64))
        await self.apply_file(SETUP)
        return self

    def make(self, *paths: str) -> None:
        session = self.login("acme")
        for path in paths:
            self.ok(c.Mkdir(session, tuple(path.encode(errors="surrogateescape").split(b"/"))))

    async def found(self, text: str) -> list[str]:
        self.answer = await self.panel.get("/panel/search", text=text)
        return [hit["name"] for hit in self.answer["hits"]]


@pytest.fixture
async def world(tmp_path: Path) -> Searched:
    return await Searched(tmp_path).set_up()


async def test_each_role_finds_only_what_it_can_list(world: Searched) -> None:
    world.make("for-acme")
    of_viewers = ["acme", "a-acme", "/acme/for-acme", "acme-desk", "acme-others", "acme-inbox"]
    assert await world.found("ACME") == [*of_viewers, "acme-cleanup"]
    world.caller = Caller("root", "viewer")
    assert await world.found("acme") == of_viewers
    for number in range(search.MAX_HITS):
        world.ok(c.UserAdd(f"acme{number}"))
    assert await world.found("acme") and world.answer["more"]
    world.caller = Caller("admin token boss", "manager")
    assert await world.found("acme") == ["acme", "acme-desk"] and not world.answer["more"]
    assert not await world.found("/acme/for")


async def test_a_search_lists_the_current_holder_of_a_name_before_the_former_one(world: Searched) -> None:
    world.ok(c.UserRename("a-acme", world.machine.users.get("a-acme").uid, "a"))
    world.ok(c.UserAdd("a-acme"))
    assert await world.found("a-acme") == ["a-acme", "a"]
    assert [hit["former_name"] for hit in world.answer["hits"]] == ["", "a-acme"]


async def test_files_are_found_by_name_and_path_in_any_spelling(world: Searched) -> None:
    world.make("in", "in/may", "in/may-2", "U\u0308bersicht", "100%", "old\udcff")
    for text in ("MAY", "/acme/in/may", "acme/in/may", "in/may", "/in/may"):
        assert await world.found(text) == ["/acme/in/may", "/acme/in/may-2"], text
    assert await world.found("übers") == ["/acme/U\u0308bersicht"]
    assert await world.found("%") == ["/acme/100%"]
    assert await world.found("old") == await world.found(r"/acme/old\xff") == [r"/acme/old\xff"]
    assert await world.found("/:acme-inbox") == ["/:acme-inbox"]
    for text in ("/acme/none/x", "/acme/\\", "/acme/../../x", "/nobody/x", "a\0b", "/acme/" + "x" * 900 + "/y"):
        assert not await world.found(text), text
    await world.do("DELETE", "/users/acme")
    assert not await world.found("may")


async def test_a_search_says_if_it_skips_files_and_a_full_path_finds_each(world: Searched, monkeypatch) -> None:
    world.make(*(f"day{number}" for number in range(5)))
    assert await world.found("day0") and not world.answer["skips_files"]
    monkeypatch.setattr(search, "MAX_SCANNED_ENTRIES", 2)
    assert await world.found("day") == ["/acme/day4", "/acme/day3"] and world.answer["skips_files"]
    assert len(await world.found("/acme/day")) == 2 and world.answer["skips_files"]
    for number in range(5):
        assert await world.found(f"/acme/day{number}") == [f"/acme/day{number}"]


async def test_an_empty_text_is_refused(world: Searched) -> None:
    assert (await world.panel.ask("GET", "/panel/search?text=%20")).status == 400
