"""Copies on distant and slow lines: their order, which of them lag, and that none is sent twice. Time is simulated."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from blake3 import blake3

from raftmft.cluster import line_meter
from raftmft.cluster.fetcher import ChunkFetcher
from raftmft.cluster.line_meter import LineMeter, conclude
from raftmft.cluster.repair_pipeline import RateBudget, RepairPipeline
from raftmft.cluster.replicator import MAX_BACKGROUND_BYTES, Replicator
from raftmft.coordination.copy_lag import MAX_ANNOUNCEMENTS, LagMeter, RepairState
from raftmft.coordination.lines import Line, LineMap, map_lines
from raftmft.coordination.swim import CopyLag
from tests.support.peers.peer_nodes import cluster_of, until

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]

MIB = 1 << 20
NEAR = Line(0.0005, 1e9)
DISTANT = Line(0.1, 1e9, "far")
SLOW = Line(0.0005, 1.25e6, "far")


def mapped(**lines: Line) -> LineMap:
    return map_lines(
        *({name: getattr(line, key) for name, line in lines.items()} for key in ("zone", "round_trip_s", "bytes_per_s"))
    )


class Network:
    """The member "a" and its lines. Members of one zone are near each other."""

    def __init__(self, **lines: Line) -> None:
        self.lines = lines
        self.alive = set(lines)
        self.routes: Counter[str] = Counter()
        self._queues: defaultdict[str, trio.Lock] = defaultdict(trio.Lock)
        meter = LineMeter()
        meter.map = mapped(**lines)
        self.replicator = Replicator(
            "a", self._chain, self.alive.__contains__, self.alive.__contains__, lambda _: list(lines), lines=meter
        )

    async def _chain(self, members, chunk_id, data, on_result) -> None:
        self.routes["".join(members)] += 1
        zone = ""
        for member in members:
            line = NEAR if self.lines[member].zone == zone else self.lines[member]
            zone = self.lines[member].zone
            async with self._queues[zone if line is not NEAR else member]:
                await trio.sleep(len(data) / line.bytes_per_s)
            await trio.sleep(line.round_trip_s)
            on_result(member, "")

    async def upload(self, chunks: int, *, need: int = 1, size: int = MIB, window: int = 8) -> set[str]:
        """Puts chunks that a, b and c own. Returns the groups of members that had them when they were acknowledged."""
        holders = set()
        data = bytes(size)

        async def put() -> None:
            for _ in range(chunks // window):
                holders.add("".join(sorted(await self.replicator.put(bytes(32), lambda: data, "abc", need))))
                assert self.replicator.background_bytes("b") <= MAX_BACKGROUND_BYTES

        async with trio.open_nursery() as nursery:
            await nursery.start(self.replicator.run)
            async with trio.open_nursery() as puts:
                for _ in range(window):
                    puts.start_soon(put)
            await trio.sleep(5)
            nursery.cancel_scope.cancel()
        return holders


@pytest.mark.parametrize("line", [DISTANT, SLOW])
async def test_no_put_waits_for_the_third_copy_which_is_either_sent_or_deferred(autojump_clock, line):
    network = Network(b=line, c=NEAR)
    assert await network.upload(400) == {"c"}
    replicator = network.replicator
    assert network.routes.keys() == {"cb", "c"} and network.routes.total() == 400
    assert replicator.flows.to["b"].deferred_chunks == network.routes["c"] and replicator.owed
    assert replicator.counts["held_up"] == replicator.counts["left_to_repair"] == 0


@pytest.mark.parametrize("line", [NEAR, DISTANT, SLOW])
@pytest.mark.parametrize("size", [MIB, MIB // 4])
async def test_equally_distant_members_get_all_copies_and_content_leaves_a_site_once(autojump_clock, line, size):
    network = Network(b=line, c=line)
    await network.upload(32, size=size)
    assert network.routes == ({"b": 32, "c": 32} if line is NEAR and size < MIB else {"bc": 32})


async def test_a_slow_link_that_keeps_up_gets_its_copies_unless_repair_is_using_it(autojump_clock):
    network = Network(b=SLOW, c=NEAR)
    await network.upload(1, window=1)
    network.replicator.flows.lag_bytes = lambda _: 100 * MIB
    await network.upload(2, window=1)
    assert network.routes == {"cb": 1, "c": 2}


async def test_without_the_near_member_uploads_wait_for_the_slow_one_beyond_the_usual_deadline(autojump_clock):
    network = Network(b=SLOW, c=NEAR)
    network.alive.remove("c")
    assert await network.upload(80, window=80) == {"b"}
    assert network.routes == {"b": 80}


async def test_a_deferred_copy_is_sent_after_all_if_the_near_member_hangs(autojump_clock):
    network = Network(b=SLOW, c=NEAR)
    network.lines["c"] = Line(math.inf, zone="hung")
    assert await network.upload(8) == {"b"}
    assert not network.replicator.flows.deferred_total


@pytest.mark.parametrize("line", [DISTANT, SLOW])
async def test_a_near_stand_in_takes_the_extra_copy_of_five_voters(autojump_clock, line):
    network = Network(b=line, c=NEAR, d=line, e=NEAR)
    assert await network.upload(64, need=2) == {"ce"}
    assert network.routes.keys() == {"ceb", "ce"}


async def test_distance_moves_no_copy_of_the_write_quorum_to_a_stand_in(autojump_clock):
    network = Network(b=DISTANT, c=Line(0.02, 1e9, "second"), d=NEAR, e=Line(0.02, 1e9, "second"))
    assert await network.upload(8) == {"c"}
    assert await network.upload(8, need=2) == {"cd"}
    assert network.routes == {"cb": 8, "dcb": 8}


def test_a_chain_visits_each_site_once():
    other = DISTANT._replace(zone="other")
    assert mapped(b=DISTANT, c=other, d=DISTANT, e=NEAR).in_order("bcde") == list("ebdc")
    assert not mapped(b=DISTANT, c=other).small_chain("bc", need=2)


def test_a_link_counts_as_slow_only_if_another_was_measured_to_be_much_faster():
    assert mapped(b=Line(0.0001, 2e7), c=Line(0.004, 1e10)) == LineMap()
    assert not mapped(b=Line(0, 5e6), c=Line(0, 18e6)).tiers
    assert not map_lines({"b": "", "c": ""}, {}, {"b": 1e6}).tiers
    assert mapped(b=SLOW, c=DISTANT, d=NEAR).tiers == {"c": 1, "b": 2}
    assert (SLOW.window_bytes, DISTANT.window_bytes) == (32 << 10, 0)


@pytest.mark.parametrize(
    ("samples", "took_s", "known", "rate"),
    [
        ([1e9], 0, math.inf, 1e9),
        ([1e5], 3, math.inf, None),
        ([5e6] * 4, 0.2, math.inf, None),
        ([1e5, 1e8, 1e9], 3, math.inf, 1e8),
        ([1e6, 1e9, 1e6], 3, math.inf, 1e6),
        ([5e5], 1, 1e6, 1e6),
        ([1e9], 0, 1e6, None),
        ([1e9] * 3, 0, 1e6, 1e9),
    ],
)
def test_one_pause_does_not_change_the_measured_rate_of_a_link(samples, took_s, known, rate):
    assert conclude(samples, took_s, known) == rate


async def test_measuring_a_link_stores_nothing_and_skips_a_dead_member(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster, trio.open_nursery() as nursery:
        meter = LineMeter()
        nursery.start_soon(meter.run, cluster.nodes["n1"].dial_bulk, lambda: ["n2"], lambda: None)
        meter.suspect("n3")
        meter.suspect("n2")
        await until(lambda: meter.rates.keys() == {"n2"})
        assert not cluster.nodes["n2"].storage.survivors()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("is_trickling", "expected"), [(True, ["b"]), (False, ["b", "c"])])
async def test_a_chunk_that_trickles_in_is_not_requested_again(autojump_clock, is_trickling, expected):
    asked = []

    async def get(member: str, _: bytes) -> bytearray:
        asked.append(member)
        await trio.sleep(30 * (member == "b"))
        return bytearray(b"data")

    chunks = Mock(find=lambda _: None, from_log=lambda _: None, add=AsyncMock())
    fetcher = ChunkFetcher(
        "a",
        get,
        chunks,
        lambda _: True,
        lambda _: "bc",
        trickled_bytes=lambda _: int(1000 * trio.current_time()) * is_trickling,
    )
    await fetcher.fetch(blake3(b"data").digest())
    assert asked == expected


async def test_repair_does_not_fetch_a_copy_that_is_on_its_way(autojump_clock):
    async def find_many(ids: list[bytes]) -> list:
        return [Mock() if trio.current_time() >= budget.held_until else None for _ in ids]

    budget = RateBudget()
    fetcher = Mock(fetch_many=AsyncMock(return_value=({}, [])))
    budget.held_until = trio.current_time() + 10
    assert not await RepairPipeline(Mock(find_many=find_many), fetcher, budget, bool).fetch({b"id": MIB}, bool)
    assert not any(call.args[0] for call in fetcher.fetch_many.await_args_list)


def test_the_copy_lag_includes_announced_chunks_and_ends_only_after_a_later_repair_pass():
    meter = LagMeter()
    meter.announce(10, 10 * MIB, 100)
    meter.announce(5, 5 * MIB, 110)
    meter.update(RepairState(4 * MIB, 6 * MIB, 90), 120)
    assert (meter.lag, meter.chunks) == (CopyLag(11 * MIB, 20), 11)
    meter.update(RepairState(15 * MIB, 0, 105), 130)
    assert meter.lag and meter.chunks
    meter.update(RepairState(15 * MIB, 0, 111), 131)
    assert (meter.lag, meter.chunks) == (None, 0)


def test_deleted_uploads_leave_no_lag():
    meter = LagMeter()
    meter.announce(10, 10 * MIB, 100)
    meter.update(RepairState(complete_at_s=110), 112)
    assert meter.lag is None


@pytest.mark.parametrize(("fetched_per_s", "is_growing"), [(MIB // 4, True), (MIB + 1, False)])
def test_a_lag_keeps_growing_if_repair_is_slower_than_the_uploads(fetched_per_s, is_growing):
    meter = LagMeter()
    meter.announce(100, 100 * MIB, 0)
    for second in range(2000):
        meter.announce(1, MIB, second)
        meter.update(RepairState(second * fetched_per_s), second)
        assert meter.lag.is_growing == (is_growing and second >= 900)
    assert len(meter._outstanding) <= MAX_ANNOUNCEMENTS


async def test_a_pause_of_the_near_member_causes_no_resend_to_the_distant_one(autojump_clock):
    network = Network(b=DISTANT, c=NEAR)
    network.lines["c"] = Line(1.5, zone="paused")
    await network.upload(8)
    assert network.routes == {"cb": 8}


async def test_an_overloaded_member_is_rarely_measured_and_its_link_is_not_rated_as_slow(
    autojump_clock, monkeypatch, nursery
):
    async def train(_: object) -> float:
        await trio.sleep(0.05)
        return 5e6

    monkeypatch.setattr(line_meter, "_send_train", train)
    meter = LineMeter()
    dial = AsyncMock(return_value=Mock())
    meter.loop_lag_s = lambda _: 0.02
    nursery.start_soon(meter.run, dial, lambda: ["b"], lambda: None)
    for _ in range(300):
        meter.suspect("b")
        await trio.sleep(1)
    assert dial.await_count <= 6 and not Line(0, meter.rates["b"]).chunk_s
