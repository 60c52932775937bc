"""Long lists of changes are applied in short entries, and still all or not at all."""

import json
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from raftmft.core import commands as c
from raftmft.core.fs import tree_removal
from raftmft.core.identity import plans, staging
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.identity.commands import Arrange, PlanStep
from raftmft.core.levels import CURRENT
from raftmft.core.machine.divergence import POINT_EVERY
from raftmft.core.machine.state_machine import CommittedEntry
from raftmft.core.manifest import Manifest
from raftmft.core.names import check_path
from raftmft.core.retention.commands import RetentionSet
from raftmft.core.rules.commands import RuleSet
from raftmft.core.rules.registry import READ_HERE
from raftmft.errors import NoQuorum, OutcomeUnknown
from raftmft.features.accounts.api.sharing import SharingApi
from raftmft.features.accounts.api.users import UsersApi
from raftmft.features.retention.expiry import RetentionDuty
from raftmft.node.config import plans as proposing
from raftmft.node.config.plans import PlanFinisher, run_plan
from raftmft.node.members.roster import Roster
from raftmft.node.runtime.errors import Rejected
from raftmft.node.workers.evictions import Evictions
from raftmft.node.workers.settings import WorkerSettings
from tests.support.node.api_world import MEMBERS, Client, World

pytestmark = pytest.mark.slow

USERS = [Change("add", "user", f"u{number:02}", {}) for number in range(40)]
RULE = json.dumps({**READ_HERE, "on": ["upload"], "actions": [{"line": "delete", "sealed": ""}]})


class Planning(World):
    """`between` is called before each step but the first."""

    def __init__(self, folder):
        super().__init__(folder)
        self.steps = 0
        self.between = lambda: None
        for member in MEMBERS:
            self.ok(c.MemberBoot(member.id, b"nonce", "1", CURRENT.newest))
        self.ok(c.FeatureRaise(CURRENT.newest))

    async def execute(self, command):
        if isinstance(command, PlanStep):
            if self.steps:
                self.between()
            self.steps += 1
        return await super().execute(command)

    async def run(self, steps, **options):
        return await run_plan(self, self.machine, steps, "root", **options)

    def users(self):
        return self.machine.catalog.names("user")

    def rows(self, query):
        return self.machine._db.execute(query).fetchall()


@pytest.fixture
def w(tmp_path, monkeypatch):
    monkeypatch.setattr(plans, "MAX_STEP_COST", 10)
    monkeypatch.setattr(proposing, "PART_BYTES", 500)
    world = Planning(tmp_path)
    yield world
    world.machine.close()


async def test_a_long_plan_is_split_into_bounded_entries_and_a_short_one_is_not(w):
    seen = []
    w.between = lambda: seen.append(len(w.users()))
    await w.run(USERS)
    assert seen == [10, 20, 30] and len(w.users()) == 40 and not w.rows("SELECT * FROM plan_steps, staged")
    w.commands.clear()
    await w.run([Change("add", "group", "g", {})])
    assert [type(command) for command in w.commands] == [Arrange]


@pytest.mark.parametrize("part_bytes", [100, 500])
async def test_a_long_plan_is_unpacked_as_it_advances_and_its_parts_do_not_expire(w, monkeypatch, part_bytes):
    def between():
        assert len(w.rows("SELECT * FROM plan_steps")) <= 1
        w.now_ms += staging.KEPT_MS + 1
        w.machine._staging.sweep()

    monkeypatch.setattr(proposing, "PART_BYTES", part_bytes)
    w.between = between
    await w.run(USERS)
    assert len(w.users()) == 40 and not w.rows("SELECT * FROM staged")


async def test_a_plan_can_contain_commands_as_steps(w):
    await w.run(
        [
            Change("add", "folder", "f", {}),
            RetentionSet("/:f", trash_s=60),
            RuleSet("a", RULE, 0),
            RuleSet("b", RULE, 0),
            USERS[0],
            c.UserTotp("u00", b"\x00sealed"),
            c.BanAdd("192.0.2.0/24"),
        ]
    )
    assert list(w.machine.rules.all) == ["a", "b"] and w.machine.retention.policies.all()[0].trash_s == 60
    assert w.rows("SELECT sealed FROM totp") == [(b"\x00sealed",)] and w.rows("SELECT count(*) FROM bans") == [(1,)]


@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize(
    ("last", "text"),
    [(USERS[0], "user u00: the user u00 exists already"), (RetentionSet("/u00", write_once_s=60), "/u00: .*keepers.*")],
)
async def test_an_invalid_last_step_is_refused_before_any_step_is_applied(w, last, text, dry_run):
    with pytest.raises(Rejected, match=f"^{text}$") as refusal:
        await w.run([*USERS, last], dry_run=dry_run)
    assert "concurrent" not in str(refusal.value) and w.commands == []


async def test_a_dry_run_changes_nothing(w):
    await w.run(USERS, dry_run=True)
    assert w.commands == []


async def test_a_concurrent_change_stops_the_plan_and_the_error_names_the_step(w):
    w.between = lambda: w.apply(c.UserAdd("u25"))
    with pytest.raises(Rejected, match="u25 exists already.*concurrent change.*stopped in step 3 of 4"):
        await w.run(USERS)
    assert len(w.users()) == 21 and "stopped in step 3 of 4" in w.machine.audit.query(limit=1000)[-1]["target"]
    w.between = lambda: None
    await w.run([*USERS[20:25], *USERS[26:]])
    assert len(w.users()) == 40


async def abandon(w):
    def lose_quorum():
        raise NoQuorum("no quorum")

    w.between = lose_quorum
    with pytest.raises(OutcomeUnknown, match="the leader will finish them"):
        await w.run(USERS)
    w.between = lambda: None
    assert len(w.users()) == 10


async def test_the_leader_finishes_a_plan_whose_node_has_gone(w, nursery, autojump_clock):
    await abandon(w)
    leads = []
    nursery.start_soon(PlanFinisher(w.state, w, lambda: bool(leads)).run)
    await trio.lowlevel.checkpoint()
    with trio.move_on_after(3 * proposing.ABANDONED_AFTER_S):
        await trio.Event().wait()
    assert len(w.users()) == 10
    leads.append(True)
    with trio.move_on_after(3 * proposing.ABANDONED_AFTER_S):
        await trio.Event().wait()
    assert len(w.users()) == 40 and w.machine.plans.in_progress() is None


async def test_a_second_plan_is_rehearsed_after_the_first_has_finished(w):
    await abandon(w)
    with pytest.raises(Rejected, match="u39 exists already$"):
        await w.run([*(user._replace(name=f"v{user.name}") for user in USERS), USERS[-1]])
    assert len(w.users()) == 40


# --- large trees -----------------------------------------------------------------------------------------------------
@pytest.fixture
def large(w, monkeypatch, request):
    """A home or folder with deep and wide directories, links, a partial and trash; and bob, who has one file."""
    monkeypatch.setattr(plans, "NAMES_PER_COST", 1)
    monkeypatch.setattr(tree_removal, "NAMES_AT_ONCE", 7)
    grants = [{"folder": "f", "at": "/", "path": "/", "rights": "all"}] * (request.param == "folder")
    w.ok(
        Arrange(
            encode(
                [
                    Change("add", "folder", "f", {}),
                    Change("add", "user", "ann", {"grants": grants}),
                    Change("add", "user", "bob", {}),
                ]
            )
        )
    )
    w.session = w.login("ann")
    w.tree = "/:f" if grants else "/ann"
    w.removal = Change("remove", request.param, w.tree.lstrip("/:"), {"force": True})
    w.ok(RetentionSet(w.tree, trash_s=60))

    def put(session, path, command=c.Publish):
        upload = w.ok(c.BeginUpload(session, path, truncate=True))["upload"]
        w.ok(command(session, upload, Manifest(1, 0, bytes(32)), w.machine.settings.placement))

    put(w.login("bob"), (b"a",))
    for depth in range(1, 20):
        w.ok(c.Mkdir(w.session, (b"d",) * depth))
        put(w.session, (b"d", b"%d" % depth))
        put(w.session, (b"overwritten",))
    put(w.session, (b"d", b"d", b"partial"), c.Checkpoint)
    w.ok(c.Link(w.session, (b"d", b"1"), (b"z",)))
    w.ok(c.Symlink(w.session, (b"link",), b"d"))
    return w


@pytest.mark.parametrize("large", ["user", "folder"], indirect=True)
async def test_a_large_tree_is_removed_in_steps_and_nobody_uses_it_meanwhile(large):
    w = large
    sizes = []

    def look():
        sizes.append(w.rows("SELECT count(*) FROM dentries")[0][0])
        assert not w.apply(c.OpenRead(w.session, (b"z",))).ok

    w.between = look
    w.ok(RetentionSet(w.tree, trash_s=0))
    api = Client([*UsersApi(w.state, w).operations(), *SharingApi(w.state, w).operations()])
    answer = await api.do("DELETE", "/api/v1/" + ("users/ann" if w.tree == "/ann" else "folders/f?force=true"))
    assert answer.get("sessions", [w.session]) == [w.session]
    assert len(sizes) > 4 and max(before - after for before, after in zip(sizes, sizes[1:], strict=False)) <= 7
    assert w.rows("SELECT name FROM dentries") == [(b"a",)] and w.rows("SELECT count(*) FROM inodes") == [(3,)]
    assert not any(w.rows(f"SELECT * FROM {table}") for table in ("ages", "partials"))
    trash = w.machine.retention.trash_store.kept(f"{w.tree}/d", trash=True, after=0, limit=100)
    assert len(trash) == 19
    assert w.rows("SELECT count(*), sum(names) FROM directory_counts") == [(2, 2)]


@pytest.mark.parametrize("large", ["folder"], indirect=True)
async def test_a_policy_that_is_set_meanwhile_stops_the_removal_at_once(large):
    left = []

    def protect():
        large.ok(RetentionSet(large.tree, trash_s=60))
        left.append(large.rows("SELECT count(*) FROM dentries"))

    large.between = protect
    large.ok(RetentionSet(large.tree, trash_s=0))
    with pytest.raises(Rejected, match="has a retention policy.*concurrent change"):
        await large.run([large.removal])
    assert left == [large.rows("SELECT count(*) FROM dentries")]
    *_, deleted, _, stopped = (record["target"] for record in large.machine.audit.query(kind="admin", limit=1000))
    files = large.machine.catalog.stored("folder", "f")[0]
    assert 0 < files < 20 and deleted == f"folder remove f in progress: access is revoked, {files} of 20 files are left"
    assert stopped.startswith("changes stopped")


@pytest.mark.parametrize("large", ["user"], indirect=True)
async def test_a_partly_removed_tree_has_only_valid_file_names(large):
    def check():
        for (name,) in large.rows("SELECT name FROM dentries"):
            check_path((name,))

    inner = large.machine.namespace.stat("ann", (b"d", b"d"))["id"]
    for index in range(large.machine.applied + 20, large.machine.applied + 40):  # those of the first steps
        large.ok(c.Mkdir(large.session, (b"removed-%d-%d" % (index, inner),)))
    large.between = check
    large.ok(RetentionSet(large.tree, trash_s=0))
    await large.run([large.removal])
    assert large.users() == ["bob"]


@pytest.mark.parametrize("large", ["user", "folder"], indirect=True)
async def test_a_tree_is_untouched_if_its_removal_or_a_later_step_would_be_refused(large):
    with pytest.raises(Rejected, match="has a retention policy"):
        await large.run([large.removal])
    large.ok(RetentionSet(large.tree, trash_s=0))
    for steps in ([large.removal._replace(fields={})], [large.removal, Change("add", "user", "bob", {})]):
        with pytest.raises(Rejected):
            await large.run(steps)
    assert large.commands == []


def heard(w, *kinds):
    """Returns a list to which a new subscriber adds the commands that it gets."""
    commands = []
    w.state.subscribe(lambda entries, _: commands.extend(entry.envelope.command for entry in entries), kinds)
    return commands


def start(w, *steps):
    w.ok(c.PlanStart("plan", 0, b"\n".join(plans.encode(steps, lambda _: 0))))


async def test_subscribers_get_the_commands_within_the_steps_and_the_options_within_changes(w):
    rules, options, accounts, bans = (heard(w, kind) for kind in (RuleSet, c.ConfigSet, Arrange, c.BanAdd))
    await w.run([RuleSet("a", RULE, 0), RuleSet("b", RULE, 0)])
    assert [rule.name for rule in rules] == ["a", "b"] and not options + accounts + bans
    await w.run(USERS)
    assert len(accounts) == 4 and not options
    await w.run([Change("set", "option", "scrub.days", {"value": "9"}), c.BanAdd("192.0.2.0/24")])
    await w.run([Change("set", "option", "scrub.days", {"value": ""})])
    assert options == [c.ConfigSet("scrub.days", value, "root") for value in ("9", "")]
    assert bans == [c.BanAdd("192.0.2.0/24")] and len(rules) == 2


async def test_subscribers_get_nothing_from_a_step_that_is_rolled_back_or_repeated(w):
    commands = heard(w, c.ConfigSet, Arrange, c.BanAdd)
    start(w, c.BanAdd("192.0.2.0/24"), Change("set", "option", "scrub.days", {"value": "9"}), USERS[0], USERS[0])
    step = c.Envelope(PlanStep("plan"), c.CommandId("id-n1", w.machine.members.epoch("id-n1"), 1))
    for _ in range(2):
        assert w.state.apply_batch([CommittedEntry(w.machine.applied + 1, w.now_ms, step)])[0].ok
    assert "u00 exists already" in w.apply(PlanStep("plan")).rejection.text
    assert commands == [c.BanAdd("192.0.2.0/24")]


async def test_nested_commands_keep_their_place_and_value_in_a_batch_that_spans_transactions(w):
    got = []
    w.state.subscribe(lambda *batch: got.extend(zip(*batch, strict=True)), [c.BanAdd, Arrange])
    w.ok(c.UserAdd("ann"))
    session = w.login("ann")
    start(w, c.BanAdd("198.51.100.0/24"), Change("set", "user", "ann", {"enabled": False}))
    batch = enumerate([PlanStep("plan"), c.BanAdd("203.0.113.0/24"), PlanStep("plan")], POINT_EVERY - 1)
    w.state.apply_batch([CommittedEntry(index, w.now_ms, c.Envelope(command)) for index, command in batch])
    assert [(entry.index - POINT_EVERY, outcome.value.get("network")) for entry, outcome in got] == [
        (-1, "198.51.100.0/24"),
        (0, "203.0.113.0/24"),
        (1, None),
    ]
    assert got[2][1].value == {"sessions": [session]}


async def test_only_options_make_the_node_read_the_members_and_the_settings_of_its_workers_again(w):
    member_changes = []
    Roster(Mock(members=()), w.state, member_changes.append)
    settings = WorkerSettings(w.state, dict, list, Mock(live={0: Mock(worker_settings=0)}))
    await w.run([*USERS, RuleSet("a", RULE, 0), c.BanAdd("192.0.2.0/24")])
    await w.run([Change("add", "group", "g", {})])
    assert (len(member_changes), settings.outdated()) == (0, 0)
    await w.run([Change("set", "option", "scrub.days", {"value": "9"}), RuleSet("b", RULE, 0)])
    assert (len(member_changes), settings.outdated()) == (1, 1)


async def test_a_ban_in_a_plan_closes_connections_that_have_not_logged_in(w, nursery):
    cut = []
    evictions = Evictions(Mock(live={}), cut.append)
    w.state.subscribe(evictions.applied, Evictions.COMMANDS)
    nursery.start_soon(evictions.run)
    await w.run([c.BanAdd("192.0.2.0/24")])
    await trio.testing.wait_all_tasks_blocked()
    assert list(map(str, cut)) == ["192.0.2.0/24"]


async def test_retention_is_checked_after_the_last_step_and_for_a_policy_that_is_set_meanwhile(w, monkeypatch):
    await w.run(USERS)
    monkeypatch.setattr(RetentionDuty, "_wake", wake := Mock())
    RetentionDuty(w.state, w)
    start(w, RetentionSet("/u00", trash_s=60), RetentionSet("/u01", trash_s=60))
    for command, wakes in (PlanStep("plan"), 0), (RetentionSet("/u02", trash_s=60), 1), (PlanStep("plan"), 2):
        w.ok(command)
        assert wake.call_count == wakes
