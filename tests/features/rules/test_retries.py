"""What `event retry` sends after a rule was changed. `push` only records what it would send."""

import json
import shlex
from dataclasses import asdict, replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from raftmft.core import commands as c
from raftmft.core.levels import CURRENT, RELEASE_0_5
from raftmft.core.rules import retries
from raftmft.core.rules.batches.store import IN_LINE
from raftmft.features.rules.actions.push import remote_path
from raftmft.features.rules.batches import BatchScheduler
from raftmft.features.rules.events_api import EventsApi
from raftmft.features.rules.model import KINDS
from raftmft.features.rules.reuse import ReuseChecks
from raftmft.node.egress.errors import Failed
from raftmft.outbound.push_link import UNKNOWN_OUTCOME, PushProgress, PushStage
from tests.support.core.machine_world import WAIT_MS
from tests.support.node.api_world import Client
from tests.support.rules.action_node import PUSH, RULES, Node
from tests.support.rules.archives import archive

pytestmark = [pytest.mark.slow, pytest.mark.contract(4)]

RETRY = "/api/v1/events/retry"
ERP = f"{PUSH} to=erp/"
COPY = "copy to=/ann/archive/"
CLOSING = json.dumps(["scope", asdict(PushProgress(PushStage.CLOSING))])


class RetryingNode(Node):
    """The receiver refuses the paths in `refused`. It stores those in `unconfirmed`, but its answer is lost."""

    def __init__(self, folder, level=CURRENT.newest):
        super().__init__(folder, level)
        self.sent = []
        self.jobs = []
        self.refused = set()
        self.unconfirmed = {}
        checks = ReuseChecks(self.machine, SimpleNamespace(require=AsyncMock()))
        self.events = Client(EventsApi(self.state, self, checks).operations())

    async def push(self, options, job):
        self.jobs.append((path := remote_path(options["to"], job.facts).decode(), job.key, job.progress))
        if path in self.refused:
            raise Failed("refused", final=True)
        await job.save_progress(CLOSING)
        self.sent.append(path)
        if path in self.unconfirmed:
            if is_final := self.unconfirmed.pop(path):
                await job.save_progress("")
            raise Failed(UNKNOWN_OUTCOME, final=is_final)

    async def fail(self, *actions, refused="erp/a", data=b"data", **fields):
        self.refused = {refused}
        await self.rule(*actions, names="a", **fields)
        self.upload(b"a", data)
        assert (await self.attempt()).error

    async def fail_batch(self, *actions, refused="c", **fields):
        """The sender has withdrawn a file, so the positions of the others have a gap."""
        self.refused = {refused}
        await self.rule(*actions, batch_marker="*.done", names="?", **fields)
        for name in (b"x", b"a", b"b", b"c", b"d"):
            self.upload(name, name)
        self.ok(c.Remove(self.session, (b"x",)))
        self.upload(b"all.done", b"4")
        self.now_ms += WAIT_MS + 1
        await BatchScheduler(self.machine, self).look(self.now_ms)
        assert (await self.attempt()).error

    def upgrade(self):
        if self.machine.settings.level < CURRENT.newest:
            self.rise()

    async def change(self, *actions):
        await self.api.do("PATCH", f"{RULES}/r", {"actions": actions})

    async def retry(self, *actions, refused="", **body):
        if actions:
            await self.change(*actions)
        self.refused = {refused}
        await self.events.do("POST", RETRY, {"id": 1, **body})
        event = self.machine.events.get(1)
        while event.state == "waiting":
            event = await self.attempt()
        return event.state

    async def preview(self, query="id=1"):
        return await self.events.do("GET", f"/api/v1/impact/event-retry?{query}")


@pytest.fixture
def node(tmp_path, monkeypatch, request):
    made = RetryingNode(tmp_path, getattr(request, "param", CURRENT.newest))
    monkeypatch.setitem(KINDS, "push", replace(KINDS["push"], perform=made.push))
    return made


@pytest.mark.parametrize(
    "actions",
    [
        (COPY, PUSH, ERP),
        (ERP, PUSH),
        (f"{PUSH} timeout=1h overwrite=yes", ERP),
        ("zip", PUSH, f"{ERP} file=source"),
        ("zip", f"{PUSH} file=source", f"{ERP} file=source"),
    ],
)
async def test_a_finished_push_is_not_repeated_wherever_it_is_now(node, actions):
    await node.fail(PUSH, ERP)
    assert await node.retry(*actions) == "done" and node.sent == ["a", "erp/a"]


async def test_a_finished_push_is_remembered_across_several_changes(node):
    await node.fail(PUSH, ERP)
    assert await node.retry(ERP, refused="erp/a") == "failed"
    assert await node.retry(COPY, PUSH, ERP) == "done" and node.sent == ["a", "erp/a"]


@pytest.mark.parametrize("action", ["copy to=out/", "move to=out/", "zip to=out/a", "unzip to=out/"])
async def test_a_collected_file_in_the_cluster_is_not_delivered_again(node, action):
    await node.fail(action, f"{ERP} file=source", data=archive(b"a"))
    node.ok(c.Remove(node.session, (b"out", b"a")))
    assert await node.retry(COPY, action, f"{ERP} file=source") == "done"
    assert "out/a" not in node.files() and "archive/a" in node.files()


async def test_a_result_that_is_not_published_again_still_reaches_the_next_step(node):
    await node.fail("zip to=out/a.zip", ERP, refused="erp/a.zip")
    node.ok(c.Remove(node.session, (b"out", b"a.zip")))
    assert await node.retry(COPY, "zip to=out/a.zip", ERP) == "done"
    assert node.sent == ["erp/a.zip"] and "out/a.zip" not in node.files()


async def test_equal_pushes_are_told_apart_by_their_input(node):
    await node.fail("zip name=1", PUSH, "zip name=2", PUSH, refused="2", results="private")
    assert await node.retry("zip name=2", PUSH) == "done" and node.sent == ["1", "2"]


async def test_another_key_makes_a_retry_encrypt_again(node):
    def encrypting(key):
        actions = [{"line": "encrypt key=HIDDEN", "sealed": key}, {"line": "push", "sealed": ""}]
        return json.dumps(node.machine.rules.all["r"].spec | {"actions": actions})

    await node.rule(PUSH)
    node.ok(c.RuleSet("r", encrypting("01"), node.machine.rules.all["r"].version))
    node.upload(b"a", b"data")
    node.ok(c.EventStep(1, 0))
    node.ok(c.RuleSet("r", encrypting("02"), node.machine.rules.all["r"].version))
    node.ok(c.EventRetry((1,)))
    assert (event := node.machine.events.get(1)).step == 0 and not event.is_repetition


async def test_a_finished_push_does_not_wait_for_its_destination(node):
    await node.fail(PUSH, ERP)
    await node.change(COPY, PUSH, ERP)
    node.ok(c.EventRetry((1,)))
    destinations = []
    while (event := node.machine.events.get(1)).state == "waiting":
        destinations.append(bool(event.destination))
        await node.delivery._report(event, await node.delivery._attempt(event))
    assert destinations == [False, False, True]


@pytest.mark.parametrize("inserted", [COPY, "convert charset=ascii"])
@pytest.mark.parametrize("node", [RELEASE_0_5, CURRENT.newest], indirect=True)
async def test_a_batch_continues_after_its_last_delivered_file(node, inserted):
    await node.fail_batch(PUSH, results="private")
    node.upgrade()
    assert await node.retry(inserted, PUSH) == "done" and node.sent == ["a", "b", "c", "d", "all.done"]


async def test_a_partly_delivered_batch_still_blocks_the_next_when_an_inserted_action_fails(node):
    await node.fail_batch(PUSH)
    assert await node.retry(ERP, PUSH, refused="erp/a") == "failed"
    assert node.machine.batches.store.get(1).standing == IN_LINE


async def test_an_archive_is_not_mistaken_for_a_delivered_file_of_its_batch(node):
    await node.fail_batch(PUSH, results="private")
    await node.change("zip", PUSH)
    assert "second delivery" in (await node.preview())["warnings"][0]
    assert await node.retry() == "done" and node.sent == ["a", "b", "all.zip", "all.done"]


async def test_a_moved_step_keeps_its_key_and_progress_and_a_new_step_gets_another_key(node):
    node.unconfirmed = {"a": False}
    await node.fail(PUSH)
    await node.retry(ERP, PUSH)
    (_, key, _), (_, new_key, progress), moved = node.jobs
    assert moved == ("a", key, CLOSING) and new_key != key and not progress


async def test_the_preview_says_what_is_sent_and_warns_of_a_changed_delivery(node):
    await node.fail(PUSH, ERP)
    await node.change(COPY, PUSH, ERP)
    preview = await node.preview("rule=r")
    assert not preview["needs_confirmation"] and preview["lines"] == [
        "Action 1 (copy to /ann/archive/) runs for /ann/a.",
        "Action 2 (push to SFTP server us@bank.invalid) is finished, and is not repeated for /ann/a.",
        "Action 3 (push to SFTP server us@bank.invalid) sends /ann/a.",
    ]
    await node.change(f"{PUSH} to=new/", ERP)
    (warning,) = (await node.preview())["warnings"]
    assert warning.startswith("Action 1 (push") and warning.endswith("a second delivery of /ann/a.")
    await node.change("delete")
    assert "delivers nothing" in (await node.preview())["warnings"][0]
    await node.change("zip", PUSH, ERP)
    assert "has sent the former version" in (await node.preview())["warnings"][0]


async def test_an_unknown_outcome_is_retried_only_by_its_id(node):
    node.unconfirmed = {"a": True}
    await node.fail(PUSH)
    _, error = await node.events.refused("POST", RETRY, {"rule": "r"})
    assert error.startswith("1 of 1 event not retried: event 1: the outcome is unknown")
    assert "--delivered" in (await node.preview())["warnings"][0]
    assert await node.retry() == "done" and node.sent == ["a", "a"]


async def test_a_corrected_file_is_retried_only_by_its_id(node):
    await node.fail(PUSH, refused="a")
    node.upload(b"a", b"correction")
    _, error = await node.events.refused("POST", RETRY, {"rule": "r"})
    assert error.startswith("1 of 1 event not retried: event 1: a later upload to its path may be a correction")
    assert (await node.preview())["lines"][0] == "Delivers the earlier upload, not the later one, of /ann/a."
    assert await node.retry() == "done" and node.sent == ["a"]


async def test_the_preview_says_that_a_repeated_upload_is_not_sent(node):
    await node.fail(PUSH, refused="a")
    node.upload(b"a", b"data")
    (line,) = (await node.preview("rule=r"))["lines"]
    assert "ends as superseded" in line
    assert await node.retry() == "done" and node.sent == []


async def test_a_refusal_cannot_be_confirmed_because_another_push_was_unknown(node):
    node.unconfirmed = {"a": True}
    await node.fail(PUSH)
    assert await node.retry(ERP, PUSH, refused="erp/a") == "failed"
    await node.events.refused("POST", RETRY, {"id": 1, "delivered": True})


async def test_a_batch_goes_on_after_a_file_that_the_partner_confirms(node):
    node.unconfirmed = {"b": True}
    await node.fail_batch(PUSH, refused="")
    assert await node.retry(delivered=True, refused="d") == "failed"
    _, error = await node.events.refused("POST", RETRY, {"id": 1, "delivered": True})
    assert error == "event 1 has not failed at a push whose outcome is unknown"
    assert await node.retry() == "done" and node.sent == ["a", "b", "c", "d", "all.done"]


async def test_the_preview_analyzes_a_rule_once_for_events_that_have_failed_alike(node, monkeypatch):
    await node.rule(COPY, ERP, names="*.csv", path="/ann/in")
    node.ok(c.Mkdir(node.session, (b"in",)))
    for number in range(1, 6):
        node.upload(b"in/%d.csv" % number, b"data")
        node.refused = {f"erp/{number}.csv"}
        assert (await node.attempt(number)).state == "failed"
    monkeypatch.setattr(retries, "blank_records", analyses := Mock(wraps=retries.blank_records))
    monkeypatch.setattr(shlex, "split", splits := Mock(wraps=shlex.split))
    assert "1.csv" in (await node.preview("rule=r"))["lines"][0]
    assert (analyses.call_count, splits.call_count) == (1, 0)
