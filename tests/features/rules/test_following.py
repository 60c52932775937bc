"""Waiting events follow their rule, and wait for a decision where an administrator has undone something."""

import json
from dataclasses import asdict, replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from raftmft.core import commands as c
from raftmft.core.rules import holds
from raftmft.features.rules import corrections
from raftmft.features.rules.actions.push import remote_path
from raftmft.features.rules.batches import BatchScheduler
from raftmft.features.rules.events_api import EventsApi
from raftmft.features.rules.model import KINDS
from raftmft.features.rules.reuse import ReuseChecks
from raftmft.node.egress.errors import Failed
from raftmft.outbound.push_link import PushProgress, PushStage
from tests.support.core.machine_world import WAIT_MS
from tests.support.node.api_world import Client
from tests.support.rules.action_node import PUSH, RULES, Node

pytestmark = [pytest.mark.slow, pytest.mark.contract(4)]

RETRY = "/api/v1/events/retry"
BANK, WRONG, RIGHT = (f"{PUSH} to={name}/" for name in ("bank", "wrong", "right"))
OTHER_SERVER = BANK.replace("bank.invalid", "other.invalid")
CLOSING = json.dumps(["scope", asdict(PushProgress(PushStage.CLOSING))])


class FollowingNode(Node):
    """The directories in `down` take no files. Those in `silent` take them, but the answer is lost."""

    def __init__(self, folder):
        super().__init__(folder)
        self.sent = []
        self.down = {"wrong"}
        self.silent = set()
        self.during_push = AsyncMock()
        checks = ReuseChecks(self.machine, SimpleNamespace(require=AsyncMock()))
        self.events = Client(EventsApi(self.state, self, checks).operations())

    async def push(self, options, job):
        path = remote_path(options["to"], job.facts).decode()
        directory = path.partition("/")[0]
        if directory in self.down:
            raise Failed("the server is down")
        await self.during_push()
        await job.save_progress(CLOSING)
        self.sent.append(path)
        if directory in self.silent:
            raise Failed("the connection was lost")

    async def stall(self, *actions, **fields):
        """Lets the event of the file `a` run until an action must be retried."""
        await self.rule(*actions, **{"names": "a", **fields})
        self.upload(b"a", b"data")
        self.now_ms += WAIT_MS + 1
        assert (await self.attempt()).state == "waiting"

    async def change(self, *actions, **fields):
        await self.api.do("PATCH", f"{RULES}/r", {"actions": actions, **fields} if actions else fields)

    async def settle(self, number=1):
        """Does what the event's owner does, and returns the event's hold or else its state."""
        event = self.machine.events.get(number)
        outdated = self.machine.following.outdated(event.member, "r", self.now_ms, 10)
        self.ok(c.EventsFollow(event.member, tuple(outdated)))
        if (event := self.machine.events.get(number)).state == "waiting":
            event = await self.attempt(number)
        return event.hold or event.state

    async def close_batch(self):
        self.upload(b"all.done", b"done")
        self.now_ms += WAIT_MS + 1
        await BatchScheduler(self.machine, self).look(self.now_ms)

    def remove(self, name):
        (entry,) = (one for one in self.machine.namespace.list("ann", ()) if one["name"] == name.encode())
        self.ok(c.FileRecall(f"/ann/{name}", entry["id"], self.machine.namespace.content(entry["id"])[0]))

    def restore_cluster(self):
        self.ok(c.ClusterPause("backup", "snapshot", self.now_ms, self.machine.applied))
        self.ok(c.ClusterResume())


@pytest.fixture
def node(tmp_path, monkeypatch):
    made = FollowingNode(tmp_path)
    monkeypatch.setitem(KINDS, "push", replace(KINDS["push"], perform=made.push))
    return made


@pytest.mark.parametrize(
    ("before", "after", "sent"),
    [
        ((WRONG,), (RIGHT,), ["right/a"]),
        ((WRONG,), ("zip", RIGHT), ["right/a.zip"]),
        ((WRONG,), (RIGHT, BANK), ["right/a", "bank/a"]),
        ((BANK, WRONG), (RIGHT, BANK), ["bank/a", "right/a"]),
        ((BANK, WRONG), (BANK,), ["bank/a"]),
        ((BANK, WRONG), (f"{PUSH} to=bank/new/", RIGHT), ["bank/a", "right/a"]),
        (("zip", BANK, WRONG), ("zip name=b.zip", BANK, RIGHT), ["bank/a.zip", "right/b.zip"]),
    ],
)
async def test_unfinished_actions_follow_the_rule_and_finished_ones_are_not_repeated(node, before, after, sent):
    await node.stall(*before, results="private")
    await node.change(*after)
    assert await node.settle() == "done"
    assert node.sent == sent


@pytest.mark.parametrize("action", ["copy", "zip"])
async def test_a_finished_delivery_in_the_cluster_is_not_made_again_to_its_new_target(node, action):
    await node.stall(f"{action} to=old/", WRONG)
    await node.change(f"{action} to=new/", RIGHT)
    assert await node.settle() == "done"
    assert not [path for path in node.files() if path.startswith("new/")]


@pytest.mark.parametrize(
    ("before", "after", "fields", "reason"),
    [
        ((WRONG,), (), {"names": "b"}, "condition 'names'"),
        (("move to=work/b", WRONG), (), {"names": "b"}, "condition 'names'"),
        ((WRONG,), (), {"on": ["download"]}, "condition 'on'"),
        ((WRONG, "delete"), ("delete",), {}, "only delete"),
        ((BANK, WRONG), (RIGHT,), {}, "may repeat a finished one"),
        ((BANK, WRONG, "delete"), (OTHER_SERVER, WRONG, "delete"), {}, "for action 1 (SFTP server us@other.invalid)"),
    ],
)
async def test_an_event_is_held_if_the_change_leaves_its_delivery_in_doubt(node, before, after, fields, reason):
    await node.stall(*before, on_failure=["copy to=errors/"])
    await node.change(*after, **fields)
    assert await node.settle() == "held"
    (event,) = node.machine.events.page()  # no failure action has begun
    assert reason in event.error


async def test_removing_a_mistaken_action_after_the_delivery_lets_the_event_finish(node):
    await node.stall(BANK, WRONG, "delete")
    await node.change(BANK, "delete")
    assert await node.settle() == "done"


@pytest.mark.parametrize("is_open", [False, True])
async def test_a_batch_is_held_if_the_rule_no_longer_selects_one_of_its_files(node, is_open):
    await node.rule(BANK, batch_marker="*.done")
    node.upload(b"a.xml", b"data")
    node.upload(b"salaries.csv", b"secret")
    if not is_open:
        await node.close_batch()
    await node.change(names="*.xml")
    if is_open:
        await node.close_batch()
    assert await node.settle() == "held"


async def test_the_records_of_deliveries_name_the_destination_that_the_event_has_followed_to(node):
    await node.stall(WRONG)
    version = node.machine.events.get(1).file_version
    await node.change(RIGHT)
    assert await node.settle() == "done"
    await node.rule(WRONG, name="former")
    await node.rule(RIGHT, name="same")
    verdicts = [node.machine.repeats.check(node.machine.rules.all[name], version) for name in ("former", "same")]
    assert verdicts == ["", "it was already delivered"]


async def test_a_moved_file_still_meets_the_conditions_that_it_met_when_it_arrived(node):
    await node.stall("move to=work/b", WRONG)
    await node.change("move to=work/b", RIGHT)
    assert await node.settle() == "done"


async def test_a_push_without_an_answer_is_not_sent_to_the_new_destination_without_a_decision(node):
    node.silent = {"bank"}
    await node.stall(BANK, "delete")
    await node.change(RIGHT, "delete")
    assert await node.settle() == "unknown"
    await node.events.do("POST", RETRY, {"id": 1, "delivered": True})
    assert await node.settle() == "done"
    assert (node.sent, node.files()) == (["bank/a"], {})


async def test_a_change_of_another_action_keeps_the_delay_and_the_attempts(node):
    await node.stall(WRONG)
    before = node.machine.events.get(1)
    await node.change(WRONG, "delete")
    node.ok(c.EventsFollow(before.member, (1,)))
    after = node.machine.events.get(1)
    assert after.version > before.version
    assert (after.attempts, after.due_ms) == (1, before.due_ms)


@pytest.mark.parametrize("fields", [{"enabled": False}, {"actions": [RIGHT]}, {"names": "b"}])
async def test_a_running_push_does_not_publish_a_file_that_the_rule_no_longer_sends(node, fields):
    node.during_push = lambda: node.api.do("PATCH", f"{RULES}/r", fields)
    await node.stall(BANK)
    assert node.sent == []


async def test_a_running_push_of_a_removed_file_removes_its_temporary_file(node, monkeypatch):
    async def remove_file():
        node.remove("a")

    monkeypatch.setattr(corrections._Guard, "remove", remove_temporary := AsyncMock())
    node.during_push = remove_file
    await node.rule(BANK)
    node.upload(b"a", b"data")
    assert (await node.attempt()).hold == "held"
    remove_temporary.assert_awaited_once()


async def test_a_running_push_outlasts_a_change_that_does_not_concern_it(node):
    await node.rule(BANK)
    node.during_push = lambda: node.change(note="reviewed")
    node.upload(b"a", b"data")
    assert (await node.attempt()).state == "done"


async def test_a_stalled_batch_goes_whole_to_the_corrected_destination(node):
    await node.rule(WRONG, batch_marker="*.done")
    node.upload(b"a", b"data")
    await node.close_batch()
    await node.attempt()
    await node.change(RIGHT)
    assert await node.settle() == "done"
    assert node.sent == ["right/a", "right/all.done"]


async def test_a_removal_holds_the_events_of_each_version_until_held_ones_are_retried(node):
    await node.stall(WRONG)
    node.upload(b"a", b"newer")
    node.remove("a")
    assert [event.hold for event in node.machine.events.page()] == ["held", "held"]
    refusal = await node.events.ask("POST", RETRY, {"rule": "r"})
    assert "2 of 2 events not retried: event 2: an administrator has removed its file" in refusal.json["error"]
    assert await node.events.do("POST", "/api/v1/events/drop", {"rule": "r"}) == {"events": 0}
    listed = await node.events.do("GET", "/api/v1/events?state=held")
    assert [event["hold"] for event in listed["events"]] == ["held", "held"]
    node.down = set()
    await node.events.do("POST", "/api/v1/events/drop", {"id": 1})
    await node.events.do("POST", RETRY, {"rule": "r", "held": True})
    assert await node.settle(2) == "done"


async def test_a_removal_holds_a_batch_that_has_started(node):
    await node.rule(WRONG, batch_marker="*.done")
    node.upload(b"a", b"data")
    await node.close_batch()
    node.remove("a")
    assert await node.settle() == "held"


async def test_a_repeated_marker_does_not_overtake_its_held_batch(node):
    await node.rule(BANK, batch_marker="*.done")
    node.upload(b"a", b"data")
    await node.close_batch()
    node.remove("a")
    await node.close_batch()
    assert await node.settle(2) == "held"


async def test_the_events_of_a_file_s_copies_are_found_by_its_location(node):
    await node.rule("copy to=b", names="a")
    await node.rule(WRONG, name="chained", names="b")
    node.upload(b"a", b"data")
    inode = node.machine.events.get(1).file
    await node.attempt()
    assert holds.of_copies(node.machine._db, {"/ann/a": inode}) == [(2, "chained")]
    assert holds.of_copies(node.machine._db, {"/ann/a": node.machine.applied + 1}) == []


async def test_a_later_upload_does_not_outdate_an_event_that_has_already_delivered_its_file(node):
    await node.rule(BANK, "copy to=/:misspelled/", "delete", attempts=1)
    for number in (1, 2):
        node.upload(b"a", f"day {number}".encode())
        assert (await node.attempt(number)).state == "failed"
    await node.change(BANK, "delete")
    assert await node.events.do("POST", RETRY, {"rule": "r"}) == {"events": 2}


async def test_restoring_a_version_holds_the_events_of_the_content_that_it_replaces(node):
    node.ok(c.RetentionSet("/ann", versions=3))
    node.upload(b"a", b"good")
    await node.stall(WRONG)
    node.ok(c.FileRestore("/ann/a", overwrite=True))
    assert await node.settle() == "held"


async def test_a_restore_to_a_time_finds_the_later_changes_below_its_path(node):
    await node.rule("move to=/ann/work/", WRONG)
    await node.rule(WRONG, name="batches", batch_marker="*.done", names="late")
    for directory in (b"in", b"inbox"):
        node.ok(c.Mkdir(node.session, (directory,)))
    node.upload(b"in/early", b"1")
    then_ms = node.now_ms
    node.now_ms += 1000
    node.upload(b"inbox/other", b"2")
    node.upload(b"in/late", b"3")
    (late,) = (event for event in node.machine.events.page(rule="r") if event.facts["name"] == "late")
    await node.attempt(late.id)
    (batch,) = node.machine.events.page(rule="batches")
    assert holds.changed_since(node.machine._db, "/ann/in", then_ms) == sorted((late.id, batch.id), reverse=True)


async def test_a_batch_that_is_still_open_is_held_when_it_starts(node):
    await node.rule(BANK, batch_marker="*.done")
    node.upload(b"a", b"data")
    node.ok(c.EventsHold((1,), "a restore has undone it"))
    await node.close_batch()
    assert await node.settle() == "held"
    await node.events.do("POST", RETRY, {"id": 1})
    assert await node.settle() == "done"


@pytest.mark.parametrize(
    ("decision", "sent"),
    [
        ({"id": 1}, ["wrong/a"]),
        ({"rule": "r", "held": True}, ["wrong/a"]),
        ({"id": 1, "delivered": True}, []),
        ({"rule": "r", "delivered": True}, []),
    ],
)
async def test_after_a_cluster_restore_an_administrator_decides_what_is_sent(node, decision, sent):
    await node.stall(WRONG, "move to=sent/")
    node.down = set()
    node.restore_cluster()
    assert await node.settle() == "unknown"
    await node.events.do("POST", RETRY, decision)
    assert await node.settle() == "done"
    assert node.sent == sent
    assert "sent/a" in node.files()


@pytest.mark.parametrize(("second", "sent"), [({}, ["wrong/a"]), ({"delivered": True}, [])])
async def test_after_a_cluster_restore_each_receiver_needs_its_own_answer(node, second, sent):
    node.down = {"bank"}
    await node.stall(BANK, WRONG, "delete")
    node.down = set()
    node.restore_cluster()
    assert "for action 1 " in node.machine.events.get(1).error
    assert await node.events.do("POST", RETRY, {"id": 1, "delivered": True}) == {"events": 0, "held": 1}
    assert "for action 2 " in node.machine.events.get(1).error
    await node.events.do("POST", RETRY, {"id": 1, **second})
    assert await node.settle() == "done"
    assert node.sent == sent


async def test_a_restored_batch_with_newer_files_cannot_be_confirmed_as_a_whole(node):
    await node.rule(BANK, "delete", batch_marker="*.done")
    node.upload(b"old", b"data")
    node.restore_cluster()
    node.now_ms += 1000
    node.upload(b"new", b"more")
    await node.close_batch()
    node.ok(c.BatchClose(1))
    await BatchScheduler(node.machine, node).look(node.now_ms)
    status, error = await node.events.refused("POST", RETRY, {"id": 1, "delivered": True})
    assert status == 409
    assert "also has files that the receiver cannot have" in error


async def test_a_file_of_the_backup_may_have_been_delivered_without_an_event_in_it(node):
    node.upload(b"a", b"data")
    version = node.machine.applied
    await node.rule(BANK)
    node.restore_cluster()
    assert "before a restore" in node.machine.repeats.check(node.machine.rules.all["r"], version)
