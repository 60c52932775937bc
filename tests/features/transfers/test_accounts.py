"""History belongs to the account instead of its name, and a manager sees only that of their own users."""

import pytest

from raftmft.core import commands as c
from raftmft.core.identity.managers import Managers
from raftmft.core.levels import CURRENT, RELEASE_0_4
from raftmft.features.transfers import blocks, search
from raftmft.node.api.operations import V1
from tests.support.core.machine_world import key_line
from tests.support.core.renames import renaming
from tests.support.node.indexed_node import Node
from tests.support.node.transfer_documents import MANAGER, ManagedPartners

pytestmark = pytest.mark.slow


@pytest.fixture
def w(tmp_path, monkeypatch, request):
    monkeypatch.setattr(blocks, "BLOCK_RECORDS", 16)
    return ManagedPartners(tmp_path, getattr(request, "param", CURRENT.newest))


async def test_history_follows_two_users_who_swap_their_names(w):
    first = w.put("acme", "a")
    w.put("bolt", "x")
    for old, new in (("acme", "spare"), ("bolt", "acme"), ("spare", "bolt")):
        w.ok(renaming(w.machine, old, new))
    w.put("bolt", "b")
    w.put("bolt", "c")
    w.put("acme", "y")
    for query, files in (
        ({"user": "bolt"}, "abc"),
        ({"user": "acme"}, "xy"),
        ({"user": "acme", "any_holder": "true"}, "ay"),
    ):
        assert await w.files(**query) == files
        for route in ("/audit", "/audit/search", "/audit/chain"):
            answer = await w.get(route, kind="publish", **query)
            assert sorted(one["path"][1:] for one in answer["records"]) == list(files)
            assert answer["other_holders"] == ("any_holder" not in query)
    assert await w.uploads() == {"acme": 2, "bolt": 3} and await w.uploads(user="bolt") == {"bolt": 3}
    w.download((w.login("bolt"), b"a"))
    shown = await w.get(f"/transfers/{first}")
    assert (shown["user"], shown["account"], shown["locations"]) == ("acme", "bolt", ["/bolt/a"])
    assert [step["step"] for step in shown["timeline"]] == ["uploaded", "renamed", "renamed", "downloaded", "unmatched"]
    w.caller = MANAGER
    assert await w.files(kind="upload") == "abc"
    assert (await w.get(f"/transfers/{first}/receipt"))["receipt"]["transfer"]["user"] == "acme"


async def test_the_access_report_counts_reads_under_former_names(w):
    w.share()
    w.put("bolt", "a")
    w.download((w.login("acme"), b"a"))
    w.ok(renaming(w.machine, "acme", "apex"))
    w.ok(c.UserAdd("acme"))
    users = (await w.get("/audit/access", folder="f"))["users"]
    assert {one["user"]: one["opens"] for one in users} == {"apex": 1, "bolt": 0}


@pytest.mark.parametrize("w", [RELEASE_0_4, CURRENT.newest], indirect=True)
async def test_a_manager_gains_no_history_by_taking_the_name_of_a_removed_user(w):
    old = w.put("bolt", "x")
    w.ok(c.UserRemove("bolt"))
    w.refuse("bolt", "connection lost")  # failures are recorded with a delay
    assert await w.files(user="bolt") == "xrefused"
    w.change(("add", "user", "bolt", {"groups": ["ours"]}))
    w.put("bolt", "a")
    if w.level < CURRENT.newest:
        w.rise()
    w.caller = MANAGER
    assert await w.files() == await w.files(user="bolt", any_holder="true") == "a"
    assert not (await w.get("/transfers", user="bolt"))["other_holders"] and await w.uploads() == {"bolt": 1}
    assert (await w.api.refused("GET", f"{V1}/transfers/{old}"))[0] == 404


@pytest.mark.parametrize("w", [RELEASE_0_4, CURRENT.newest], indirect=True)
async def test_history_follows_a_renamed_user_but_stays_with_the_name_of_a_removed_one(w):
    w.put("bolt", "x")
    w.ok(c.UserRemove("bolt"))
    w.ok(c.UserAdd("bolt"))
    w.put("bolt", "a")
    if w.level < CURRENT.newest:
        w.rise()
    assert await w.files(user="bolt") == "xa" and await w.uploads(user="bolt") == {"bolt": 1}
    for route in ("/audit", "/audit/search", "/audit/chain"):
        answer = await w.get(route, kind="publish", user="bolt")
        assert len(answer["records"]) == 2 and not answer["other_holders"]
    w.ok(renaming(w.machine, "bolt", "apex"))
    w.ok(c.UserAdd("bolt"))
    w.put("bolt", "y")
    for command in (c.UserAdd("unrelated"), c.UserRemove("apex")):
        w.ok(command)
        assert (await w.files(user="bolt"), await w.files(user="apex")) == ("xy", "a")
        assert await w.uploads() == {"bolt": 1, "bolt: former user": 1, "apex": 1}
        assert await w.uploads(user="apex") == {"apex": 1}
        assert (await w.get("/transfers", user="bolt"))["other_holders"]


async def test_a_manager_learns_nothing_about_other_users_of_a_shared_folder(w):
    w.share()
    w.put("acme", "a")
    foreign = [w.put("bolt", "x"), w.refuse("bolt", "quota")]
    bolt = w.login("bolt")
    w.download((bolt, b"a"), (w.login("acme"), b"x"))
    w.ok(c.Rename(bolt, (b"a",), (b"bolt.csv",), False))
    w.refuse("acme", "retention", "the hold bolt-lawsuit")
    assert await w.files(name="bolt*") == "a"
    w.caller = MANAGER
    assert await w.files() == "axrefused" and await w.files(name="bolt*") == await w.files(user="bolt") == ""
    for row in (await w.get("/transfers"))["transfers"]:
        shown = await w.get(f"/transfers/{row['id']}")
        assert "bolt" not in f"{row} {shown}" and [step["transfer"] for step in shown["timeline"]] == [row["id"]]
    for number in (*foreign, "999"):
        for route in ("", "/receipt"):
            assert await w.api.refused("GET", f"{V1}/transfers/{number}{route}") == (
                404,
                f"there is no transfer {number}; see raftmft transfer list",
            )
    assert await w.uploads() == await w.uploads(group="ours") == {"acme": 1}
    assert (await w.api.refused("GET", f"{V1}/reports/transfers?date=2023-10-01&user=bolt"))[0] == 404
    w.change(("leave", "user", "acme", {"group": "ours"}))
    assert await w.files() == ""


async def test_a_search_checks_only_those_members_of_a_large_group_that_it_meets(w, monkeypatch):
    w.change(*(("add", "user", f"u{number}", {"groups": ["ours"]}) for number in range(200)))
    for number in range(30):
        w.put(f"u{number}", f"f{number}")
    for number in range(30):
        w.put("bolt", f"f{number}")
    checked = []
    has = Managers.has
    read = []
    transfer_at = search.transfer_at
    monkeypatch.setattr(Managers, "has", lambda self, part, user: checked.append(user) or has(self, part, user))
    monkeypatch.setattr(search, "transfer_at", lambda db, no: read.append(no) or transfer_at(db, no))
    w.caller = MANAGER
    for query, number, rows in (({"name": "f7"}, 7, 1), ({"limit": 1}, 29, 2)):
        checked.clear()
        read.clear()
        assert await w.files(**query) == f"f{number}"
        assert f"u{number}" in checked and len(checked) <= blocks.BLOCK_RECORDS and len(read) == rows


async def test_an_audit_query_reads_only_the_packs_of_the_account(tmp_path):
    node = Node(tmp_path)
    node.ok(c.UserAdd("ann"))
    node.upload("/a")
    node.ok(renaming(node.machine, "ann", "apex"))
    node.upload("/b", "apex")
    node.ok(c.UserAdd("ann"))
    node.grow(100)
    records = (await node.without_index.get(f"{V1}/audit", user="apex"))["records"]
    assert [one["path"] for one in records] == ["/a", "/b"] and 0 < node.fetched <= 2


async def test_a_temporary_user_is_listed_and_reported_only_on_request_even_if_indexed_after_its_removal(w):
    name = w.ok(c.TemporaryUserAdd("bench-1", key_line()))["name"]
    w.put("acme", "a")
    for _ in range(blocks.BLOCK_RECORDS):
        w.put(name, "t")
    w.ok(c.UserRemove(name))
    assert (await w.files(), await w.files(name="t"), await w.uploads()) == ("a", "", {"acme": 1})
    assert await w.files(user=name) == "t" * blocks.BLOCK_RECORDS
    assert await w.uploads(user=name) == {name: blocks.BLOCK_RECORDS}
