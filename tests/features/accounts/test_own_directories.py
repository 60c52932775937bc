"""Every way to grant access warns when it opens the own directories of other users."""

from pathlib import Path

import pytest

from raftmft.core import commands as c
from raftmft.core.identity.access.fields import Change
from raftmft.core.identity.import_records import IMPORT
from raftmft.features.accounts.grant_checks import check_changes
from raftmft.node.api.operations import Caller
from tests.support.node.document_world import Cluster

pytestmark = pytest.mark.slow

SITE = """
folders: {outbox: {}, prices: {}}
groups:
  partners: {grants: [{folder: outbox, subdirectory: "/partners/{user}", rights: pick-up}]}
  staff: {managers: ["token:boss"], grants: [{folder: outbox, at: /all, rights: all}]}
users:
  acme: {groups: [partners]}
  globex: {groups: [partners]}
  initech: {grants: [{folder: outbox, subdirectory: /customers/4711, rights: all}]}
  new: {}
"""
EVERYONE = "to the own directories of acme, globex, initech in the folder outbox"


@pytest.fixture
async def site(tmp_path: Path) -> Cluster:
    site = Cluster(tmp_path)
    assert (await site.apply_file(SITE))["warnings"] == []
    return site


async def granted(site: Cluster, folder: str = "outbox", **fields: str) -> str:
    answer = await site.do("POST", f"/folders/{folder}/grants", **{"rights": "pick-up"} | fields)
    return "\n".join(answer.get("warnings", ()))


async def test_a_grant_of_the_whole_folder_names_the_owners_and_the_remedy(site: Cluster) -> None:
    assert await granted(site, user="new") == (
        f"this gives new access (pick-up) {EVERYONE}; unless that is intended, grant only the subdirectory "
        "/partners/{user}"
    )
    assert await granted(site, user="new") == ""
    assert await granted(site, user="new", rights="list") == ""
    assert "access (read) to" in await granted(site, user="new", rights="read-only")


@pytest.mark.parametrize(
    ("fields", "owners"),
    [
        ({"subdirectory": "/partners"}, "acme, globex"),
        ({"subdirectory": "/partners/acme"}, "acme"),
        ({"subdirectory": "/partners/acme/reports"}, "acme"),
        ({"subdirectory": "/customers"}, "initech"),
        ({"path": "/partners/globex"}, "globex"),
        ({"subdirectory": "/partners/{user}"}, ""),
        ({"subdirectory": "/partners/acm"}, ""),
        ({"subdirectory": "/customers/4711"}, ""),
        ({"path": "/public"}, ""),
        ({"rights": "none"}, ""),
        ({"folder": "prices"}, ""),
    ],
)
async def test_only_the_directories_within_reach_count(site: Cluster, fields: dict[str, str], owners: str) -> None:
    line = await granted(site, user="new", **fields)
    assert f" of {owners} in the folder" in line if owners else not line


async def test_a_denied_path_counts_only_once_it_is_allowed(site: Cluster) -> None:
    await granted(site, user="new", path="/partners", rights="none")
    assert "directory of initech in" in await granted(site, user="new")
    assert "directories of acme, globex in" in await granted(site, user="new", path="/partners")


async def test_a_user_who_is_named_like_the_parent_of_other_directories_is_reported(site: Cluster) -> None:
    await site.do("POST", "/users", name="partners")
    assert "of acme, globex in" in await granted(site, user="partners", subdirectory="/{user}")


async def test_a_second_mount_opens_the_members_directories_to_each_other(site: Cluster) -> None:
    line = await granted(site, group="partners", at="/all", subdirectory="/partners")
    assert line.startswith("this gives acme, globex access (pick-up) to the own directories of acme, globex in")
    await site.do("POST", "/groups", name="pair")
    await site.do("POST", "/groups/pair/members", users=["initech", "new"])
    assert await granted(site, group="pair", at="/own", subdirectory="/pair/{user}") == ""


async def test_each_way_into_a_group_warns(site: Cluster) -> None:
    for number, (method, path, body) in enumerate(
        [
            ("POST", "/groups/staff/members", {"users": ["new"]}),
            ("POST", "/users", {"name": "clerk", "groups": ["staff"]}),
            ("PATCH", "/users/acme", {"groups": ["partners", "staff"]}),
        ]
    ):
        (line,) = (await site.do(method, path, **body))["warnings"]
        assert ("of globex, initech in" if number == 2 else EVERYONE) in line
    assert await site.do("POST", "/groups/partners/members", users=["initech"]) == {}


async def test_apply_warns_in_a_dry_run_too_and_only_once(site: Cluster) -> None:
    changed = SITE.replace("new: {}", "new: {groups: [staff]}\n  later: {groups: [partners]}")
    for is_trial in (True, False):
        (line,) = (await site.apply_file(changed, dry_run=is_trial))["warnings"]
        assert "this gives new access (all) to the own directories of acme, globex, initech, later in" in line
    assert (await site.apply_file(changed))["warnings"] == []


async def test_an_import_and_an_ldap_directory_warn(site: Cluster) -> None:
    step = Change(IMPORT, "user", "clerk", {"add": {"groups": ["staff"]}, "record": {}})
    (line,) = check_changes(site.machine.catalog, [step])
    assert EVERYONE in line
    directory = {"servers": ["ldaps://ldap.example"], "bind_pattern": "uid={user},dc=example"}
    (line,) = (await site.do("POST", "/directories", name="corp", template=["groups=staff"], **directory))["warnings"]
    assert line.startswith(f"this gives the users of the directory corp access (all) {EVERYONE}")
    assert await site.do("PATCH", "/directories/corp", template=['groups=["staff", "partners"]']) == {}


async def test_a_manager_learns_only_the_number_of_owners(site: Cluster) -> None:
    site.ok(c.AdminTokenAdd("boss", "manager", "1" * 64))
    site.caller = Caller("admin token boss", "manager")
    assert (await site.do("POST", "/users", name="clerk"))["warnings"] == [
        "this gives clerk access (all) to the own directories of 3 other users in the folder outbox"
    ]


async def test_many_owners_are_counted(site: Cluster) -> None:
    await site.apply_file("users:\n" + "".join(f"  p{number}: {{groups: [partners]}}\n" for number in range(9)))
    assert "of acme, globex, initech, p0, p1 and 7 more in" in await granted(site, user="new")
