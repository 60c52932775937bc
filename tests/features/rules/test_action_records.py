"""Each attempt at a rule's action is in the audit log, with the receiver's answer and without secrets."""

from types import SimpleNamespace

import pytest
import trio

from raftmft.core import commands as c
from raftmft.core.audit.kinds import ActionResult, ActionStep, EventChange
from raftmft.core.manifest import Manifest
from raftmft.features.audit.reading import AuditReader
from raftmft.features.rules.actions.base import PLACEHOLDERS, ActionKind
from raftmft.features.rules.api import RulesApi
from raftmft.features.rules.attempt import Services
from raftmft.features.rules.delivery import Delivery
from raftmft.features.rules.model import ACTIONS, KINDS, Action
from raftmft.node.egress.answers import sanitized
from raftmft.node.egress.errors import Failed
from raftmft.node.egress.http import Answer
from raftmft.node.keys.vault import Vault
from tests.support.node.api_world import Client, World

pytestmark = pytest.mark.slow


@pytest.fixture
def w(tmp_path, monkeypatch):
    """The action `try` gives the answers in `w.answers`, and `rewrite` writes a file."""

    async def answer(_options, _job):
        if isinstance(result := world.answers.pop(0), Exception):
            raise result
        return result

    async def rewrite(_options, job):
        async def pieces():
            yield b"x"
            job.set_answer("converted")

        await job.write("/ann/result", pieces())

    async def store(pieces, commit):
        size = sum([len(piece) async for piece in pieces])
        await commit(Manifest(size, 0, bytes(32)), "d", world.machine.settings.placement)

    async def require(*_):
        pass

    for kinds in (ACTIONS, KINDS):
        monkeypatch.setitem(
            kinds, "try", ActionKind({"secret": ""}, len, None, answer, ("secret",), destination=lambda *_: "to host")
        )
        monkeypatch.setitem(kinds, "rewrite", ActionKind({"overwrite": "no", "exists": ""}, len, None, rewrite))
    world = World(tmp_path)
    world.rise()
    world.ok(c.UserAdd("ann"))
    vault = Vault(world.state, world, lambda: bytes(32))
    world.api = Client(RulesApi(world.state, world, vault, AuditReader(world.machine.path, None)).operations())
    services = Services(world.machine, world, vault, SimpleNamespace(store=store, require=require), None, None)
    world.deliver = Delivery("id-n1", world.state, services).run
    return world


async def deliver(w, nursery, actions, *answers):
    """Uploads /ann/a under a rule with these actions, and waits until its event has ended."""
    await w.api.do("POST", "/api/v1/rules", {"name": "r", "on": ["upload"], "names": "a", "actions": actions})
    w.answers, session = list(answers), w.login("ann")
    begun = w.ok(c.BeginUpload(session, (b"a",), truncate=True))
    w.ok(c.Publish(session, begun["upload"], Manifest(1, 0, bytes(32)), begun["placement"]))
    w.commands.clear()
    nursery.start_soon(w.deliver)
    with trio.fail_after(600):
        while w.machine.rules.counts()["waiting"]:
            await trio.sleep(0.1)


def attempts(w):
    return [
        (record["path"], *ActionStep.parse(record["target"])[2:], record["outcome"])
        for record in w.machine.audit.query(kind="action", user="rule:r")
        if ActionStep.parse(record["target"])
    ]


async def test_every_attempt_is_recorded_in_the_entry_that_reports_it(w, nursery, autojump_clock):
    await deliver(
        w,
        nursery,
        ["try secret=sesame", "rewrite", "move to=b", "try"],
        Failed("see its log", answer="HTTP 503 Busy"),
        "HTTP 200 sesame",
        "queued",
    )
    assert attempts(w) == [
        ("/ann/a", 1, 4, 1, "try to host", "retrying: HTTP 503 Busy"),
        ("/ann/a", 1, 4, 2, "try to host", "ok: HTTP 200 HIDDEN"),
        ("/ann/a", 2, 4, 1, "rewrite", "ok: converted"),
        ("/ann/a", 3, 4, 1, "move to /ann/b", "ok"),
        ("/ann/b", 4, 4, 1, "try to host", "ok: queued"),
    ]
    assert len(w.commands) == 5
    [upload] = w.machine.audit.query(kind="publish")
    targets = [record["target"] for record in w.machine.audit.query(kind="action")]
    assert {(ActionStep.parse(one) or EventChange.parse(one))[:2] for one in targets} == {(1, upload["index"])}


async def test_a_failed_file_action_and_the_drop_of_its_event_are_recorded(w, nursery, autojump_clock):
    await deliver(w, nursery, ["move to=" + "a-name-that-is-too-long" * 20])
    w.ok(c.EventRetry((1,), True, "root"))
    failed, dropped = (ActionResult.parse(one[-1]) for one in attempts(w))
    assert failed.state == "failed" and failed.answer and dropped == ("failed", "dropped by root")
    assert any("is given up" in record["target"] for record in w.machine.audit.query(kind="admin"))


@pytest.mark.parametrize(
    ("line", "destination"),
    [
        ("webhook url=https://example.com:8443/hooks/T0KEN?key=T0KEN", "to https://example.com:8443"),
        ("command run='/usr/bin/import --token T0KEN'", "/usr/bin/import"),
        ("mail server=mx from=a@b to=c@d,e@f user=u password=T0KEN", "to c@d and 1 more via mx"),
        ("push server=sftp.example.com user=u host_key=k password=T0KEN", "to u@sftp.example.com"),
        ("amqp server=mq user=u password=T0KEN routing_key=orders", "to queue orders at mq:5671"),
        ("kafka server=k topic=t", "to topic t at k"),
        ("decrypt key=T0KEN", "to /ann/a"),
    ],
)
def test_a_destination_has_no_secret(line, destination):
    action = Action.parse(line)
    facts = dict.fromkeys(PLACEHOLDERS, "") | {"file": "/ann/a.pgp", "stem": "a"}
    assert action.kind.destination(action.options(), facts) == destination


def test_an_answer_cannot_repeat_a_secret_or_break_a_line():
    assert sanitized("bad 0123456789 at https://u:p@h/T0KEN?k\n\ud800", ["Authorization: Bearer 0123456789"]) == (
        "bad HIDDEN at https://h\\u000a?"
    )
    assert len(sanitized("x" * 10_000)) == 500
    assert [Answer(404, {}, b"", reason).status_text for reason in ("No such order", "no /hooks/T0KEN", "")] == [
        "HTTP 404 No such order",
        "HTTP 404 Not Found",
        "HTTP 404 Not Found",
    ]
