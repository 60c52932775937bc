"""What `transfer resend` and `rule run` refuse and skip. tests/e2e/automation/test_resend.py runs their events."""

import pytest

from raftmft.core import commands as c
from raftmft.core.command import Verdict
from raftmft.core.outcome import Code
from raftmft.core.rules.reruns.runs import MAX_RUNS
from raftmft.features.rules.reruns.runs import RuleRuns
from raftmft.features.rules.reruns.selections import SelectionResendApi
from raftmft.node.chunks.presence import ContentLost
from raftmft.node.runtime.errors import value_of
from raftmft.node.runtime.state import ReplicatedState
from tests.support.core.expectations_world import Expecting
from tests.support.core.machine_world import World, path
from tests.support.core.renames import renaming
from tests.support.core.tenant_world import GRANT
from tests.support.core.transfers_world import Indexed
from tests.support.node.api_world import Client

pytestmark = pytest.mark.slow
COPY = [{"line": "copy to=/:g/", "sealed": ""}]


class Node(Indexed):
    """It is also the epoch, the transfer index and the chunk store of its API."""

    is_lost = False

    def __init__(self, file):
        super().__init__(file)
        self.api = Client(
            [
                *SelectionResendApi(ReplicatedState(self.machine), self, self, self).operations(),
                *RuleRuns(self.machine, self).operations(),
            ]
        )

    async def barrier(self):
        pass

    async def value(self, command):
        return value_of(self.apply(command))

    async def read(self, work):
        return work(self.indexed())

    async def check_names(self, query, actor):
        pass

    async def require(self, content, what):
        if self.is_lost:
            raise ContentLost(what)

    async def resend(self, **body):
        await self.api.do("POST", f"/api/v1/transfers/{self.transfers()[0].id}/resend", body)
        return self.machine.events.page()[0]

    async def refusal(self, **body):
        return str(await self.api.refused("POST", f"/api/v1/transfers/{self.transfers()[0].id}/resend", body))

    async def run(self, where="/:f", **body):
        return await self.api.do("POST", "/api/v1/rules/r/run", {"path": where, **body})


@pytest.fixture
def w(tmp_path, monkeypatch, request):
    if hasattr(request, "param"):
        monkeypatch.setattr(Node, "rise", lambda self: World.rise(self, request.param))
    world = Node(tmp_path / "state.db")
    yield world
    world.check_batches(monkeypatch)
    world.db.close()


async def test_content_without_a_digest_is_found_only_in_its_own_copies(w):
    w.switch_off_trash()
    w.rule(actions=COPY, folders=["f"])
    w.publish(w.ann, w.begin(w.ann, "/f/a")["upload"], 10, digest="")
    assert "event 1 of rule r is still waiting" in await w.refusal()
    w.act(1, "copy", "/:g/a")
    copy = w.index
    w.publish(w.bob, w.begin(w.bob, "/f/a", truncate=True)["upload"], 10, digest="")
    assert (event := await w.resend()).file_version == copy and event.facts["path"] == "/f/a"
    assert "event 3 of rule r is still waiting" in await w.refusal()
    w.attempt(3)
    w.is_lost = True
    assert "/:f/a" in await w.refusal()
    w.ok(c.Remove(w.bob, path("/g/a")))
    assert "no longer in a file" in await w.refusal()


async def test_a_version_of_a_removed_user_is_sent_until_the_name_is_used_again(w):
    w.policy(versions=2)
    w.rule(actions=COPY, users=["ann"])
    w.send("/f/a")
    w.attempt(1)
    w.send("/f/a", 20, w.bob)
    w.ok(c.UserRemove("ann"))
    assert (await w.resend()).size == 10
    w.attempt(2)
    w.ok(c.UserAdd("ann"))
    assert "its name is in use again" in await w.refusal()


async def test_a_quarantined_upload_is_never_sent(w):
    w.rule("scan", ["inspect"], quarantine="g")
    w.rule(actions=COPY)
    w.send_inspected("/f/a", Verdict(rule="scan", reason="virus"))
    assert "only a completed transfer" in await w.refusal(rule="r", force=True)
    assert "is a quarantine" in str(await w.api.refused("POST", "/api/v1/rules/r/run", {"path": "/:g"}))


async def test_a_resent_move_within_a_folder_does_not_trigger_other_rules(w):
    for name in ("r", "other"):
        w.rule(name, actions=COPY)
    w.send("/f/a")
    w.attempt(1)
    w.act(2, "move", "/:f/done/a")
    for target in ("/:f/done/a", "/:f/new/a"):
        w.act((await w.resend(rule="r")).id, "move", target)
    assert len(w.events("other")) == 1 and w.sizes("/f/done") == w.sizes("/f/new") == {"a": 10}


@pytest.mark.parametrize("w", [13], indirect=True)
async def test_a_correction_from_before_the_upgrade_is_replaced_only_by_force(w):
    w.rule(actions=[{"line": "copy to=/:g/ exists=overwrite", "sealed": ""}])
    w.policy(versions=2)
    for number in (1, 2):
        w.send("/f/a", number)
        w.attempt(number)
    World.rise(w)
    assert "add --force" in await w.refusal()
    assert (await w.resend(force=True)).facts["arrival"] == w.index


async def test_a_run_skips_unfinished_files_their_markers_and_the_rules_own_results(w):
    for name, size in (("open", 1), ("marker", 0)):
        w.send(f"/f/{name}", size)
    w.rule(actions=COPY)
    w.send("/f/queued")
    w.send("/f/handled")
    w.act(2, "copy", "/:f/result")
    w.leave_alone()
    w.begin(w.ann, "/f/open")
    dry = await w.run(dry_run=True)
    real = await w.run()
    assert dry == real and [(one["path"], one["skipped"][:20]) for one in real["files"]] == [
        ("/:f/open", "its upload is not fi"),
        ("/:f/queued", "event 1 of rule r is"),
        ("/:f/handled", "it was already deliv"),
        ("/:f/result", "the rule itself has "),
        ("/:f/marker", "it may be the marker"),
    ]


async def test_a_manual_rule_run_does_not_count_as_the_arrival_of_an_expected_file():
    w = Expecting()
    await w.expect()
    await w.send("01 01:00", "/g/a")
    version = w.stat("g/a")["version"]
    w.rule(actions=COPY)
    w.ok(c.RuleRunBegin("r", "/:g"))
    w.ok(c.RuleRun("r", w.index, (("/:g/a", version, False),)))
    w.act(1, "copy", "/:f/a")
    assert not w.arrived()


async def test_a_run_queues_no_file_twice_after_a_lost_response(w):
    w.send("/f/a")
    version = w.index
    w.rule(actions=COPY)
    cursor = (await w.run(resume="new"))["next"]
    late = c.RuleRun("r", w.index, (("/:f/a", version, False),))
    assert not w.events()
    await w.run(resume=cursor)
    w.attempt(1)
    assert await w.run(resume=cursor) == {"files": [], "left": 0, "next": None}
    w.ok(late)
    assert len(w.events()) == 1
    for _ in range(MAX_RUNS):
        w.ok(c.RuleRunBegin("r", "/:f"))
    assert w.refused(late) == Code.NOT_FOUND


@pytest.mark.parametrize("is_waiting", [False, True])
@pytest.mark.parametrize(("name", "location"), [("/a", "/apex/a"), ("/data/a", "/:t/apex/to-apex/a")])
async def test_a_resend_follows_a_renamed_user_instead_of_the_name(w, is_waiting, name, location):
    w.do("add folder t")
    w.do("grant user ann", **GRANT | {"subdirectory": "/{user}/to-{user}"})
    w.rule(actions=COPY)
    w.send(name, session=w.login())
    w.leave_alone()
    if not is_waiting:
        w.attempt(1)
    w.ok(renaming(w.machine, "ann", "apex"))
    w.ok(c.UserAdd("ann"))
    if is_waiting:
        w.attempt(1)
    assert w.transfers()[0].delivery == "done"
    facts = (await w.resend()).facts
    assert (facts["user"], facts["file"]) == ("apex", location) and w.timeline(0).locations == [location]


async def test_a_resend_does_not_silently_undo_an_administrators_removal(w):
    w.rule(actions=COPY, folders=["f"])
    w.send("/f/a")
    w.leave_alone()
    w.act(1, "copy", "/:g/a")
    w.ok(c.ReadReport((Indexed.read(w, "/g/a", w.bob),)))
    file = w.stat("g/a")
    w.ok(c.FileRecall("/:g/a", file["id"], file["version"], actor="eve"))
    upload, download = (f"/api/v1/transfers/{one.id}/resend" for one in w.transfers())
    assert "is not sent again" in str(await w.api.refused("POST", download, {}))
    assert "from /:g/a by eve" in (await w.api.do("POST", upload, {}))["warnings"][0]


@pytest.fixture
def node(w):
    """The rule r has copied the files c, a and b."""
    w.rule(actions=COPY, folders=["f"])
    for event, name in enumerate("cab", 1):
        w.send(f"/f/{name}", event)
        w.attempt(event)
    w.ok(c.Logout(w.ann))
    w.ann = w.login("ann")
    return w


async def preview_all(node, **query):
    return await node.api.get("/api/v1/impact/transfer-resend-all", **query)


def request_for(preview, start=0, end=None):
    body = {"deliveries": preview["deliveries"][start:end], "run": preview["run"], "previewed": preview["previewed"]}
    return "POST", "/api/v1/transfers/resend", body


def resent(node):
    return [event for event in node.machine.events.page()[::-1] if "request" in event.facts]


async def test_a_resend_by_filter_queues_the_previewed_files_in_order_in_one_entry(node):
    preview = await preview_all(node, user="ann")
    node.send("/f/later")
    before = node.index
    assert await node.api.do(*request_for(preview)) == {"files": 3, "skipped": []}
    assert node.index == before + 1
    assert [(event.facts["name"], event.blocked) for event in resent(node)] == [("c", 0), ("a", 1), ("b", 1)]
    assert [event.facts["request"].split()[3] for event in resent(node)] == [one.id for one in node.transfers()[:3]]


async def test_an_interrupted_resend_continues_without_duplicates(node):
    first = await preview_all(node, user="ann")
    await node.api.do(*request_for(first, 0, 1))
    node.attempt(4)
    node.send("/f/later")
    node.attempt(5)
    second = await preview_all(node, user="ann", resume=first["run"])
    assert second["deliveries"] == first["deliveries"][1:]
    assert (await node.api.do(*request_for(first)))["files"] == 2
    assert await node.api.do(*request_for(second)) == {"files": 0, "skipped": []}
    assert [event.facts["name"] for event in resent(node)] == ["c", "a", "b"]


async def test_a_preview_counts_what_cannot_be_resent_by_reason(node):
    node.switch_off_trash()
    for name in "ca":
        node.ok(c.Remove(node.ann, path(f"/f/{name}")))
    node.send("/f/waiting")
    preview = await preview_all(node, folder="f")
    assert len(preview["deliveries"]) == 1
    assert [text.partition(",")[0] for text in preview["warnings"]] == [
        "2 transfers cannot be resent",
        "1 transfer cannot be resent",
    ]


async def test_a_rule_that_was_changed_after_the_preview_does_not_run(node):
    preview = await preview_all(node, user="ann")
    node.rule(actions=[{"line": "copy to=/:g/other/", "sealed": ""}], folders=["f"])
    assert "changed after the preview" in str(await node.api.refused(*request_for(preview)))
    assert resent(node) == []


@pytest.mark.parametrize("query", ["", "kind=upload&result=ok&any_holder=true", "user=", "kind=download&user=ann"])
async def test_a_resend_needs_a_filter_for_uploads(node, query):
    assert (await node.api.refused("GET", f"/api/v1/impact/transfer-resend-all?{query}"))[0] == 400
