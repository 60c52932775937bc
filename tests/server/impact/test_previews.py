"""The admin API's previews count what the state machine then really deletes, and change nothing themselves."""

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.inspection.commands import ScreenedPublish
from raftmft.core.retention import commands as r
from raftmft.core.rules.commands import RuleSet
from raftmft.core.rules.registry import READ_HERE
from raftmft.features.accounts.api.sharing import SharingApi
from raftmft.features.accounts.api.users import UsersApi
from raftmft.features.retention.api import RetentionApi
from raftmft.node.api.operations import V1, Caller
from raftmft.node.runtime.errors import value_of
from raftmft.server.features import FEATURES
from tests.support.core.machine_world import content, key_line
from tests.support.core.retention_world import HOUR, ONE, Keeps
from tests.support.node.api_world import Client
from tests.support.node.change_guard import facts_of
from tests.support.node.features import all_previews

pytestmark = [pytest.mark.slow, pytest.mark.contract(10)]


class Previewing(Keeps):
    """Also serves as the node's epoch."""

    def __init__(self, file):
        super().__init__(file)
        self.dead = set()

    @property
    def level(self):
        return self.machine.settings.level

    async def barrier(self, timed=False):
        self.ok(c.NoOp())

    async def value(self, command, **_):
        return value_of(self.apply(command))

    def facts(self):
        return replace(facts_of(self.machine, self.dead), recorded_sessions={"id-n1": 1})

    def client(self, actor="root", role="admin"):
        async def authenticate(_):
            return Caller(actor, role)

        state = SimpleNamespace(machine=self.machine)
        areas = [
            *all_previews(state, self, self.facts),
            SharingApi(state, self, FEATURES),
            UsersApi(state, self, FEATURES),
            RetentionApi(state, self, None),
        ]
        client = Client([one for area in areas for one in area.operations()], authenticate)
        client.token = "any"
        return client

    async def preview(self, command, **query):
        before = self.state()
        impact = await self.client().get(f"{V1}/impact/{command}", **query)
        assert self.state() == before
        return SimpleNamespace(
            **impact,
            lost={one["kind"]: (one["count"], one["bytes"]) for one in impact["losses"]},
            text=" ".join(impact["lines"] + impact["warnings"]),
        )

    def rule(self, name, on, **spec):
        self.ok(RuleSet(name, json.dumps({**READ_HERE, "on": [on], "actions": [{"line": "log"}], **spec})))

    def hold_back(self, name, size):
        upload = self.begin(self.ann, name, truncate=True)["upload"]
        self.ok(ScreenedPublish(self.ann, upload, content(size), self.placement, "d", c.Attrs(), 0, False, Verdict()))
        return self.index

    def fill(self, prefix):
        """One of each kind of data, with sizes that identify it."""
        self.put(self.ann, f"{prefix}a", 2)
        self.put(self.ann, f"{prefix}a", 1)
        self.put(self.ann, f"{prefix}gone", 4)
        self.ok(c.Remove(self.ann, tuple(f"{prefix}gone".encode().split(b"/"))))
        self.checkpoint(self.ann, self.begin(self.ann, f"{prefix}half")["upload"], 16)


@pytest.fixture
def w(tmp_path):
    world = Previewing(tmp_path / "state.db")
    yield world
    world.machine.close()


async def test_removing_a_folder_counts_each_kind_of_data_and_names_users_and_rules(w):
    w.policy(versions=1, trash_s=HOUR)
    w.put(w.ann, "g/elsewhere", 100)
    w.fill("f/")
    w.rule("scan", "inspect", folders=["f"], hold=True)
    w.hold_back("f/held", 8)
    impact = await w.preview("folder-remove", name="f", force="true")
    assert impact.lost == {
        "files": (1, 1),
        "held_files": (1, 8),
        "partials": (1, 16),
        "uploads": (1, 0),
        "users": (2, 0),
    }
    assert "The trash keeps 3 files (7 B) as /:f:removed:" in impact.text
    assert "from 2 users: ann, bob" in impact.text and "retention policy" in impact.refusal
    assert "--force" in (await w.preview("folder-remove", name="f")).refusal
    w.policy(versions=0, trash_s=0)
    impact = await w.preview("folder-remove", name="f", force="true")
    assert not impact.refusal and impact.warnings[0].startswith("Rule scan names folder f")
    assert (await w.client().do("DELETE", f"{V1}/folders/f?force=true"))["warnings"] == impact.warnings


async def test_a_folder_with_recently_expired_files_keeps_them_and_needs_no_force(w):
    w.put(w.ann, "f/a", 1)
    w.wait(600)
    w.policy(expire_s=360)
    w.policy(expire_s=0)
    impact = await w.preview("folder-remove", name="f")
    assert "The trash keeps 1 file (1 B)" in impact.text and not impact.refusal
    await w.client().do("DELETE", f"{V1}/folders/f")
    assert w.kept("/:f", trash=True) == [1]


async def test_removing_a_user_counts_its_home_and_its_partials_everywhere(w):
    w.policy("/ann", versions=1, trash_s=HOUR)
    w.fill("")
    w.put(w.ann, "f/stays", 100)
    w.checkpoint(w.ann, w.begin(w.ann, "f/half")["upload"], 32)
    w.checkpoint(w.bob, w.begin(w.bob, "f/other")["upload"], 64)
    w.rule("scan", "inspect", users=["ann"], hold=True)
    w.hold_back("held", 8)
    w.hold_back("f/held", 128)
    impact = await w.preview("user-remove", name="ann")
    assert impact.lost == {
        "files": (1, 1),
        "held_files": (1, 8),
        "partials": (2, 48),
        "sessions": (1, 0),
        "uploads": (2, 0),
        "users": (1, 0),
    }
    assert "The trash keeps 3 files (7 B) as /ann:removed:" in impact.text
    assert "Keeps 1 file waiting for inspection (128 B)" in impact.text
    w.policy("/ann", versions=0, trash_s=0)
    assert "Rule scan names user ann" in (await w.client().do("DELETE", f"{V1}/users/ann"))["warnings"][0]


async def test_a_manager_previews_only_its_own_users_and_learns_no_rule_names(w):
    w.ok(c.AdminTokenAdd(name="eve", token_hash="e" * 64, role="manager"))
    w.do("set group all", managers=["token:eve"])
    w.user("outsider")
    w.rule("secret", "upload", users=["bob"])
    eve = w.client("admin token eve", "manager")
    for answer in (await eve.get(f"{V1}/impact/user-remove", name="bob"), await eve.do("DELETE", f"{V1}/users/bob")):
        assert "1 rule" in answer["warnings"][0] and "secret" not in json.dumps(answer)
    for command in ("user-remove?", "user-disable?", "user-revoke?", "user-key-remove?fingerprint=x&"):
        assert await eve.refused("GET", f"{V1}/impact/{command}name=outsider") == (
            404,
            "there is no user outsider; see raftmft user list",
        )
    assert (await eve.refused("GET", f"{V1}/impact/group-remove?name=all"))[0] == 403


async def test_only_users_without_another_grant_lose_access_and_lifted_limits_are_named(w):
    w.grant("user bob", "read-only")
    w.do("set group all", networks="192.0.2.0/24")
    w.rule("scan", "inspect", groups=["all"])
    impact = await w.preview("group-remove", name="all")
    assert impact.lines[1:] == [
        "Removes access to folder f from 1 user: ann.",
        "Removes access to folder g from 2 users: ann, bob.",
        "Rule scan no longer inspects the files of ann, bob.",
    ]
    assert "Rule scan names group all" in impact.text and "limits of group all (networks)" in impact.text
    impact = await w.preview("group-member-remove", name="all", user="bob")
    assert impact.lines == [
        "Removes access to folder g from 1 user: bob.",
        "Rule scan no longer inspects the files of bob.",
    ]
    assert (await w.preview("folder-revoke", name="f", group="all")).lost == {"users": (1, 0)}
    impact = await w.preview("folder-revoke", name="f", user="bob", at="f/")
    assert not impact.lost and "may allow more" in impact.text
    assert (await w.client().refused("GET", f"{V1}/impact/folder-revoke?name=f&user=ann"))[0] == 404


async def test_leaving_a_group_can_take_a_protocol_away_or_add_one(w):
    w.do("set group all", protocols="https")
    w.do("set user bob", protocols="all")
    impact = await w.preview("group-remove", name="all")
    assert "1 user can no longer use HTTPS, and such sessions end: ann." in impact.lines
    assert "2 users can then also use SFTP: ann, bob." in impact.warnings


async def test_a_policy_is_spelled_out_and_counts_what_expires_and_is_purged(w):
    w.policy(versions=1, trash_s=HOUR)
    w.fill("f/")
    w.wait(600)
    w.put(w.ann, "f/young", 100)
    impact = await w.preview("retention-set", path="/:f", expire_s=360, archive="")
    assert impact.lost == {"files": (1, 1)} and "deleted 6 minutes after" in impact.text
    impact = await w.preview("retention-set", path="/:f", expire_s=360, archive="/:g")
    assert impact.lost == {"archived_files": (1, 1)}
    impact = await w.preview("retention-set", path="/:f", expire_s=HOUR)
    assert not impact.needs_confirmation and "0 files" in impact.text
    impact = await w.preview("retention-remove", path="/:f")
    assert impact.lost == {} and "The default trash keeps deleted and expired files for 7 days." in impact.lines
    assert (await w.preview("retention-set", path="/:f", max_kept_bytes=1)).lost == {"trash_and_versions": (1, 4)}
    for query in ("path=/:nowhere", "path=/:f/d", "path=/:f&expire_s=1&archive=/:nowhere"):
        await w.client().refused("GET", f"{V1}/impact/retention-set?trash_s=1&{query}")


async def test_releasing_a_hold_counts_only_what_no_other_hold_protects(w):
    w.policy(expire_s=600, trash_s=300)
    w.fill("f/")
    w.put(w.ann, "f/d/twice", 32)
    w.ok(r.HoldAdd("outer", "/:f"))
    w.ok(r.HoldAdd("inner", "/:f/d"))
    w.wait(900)
    w.put(w.ann, "f/young", 100)
    assert (await w.preview("hold-release", name="inner")).lost == {}
    assert (await w.preview("hold-release", name="outer")).lost == {"files": (1, 1)}
    w.release("inner")
    assert (await w.preview("hold-release", name="outer")).lost == {"files": (2, 33), "trash": (2, 6)}
    w.release("outer")
    assert w.names("f") == [b"d", b"young"] and sorted(w.kept("/:f", trash=True)) == [1, 32]


async def test_a_release_that_lets_retention_delete_files_needs_a_confirmation(w):
    w.policy(expire_s=600)
    w.put(w.ann, "f/old", 32)
    w.ok(r.HoldAdd("case", "/:f"))
    w.wait(900)
    client = w.client(actor=ONE)
    assert (await client.ask("DELETE", f"{V1}/holds/case")).json["code"] == "unconfirmed"
    with client.confirming((await w.preview("hold-release", name="case")).confirmation):
        assert await client.do("DELETE", f"{V1}/holds/case") == {"done": False}


async def test_a_restore_counts_the_file_that_it_replaces(w):
    w.switch_off_trash()
    w.policy(trash_s=HOUR)
    w.fill("f/")
    w.put(w.ann, "g/b", 7)
    assert "The trash keeps" in (await w.preview("file-restore", path="/:f/a", overwrite="true")).text
    impact = await w.preview("file-restore", path="/:f/a", to="/:g/b", overwrite="true")
    assert impact.lost == {"files": (1, 7)} and "No trash" in impact.text
    assert not (await w.preview("file-restore", path="/:f/gone", overwrite="true")).needs_confirmation


async def test_previews_count_lost_events_held_files_and_rules(w):
    w.rule("push", "upload")
    w.put(w.ann, "f/a", 3)
    w.rule("scan", "inspect", hold=True)
    held = w.hold_back("f/held", 8)
    assert (await w.preview("event-drop", rule="push")).lost == {}
    assert (await w.preview("event-drop", rule="push", waiting="true")).lost == {"events": (1, 3)}
    assert (await w.preview("event-drop", id=w.machine.events.page(limit=1)[0].id)).lost == {"events": (1, 3)}
    assert "1 unfinished event" in (await w.preview("rule-remove", name="push")).refusal
    assert "Keeps 1 unfinished event" in (await w.preview("folder-remove", name="f")).text
    assert (await w.preview("rule-remove", name="scan")).lost == {"rules": (1, 0), "uninspected_files": (1, 8)}
    impact = await w.preview("inspection-drop", id=held)
    assert impact.lost == {"held_files": (1, 8)} and "/:f/held" in impact.text


async def test_previews_count_lost_copies_and_the_files_at_risk_in_a_forced_removal(w, autojump_clock):
    w.put(w.ann, "a", 10)
    assert (await w.preview("config-set", key="replicas", value="1")).lost == {"copies": (2, 20)}
    assert (await w.preview("config-set", key="replicas", value="5")).lost == {}
    assert (await w.preview("member-set-mode", name="n1", mode="witness")).lost == {"copies": (1, 10)}
    assert (await w.preview("member-remove", name="n1", force="true")).lost == {
        "members": (1, 0),
        "sessions": (1, 0),
        "copies": (1, 10),
    }
    w.ok(c.ConfigSet("replicas", "2"))
    assert "files_at_risk" not in (await w.preview("member-remove", name="n1", force="true")).lost
    w.dead = {"n2"}
    assert "files_at_risk" not in (await w.preview("member-remove", name="n1")).lost
    assert (await w.preview("member-remove", name="n1", force="true")).lost["files_at_risk"] == (1, 10)
    assert "dead members (n2)" in (await w.preview("cert-revoke", which="n1")).text


async def test_previews_count_locked_out_users_and_ended_sessions(w):
    first, _ = (w.ok(c.UserKeyAdd("bob", key_line(seed)))["fingerprint"] for seed in (1, 2))
    assert not (await w.preview("user-key-remove", name="bob", fingerprint=first)).needs_confirmation
    only = w.ok(c.UserKeyAdd("ann", key_line(3)))["fingerprint"]
    assert (await w.preview("user-key-remove", name="ann", fingerprint=only)).lost == {"users": (1, 0)}
    w.user("certified")
    w.ok(c.UserCaAdd("staff", key_line(4)))
    assert "1 user without a password or key: certified" in (await w.preview("user-ca-remove", name="staff")).text
    w.do("add directory corp")
    w.do("set user bob", directory="corp")
    assert (await w.preview("directory-remove", name="corp")).lost == {"users": (1, 0)}
    assert "fewer than two keepers" in (await w.preview("admin-token-revoke", name="one")).text
    assert (await w.preview("user-disable", name="ann")).lost == {"sessions": (1, 0)}
    assert (await w.preview("ban-add", network="192.0.2.0/24")).lost == {"sessions": (2, 0)}
    assert (await w.preview("ban-add", network="198.51.100.0/24")).lost == {}


async def test_changing_the_rights_of_a_mount_keeps_its_subdirectory(w):
    async def grant(**body):
        client = w.client()
        with client.confirming():
            return (await client.do("POST", f"{V1}/folders/f/grants", body)).get("subdirectory")

    assert await grant(group="all", rights="all", subdirectory="{user}") == "/{user}"
    assert await grant(group="all", rights="read-only") == "/{user}"
    assert await grant(user="ann", rights="all") == "/{user}"
    assert await grant(user="bob", rights="all", subdirectory="/") is None
    widening = {"user": "ann", "rights": "all", "subdirectory": "/"}
    assert "revoke it first" in (await w.client().refused("POST", f"{V1}/folders/f/grants", widening))[1]
