"""Chains: a chunk leaves once and comes to several, each of which answers for itself; what goes wrong in them."""

from __future__ import annotations

import os
import threading
from dataclasses import replace

import pytest
import trio
import trio.testing
from blake3 import blake3

from raftmft.cluster import bulk, forwarding, replicator
from raftmft.cluster.hello import PeerUnreachable
from raftmft.wire import peer
from tests.support.peers.peer_nodes import cluster_of, until
from tests.support.steady_clock import GUARD_S, NEVER_S, steady_clock, within  # noqa: F401

pytestmark = pytest.mark.slow

MIB = 1 << 20
PATIENT = {"chain_patience_s": NEVER_S, "stall_s": NEVER_S}
OWNERS = ("n1", "n2", "n3")


def chunk(size: int = MIB) -> tuple[bytes, bytes]:
    data = os.urandom(size)
    return blake3(data).digest(), data


async def put(node, data: bytes, need: int, owners=OWNERS) -> set[str]:
    return set(await node.replicator.put(blake3(data).digest(), lambda: data, owners, need))


async def answers(stream, count: int) -> list:
    """The next bulk messages without a body."""
    found = []
    for _ in range(count):
        head = bytearray(8)
        assert await stream.receive_exactly_into(memoryview(head))
        header = bytearray(peer.bulk_lengths(head)[0])
        assert await stream.receive_exactly_into(memoryview(header))
        found.append(peer.decode_bulk(header, 0))
    return found


async def test_a_full_chunk_is_chained_and_a_smaller_one_is_sent_to_each_owner(tmp_path):
    async with cluster_of(tmp_path, *OWNERS) as cluster:
        n1, n2, n3 = cluster.nodes.values()
        chunk_id, data = chunk()
        assert await put(n1, data, 2) == {"n2", "n3"}
        assert chunk_id in n2.storage.survivors() and chunk_id in n3.storage.survivors()
        assert n2.forwarding.counts["passed_on"] == 1 and "n3" not in n1.pool._peers
        assert await put(n1, chunk(MIB - 1)[1], 2) == {"n2", "n3"}
        assert n2.forwarding.counts["passed_on"] == 1 and "n3" in n1.pool._peers
        assert n1.pool.in_flight_bytes("n2") == n2.forwarding.held_bytes == 0


async def test_forwarding_does_not_dial_a_member_whose_link_is_broken(tmp_path):
    async with cluster_of(tmp_path, *OWNERS) as cluster:
        n1, n2, _ = cluster.nodes.values()
        n2.pool._is_link_broken = lambda member: member == "n3"
        n2.pool._dial = lambda member: pytest.fail("the dial would only end at its timeout")
        assert await put(n1, chunk()[1], 2) == {"n2", "n3"}


async def test_a_long_chain_returns_an_acknowledgement_from_each_member(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2", "n3", "n4", "n5") as cluster:
        n1 = cluster.nodes["n1"]
        chunk_id, data = chunk()
        assert await put(n1, data, 4, tuple(cluster.nodes)) == {"n2", "n3", "n4", "n5"}
        for name in ("n2", "n3", "n4", "n5"):
            assert chunk_id in cluster.nodes[name].storage.survivors()
            assert cluster.nodes[name].forwarding.counts["passed_on"] == (name != "n5")


async def test_a_slow_member_delays_neither_its_predecessor_nor_its_successor(tmp_path):
    gate = threading.Event()
    async with cluster_of(tmp_path, *OWNERS) as cluster:
        n1, n2, n3 = cluster.nodes.values()
        n3.storage.before_sync = lambda: gate.wait(NEVER_S)
        assert await put(n1, chunk()[1], 1) == {"n2"}
        n3.storage.before_sync, n2.storage.before_sync = n2.storage.before_sync, n3.storage.before_sync
        gate.set()
        await until(lambda: n1.replicator._background["n3"] == 0)
        gate.clear()
        chunk_id, data = chunk()
        assert await put(n1, data, 1) == {"n3"} and chunk_id not in n2.storage.survivors()
        gate.set()
        await until(lambda: chunk_id in n2.storage.survivors())


@pytest.mark.timed
async def test_a_member_that_is_behind_comes_last_in_a_chain(tmp_path):
    gate = threading.Event()
    async with cluster_of(tmp_path, *OWNERS, puts=PATIENT) as cluster:
        n1, n2, n3 = cluster.nodes.values()
        n2.storage.before_sync = lambda: gate.wait(NEVER_S)
        with within(3, "eight puts"):
            for _ in range(8):
                assert await put(n1, chunk()[1], 1) == {"n3"}
        assert n2.forwarding.counts["passed_on"] == 4 and n3.forwarding.counts["passed_on"] == 0
        gate.set()
        await until(lambda: n3.forwarding.counts["passed_on"] == 4)


@pytest.mark.timed
async def test_a_member_that_the_chain_cannot_reach_is_sent_its_copy_at_once(tmp_path):
    async with cluster_of(tmp_path, *OWNERS, puts=PATIENT) as cluster:
        n1, n2, _ = cluster.nodes.values()

        async def refuse(member):
            raise PeerUnreachable(f"no way to {member}")

        n2.pool._dial = refuse
        with within(1, "the put"):
            assert await put(n1, chunk()[1], 2) == {"n2", "n3"}
        assert n1.replicator.counts["sent_instead"] == 1
        # The same when nobody waits for that copy any more.
        chunk_id, data = chunk()
        await put(n1, data, 1)
        await until(lambda: chunk_id in cluster.nodes["n3"].storage.survivors())
        assert n1.replicator.counts["left_to_repair"] == 0


async def test_the_others_get_their_copies_when_the_first_dies(tmp_path):
    gate = threading.Event()
    async with cluster_of(tmp_path, "n1", "n2", "n3", "n4") as cluster:
        n1 = cluster.nodes["n1"]
        n2 = cluster.nodes["n2"]
        n2.storage.before_sync = lambda: gate.wait(NEVER_S)
        result = []

        async def one():
            result.extend(await put(n1, chunk()[1], 2))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(one)
            await until(lambda: n2.storage.chunks)
            n2.scope.cancel()
            await until(lambda: result)
            gate.set()
        assert set(result) == {"n3", "n4"}


@pytest.mark.timed
async def test_a_silent_first_member_is_bypassed_after_a_timeout(tmp_path):
    async with cluster_of(tmp_path, *OWNERS, puts={"stall_s": NEVER_S, "chain_patience_s": 0.2}) as cluster:
        n1, n2, n3 = cluster.nodes.values()

        async def deaf(member, stream):
            await trio.sleep_forever()

        n2.listener._on_bulk = deaf
        with within(2, "the first put"):
            assert await put(n1, chunk()[1], 1) == {"n3"}
        chained = n1.replicator.counts["chained"]
        n1.replicator.timings = replace(n1.replicator.timings, chain_patience_s=NEVER_S)
        with within(2, "the second put"):  # and nothing more is chained through it for a while
            assert await put(n1, chunk()[1], 1) == {"n3"}
        assert n1.replicator.counts["chained"] == chained == 1


@pytest.mark.parametrize("then", [("n2",), ("n1",), ("n3", "n2"), ("stranger",), ("n3", "stranger")])
async def test_a_chain_with_a_loop_or_an_unknown_member_is_not_followed(tmp_path, then):
    async with cluster_of(tmp_path, *OWNERS) as cluster:
        n1, n2, n3 = cluster.nodes.values()
        stream = await n1.dial_bulk("n2")
        chunk_id, data = chunk(1000)
        await stream.send_all(peer.encode_bulk(peer.Put(7, chunk_id, then), len(data)) + data)
        told = await answers(stream, 1 + len(then))
        stream.close()
        assert peer.Ack(7) in told and {m.member for m in told if isinstance(m, peer.Passed) and m.refusal} == set(then)
        assert chunk_id in n2.storage.survivors() and not n3.storage.chunks and n2.forwarding.held_bytes == 0


async def test_no_chunk_is_forwarded_to_a_removed_member(tmp_path):
    async with cluster_of(tmp_path, *OWNERS) as cluster:
        n1, n2, n3 = cluster.nodes.values()
        del cluster.directory[n3.fingerprint]
        told = {}
        await n1.pool.chain(("n2", "n3"), *chunk(), told.__setitem__)
        assert told["n2"] == "" and "unknown member" in told["n3"] and not n3.storage.chunks


async def test_forwarding_is_bounded_and_the_origin_sends_the_excess_directly(tmp_path, monkeypatch):
    monkeypatch.setattr(forwarding, "MAX_PASSING_BYTES", 2 * peer.MAX_BULK_BODY)
    gate = threading.Event()
    most = []
    async with cluster_of(tmp_path, *OWNERS) as cluster:
        n1, n2, n3 = cluster.nodes.values()
        n3.storage.before_sync = lambda: gate.wait(NEVER_S)
        chunks = [chunk() for _ in range(8)]
        async with trio.open_nursery() as nursery:
            for _, data in chunks:
                nursery.start_soon(put, n1, data, 1)
            await until(lambda: n2.forwarding.counts["no_room"] == 6)
            most.append(n2.forwarding.held_bytes)
            gate.set()
        await until(lambda: {i for i, _ in chunks} <= n3.storage.survivors())
        assert most == [2 * peer.MAX_BULK_BODY] and n1.replicator.counts["sent_instead"] == 6
        await until(lambda: n2.forwarding.held_bytes == 0)


async def test_each_small_chunk_counts_as_a_full_buffer_toward_the_forwarding_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(forwarding, "MAX_PASSING_BYTES", 3 * peer.MAX_BULK_BODY)
    gate = threading.Event()
    async with cluster_of(tmp_path, *OWNERS) as cluster:
        n1, n2, n3 = cluster.nodes.values()
        n3.storage.before_sync = lambda: gate.wait(NEVER_S)
        stream = await n1.dial_bulk("n2")
        for seq in range(20):
            chunk_id, data = chunk(10)
            await stream.send_all(peer.encode_bulk(peer.Put(seq, chunk_id, ("n3",)), 10) + data)
        told = await answers(stream, 20 + 17)
        assert sum(isinstance(m, peer.Passed) and "too much" in m.refusal for m in told) == 17
        gate.set()
        assert set(await answers(stream, 3)) == {peer.Passed(seq, "n3") for seq in range(3)}
        stream.close()


async def test_damaged_bytes_are_refused_by_every_member(tmp_path):
    async with cluster_of(tmp_path, *OWNERS) as cluster:
        n1, n2, n3 = cluster.nodes.values()
        chunk_id, data = chunk()
        told = {}
        await n1.pool.chain(("n2", "n3"), chunk_id, data[:-1] + bytes([data[-1] ^ 1]), told.__setitem__)
        assert all("hash" in told[m] for m in ("n2", "n3")) and not n2.storage.chunks and not n3.storage.chunks


@pytest.mark.parametrize(
    "lies",
    [
        [peer.Passed(0, "n4")],
        [peer.Passed(0, "n2")],
        [peer.Passed(0, "n3"), peer.Passed(0, "n3")],
        [peer.Ack(0), peer.Ack(0)],
        [peer.Passed(1, "n3")],
        [peer.GetResponse(0)],
    ],
)
async def test_answers_that_were_not_asked_for_end_the_connection(tmp_path, lies):
    async with cluster_of(tmp_path, *OWNERS) as cluster:
        n1, n2, _ = cluster.nodes.values()

        async def liar(member, stream):
            await stream.receive_into(memoryview(bytearray(10)))
            await stream.send_all(b"".join(map(peer.encode_bulk, lies)))
            await trio.sleep_forever()

        n2.listener._on_bulk = liar
        told = []
        with pytest.raises(PeerUnreachable), trio.fail_after(GUARD_S):
            await n1.pool.chain(("n2", "n3"), *chunk(100), lambda *answer: told.append(answer))
        assert len(told) == len(lies) - 1 and n1.pool.in_flight_bytes("n2") == 0


@pytest.mark.timed
async def test_the_reply_of_the_first_member_releases_its_budget_and_ends_its_timeout(tmp_path, monkeypatch):
    monkeypatch.setattr(bulk, "MAX_IN_FLIGHT_BYTES", 2 * MIB)
    async with cluster_of(tmp_path, *OWNERS, puts=PATIENT, pool={"progress_look_s": 0.02}) as cluster:
        n1, n2, _ = cluster.nodes.values()
        answered = trio.Event()

        async def slow(members, chunk_id, data, told):
            await answered.wait()
            for member in members:
                told(member, "")

        n2.forwarding._chain = slow
        with within(3, "six puts"):
            for _ in range(6):
                assert await put(n1, chunk()[1], 1) == {"n2"}
        assert n1.pool.in_flight_bytes("n2") == 0
        for connection in n1.pool._peers["n2"].connections:
            connection.limit_s = 0.1  # only now: n2's own answers may take longer
        await trio.sleep(0.3)  # longer than nothing may move where something is asked
        answered.set()
        await until(lambda: not any(n1.replicator._background.values()))
        assert n1.replicator.counts["copies"] == 12 and not n1.replicator.counts["sent_instead"]


async def test_a_buffer_is_used_again_only_when_its_chunk_is_stored_and_passed_on(tmp_path):
    gate = threading.Event()
    async with cluster_of(tmp_path, *OWNERS) as cluster:
        n1, n2, n3 = cluster.nodes.values()
        n2.storage.before_append = lambda: gate.wait(NEVER_S)
        first = chunk()
        second = chunk()
        assert await put(n1, first[1], 1) == {"n3"}
        async with trio.open_nursery() as nursery:
            nursery.start_soon(put, n1, second[1], 2)
            await until(lambda: second[0] in n3.storage.chunks)
            gate.set()
        await until(lambda: first[0] in n2.storage.chunks)  # nobody waited for it, and they are appended at once
        for node in (n2, n3):
            assert [node.storage.chunks[i][1] == data for i, data in (first, second)] == [True, True]


async def test_chunk_data_is_freed_once_every_copy_is_acknowledged_or_abandoned(tmp_path, monkeypatch):
    monkeypatch.setattr(replicator, "MAX_BACKGROUND_BYTES", 2 * MIB)
    gate = threading.Event()
    jobs = []
    async with cluster_of(tmp_path, *OWNERS) as cluster:
        n1, _, n3 = cluster.nodes.values()
        n3.storage.before_sync = lambda: gate.wait(NEVER_S)
        settle = n1.replicator._settle
        monkeypatch.setattr(n1.replicator, "_settle", lambda job: (jobs.append(job), settle(job)))
        n1.replicator.timings = replace(n1.replicator.timings, room_wait_s=0.0)
        for _ in range(5):
            await put(n1, chunk()[1], 1)
        assert [len(job.source._data) for job in jobs] == [MIB, MIB, 0, 0, 0]
        assert n1.replicator.counts["left_to_repair"] == n1.replicator.owed == 3
        n1.replicator.timings = replace(n1.replicator.timings, owed_s=0.0)
        assert n1.replicator.owed == 0, "their owners' repairers have looked since"
        gate.set()
        await until(lambda: n1.replicator._background["n3"] == 0)
        assert not any(job.source._data for job in jobs)


async def test_a_slow_member_applies_backpressure_and_receives_every_chunk(tmp_path, monkeypatch):
    monkeypatch.setattr(replicator, "MAX_BACKGROUND_BYTES", 3 * MIB)
    async with cluster_of(tmp_path, *OWNERS) as cluster:
        n1, n2, n3 = cluster.nodes.values()
        n3.storage.before_append = lambda: threading.Event().wait(0.15)  # far slower than a put on any machine
        chunks = [chunk() for _ in range(12)]
        most = 0
        for _, data in chunks:
            await put(n1, data, 1)
            most = max(most, n1.replicator._background["n3"] // MIB, n2.forwarding.held_bytes // MIB)
        await until(lambda: {i for i, _ in chunks} <= n3.storage.survivors())
        assert n1.replicator.counts["held_up"] and not n1.replicator.counts["left_to_repair"]
        assert most <= 6, "chunks in memory: the three allowed, the one being put, and those being answered; not twelve"


@pytest.mark.timed
async def test_a_stalled_member_does_not_delay_every_put(tmp_path, monkeypatch):
    monkeypatch.setattr(replicator, "MAX_BACKGROUND_BYTES", 3 * MIB)
    gate = threading.Event()
    # Three puts must fit into it.
    async with cluster_of(tmp_path, *OWNERS, puts={"stall_s": 0.9, "retry_s": 0.5}) as cluster:
        n1, _, n3 = cluster.nodes.values()
        n3.storage.before_sync = lambda: gate.wait(NEVER_S)
        with within(3, "ten puts"):
            for _ in range(10):
                assert await put(n1, chunk()[1], 1) == {"n2"}
        assert n1.replicator.counts["left_to_repair"] == 7 and 1 <= n1.replicator.counts["held_up"] <= 2
        gate.set()


async def test_a_cancelled_put_releases_its_budget(tmp_path):
    async with cluster_of(tmp_path, *OWNERS) as cluster:
        n1, n2, n3 = cluster.nodes.values()
        for _ in range(10):
            with trio.move_on_after(0.002):
                await put(n1, chunk()[1], 2)
        await until(lambda: n1.pool.in_flight_bytes("n2") == n2.forwarding.held_bytes == 0)
        await until(lambda: not any(n1.replicator._background.values()))
        assert await put(n1, chunk()[1], 2) == {"n2", "n3"}
