"""The defaults of the cluster and of groups in the API, in previews and in documents."""

from pathlib import Path

import pytest

from raftmft.core.identity.access.fields import DEFAULTS, USER
from raftmft.features.accounts.group_policies import of_logins
from tests.support.node.document_world import Cluster

pytestmark = pytest.mark.slow

FILE = """
groups: {staff: {trash_s: 2h}, sales: {managers: [desk]}}
users: {ann: {groups: [staff, sales], protocols: https}, robot: {}, exempt: {totp_exempt: true}}
retention: {/robot: {expire_s: 1d}}
"""


async def test_previews_and_apply_name_the_accounts_that_would_be_locked_out(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    await cluster.apply_file(FILE)
    longer_trash = f"trash_s={30 * 86_400}"
    preview = await cluster.do("GET", f"/impact/defaults-set?totp_required=true&{longer_trash}")
    of_trash, *of_factor = preview["warnings"]
    assert of_factor[0].endswith(": ann, robot.") and "cannot enter codes: robot;" in of_factor[-1]
    assert of_trash.startswith("Files that expire in /robot ")
    planned = await cluster.apply_file("options: {login.totp_required: on}", dry_run=True)
    assert [f"{line}." for line in planned["warnings"]] == of_factor
    of_group = await cluster.do("GET", "/impact/defaults-set?totp_required=true&group=staff")
    assert of_group["warnings"][0].endswith(": ann.")


async def test_effective_settings_have_their_origin_and_defaults_are_not_exported_as_policies(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    await cluster.apply_file(FILE)
    await cluster.do("PATCH", "/defaults", totp_required=True, trash_s=60)
    for user, expected in {
        "ann": [("totp_required", True, "cluster"), ("trash_s", 7200, "group staff")],
        "exempt": [("totp_exempt", True, "user"), ("trash_s", 60, "cluster")],
    }.items():
        limits = (await cluster.do("GET", f"/users/{user}/effective"))["limits"]
        assert [tuple(one.values()) for one in limits if one["limit"] != "protocols"] == expected
    assert "must enroll" in (await cluster.do("POST", "/users", name="new"))["warnings"][0]
    (policy,) = (await cluster.do("GET", "/retention"))["policies"]
    assert (policy["trash_s"], policy["default_trash_s"]) == (0, 60)
    exported = await cluster.export()
    assert "trash.default_s" in str(exported) and "/ann" not in str(exported)
    assert (await cluster.apply_file(exported, prune=True))["changes"] == []


async def test_keeps_managers_is_set_automatically_only_for_a_group_created_with_a_requirement(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    await cluster.apply_file(FILE)
    await cluster.do("POST", "/groups", name="everyone", totp_required=True)
    await cluster.do("POST", "/groups", name="board")
    await cluster.do("PATCH", "/groups/board", totp_required=True)
    groups = (await cluster.do("GET", "/groups"))["groups"]
    assert [group["name"] for group in groups if group["keeps_managers"]] == ["everyone"]
    (warning,) = (await cluster.do("GET", "/defaults"))["warnings"]
    assert warning.startswith("Group staff takes ann from the managers")


async def test_each_change_that_takes_users_from_their_managers_says_so(tmp_path: Path) -> None:
    def warns(answer: dict) -> bool:
        return any("group set staff --keeps-managers" in line for line in answer.get("warnings", ()))

    cluster = Cluster(tmp_path)
    assert warns(await cluster.apply_file(FILE)) and not warns(await cluster.apply_file(FILE))
    assert warns(await cluster.do("POST", "/users", name="bob", groups=["staff", "sales"]))
    assert not warns(await cluster.do("POST", "/groups/staff/members", users=["robot"]))
    assert warns(await cluster.do("POST", "/groups/sales/members", users=["robot"]))
    assert warns(await cluster.do("PATCH", "/groups/staff", trash_s=60))
    assert not warns(await cluster.do("PATCH", "/groups/staff", trash_s=7200, keeps_managers=True))
    assert warns(await cluster.apply_file(FILE)), "the file lacks the setting"


def test_no_invitation_is_suggested_for_an_ldap_user() -> None:
    user = DEFAULTS[USER] | {"directory": "corp"}
    said = " ".join(of_logins(["ann"], lambda *_: user, ("sftp",), False))
    assert "user totp enable" in said and "invit" not in said
