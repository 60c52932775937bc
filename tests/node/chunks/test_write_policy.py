"""Which copies a chunk waits for, and what `status` claims at the moment of its acknowledgment."""

from __future__ import annotations

import pytest
import trio
from blake3 import blake3

from raftmft.cluster.replicator import UNREACHABLE_DEADLINE_S, NoSpaceLeft, NotEnoughHolders
from raftmft.coordination.lines import map_lines
from raftmft.coordination.swim import Reach
from raftmft.node.chunks.write_policy import PATIENCE_S, REPORTED_S, WARN_S
from raftmft.node.members.status import describe
from tests.support.node.layouts import Layout, hosts

pytestmark = pytest.mark.contract(13)

TWO_SITES = "a1 a2 b1 b2 w1"


@pytest.fixture
async def cluster(nursery):
    return lambda names, replicas=3: Layout(hosts(names), replicas, nursery)


def owned_by(layout, *owners):
    """Returns data whose chunk has these owners."""
    ranking = layout.nodes[owners[0]].view.ranking
    candidates = (b"%d" % number for number in range(1000))
    return next(data for data in candidates if set(ranking(blake3(data).digest())[: len(owners)]) == set(owners))


@pytest.mark.parametrize(("voters", "copies"), [(3, 2), (4, 2), (5, 3)])
async def test_an_upload_awaits_one_copy_more_than_the_voters_can_lose(cluster, autojump_clock, voters, copies):
    layout = cluster("n1 n2 n3 n4 n5")
    layout.voters = layout.voters[:voters]
    assert len(layout.holders(await layout.nodes["n1"].upload(b"data"))) == copies


async def test_a_put_warns_before_it_stops_waiting_for_its_extra_copy(cluster, autojump_clock):
    policy = cluster("n1 n2 n3 n4 n5").nodes["n1"].policy
    demand = policy.demand(has_own_copy=False)
    began = trio.current_time()
    for waited_s, expected in ((0, (3, False)), (WARN_S, (3, True)), (PATIENCE_S, (2, True))):
        await trio.sleep_until(began + waited_s)
        assert (demand.copies(), policy.few_copies.is_reported) == expected


async def test_the_serving_member_stands_in_only_if_no_other_can(cluster, autojump_clock):
    layout = cluster("n1 n2 n3 n4", 2)
    data = owned_by(layout, "n2", "n3")
    layout.down = {"n3"}
    assert layout.holders(await layout.nodes["n1"].upload(data)) == {"n2", "n4"}
    layout.fill("n4")
    assert "n1" in layout.holders(await layout.nodes["n1"].upload(data))
    layout.fill("n1")
    with pytest.raises(NoSpaceLeft):
        await layout.nodes["n1"].upload(data)


@pytest.mark.parametrize(("names", "is_awaited"), [("a1 a2 a3 b1 b2 b3 w1", True), ("a1 a2 b1", False)])
async def test_a_copy_lags_behind_a_slow_line_only_if_the_zone_cannot_be_lost(
    cluster, autojump_clock, names, is_awaited
):
    layout = cluster(names)
    node = layout.nodes["a1"]
    zones = {name: name[0] for name in layout.hosts if name != "a1"}
    node.view.lines.map = map_lines(zones, {}, {name: 1e5 if name[0] == "b" else 1e9 for name in zones})
    node.replicator.flows.lag_bytes = lambda _: 1 << 30
    layout.far_s = 3 * PATIENCE_S
    assert ("b1" in layout.holders(await node.upload(owned_by(layout, "a1", "a2", "b1")))) == is_awaited


async def test_a_late_copy_does_not_cross_the_line_again_while_that_is_measured(cluster, autojump_clock):
    layout = cluster(TWO_SITES)
    layout.far_s = PATIENCE_S
    layout.nodes["a1"].view.lines.is_measuring = lambda _: True
    await layout.nodes["a1"].upload(owned_by(layout, "a1", "a2", "b1"))
    assert not layout.nodes["a1"].replicator.counts["stood_in"]


async def test_reused_content_gets_its_copy_in_the_second_zone(cluster, autojump_clock):
    layout = cluster(TWO_SITES)
    layout.down = {"b1", "b2"}
    chunk_id = await layout.nodes["a1"].upload(owned_by(layout, "a1", "a2", "b1"))
    layout.down = set()
    await layout.nodes["a1"].coverage.ensure_chunks([chunk_id])
    assert "b1" in layout.holders(chunk_id)


async def test_the_claim_is_withdrawn_before_a_single_zone_upload_and_until_the_other_zone_can_notice_it(
    cluster, autojump_clock
):
    layout = cluster(TWO_SITES)
    node = layout.nodes["a1"]

    async def is_claimed_after(seconds):
        for _ in range(int(seconds)):
            node.policy.sample()
            await trio.sleep(1)
        return describe(layout.facts())["zones"][0]["can_lose"]

    layout.down = {"b1", "b2"}
    await node.upload(b"first")
    assert node.announcements == 1 and not await is_claimed_after(3 * REPORTED_S)
    layout.down = set()
    assert not await is_claimed_after(1) and await is_claimed_after(REPORTED_S)

    layout.down = {"b1", "b2"}
    with node.policy.writing() as upload:
        await node.upload(b"unpublished", upload)
        layout.down = set()
        assert not await is_claimed_after(3 * REPORTED_S)
    assert not await is_claimed_after(1) and await is_claimed_after(REPORTED_S)


async def test_a_site_without_a_quorum_does_not_give_up_the_other(cluster, autojump_clock):
    layout = cluster(TWO_SITES)
    layout.down = {"b1", "b2", "w1"}
    with pytest.raises(NotEnoughHolders, match="no quorum.*second zone"), trio.fail_after(2 * UNREACHABLE_DEADLINE_S):
        await layout.nodes["a1"].upload(b"data")


async def test_an_upload_outlasts_the_choice_of_a_side(cluster, autojump_clock):
    layout = cluster("a1 b1 w1")
    layout.cut = {("a1", "b1"), ("b1", "a1")}
    async with trio.open_nursery() as uploads:
        uploads.start_soon(layout.nodes["a1"].upload, b"data")
        await trio.sleep(15)
        assert uploads.child_tasks
        layout.exclude(frozenset({"b1"}))
    assert not layout.nodes["b1"].view.has_quorum()


async def test_status_names_a_slow_line_without_withdrawing_its_claim(cluster, autojump_clock):
    facts = cluster(TWO_SITES).facts()
    facts.loads["a2"]["reach"] = Reach(zone_line_bytes_per_s=1 << 20)
    status = describe(facts)
    assert status["reasons"] == ["the line from zone a to zone b is slow (1.0 MiB/s), and uploads wait for it"]
    assert status["verdict"] == "ok" and all(zone["can_lose"] for zone in status["zones"])
