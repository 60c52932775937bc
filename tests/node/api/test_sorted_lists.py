"""The node sorts a whole list before it cuts out a page, so that the panel can sort lists of any length."""

import pytest

from raftmft.core import commands as c
from raftmft.core.fs import browser
from raftmft.node.api.operations import V1
from tests.support.core import machine_world
from tests.support.node.clocked_api_world import World

pytestmark = pytest.mark.slow


async def pages(client, of, key, **query):
    """Returns one key of all rows, which are read in pages of two."""
    found = []
    while page := (await client.get(f"{V1}/{of}", limit=2, offset=len(found), **query))[of]:
        found += [row[key] for row in page]
    return found


@pytest.fixture
def world(tmp_path):
    world = World(tmp_path)
    for name, quota in (("ann", 900), ("Bob", 10_000), ("cat", 80), ("dan", 900), ("eve", 0)):
        world.ok(c.UserAdd(name, quota_bytes=quota))
    world.rise()
    return world


async def test_users_and_sessions_are_sorted_across_pages(world):
    client = world.client()
    assert await pages(client, "users", "name", sort="-last_login") == ["Bob", "ann", "cat", "dan", "eve"]
    for name in ("dan", "ann", "dan", "cat"):
        world.login(name)
    assert await pages(client, "users", "name", sort="name") == ["ann", "Bob", "cat", "dan", "eve"]
    assert await pages(client, "users", "name", sort="-quota_bytes") == ["Bob", "ann", "dan", "cat", "eve"]
    assert await pages(client, "users", "name", sort="-last_login") == ["cat", "dan", "ann", "Bob", "eve"]
    assert await pages(client, "users", "name", sort="-sessions", contains="n") == ["dan", "ann"]
    assert await pages(client, "sessions", "user", sort="user") == ["ann", "cat", "dan", "dan"]
    assert await pages(client, "sessions", "user", sort="-since") == ["cat", "dan", "ann", "dan"]
    status, error = await client.refused("GET", f"{V1}/users?sort=password_hash")
    assert status == 400 and "last_login" in error

    world.ok(c.AdminTokenAdd("meg", "manager", "0" * 64))
    await client.do("POST", f"{V1}/groups", {"name": "hers", "managers": ["token:meg"]})
    await client.do("POST", f"{V1}/groups/hers/members", {"users": ["ann", "dan", "eve"]})
    manager = world.client("admin token meg", "manager")
    assert await pages(manager, "users", "name", sort="-last_login") == ["dan", "ann", "eve"]
    assert await pages(manager, "sessions", "user", sort="-user") == ["dan", "dan", "ann"]


async def test_files_and_trash_are_searched_and_sorted_across_pages(world, monkeypatch):
    client = world.client()
    session = world.login("Bob")
    await client.do("PATCH", f"{V1}/retention", {"path": "/Bob", "trash_s": 86400})
    sizes = {"a.csv": 9, "B.CSV": 100, "c.txt": 20, "d.csv": 30}
    for name, size in sizes.items():
        world.put(session, name, size)
    assert await pages(client, "files", "name", path="/Bob", sort="name") == list(sizes)
    assert await pages(client, "files", "size", path="/Bob", sort="-size", contains=".csv") == [100, 30, 9]

    monkeypatch.setattr(browser, "MAX_SORTED", 3)
    assert "search by name" in (await client.refused("GET", f"{V1}/files?path=/Bob&sort=size"))[1]
    assert await pages(client, "files", "size", path="/Bob", sort="size", contains=".csv") == [9, 30, 100]

    for name in ("d.csv", "a.csv", "c.txt", "B.CSV"):
        world.ok(c.Remove(session, machine_world.path(name)))
    assert await pages(client, "trash", "size", path="/Bob", sort="-since", contains="csv") == [100, 9, 30]
