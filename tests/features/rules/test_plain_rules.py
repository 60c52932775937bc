"""Rules that name neither an order nor a kind of results, on a real state machine."""

import gzip
import io
import zipfile
from dataclasses import replace

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import AUTOMATION, CURRENT, RELEASE_0_5
from raftmft.features.rules.batches import BatchScheduler
from raftmft.features.rules.model import KINDS
from tests.support.core.machine_world import TRASH_OFF
from tests.support.rules.action_node import PUSH, RULES, Node, PushingNode
from tests.support.rules.archives import Item, archive

pytestmark = pytest.mark.slow

CONVERT = "convert newline=crlf"
RESULT = "in.converted.csv"


@pytest.fixture
def node(tmp_path, monkeypatch, request):
    made = PushingNode(tmp_path, getattr(request, "param", CURRENT.newest))
    monkeypatch.setitem(KINDS, "push", replace(KINDS["push"], perform=made.push))
    return made


async def send(node, data, name=b"in.csv"):
    """Uploads a file in a new session, and runs its event of the rule r."""
    node.session = node.login("ann")
    node.upload(name, data)
    return await node.attempt(node.machine.events.page(rule="r")[0].id)


def trash(node):
    return [node.stored[ids] for (ids,) in node.machine.catalog.rows("SELECT ids FROM kept ORDER BY version")]


def forget_history(node):
    node.machine._db.execute("DELETE FROM events WHERE state = 'done'")
    node.machine._db.execute("DELETE FROM deliveries")


@pytest.mark.parametrize(
    ("fields", "order"),
    [
        ({}, "sender"),
        ({"on": ["download", "member-down"]}, "sender"),
        ({"order": "session"}, "session"),
        ({"on": ["inspect"]}, "session"),
        ({"on": ["action-failed"]}, "session"),
        ({"on": [], "schedule": "0 3 * * *"}, "session"),
    ],
)
async def test_a_new_rule_is_ordered_by_sender_if_it_has_one_and_a_change_keeps_the_order(tmp_path, fields, order):
    node = Node(tmp_path)
    await node.rule("command run=/bin/true", **fields)
    await node.api.do("PATCH", f"{RULES}/r", {"note": "changed"})
    assert (await node.api.do("GET", f"{RULES}/r"))["order"] == order


async def test_a_failed_file_stops_only_the_markers_after_it(node):
    await node.rule(PUSH)
    node.refused = {"a.xml"}
    assert (await send(node, b"bad", b"a.xml")).state == "failed"
    assert (await send(node, b"good", b"b.xml")).state == "done"
    marker = await send(node, b"2 files", b"all.done")
    assert marker.state == "failed" and "marker of event 1, which has failed" in marker.error


@pytest.mark.parametrize(
    ("actions", "wrap"),
    [
        ([CONVERT, PUSH, "delete"], bytes),
        ([f"{CONVERT} to={{{{name}}}}.txt", PUSH], bytes),
        ([CONVERT, "zip", PUSH, "delete"], bytes),
        (["command run='/bin/gzip -d' name=plain", CONVERT, PUSH], gzip.compress),
        (
            ["command run=/bin/cat name=a.zip", "unzip exists=number", PUSH + " file=result"],
            lambda data: archive(Item(b"a", data)),
        ),
    ],
)
async def test_each_file_of_a_name_is_delivered_under_the_same_names(node, actions, wrap):
    node.ok(TRASH_OFF)
    await node.rule(*actions, names="in.csv", results="visible")
    listings = []
    for day in (b"monday\n", b"tuesday\n", b"wednesday\n"):
        assert (await send(node, wrap(day))).state == "done"
        listings.append({name for name in node.files() if "/" not in name})
        forget_history(node)
    assert listings[0] == listings[2] and not trash(node)
    assert len({path for path, _ in node.sent}) == 1 and len({data for _, data in node.sent}) == 3


@pytest.mark.parametrize(
    "actions",
    [
        [CONVERT, "delete"],
        [CONVERT, f"{PUSH} file=source"],
        [CONVERT, "command run=/bin/cat"],
        [f"{CONVERT} to=out/", PUSH],
        [f"{CONVERT} exists=wait", PUSH],
        [f"{CONVERT} overwrite=no", PUSH],
    ],
)
async def test_a_result_that_someone_may_collect_is_not_replaced(node, actions):
    await node.rule(*actions, names="in.csv", results="visible")
    await send(node, b"monday\n")
    assert "exists; remove it" in (await send(node, b"tuesday\n")).error
    assert b"monday\r\n" in node.files().values()


async def test_a_result_from_before_the_rule_had_a_push_is_not_replaced(node):
    await node.rule(CONVERT, names="in.csv")
    await send(node, b"monday\n")
    await node.api.do("PATCH", f"{RULES}/r", {"actions": [CONVERT, PUSH]})
    assert "exists; remove it" in (await send(node, b"tuesday\n")).error


@pytest.mark.parametrize("change", ["overwritten", "being written", "another result", "in a batch"])
async def test_a_file_that_others_have_changed_or_need_is_not_replaced(node, change):
    path = (RESULT.encode(),)
    await node.rule(CONVERT, PUSH, names="in.csv,other.csv", results="visible")
    if change == "in a batch":
        await node.rule("zip", name="pack", names=RESULT, batch_marker="*.done")
    await send(node, b"monday\n")
    if change == "overwritten":
        node.upload(*path, b"edited")
    elif change == "being written":
        node.ok(c.BeginUpload(node.session, path))
    elif change == "another result":
        await send(node, b"other\n", b"other.csv")
        node.ok(c.Remove(node.session, path))
        node.ok(c.Rename(node.session, (b"other.converted.csv",), path))
    before = node.files()[RESULT]
    assert "exists; remove it" in (await send(node, b"tuesday\n")).error and node.files()[RESULT] == before


async def test_two_rules_with_one_result_name_take_turns(node):
    await node.rule(CONVERT, f"{PUSH} to=first", names="in.csv", results="visible")
    await node.rule("convert newline=lf", f"{PUSH} to=second", name="s", names="in.csv", results="visible")
    node.refused = {"first"}
    node.is_final = False
    node.upload(b"in.csv", b"monday\n")
    first, second = (node.machine.events.page(rule=rule)[0].id for rule in "rs")
    assert (await node.attempt(first)).error == "refused"
    assert "exists; remove it" in (await node.attempt(second)).error
    assert [(await node.attempt(number)).state for number in (first, second)] == ["done", "done"]
    assert node.sent == [("first", b"monday\r\n"), ("second", b"monday\n")]


@pytest.mark.parametrize("is_dropped", [False, True])
async def test_an_undelivered_result_is_not_lost(node, is_dropped):
    node.ok(TRASH_OFF)
    await node.rule(CONVERT, PUSH, "delete", names="in.csv", results="visible")
    node.refused = {RESULT}
    assert (await send(node, b"monday\n")).state == "failed"
    if is_dropped:
        node.ok(c.EventRetry((1,), drop=True))
    assert (await send(node, b"tuesday\n")).state == "done" and trash(node) == [b"monday\r\n"]
    if not is_dropped:
        node.ok(c.EventRetry((1,)))
        await node.attempt(1)
        assert node.sent == [(RESULT, b"tuesday\r\n"), (RESULT, b"monday\r\n")]


async def test_retention_applies_to_a_replaced_result(node):
    node.ok(c.RetentionSet("/ann", trash_s=3600))
    await node.rule(CONVERT, PUSH, names="in.csv", results="visible")
    await send(node, b"monday\n")
    await send(node, b"tuesday\n")
    assert b"monday\r\n" in trash(node)
    for name in "ab":
        node.ok(c.AdminTokenAdd(name=name, token_hash=name * 64, role="admin", actor="local administrator"))
    node.ok(c.KeepersSet(("token:a", "token:b")))
    node.ok(c.HoldAdd("case", f"/ann/{RESULT}"))
    assert "legal hold" in (await send(node, b"wednesday\n")).error and node.files()[RESULT] == b"tuesday\r\n"


async def test_a_replaced_result_frees_its_quota_and_its_row(node):
    node.set(max_files=2)
    await node.rule(CONVERT, PUSH, "delete", names="in.csv", results="visible")
    for day in (b"monday\n", b"tuesday\n"):
        assert (await send(node, day)).state == "done"
    assert len(node.machine.catalog.rows("SELECT * FROM intermediates")) == 1


@pytest.mark.parametrize("node", [AUTOMATION], indirect=True)
async def test_a_step_whose_result_an_old_level_did_not_record_runs_again_and_the_source_is_not_sent(node):
    await node.rule(CONVERT, PUSH, order="session", results="visible")
    node.upload(b"in.csv", b"monday\n")
    node.ok(c.EventStep(1, 0))
    node.rise()
    assert (await node.attempt()).state == "done"
    assert [content for _, content in node.sent] == [b"monday\r\n"]


@pytest.mark.parametrize("node", [RELEASE_0_5], indirect=True)
async def test_an_event_that_is_stuck_at_level_14_continues_after_the_upgrade(node, monkeypatch):
    await node.rule(CONVERT, PUSH, "delete", names="in.csv", results="visible")
    with monkeypatch.context() as old_release:
        old_release.setattr("raftmft.features.rules.specs.is_intermediate", lambda spec, step: False)
        await send(node, b"monday\n")
        stuck = await send(node, b"tuesday\n")
    assert "exists; remove it" in stuck.error
    node.rise()
    assert (await node.attempt(stuck.id)).state == "done" and node.files() == {RESULT: b"tuesday\r\n"}


@pytest.mark.parametrize(
    ("actions", "results"),
    [
        ([CONVERT, "zip", PUSH, "delete"], "private"),
        ([CONVERT, PUSH, "move to=sent/"], "private"),
        ([CONVERT, "copy to=out/ file=result"], "private"),
        (["unzip", PUSH], "private"),
        (["unzip", "delete"], "visible"),
        ([CONVERT], "visible"),
        ([CONVERT, "copy to=archive/"], "visible"),
        ([CONVERT, "move to=archive/"], "visible"),
    ],
)
async def test_results_are_private_by_default_if_a_later_action_delivers_them(node, actions, results):
    await node.rule(*actions)
    assert (await node.api.get(f"{RULES}/r"))["results"] == results


@pytest.mark.parametrize(
    ("actions", "advice"),
    [([CONVERT, PUSH, "copy to=archive/"], "copy: add file=source"), ([CONVERT, PUSH, "zip"], "zip: no later step")],
)
async def test_the_default_neither_publishes_nor_loses_a_result(node, actions, advice):
    with pytest.raises(AssertionError, match=advice):
        await node.rule(*actions)


@pytest.mark.parametrize(
    ("actions", "fields", "results"),
    [([CONVERT, PUSH], {"results": "visible"}, "visible"), (["zip"], {}, "visible"), ([PUSH], {}, "private")],
)
async def test_a_changed_rule_keeps_its_setting_unless_it_gets_its_first_result(node, actions, fields, results):
    await node.rule(*actions, **fields)
    await node.api.do("PATCH", f"{RULES}/r", {"actions": ["zip", PUSH]})
    assert (await node.api.get(f"{RULES}/r"))["results"] == results


async def test_the_entries_of_a_zip_have_distinct_names_without_control_characters(node):
    await node.rule("zip", PUSH, batch_marker="*.done", results="private")
    for name in (b"a\n.csv", b"a\x1b.csv", "a\u202e.csv".encode(), b"a:\xff.csv", b"x.done"):
        node.upload(name, b"data")
    await BatchScheduler(node.machine, node).look(0)
    await node.attempt()
    names = zipfile.ZipFile(io.BytesIO(node.sent[0][1])).namelist()
    assert names == ["a_.csv", "a_-1.csv", "a_-2.csv", "a:\ufffd.csv"]
