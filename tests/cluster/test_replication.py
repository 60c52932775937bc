"""Chunks between members: an acknowledgement means a synced copy; stand-ins, refusals, kills, damage, bounds."""

from __future__ import annotations

import os
import pickle
import threading
from dataclasses import replace

import msgpack
import pytest
import trio
import trio.testing
from blake3 import blake3

from raftmft.cluster import bulk, bulk_server, hello, links, local_chunks, replicator
from raftmft.cluster.bulk import ByteBudget, PutRefused
from raftmft.cluster.fetcher import ChunkUnavailable
from raftmft.cluster.hello import PeerUnreachable
from raftmft.cluster.local_chunks import ChunkDamaged
from raftmft.cluster.replicator import UNREACHABLE_DEADLINE_S, NotEnoughHolders, ShortageTimer
from raftmft.errors import FailureCondition
from raftmft.wire import peer
from tests.support.peers.peer_nodes import SegmentStorage, cluster_of, until
from tests.support.steady_clock import GUARD_S, NEVER_S, steady_clock, within  # noqa: F401
from tests.support.tiers import scaled

pytestmark = pytest.mark.slow

MIB = 1 << 20


def chunk(size: int = MIB) -> tuple[bytes, bytes]:
    data = os.urandom(size)
    return blake3(data).digest(), data


async def put(node, data: bytes, owners=("n1", "n2", "n3"), need: int = 1) -> tuple[str, ...]:
    return await node.replicator.put(blake3(data).digest(), lambda: data, owners, need)


async def test_a_put_waits_for_the_required_durable_copies_and_the_rest_follow(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2", "n3") as cluster:
        n1, n2, n3 = cluster.nodes.values()
        chunks = [chunk(size) for size in (1, 17, 4096, 65_536, 65_537, MIB, peer.MAX_BULK_BODY)]
        for chunk_id, data in chunks:
            stored_by = await put(n1, data)
            assert stored_by and all(chunk_id in cluster.nodes[m].storage.survivors() for m in stored_by)
        for chunk_id, data in chunks:
            await until(lambda i=chunk_id: i in n2.storage.survivors() and i in n3.storage.survivors())
            assert n2.storage.chunks[chunk_id][1] == data
        assert not n1.storage.chunks
        await until(lambda: n1.pool.in_flight_bytes("n2") == n1.pool.in_flight_bytes("n3") == 0)


async def test_many_puts_at_once_share_syncs(tmp_path):
    gate = threading.Event()
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        n2.storage.before_sync = lambda: gate.wait(NEVER_S)
        chunks = [chunk(2000) for _ in range(300)]
        async with trio.open_nursery() as nursery:
            for _, data in chunks:
                nursery.start_soon(put, n1, data)
            await until(lambda: len(n2.storage.chunks) == 300)
            gate.set()
        assert {i for i, _ in chunks} == n2.storage.survivors()
        assert n2.storage.syncs == 2


async def test_no_acknowledgement_before_the_sync(tmp_path):
    gate = threading.Event()
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        n2.storage.before_sync = lambda: gate.wait(NEVER_S)
        done = []
        chunk_id, data = chunk()

        async def one():
            await put(n1, data)
            assert chunk_id in n2.storage.survivors()
            done.append(True)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(one)
            await until(lambda: chunk_id in n2.storage.chunks)
            await trio.testing.wait_all_tasks_blocked(0.05)
            assert not done
            # A second put of the same chunk is a hit, and must not be acknowledged either.
            nursery.start_soon(one)
            await trio.testing.wait_all_tasks_blocked(0.05)
            assert not done and len(n2.storage.chunks) == 1
            gate.set()
        assert len(done) == 2


@pytest.mark.timed
async def test_a_dead_owner_has_a_stand_in_and_does_not_delay(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2", "n3", "n4", puts={"stall_s": NEVER_S}) as cluster:
        n1 = cluster.nodes["n1"]
        await cluster.nodes["n2"].kill()
        await until(lambda: "n2" not in n1.links.connected())
        chunk_id, data = chunk()
        with within(1, "the put"):
            assert set(await put(n1, data, need=2)) == {"n3", "n4"}
        assert n1.replicator.counts["stood_in"] == 1
        assert chunk_id in cluster.nodes["n4"].storage.survivors()


async def test_an_owner_killed_in_the_middle_of_a_put_has_a_stand_in(tmp_path):
    gate = threading.Event()
    async with cluster_of(tmp_path, "n1", "n2", "n3", "n4") as cluster:
        n1 = cluster.nodes["n1"]
        n2 = cluster.nodes["n2"]
        n2.storage.before_sync = lambda: gate.wait(NEVER_S)
        chunk_id, data = chunk()
        result = []

        async def one():
            result.extend(await put(n1, data, need=2))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(one)
            await until(lambda: chunk_id in n2.storage.chunks)
            assert not result
            n2.scope.cancel()
            await until(lambda: result)
            assert set(result) == {"n3", "n4"} and chunk_id not in n2.storage.survivors()
            gate.set()


async def test_a_stalled_owner_gets_a_stand_in_and_still_receives_its_copy(tmp_path):
    gate = threading.Event()
    async with cluster_of(tmp_path, "n1", "n2", "n3", "n4", puts={"stall_s": 0.2}) as cluster:
        cluster.nodes["n2"].storage.before_sync = lambda: gate.wait(NEVER_S)
        chunk_id, data = chunk()
        assert set(await put(cluster.nodes["n1"], data, need=2)) == {"n3", "n4"}
        gate.set()
        await until(lambda: chunk_id in cluster.nodes["n2"].storage.survivors())


@pytest.mark.timed
async def test_a_put_without_enough_members_fails_promptly_with_no_quorum(tmp_path):
    async with cluster_of(
        tmp_path, "n1", "n2", puts={"unreachable_deadline_s": scaled(1.0, UNREACHABLE_DEADLINE_S)}
    ) as cluster:
        n1, n2 = cluster.nodes.values()
        _, data = chunk()
        with within(5, "the refusal"), pytest.raises(NotEnoughHolders, match="no quorum: 1 of 2") as refusal:
            await put(n1, data, need=2)
        assert refusal.value.condition == FailureCondition.TOO_FEW_REACHABLE
        assert await put(n1, data, owners=("n1",), need=0) == ()


async def test_a_member_that_comes_back_in_time_is_used(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1 = cluster.nodes["n1"]
        alive = False
        n1.replicator._alive = n1.replicator._reachable = lambda member: alive
        _, data = chunk()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(put, n1, data)
            await trio.testing.wait_all_tasks_blocked(0.05)
            alive = True
        assert len(cluster.nodes["n2"].storage.chunks) == 1


async def test_a_put_waits_for_a_late_bulk_connection_while_the_member_is_reachable(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2", "n3", puts={"unreachable_deadline_s": 0.2}) as cluster:
        n1 = cluster.nodes["n1"]
        tried = []

        async def too_busy(member):
            tried.append(member)
            if len(tried) <= 8:  # each failure is followed by a pause of 0.25 s at least
                raise PeerUnreachable(f"{member} did not answer in 2 s")
            return await n1.dial_bulk(member)

        n1.pool._dial = too_busy
        assert await put(n1, chunk()[1])
        assert len(tried) > 8


async def test_a_put_waits_for_a_suspect_member_while_it_is_reachable(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2", puts={"unreachable_deadline_s": 0.2}) as cluster:
        n1 = cluster.nodes["n1"]
        looks = []
        n1.replicator._alive = lambda member: looks.append(member) or len(looks) > 10
        assert await put(n1, chunk()[1], owners=("n1", "n2")) == ("n2",)


async def test_silent_members_do_not_count_toward_the_quorum_despite_open_links(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2", puts={"unreachable_deadline_s": 0.2}) as cluster:
        n1, n2 = cluster.nodes.values()
        n2.storage.before_append = lambda: pytest.fail("it is never reached")
        link = n1.links._links["n2"]
        assert n1.links.hears("n2")
        link.heard_at -= links.HEARD_WITHIN_S
        assert not n1.links.hears("n2") and "n2" in n1.links.connected()
        await until(lambda: n1.links.hears("n2"))  # its next ping
        n1.replicator._reachable = n1.replicator._alive = lambda member: False
        with trio.fail_after(GUARD_S), pytest.raises(NotEnoughHolders, match="no quorum: 0 of 1"):
            await put(n1, chunk()[1])


def test_a_local_pause_does_not_use_up_the_deadline_for_unreachable_members():
    alone = ShortageTimer(100.0)
    assert alone.look(100.25, True) == 0.25
    assert alone.look(160.0, True) == 0.25 + replicator.MAX_LOOK_S < UNREACHABLE_DEADLINE_S
    assert alone.look(160.1, False) == 0
    assert alone.look(160.2, True) == pytest.approx(0.1)


async def test_a_member_with_a_full_disk_refuses_a_chunk_and_another_member_stores_it(tmp_path):
    def full():
        raise OSError(28, "No space left on device")

    async with cluster_of(tmp_path, "n1", "n2", "n3") as cluster:
        n1, n2, n3 = cluster.nodes.values()
        n2.storage.before_append = full
        chunk_id, data = chunk()
        with pytest.raises(PutRefused, match="No space left"):
            await n1.pool.put("n2", chunk_id, data)
        assert await put(n1, data) == ("n3",)
        n3.storage.before_append = full
        n1.replicator.timings = replace(n1.replicator.timings, put_deadline_s=0.5)
        with pytest.raises(NotEnoughHolders, match="check their disks.*No space left") as refusal:
            await put(n1, os.urandom(100))
        assert refusal.value.condition == FailureCondition.OUTAGE


async def test_damaged_bytes_are_refused_by_the_receiver(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        for size in (100, MIB):
            chunk_id, data = chunk(size)
            with pytest.raises(PutRefused, match="does not match its hash"):
                await n1.pool.put("n2", chunk_id, data[:-1] + bytes([data[-1] ^ 1]))
        assert not n2.storage.chunks
        await n1.pool.put("n2", chunk_id, data)  # the connection serves on


@pytest.mark.parametrize("size", [100, MIB])
async def test_a_damaged_local_copy_fails_the_put_as_soon_as_it_is_refused(tmp_path, size):
    async with cluster_of(tmp_path, "n1", "n2", "n3") as cluster:
        chunk_id, _ = chunk(size)
        with trio.fail_after(GUARD_S), pytest.raises(ChunkDamaged, match="the copy on this member"):
            await cluster.nodes["n1"].replicator.put(chunk_id, lambda: bytes(size), ("n1", "n2", "n3"), 1)
        assert not any(node.storage.chunks for node in cluster.nodes.values())


async def test_a_large_chunk_is_hashed_once_by_its_receiver_and_never_on_the_event_loop(tmp_path, monkeypatch):
    threads = []
    monkeypatch.setattr(local_chunks, "blake3", lambda data: threads.append(threading.get_ident()) or blake3(data))
    async with cluster_of(tmp_path, "n1", "n2", "n3") as cluster:
        chunk_id, data = chunk()
        await put(cluster.nodes["n1"], data, ("n1", "n2"))
        assert len(threads) == 1
        await cluster.nodes["n3"].fetcher.fetch(chunk_id)
        assert len(threads) == 2 and threading.get_ident() not in threads


@pytest.mark.parametrize("chains", [False, True], ids=["direct", "chain"])
async def test_background_copies_are_bounded_and_the_rest_is_left_to_repair(tmp_path, monkeypatch, chains):
    monkeypatch.setattr(replicator, "MAX_BACKGROUND_BYTES", 4 * MIB)
    monkeypatch.setattr(bulk, "MAX_IN_FLIGHT_BYTES", 3 * MIB)
    gate = threading.Event()
    # n3 makes no progress, so waiting would not change the result.
    async with cluster_of(
        tmp_path, "n1", "n2", "n3", puts={"chain_patience_s": NEVER_S, "room_wait_s": 0.0}
    ) as cluster:
        n1 = cluster.nodes["n1"]
        n3 = cluster.nodes["n3"]
        n1.replicator.chains = chains
        n3.storage.before_sync = lambda: gate.wait(NEVER_S)
        chunks = [chunk() for _ in range(12)]
        for _, data in chunks:
            assert await put(n1, data) == ("n2",)
            assert n1.pool.in_flight_bytes("n3") <= 3 * MIB
            assert n1.replicator._background["n3"] <= 4 * MIB
        assert n1.replicator.counts["left_to_repair"] == 8
        gate.set()
        # In a chain, n2 still forwards the copies that n1 has abandoned, within its own limit (test_chain.py).
        expected = {chunk_id for chunk_id, _ in (chunks if chains else chunks[:4])}
        await until(lambda: expected <= n3.storage.survivors())
        await until(lambda: n1.replicator._background["n3"] == n1.pool.in_flight_bytes("n3") == 0)
        assert n3.storage.survivors() == expected and len(cluster.nodes["n2"].storage.chunks) == 12


async def test_a_cancelled_put_does_not_affect_other_puts(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1 = cluster.nodes["n1"]
        for _ in range(10):
            with trio.move_on_after(0.001):
                await n1.pool.put("n2", *chunk())
            await n1.pool.put("n2", *chunk(1000))
        await until(lambda: n1.pool.in_flight_bytes("n2") == 0)
        assert sum(1 for _ in n1.pool._peers["n2"].connections) <= bulk.CONNECTIONS_PER_PEER


async def test_a_peers_death_fails_all_requests_in_progress_and_returns_their_budget(tmp_path):
    gate = threading.Event()
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        n2.storage.before_sync = lambda: gate.wait(NEVER_S)
        failed = []

        async def one():
            with pytest.raises(PeerUnreachable):
                await n1.pool.put("n2", *chunk())
            failed.append(True)

        async with trio.open_nursery() as nursery:
            for _ in range(50):  # more than may be in flight
                nursery.start_soon(one)
            await until(lambda: n2.storage.chunks)
            n1.pool.cut_off("n2")
            n2.scope.cancel()
            await until(lambda: len(failed) == 50)
            gate.set()
        assert n1.pool.in_flight_bytes("n2") == 0


async def test_fetch_tries_members_in_order_until_one_has_an_intact_copy(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2", "n3", "n4") as cluster:
        n1, n2, n3, n4 = cluster.nodes.values()
        chunk_id, data = chunk()
        with pytest.raises(ChunkUnavailable, match="none of 3"):
            await n1.fetcher.fetch(chunk_id)
        n3.storage.append(chunk_id, data)
        n3.storage.damage(chunk_id)
        n4.storage.append(chunk_id, data)
        await n1.fetcher.fetch(chunk_id)
        assert await n1.fetcher.read(chunk_id) == data == n1.storage.chunks[chunk_id][1]
        assert n3.damaged == [("n3", chunk_id)] and n3.local_chunks.find(chunk_id) is None


async def test_corrupt_data_from_a_member_is_discarded_and_reported(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2", "n3") as cluster:
        n1, n2, n3 = cluster.nodes.values()
        chunk_id, data = chunk()
        n2.storage.read = lambda place, i: b"lies"
        n2.storage.append(chunk_id, data)
        n3.storage.append(chunk_id, data)
        await n1.fetcher.fetch(chunk_id)
        assert n1.storage.chunks[chunk_id][1] == data and n1.damaged == [("n2", chunk_id)]
        lost, lost_data = chunk()
        n2.storage.append(lost, lost_data)
        with pytest.raises(ChunkUnavailable):
            await n1.fetcher.fetch(lost)
        assert lost not in n1.storage.chunks


async def test_fetches_of_one_chunk_share_one_transfer(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        chunk_id, data = chunk()
        n2.storage.append(chunk_id, data)
        async with trio.open_nursery() as nursery:
            for _ in range(20):
                nursery.start_soon(n1.fetcher.fetch, chunk_id)
            nursery.start_soon(n1.fetcher.fetch, chunk_id)
        assert n2.server.counts["served"] == 1
        failed = []

        async def lost():
            with pytest.raises(ChunkUnavailable) as missing:
                await n1.fetcher.fetch(b"l" * 32)
            assert missing.value.condition == FailureCondition.CONTENT_MISSING
            failed.append(1)

        async with trio.open_nursery() as nursery:
            for _ in range(5):
                nursery.start_soon(lost)
        assert len(failed) == 5 and n2.server.counts["missed"] == 1


@pytest.mark.parametrize(
    "data",
    [
        pickle.dumps([1]),
        b"\x00" * 64,
        b"\xff" * 64,
        peer.BULK_PREFIX.pack(5, 0) + b"\x93\x01\x02\x03\x04",
        peer.BULK_PREFIX.pack(peer.MAX_BULK_HEADER + 1, 0),
        peer.BULK_PREFIX.pack(10, peer.MAX_BULK_BODY + 1),
        peer.encode_bulk(peer.Ack(1)),
        peer.encode_bulk(peer.Put(1, b"i" * 32), 0),
    ],
)
async def test_malformed_bulk_requests_drop_only_that_connection(tmp_path, data):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        stream = await n1.dial_bulk("n2")
        await stream.send_all(data)
        try:
            assert await stream.receive_into(memoryview(bytearray(1))) == 0
        except trio.BrokenResourceError:
            pass
        stream.close()
        assert n2.server.counts["malformed"] == 1
        await n1.pool.put("n2", *chunk(100))


async def test_an_unknown_bulk_request_is_refused_and_the_connection_stays_open(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        data = b"content"
        chunk_id = blake3(b"content").digest()
        header = msgpack.packb([peer.MAX_BULK_CODE, 3, {"a": 1}])
        stream = await n1.dial_bulk("n2")
        await stream.send_all(
            peer.BULK_PREFIX.pack(len(header), 1000)
            + header
            + b"b" * 1000
            + peer.encode_bulk(peer.Put(4, chunk_id), len(data))
            + data
        )
        answers = []
        for _ in range(2):
            head = bytearray(8)
            assert await stream.receive_exactly_into(memoryview(head))
            header = bytearray(peer.bulk_lengths(head)[0])
            assert await stream.receive_exactly_into(memoryview(header))
            answers.append(peer.decode_bulk(header, 0))
        stream.close()
        assert answers == [peer.Ack(3, "this member does not know such a request"), peer.Ack(4)]
        assert n2.server.counts["unknown_kind"] == 1 and n2.server.counts["malformed"] == 0


async def test_malformed_bulk_answers_fail_the_request_and_the_connection(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        answers = [peer.encode_bulk(peer.GetResponse(0)), peer.encode_bulk(peer.Ack(5)), b"\xff" * 8, b""]

        async def liar(member, stream):
            await stream.receive_into(memoryview(bytearray(10)))
            await stream.send_all(answers.pop())

        n2.listener._on_bulk = liar
        while answers:
            with pytest.raises(PeerUnreachable):
                await n1.pool.put("n2", *chunk(100))


async def test_a_peer_that_never_reads_its_replies_uses_bounded_memory(tmp_path, monkeypatch):
    connections = []
    run = bulk_server._Served.run
    monkeypatch.setattr(bulk_server._Served, "run", lambda self: connections.append(self) or run(self))

    def is_blocked() -> bool:
        """The server's socket is full, and it takes no further request."""
        return bool(
            trio.lowlevel.current_statistics().io_statistics.tasks_waiting_write
            and any(one._gets.statistics().tasks_waiting for one in connections)
        )

    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        chunk_id, data = chunk()
        n2.storage.append(chunk_id, data)
        stream = await n1.dial_bulk("n2")
        with trio.fail_after(GUARD_S):
            for seq in range(100):
                await stream.send_all(peer.encode_bulk(peer.Get(seq, chunk_id)))
        await until(is_blocked)
        assert n2.server.counts["served"] < 30
        stream.close()


async def test_a_connection_is_replaced_at_the_data_limit_of_its_key(tmp_path, monkeypatch):
    monkeypatch.setattr(bulk, "RETIRE_BYTES", 5 * MIB)
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        for _ in range(12):
            await n1.pool.put("n2", *chunk())
        assert n2.listener.counts[peer.BULK] >= 3
        await until(lambda: len(n1.pool._peers["n2"].connections) <= 1)


async def test_budget_is_first_come_first_served_and_survives_cancellation():
    budget = ByteBudget(10)
    order = []

    async def take(name, size):
        await budget.take(size)
        order.append(name)

    async with trio.open_nursery() as nursery:
        await budget.take(8)
        nursery.start_soon(take, "big", 9)
        await trio.testing.wait_all_tasks_blocked()
        nursery.start_soon(take, "small", 1)
        await trio.testing.wait_all_tasks_blocked()
        assert order == []  # the small one does not starve the big one
        budget.give(8)
        await trio.testing.wait_all_tasks_blocked()
        assert sorted(order) == ["big", "small"] and budget.used == 10
        with trio.move_on_after(0) as scope:
            await budget.take(5)
        assert scope.cancelled_caught and budget.used == 10
        budget.give(9)
        budget.give(1)
        await budget.take(50)  # over the limit, but alone
        assert budget.used == 50
        budget.give(50)
        # A waiter that is admitted while its cancellation is on the way gives back what it got.
        await budget.take(10)
        with trio.CancelScope() as waiting:
            async with trio.open_nursery() as inner:
                inner.start_soon(budget.take, 4)
                await trio.testing.wait_all_tasks_blocked()
                waiting.cancel()
                budget.give(10)
                assert budget.used == 4
        assert budget.used == 0


async def test_an_unreachable_member_is_not_redialled_for_every_put(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1 = cluster.nodes["n1"]
        dials = []

        async def refuse(member):
            dials.append(member)
            raise PeerUnreachable("no")

        n1.pool._dial = refuse
        for _ in range(50):
            with pytest.raises(PeerUnreachable):
                await n1.pool.put("n2", *chunk(10))
        assert len(dials) < 5
        assert hello.DIAL_TIMEOUT_S < 5


async def test_a_connection_without_progress_times_out(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2", pool={"progress_limit_s": 0.1, "progress_look_s": 0.02}) as cluster:
        n1, n2 = cluster.nodes.values()

        async def deaf(member, stream):
            await trio.sleep_forever()

        n2.listener._on_bulk = deaf
        with pytest.raises(PeerUnreachable, match="no progress"):
            await n1.pool.put("n2", *chunk())


async def test_with_real_segments_copies_outlive_their_process_and_damage_is_repaired_from_others(tmp_path):
    def storage(name):
        return SegmentStorage(tmp_path / f"store-{name}")

    chunks = [chunk(size) for size in (1, 5000, 65_537, MIB, MIB, MIB, MIB, MIB, MIB)]  # several segments of 4 MiB
    async with cluster_of(tmp_path, "n1", "n2", "n3", storage=storage) as cluster:
        n1, n2, n3 = cluster.nodes.values()
        for chunk_id, data in chunks:
            await n1.local_chunks.put(chunk_id, data)
        async with trio.open_nursery() as nursery:
            for chunk_id, _ in chunks:
                place = n1.storage.find(chunk_id)
                nursery.start_soon(
                    n1.replicator.put, chunk_id, lambda p=place: n1.storage.reader.read(p), ("n1", "n2", "n3"), 2
                )
        for chunk_id, data in chunks:
            assert await n2.local_chunks.read(chunk_id) == await n3.local_chunks.read(chunk_id) == data
        damaged, data = chunks[4]
        n2.storage.damage(damaged)
        assert await n1.pool.get("n2", damaged) is None and n2.damaged == [("n2", damaged)]
        assert n2.local_chunks.find(damaged) is None
        assert await n2.fetcher.read(damaged) == data
        await n2.local_chunks.durable(n2.local_chunks.find(damaged))
    for node in (n1, n2, n3):
        node.storage.writer.close()
        again = SegmentStorage(node.storage.folder, "again")
        for chunk_id, data in chunks:
            assert any(again.reader.read(place) == data for place in again.index.all(chunk_id))


async def test_a_workers_unsynced_segment_is_synced_through_the_reader(tmp_path):
    def storage(name):
        return SegmentStorage(tmp_path / f"store-{name}")

    async with cluster_of(tmp_path, "n1", "n2", storage=storage) as cluster:
        n1, n2 = cluster.nodes.values()
        worker = SegmentStorage(n2.storage.folder, "worker")
        chunk_id, data = chunk()
        n2.storage.index.add(chunk_id, worker.append(chunk_id, data))
        touched: list[str] = []
        assert n2.local_chunks.touch(chunk_id, touched.append)
        await until(lambda: touched == [""])
        assert n2.storage.writer.unsynced_bytes == 0 and n2.local_chunks.syncs == 1
        location = n2.local_chunks.find(chunk_id)
        assert n2.local_chunks._synced == {location.segment: location.offset + MIB}
