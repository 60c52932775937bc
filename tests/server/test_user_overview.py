"""What concerns one user, which accounts are unused, and the pages of long lists."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Attrs, Verdict
from raftmft.core.manifest import EMPTY
from raftmft.core.pulls.runs import PullRunReport
from raftmft.node.api.operations import V1, Caller
from tests.support.node import many_partners
from tests.support.node.document_world import Cluster

pytestmark = pytest.mark.slow

RULES = {
    "own": ({"users": ["acme"]}, "user"),
    "own-off": ({"users": ["acme"], "enabled": False}, "user"),
    "home": ({"path": "/acme/in"}, "user"),
    "to-home": ({"users": ["acme2"], "actions": ["copy to=/acme/out/"]}, "target"),
    "to-folder": ({"users": ["acme2"], "actions": ["copy to=/:split/acme/"]}, "target"),
    "by-group": ({"groups": ["banks"]}, "group"),
    "by-folder": ({"folders": ["inbox"]}, "folder"),
    "above": ({"path": "/:split"}, "folder"),
    "all": ({"names": "a*"}, "everyone"),
    "all-off": ({"enabled": False}, None),
    "other-user": ({"users": ["acme2"], "actions": ["copy to=/acme2/out/"]}, None),
    "other-folder": ({"groups": ["banks"], "folders": ["secret"]}, None),
    "other-subdirectory": ({"path": "/:split/acme2"}, None),
}
EXPECTATIONS = {
    "sender": ({"user": "acme"}, "user"),
    "home": ({"folder": "/acme/out"}, "user"),
    "folder": ({"folder": "/:inbox"}, "folder"),
    "path": ({"path": "/:split/acme/in"}, "folder"),
    "other-sender": ({"folder": "/:inbox", "user": "acme2"}, None),
    "other-home": ({"folder": "/acme2"}, None),
}


@pytest.fixture
def partners():
    with many_partners.idle_server() as server:
        yield lambda *numbers: many_partners.document(numbers, server, "0 3 * * *")


async def site_at(folder, partners):
    site = Cluster(folder)
    await site.do("POST", "/apply", document=partners(0, 1, 2), secrets=many_partners.SECRETS)
    return site


@pytest.fixture
async def site(tmp_path, partners):
    site = await site_at(tmp_path, partners)
    grants = [{"folder": "inbox", "rights": "all"}, {"folder": "split", "rights": "all", "subdirectory": "{user}"}]
    await site.do(
        "POST",
        "/apply",
        document={
            "folders": {"inbox": {}, "split": {}, "secret": {}, "Äpfel": {}},
            "groups": {"banks": {"grants": grants, "managers": ["token:desk"]}},
            "users": {"acme": {"groups": ["banks"], "max_files": 1}, "acme2": {}},
            "jobs": {"fetch": {"connection": "p00000", "user": "acme"}},
            "rules": {name: {"on": ["upload"], "actions": ["delete"], **fields} for name, (fields, _) in RULES.items()},
            "expectations": {
                name: {"names": "*.csv", "by": "06:00", **fields} for name, (fields, _) in EXPECTATIONS.items()
            },
        },
    )
    site.ok(c.AdminTokenAdd("desk", "manager", "3" * 64))
    return site


async def names(site, path, **query):
    (rows,) = (rows for key, rows in (await site.api.get(f"{V1}/{path}", **query)).items() if key != "unlisted")
    return [row.get("name") or row.get("path") or row["network"] for row in rows]


async def test_the_overview_lists_the_rules_expectations_and_jobs_that_involve_the_user(site):
    overview = await site.do("GET", "/users/acme/overview")
    assert overview["folders"] == ["inbox", "split"] and not overview["problems"]
    for kind, items in (("rules", RULES), ("expectations", EXPECTATIONS), ("jobs", {"fetch": ({}, "user")})):
        expected = {name: reason for name, (_, reason) in items.items() if reason}
        assert {one["name"]: one["reason"] for one in overview[kind]["items"]} == expected
        assert await names(site, kind, user="acme") == sorted(expected)
        assert (await site.api.refused("GET", f"{V1}/{kind}?user=nobody"))[0] == 404
    await site.do("DELETE", "/users/acme")
    await site.do("POST", "/users", name="acme")
    assert not await names(site, "jobs", user="acme")


async def test_each_role_sees_only_the_problems_and_items_that_it_can_list(site):
    async def seen(user="acme"):
        overview = await site.do("GET", f"/users/{user}/overview")
        return {one["kind"] for one in overview["problems"]} | {key for key in ("rules", "jobs") if overview[key]}

    session = site.login("acme")
    begun = site.ok(c.BeginUpload(session, (b"b.txt",), create=True))
    site.ok(c.Publish(session, begun["upload"], EMPTY, site.machine.settings.placement, "0" * 64))
    site.machine.catalog.rows("UPDATE events SET error = 'refused', state = iif(rule = 'own', 'failed', state)")
    site.machine.catalog.rows("INSERT INTO misses VALUES (1, 'sender', 'acme', 1, '', 'open', 0, '', '', '', 1)")
    await site.do("PATCH", "/users/acme", enabled=False)
    await site.do("DELETE", "/users/acme2")
    of_viewer = {"user-quota", "failed-events", "retrying-events", "missed-files", "broken-jobs", "jobs"}
    assert await seen() == of_viewer | {"rules", "broken-rules"}
    assert await seen("p00002") == {"rules", "jobs"}
    assert await names(site, "expectations", sort="state", limit=1) == ["sender"]
    site.caller = Caller("root", "viewer")
    assert await seen() == of_viewer
    site.caller = Caller("admin token desk", "manager")
    assert await seen() == {"user-quota"}
    assert await names(site, "groups", limit=5) == ["banks"]
    for name in ("p00000", "nobody"):
        assert await site.api.refused("GET", f"{V1}/users/{name}/overview") == (
            404,
            f"there is no user {name}; see raftmft user list",
        )


async def test_a_new_user_does_not_inherit_the_problems_of_a_removed_one(site):
    async def problems():
        return {one["kind"] for one in (await site.do("GET", "/users/acme/overview"))["problems"]}

    await site.do(
        "POST",
        "/rules",
        name="scan",
        on=["inspect"],
        names="*.exe",
        hold=True,
        actions=(await site.do("GET", "/rules/p00001-other"))["actions"],
    )
    session = site.login("acme")
    kinds = {"failed-events", "pending-files"}
    for name in (b"b.txt", b"b.exe"):
        begun = site.ok(c.BeginUpload(session, (b"inbox", name), create=True))
        site.ok(
            c.ScreenedPublish(
                session, begun["upload"], EMPTY, site.machine.settings.placement, "0" * 64, Attrs(), 0, False, Verdict()
            )
        )
    site.machine.catalog.rows("UPDATE events SET error = 'refused', state = 'failed'")
    assert kinds <= await problems()
    await site.do("DELETE", "/users/acme")
    await site.do("POST", "/users", name="acme")
    assert not kinds & await problems()


async def test_the_pages_of_a_list_contain_each_item_once_in_any_order(site):
    for path, orders in {
        "rules": ["state", "-done"],
        "jobs": ["state", "connection", "-last_run"],
        "connections": ["state", "last_use"],
        "expectations": ["state"],
        "groups": ["-name"],
        "folders": ["used_bytes"],
        "bans": ["-since"],
        "retention": ["kept_bytes"],
    }.items():
        whole = await names(site, path)
        for sort in orders:
            pages = [await names(site, path, sort=sort, limit=2, offset=at) for at in range(0, len(whole), 2)]
            assert len(pages) > 1 and sorted(name for page in pages for name in page) == whole
    assert await names(site, "folders", contains="äPF") == ["Äpfel"]
    assert await names(site, "jobs", contains="P00000") == ["fetch", "p00000"]
    assert await names(site, "rules", contains="%") == []


async def test_the_unused_filter_excludes_new_and_recently_active_accounts(site, monkeypatch):
    monkeypatch.setattr("raftmft.features.accounts.api.users.now_ms", lambda: site.now_ms)
    period_s = 90 * 86_400
    site.ok(c.Logout(site.login("acme")))
    long_session = site.login("acme2")
    site.now_ms += 2000 * period_s
    await site.do("POST", "/users", name="new")
    assert await names(site, "users", unused_s=period_s) == ["acme", "p00000", "p00001", "p00002"]
    site.ok(c.Logout(long_session))
    site.ok(c.Logout(site.login("p00000")))
    site.ok(c.PullEnd(site.ok(c.PullBegin("p00001", "id-n1"))["run"], 1, "", PullRunReport().encode()))
    assert await names(site, "users", unused_s=period_s) == ["acme", "p00002"]
    assert await names(site, "users", unused_s=period_s, offset=1, limit=1) == ["p00002"]
    site.caller = Caller("admin token desk", "manager")
    assert await names(site, "users", unused_s=period_s) == ["acme"]
