"""A node's part of rules, in virtual time: which rules it accepts, how it retries, and what its clock triggers."""

from types import SimpleNamespace

import pytest
import trio

from raftmft.core import commands as c
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.identity.commands import Arrange
from raftmft.core.manifest import Manifest
from raftmft.core.old_logs.commands import EventStep
from raftmft.core.rules.actions.commands import EventAction
from raftmft.core.rules.commands import EventRetry
from raftmft.core.validity import Validity
from raftmft.errors import NoQuorum
from raftmft.features.audit.reading import AuditReader
from raftmft.features.rules import delivery
from raftmft.features.rules.actions.base import PLACEHOLDERS, ActionKind
from raftmft.features.rules.actions.files import target_of
from raftmft.features.rules.api import RulesApi
from raftmft.features.rules.attempt import Services
from raftmft.features.rules.inputs import input_steps
from raftmft.features.rules.model import ACTIONS, KINDS
from raftmft.features.rules.scheduler import RuleScheduler
from raftmft.node.api.expiries import Expiry
from raftmft.node.egress.errors import Failed
from raftmft.node.keys.vault import Vault
from tests.support.node.api_world import NOW_MS, Client, World

pytestmark = pytest.mark.slow

RULES = "/api/v1/rules"
DAY_MS = 86_400_000


@pytest.fixture
def w(tmp_path, monkeypatch):
    async def perform(options, job):
        world.job = job
        world.tried.append((job.key, options["secret"]))
        await world.behave()

    for kinds in (ACTIONS, KINDS):
        monkeypatch.setitem(kinds, "try", ActionKind({"secret": ""}, len, None, perform, ("secret",)))
    world = World(tmp_path)
    world.rise()
    world.ok(c.UserAdd("ann"))
    vault = Vault(world.state, world, lambda: bytes(32))
    world.tried = []
    world.api = Client(RulesApi(world.state, world, vault, AuditReader(world.machine.path, None)).operations())
    world.deliver = delivery.Delivery("id-n1", world.state, Services(world.machine, world, vault, None, None, None)).run
    return world


async def rule(w, **fields):
    await w.api.do("POST", RULES, {"name": "r", "on": ["login"], "actions": ["try secret='hush now'"], **fields})


@pytest.mark.parametrize(
    ("fields", "says"),
    [
        ({"on": []}, "of the triggers"),
        ({"actions": []}, "actions"),
        ({"actions": ["fly"]}, "actions are"),
        ({"actions": ["move"]}, "needs to="),
        ({"actions": ["move to='a"]}, "quote "),
        ({"folders": ["f"]}, "no folder"),
        ({"actions": ["move to={{nmae}}"]}, "unknown placeholder"),
        ({"actions": ["move to=../a"]}, "without . or .."),
        ({"on": ["login"]}, "needs a file"),
        ({"on": ["login"], "names": "*"}, "does not apply"),
        ({"on": ["schedule"], "schedule": "61 * * * *"}, "not a schedule"),
        ({"actions": ["try secret=HIDDEN"]}, "again"),
        ({"actions": ["move to=a exists=skip"]}, "exists must be one of"),
        ({"actions": ["delete file=copy"]}, "file must be source"),
        ({"actions": ["move to=a exists=number overwrite=yes"]}, "contradicts"),
        ({"actions": ["copy to=a", "delete file=result"]}, "needs an earlier step"),
    ],
)
async def test_a_rule_that_could_not_work_gets_a_one_line_error(w, fields, says):
    status, line = await w.api.refused("POST", RULES, {"name": "r", "on": ["upload"], "actions": ["delete"], **fields})
    assert status == 400 and says in line


@pytest.mark.parametrize(
    ("actions", "inputs"),
    [
        ("encrypt push move delete webhook", [0, 1, 0, 0, 0]),
        ("encrypt push encrypt command", [0, 1, 0, 3]),
        ("decrypt encrypt encrypt push", [0, 1, 1, 3]),
        ("copy push", [0, 0]),
        ("encrypt copy push:source move:result push:result", [0, 0, 0, 1, 1]),
    ],
)
def test_each_step_gets_the_expected_input_file(actions, inputs):
    steps = [(name, {"file": file}) for name, _, file in (word.partition(":") for word in actions.split())]
    assert input_steps(steps) == inputs


async def test_warnings_come_when_a_rule_is_set_and_shown(w):
    actions = [
        "encrypt key='-----BEGIN PGP PUBLIC KEY BLOCK-----'",
        "copy to=out/",
        "move to=done/ file=source",
        "webhook url=https://example.com/ secret=hush",
    ]
    answer = await w.api.do("POST", RULES, {"name": "r", "on": ["upload"], "actions": actions, "results": "visible"})
    secret, clear_text = answer["warnings"]
    assert "whsec_" in secret and "hush" not in secret and clear_text.startswith("step 2 (copy) gets the source")
    assert (await w.api.get(f"{RULES}/r"))["warnings"] == [secret, clear_text]


async def until(condition):
    """In virtual time."""
    with trio.fail_after(600):
        while not condition():
            await trio.sleep(0.1)


def upload(w, session, name, size):
    begun = w.ok(c.BeginUpload(session, (name,), truncate=True))
    w.ok(c.Publish(session, begun["upload"], Manifest(size, 0, bytes(32) * bool(size)), begun["placement"]))


async def test_the_next_attempt_gets_the_saved_progress_after_the_requested_delay(w, nursery, autojump_clock):
    async def half():
        if not w.job.progress:
            await w.job.save_progress("half done")
            raise Failed("429", retry_after_s=7200)

    await rule(w)
    w.behave = half
    w.login("ann")
    nursery.start_soon(w.deliver)
    await until(lambda: w.machine.rules.counts()["done"])
    assert [one.delay_ms for one in w.commands if isinstance(one, c.EventAttempt) and one.error] == [7_200_000]
    assert w.job.progress == "half done"


@pytest.mark.parametrize(("order", "attempts"), [("session", 2), ("sender", 1)])
async def test_bad_input_skips_retries_only_with_sender_order_and_its_error_hides_secrets(
    w, nursery, autojump_clock, order, attempts
):
    async def refuse():
        if not w.job.facts["error"]:
            raise Failed("hush now at https://example.com/token", bad_input=True)

    await rule(w, order=order, attempts=2, on_failure=["try secret=other"])
    shown = await w.api.get(f"{RULES}/r")
    await w.api.do("PATCH", f"{RULES}/r", {"failure_steps": shown["failure_steps"]})
    await w.api.do("PATCH", f"{RULES}/r", {"actions": shown["actions"]})
    w.behave = refuse
    w.login("ann")
    nursery.start_soon(w.deliver)
    await until(lambda: w.machine.rules.counts()["done"])
    assert [secret for _, secret in w.tried] == ["hush now"] * attempts + ["other"]
    assert w.job.facts["error"] == "HIDDEN at https://example.com" and shown["on_failure"] == ["try secret=HIDDEN"]


async def test_a_retried_event_waits_for_the_attempt_of_its_successor(w, nursery, autojump_clock):
    await rule(w, order="sender")
    w.behave = (finish := trio.Event()).wait
    for _ in range(2):
        w.login("ann")
    w.ok(EventStep(1, 0, "bad"))
    nursery.start_soon(w.deliver)
    await until(lambda: w.tried)
    w.ok(EventRetry((1,)))
    await trio.sleep(10)  # virtual time
    assert len(w.tried) == 1
    finish.set()
    await until(lambda: w.machine.rules.counts()["done"] == 2)


async def test_a_marker_is_not_delivered_after_its_data_was_given_up(w, nursery, autojump_clock):
    async def refuse_data():
        if w.job.facts["name"] == "a.csv":
            raise Failed("410", final=True)

    await rule(w, on=["upload"])
    w.behave, session = refuse_data, w.login("ann")
    for name, size in ((b"a.csv", 1), (b"a.fin", 0), (b"b.csv", 1)):
        upload(w, session, name, size)
    nursery.start_soon(w.deliver)
    await until(lambda: not w.machine.rules.counts()["waiting"])
    assert [key for key, _ in w.tried] == ["c0ffee-1-1", "c0ffee-3-1"]
    assert "marker of event 1" in w.machine.events.get(2).error


def test_placeholder_values_cannot_escape_the_target_directory():
    facts = dict.fromkeys(PLACEHOLDERS, "") | {"file": "/ann/d/x", "name": "{{user}}", "detail": "../a", "stem": ".."}
    assert target_of("{{detail}}/", facts) == "/ann/d/.._a/{{user}}"
    assert target_of("/{{folder}}/bob/x", facts) == "/_/bob/x"
    with pytest.raises(Failed):
        target_of("/:f/{{stem}}/x", facts)


async def test_a_receiver_that_hangs_is_tried_with_growing_delays_and_given_up(w, nursery, autojump_clock):
    await rule(w, attempts=4, parallel=2, order="session")
    await w.api.do("PATCH", f"{RULES}/r", {"actions": (await w.api.get(f"{RULES}/r"))["actions"]})
    w.behave = trio.sleep_forever
    for member in ("id-n1",) * 3 + ("id-n2",):
        w.login("ann", member)
    nursery.start_soon(w.deliver)
    await trio.sleep(29)
    assert sorted(w.tried) == [("c0ffee-1-1", "hush now"), ("c0ffee-2-1", "hush now")]
    assert "hush" not in str(w.commands)
    await trio.sleep(400)
    *delays, last = (one.delay_ms for one in w.commands if getattr(one, "event", 0) == 1)
    assert 1000 <= delays[0] <= 2000 <= delays[1] <= 4000 <= delays[2] <= 8000 and last == 0
    assert [event.state for event in w.machine.events.page()] == ["waiting", "failed", "failed", "failed"]


async def test_without_a_quorum_nothing_is_begun_or_repeated(w, nursery, autojump_clock):
    async def lose_the_quorum():
        w.trouble = NoQuorum("no quorum")

    await rule(w)
    w.login("ann")
    w.behave = lose_the_quorum
    await lose_the_quorum()
    nursery.start_soon(w.deliver)
    for expected in ((0, 0), (1, 0), (1, 1)):
        await trio.sleep(60)
        assert (len(w.tried), w.machine.rules.counts()["done"]) == expected
        w.trouble = None


@pytest.mark.parametrize("place", ["action", "preparation"])
async def test_a_bug_fails_only_its_event(w, nursery, autojump_clock, monkeypatch, place):
    async def act():
        assert place != "action" or w.job.key != "c0ffee-1-1"

    def spec_of(version, original=w.machine.rules.spec_of):
        monkeypatch.setattr(w.machine.rules, "spec_of", original)
        raise KeyError(version)

    await rule(w, attempts=1, parallel=1)
    w.behave = act
    w.login("ann")
    w.login("ann")
    if place == "preparation":
        monkeypatch.setattr(w.machine.rules, "spec_of", spec_of)
    nursery.start_soon(w.deliver)
    await until(lambda: not w.machine.rules.counts()["waiting"])
    assert w.machine.events.get(1).error.startswith("internal error")
    assert (w.machine.rules.counts()["failed"], w.machine.rules.counts()["done"]) == (1, 1)


async def test_leader_changes_do_not_duplicate_schedule_expiry_or_member_down_events(w):
    await rule(w, on=["schedule", "expiry", "member-down"], schedule="30 6 * * * Europe/Berlin")
    w.ok(Arrange(encode([Change("set", "user", "ann", {"expires": "2023-12-01T00:00:00Z"})])))
    driver = SimpleNamespace(status=lambda: SimpleNamespace(role="leader", contacts={}))
    down = {"id-n2": 5.0}
    for days, dead in ((0, {}), (1, down), (1, down), (-9, {}), (4, {}), (4, down), (4, down)):
        leader = RuleScheduler(w.machine, w, driver, dead.copy, dict)
        await leader.report_expiries(NOW_MS + days * DAY_MS)
        await leader.look(NOW_MS + days * DAY_MS)
    assert [event.facts["detail"] for event in w.machine.events.page()][::-1] == [
        "2023-11-15T05:30:00Z",
        "the member n2 is down",
        "the account ann ends at 2023-12-01T00:00:00Z",
        "2023-11-18T05:30:00Z",
        "the member n2 is down",
    ]
    assert "id-n2" not in w.machine.events.owners()


async def test_a_six_day_certificate_creates_an_event_only_when_its_renewal_is_overdue(w):
    await rule(w, on=["expiry"])
    follower = SimpleNamespace(status=lambda: SimpleNamespace(role="follower"))
    scheduler = RuleScheduler(w.machine, w, follower, dict, {"it": Validity(NOW_MS, NOW_MS + 6 * DAY_MS)}.copy)
    for days, events in ((0, 0), (4, 0), (5, 1)):
        await scheduler.report_expiries(NOW_MS + days * DAY_MS)
        assert len(w.machine.events.page()) == events


async def test_each_expiry_in_the_status_creates_one_event(w):
    await rule(w, on=["expiry"])
    await rule(w, name="own", on=["expiry"], users=["ann"])
    items = [
        Expiry(*names, NOW_MS + days * DAY_MS, "", "")
        for *names, days in (
            ("certificate", "AS2 partner", "ann", "certificate CN=a", 1),
            ("certificate", "AS2 partner", "ann", "certificate CN=a", 2),
            ("api-key", "user", "ann", "API key k", 3),
            ("api-key", "user", "removed", "API key k", 4),
            ("account", "user", "ann", "account", 1),
            ("ssh-key", "user", "ann", "SSH key", 1),
            ("certificate", "member", "n1", "member certificate", 1),
        )
    ]
    leader = SimpleNamespace(status=lambda: SimpleNamespace(role="leader"))
    for _ in range(2):
        await RuleScheduler(w.machine, w, leader, dict, dict, urgent=items.copy).report_expiries(NOW_MS)
    assert sorted((event.rule, event.facts["detail"].rpartition("T")[0]) for event in w.machine.events.page()) == [
        ("own", "the API key k of user ann ends at 2023-11-17"),
        ("r", "the API key k of user ann ends at 2023-11-17"),
        ("r", "the API key k of user removed ends at 2023-11-18"),
        ("r", "the certificate CN=a of AS2 partner ann ends at 2023-11-15"),
        ("r", "the certificate CN=a of AS2 partner ann ends at 2023-11-16"),
    ]


async def test_the_leader_deletes_expired_tombstones_on_an_idle_cluster(w):
    await rule(w, on=["upload"])
    upload(w, w.login("ann"), b"a", 1)
    w.ok(EventAction(1, 0, "delete"))
    watch = RuleScheduler(
        w.machine, w, SimpleNamespace(status=lambda: SimpleNamespace(role="leader", contacts={})), dict, dict
    )
    for after_ms, is_gone in ((20_000, False), (40_000, True)):
        await watch.look(w.machine.now_ms + after_ms)
        assert w.machine.tombstones.is_empty() == is_gone
