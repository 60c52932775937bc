"""The events of a rule that only copies, moves or deletes are committed in series, in their order."""

import pytest
import trio

from raftmft.core import commands as c
from raftmft.core.command import RELEASE_0_6
from raftmft.core.outcome import Code
from raftmft.core.rules.actions.commands import IF_NEXT
from raftmft.features.rules.series import GATHER_S, MAX_FOLLOWERS
from raftmft.node.host.clock import now_ms
from tests.support.rules.action_node import RULES, Node

pytestmark = pytest.mark.slow

NAMES = [f"{number:02}.csv" for number in range(2 * (1 + MAX_FOLLOWERS))]


@pytest.fixture
def node(tmp_path):
    return prepared(Node(tmp_path))


def prepared(node):
    node.now_ms = now_ms() + 600_000  # no retry or provisional upload becomes due by the real clock
    node.ok(c.Mkdir(node.session, (b"out",)))
    return node


async def queue(node, action, names=NAMES, **fields):
    await node.rule(action, exclude=["out/"], **fields)
    for name in names:
        node.upload(name.encode(), name.encode())
    node.ok(c.Logout(node.session, "closed"))  # or the last upload would be provisional
    node.commands.clear()
    node.barriers = 0


async def deliver(node):
    """Runs the events for a while, in virtual time."""
    with trio.move_on_after(30):
        await node.delivery.run()


def finished(node):
    """The names in the audit records of successful actions, in their order."""
    rows = node.machine.catalog.rows(
        "SELECT path FROM audit WHERE kind = 'action' AND target LIKE '%attempt%' AND outcome = 'ok' ORDER BY idx"
    )
    return [path.rpartition("/")[2] for (path,) in rows]


def early_move(number):
    return c.EventFileAttempt(number, IF_NEXT, "move", f"/ann/out/{number}", action="move")


@pytest.mark.parametrize(
    ("action", "order"), [("move to=out/", "sender"), ("copy to=out/", "session"), ("delete", "sender")]
)
async def test_a_series_needs_one_barrier_and_one_entry_for_each_file(node, autojump_clock, action, order):
    await queue(node, action, order=order)
    await deliver(node)
    assert finished(node) == NAMES
    assert node.barriers == 2
    assert node.groups == [MAX_FOLLOWERS, MAX_FOLLOWERS]
    assert len(node.commands) == len(NAMES)


async def test_below_level_16_each_event_runs_alone(tmp_path, autojump_clock):
    node = prepared(Node(tmp_path, RELEASE_0_6))
    await queue(node, "move to=out/", NAMES[:3])
    await deliver(node)
    assert finished(node) == NAMES[:3]
    assert node.barriers == 3


async def test_no_follower_overtakes_one_that_must_wait(node, autojump_clock):
    node.upload(b"out/02.csv", b"in the way")
    await queue(node, "move to=out/")
    await deliver(node)
    assert finished(node) == NAMES[:2]
    assert "exists" in node.machine.events.get(3).error


async def test_a_marker_is_checked_after_its_data_has_failed_in_a_series(node, autojump_clock):
    node.upload(b"out/01.csv", b"in the way")
    await queue(node, "move to=out/ exists=fail", [*NAMES[:3], "all.done"])
    await deliver(node)
    assert finished(node) == ["00.csv", "02.csv"]
    assert node.machine.events.get(4).state == "failed"


async def test_rejections_shorten_the_series(node, autojump_clock):
    await queue(node, "move to=out/{{stem}}/")  # each file needs a second entry, after the one for its directory
    await deliver(node)
    assert finished(node) == NAMES
    assert len(node.commands) <= 2 * len(NAMES) + 2 * MAX_FOLLOWERS


async def test_files_that_arrive_in_a_burst_form_a_series(node, nursery, autojump_clock):
    await node.rule("move to=out/", exclude=["out/"])
    nursery.start_soon(node.delivery.run)
    for name in NAMES:
        node.upload(name.encode(), b"data")
        await trio.sleep(GATHER_S / 10)  # the sender's pace, in virtual time
    node.ok(c.Logout(node.session, "closed"))
    await trio.sleep(3 * GATHER_S)
    assert finished(node) == NAMES
    assert node.barriers <= len(NAMES) / 5


async def test_a_blocked_event_is_rejected(node):
    await queue(node, "move to=out/", NAMES[:2])
    assert node.apply(early_move(2)).rejection.code == Code.CONFLICT


@pytest.mark.parametrize("change", [{"enabled": False}, {"actions": ["copy to=out/"]}])
async def test_a_follower_is_rejected_after_a_change_of_its_rule(node, change):
    await queue(node, "move to=out/", NAMES[:2])
    node.ok(early_move(1))
    await node.api.do("PATCH", f"{RULES}/r", change)
    assert node.apply(early_move(2)).rejection.code == Code.CONFLICT


async def test_a_follower_is_applied_once(node):
    await queue(node, "copy to=out/", NAMES[:1])
    node.ok(early_move(1))
    assert node.apply(early_move(1)).rejection.code == Code.CONFLICT


async def test_an_event_and_its_rule_are_seldom_read(node, autojump_clock):
    statements = []
    node.machine._db.set_trace_callback(statements.append)
    await queue(node, "move to=out/")
    await deliver(node)
    assert finished(node) == NAMES
    assert sum(text.startswith("SELECT * FROM events") for text in statements) <= 6 * len(NAMES)
    assert sum(text.startswith("SELECT spec FROM") for text in statements) <= 1


async def test_a_follower_under_a_legal_hold_is_audited_once(node, autojump_clock):
    await queue(node, "delete", NAMES[:3], attempts=1)
    for name in "ab":
        node.ok(c.AdminTokenAdd(name, "admin", name * 64))
    node.ok(c.KeepersSet(("token:a", "token:b")))
    node.ok(c.HoldAdd("case", f"/ann/{NAMES[1]}"))
    await deliver(node)
    refusals = node.machine.catalog.rows("SELECT 1 FROM audit WHERE kind = 'retention' AND outcome LIKE '%EventFile%'")
    assert len(refusals) == 1
