"""Control links: one per pair, in order, never blocking; a dead peer is noticed; requests get exactly their answers."""

from __future__ import annotations

import socket
from dataclasses import replace
from itertools import pairwise

import pytest
import trio
import trio.testing

from raftmft.cluster import hello, links
from raftmft.cluster.dialling import MAX_BACKOFF_S
from raftmft.cluster.hello import PeerRefused, PeerRemovedUs, PeerUnreachable
from raftmft.cluster.links import RequestFailed, RequestLost
from raftmft.cluster.succession import WAS_REMOVED
from raftmft.errors import RaftmftError
from raftmft.wire import peer
from raftmft.wire.frames import FrameError
from tests.support.peers.peer_nodes import cluster_of, make_self, until
from tests.support.steady_clock import GUARD_S, NEVER_S, steady_clock  # noqa: F401

pytestmark = pytest.mark.slow


def record(node, kind: str = "raft") -> list:
    got: list = []
    node.links.on_message(kind, lambda member, body: got.append((member, body)))
    return got


async def test_messages_arrive_in_order_from_the_member_that_sent_them(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2", "n3") as cluster:
        n1, n2, n3 = cluster.nodes.values()
        got = record(n1)
        sent = [b"%d" % i + b"x" * (i * 37 % 5000) for i in range(2000)]
        for body in sent:
            assert n2.links.send("n1", "raft", body)
        assert n3.links.send("n1", "raft", b"from n3")
        await until(lambda: len(got) == 2001)
        assert [body for member, body in got if member == "n2"] == sent
        assert [body for member, body in got if member == "n3"] == [b"from n3"]
        assert not n2.links.send("n9", "raft", b"")


async def test_large_messages_pass_both_ways_at_once(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        at1 = record(n1)
        at2 = record(n2)
        big = bytes(range(256)) * (4 << 10) * 4
        for _ in range(5):
            assert n1.links.send("n2", "raft", big) and n2.links.send("n1", "raft", big)
        await until(lambda: len(at1) == len(at2) == 5)
        assert all(body == big for _, body in at1 + at2)


async def test_a_single_message_is_sent_immediately_and_a_burst_shares_one_write(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        got = record(n2)
        stream = n1.links._links["n2"].stream
        await until(lambda: stream.idle)
        writes = []
        send_all = stream.send_all
        send_now = stream.send_now
        stream.send_now = lambda data: (writes.append(1), send_now(data))[1]

        async def counted(*buffers):
            if buffers:
                writes.append(len(buffers))
            await send_all(*buffers)

        stream.send_all = counted
        n1.links.send("n2", "raft", b"first")
        assert writes == [1]
        with n1.links.together:
            for i in range(99):
                n1.links.send("n2", "raft", b"%d" % i)
        assert writes == [1, 1]
        await until(lambda: len(got) == 100)


async def test_a_link_reconnects_and_each_up_and_down_event_is_reported_once(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2", "n3") as cluster:
        n1 = cluster.nodes["n1"]
        n2 = cluster.nodes["n2"]
        n1.events.clear()
        n1.links.cut_off("n2")
        assert n1.links.connected() == {"n3"} and not n1.links.send("n2", "raft", b"")
        await until(lambda: n1.links.connected() == {"n2", "n3"})
        assert n1.events == [("down", "n2"), ("up", "n2")]
        await n2.kill()
        await until(lambda: n1.links.connected() == {"n3"})
        assert n1.events[2:] == [("down", "n2")]


async def test_a_newer_connection_replaces_the_older(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        n1.events.clear()
        stream = await hello.dial(n2.me, "n1", n1.address, peer.CONTROL, lambda: cluster.directory)
        await until(lambda: n1.events == [("down", "n2"), ("up", "n2")] or len(n1.events) > 2)
        stream.close()
        await until(lambda: n1.links.connected() == {"n2"} and n2.links.connected() == {"n1"})


async def test_simultaneous_dials_keep_the_link_of_the_designated_dialler(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2", links={"dial_timeout_s": 60.0}) as cluster:
        n1, n2 = cluster.nodes.values()
        before = n1.links._links["n2"], n2.links._links["n1"]
        crossing = await hello.dial(n1.me, "n2", n2.address, peer.CONTROL, lambda: cluster.directory)
        assert await crossing.receive_into(memoryview(bytearray(100))) == 0, "n2 closed it"
        await n1.links._serve("n2", crossing, is_in_turn=False)  # at this end it gives way, too
        assert (n1.links._links["n2"], n2.links._links["n1"]) == before and not any(link.down for link in before)
        crossing.close()
        # One that is older than a crossing can be is surely dead: n1 lost it, or would not have dialled.
        n1.links.dial_timeout_s = n2.links.dial_timeout_s = 0.0
        newer = await hello.dial(n1.me, "n2", n2.address, peer.CONTROL, lambda: cluster.directory)
        await until(lambda: before[1].down)
        newer.close()


async def test_each_pair_keeps_one_link_when_all_members_dial_simultaneously(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2", "n3", "n4", "n5", links={"alone_s": 0.0}) as cluster:
        nodes = list(cluster.nodes.values())

        def connections() -> int:
            return sum(len(scopes) for node in nodes for scopes in node.listener._members.values())

        def is_whole() -> bool:
            return connections() == 10 and all(len(node.links.connected()) == 4 for node in nodes)

        async def lasts() -> bool:
            await until(is_whole)
            now_up = [link for node in nodes for link in node.links._links.values()]
            since = trio.current_time() + 2 * links.PING_PERIOD_S
            await until(lambda: all(link.heard_at > since for link in now_up) or any(link.down for link in now_up))
            return is_whole() and not any(link.down for link in now_up)

        with trio.fail_after(GUARD_S):
            while not await lasts():
                pass
        downs = [event for node in nodes for event in node.events if event[0] == "down"]
        assert len(downs) <= 20, "a link out of turn was replaced by one in turn, at most once at either end"


async def test_an_unlisted_member_dials_its_peers_and_logs_each_refusal_once(tmp_path, caplog):
    async with cluster_of(tmp_path, "n1", "n2", "n3", links={"alone_s": 0.3}) as cluster:
        n1, n2, n3 = cluster.nodes.values()
        known = n1.others()
        listed = dict(cluster.directory)
        # What it knew last.
        n1.links._addresses = lambda: known
        n1.links._directory = lambda: listed
        del cluster.directory[n1.fingerprint]
        for node in (n2, n3):
            node.links.refresh()
        for name in ("n2", "n3"):
            text = f"{name} refused the link: your certificate is not listed in this member's view of the cluster"
            await until(lambda text=text: text in caplog.text)
        assert n1.links.connected() == frozenset() and n2.links.connected() == {"n3"}
        began = trio.current_time()
        failed = n1.links.counts["dial_failed"]
        await until(lambda: n1.links.counts["dial_failed"] >= failed + 10)
        assert trio.current_time() - began > 0.5, "attempts become rare"
        assert caplog.text.count("your certificate is not listed") == 2, "and are told once"


@pytest.mark.parametrize("objection", [WAS_REMOVED, "no certificate that is listed here endorses it"])
async def test_a_member_that_missed_its_removal_learns_of_it_from_any_peer_that_knows(tmp_path, objection):
    """It is cut off by the entry that removes it, so that it may never learn that this was committed."""
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        heard = []
        n2.links._on_removed = lambda: heard.append(n2.links.counts["dial_failed"])
        known = n2.others()
        listed = dict(cluster.directory)
        # What it knew last.
        n2.links._addresses = lambda: known
        n2.links._directory = lambda: listed
        n1.listener._me = replace(n1.me, judge=lambda member, certificate, chain: objection)
        del cluster.directory[n2.fingerprint]
        n1.links.refresh()
        await until(lambda: n2.links.counts["dial_failed"] >= 2)
        assert bool(heard) == (objection == WAS_REMOVED)


async def test_a_removal_notice_from_an_unauthenticated_peer_is_ignored(tmp_path):
    async with cluster_of(tmp_path, "n1") as cluster:
        n1 = cluster.nodes["n1"]
        guest, _ = make_self(tmp_path / "guest", "n9", cluster.authority)
        n1.listener._me = replace(n1.me, judge=lambda member, certificate, chain: WAS_REMOVED)
        with pytest.raises(PeerRefused) as refused:
            await hello.dial(guest, "n1", n1.address, peer.CONTROL, dict)  # lists nobody, so it asks who that is
        assert not isinstance(refused.value, PeerRemovedUs)
        with pytest.raises(PeerRemovedUs):
            await hello.dial(guest, "n1", n1.address, peer.CONTROL, lambda: {n1.fingerprint: "n1"})
        # A survivor that was recovered is another cluster, whose list says nothing to those it left.
        with pytest.raises(PeerRefused) as refused:
            await hello.dial(
                replace(guest, cluster_id="c-0"), "n1", n1.address, peer.CONTROL, lambda: {n1.fingerprint: "n1"}
            )
        assert not isinstance(refused.value, PeerRemovedUs)


async def test_a_peer_that_falls_silent_is_noticed_within_3_seconds(tmp_path, mock_clock):
    mock_clock.rate = 0.1  # so that a pause of the process does not time the handshake out
    async with cluster_of(tmp_path, "n1") as cluster:
        n1 = cluster.nodes["n1"]
        me, fingerprint = make_self(tmp_path / "n2", "n2", cluster.authority)
        cluster.directory[fingerprint] = "n2"
        silent = await hello.dial(me, "n1", n1.address, peer.CONTROL, lambda: cluster.directory)
        await until(lambda: n1.links.connected() == {"n2"})
        # It may take all of the 3 s, so not even a timer's lateness must count.
        mock_clock.rate = mock_clock.autojump_threshold = 0
        began = n1.links._links["n2"].opened_at
        down_at = []
        n1.links._on_down = lambda member: down_at.append(trio.current_time())
        await until(lambda: n1.links.connected() == frozenset())
        assert 2.0 < down_at[0] - began <= 3.0
        silent.close()


async def test_a_link_is_dropped_when_its_send_buffer_overflows(tmp_path, monkeypatch):
    monkeypatch.setattr(links, "MAX_BUFFER_BYTES", 2 << 20)
    async with cluster_of(tmp_path, "n1") as cluster:
        n1 = cluster.nodes["n1"]
        me, fingerprint = make_self(tmp_path / "n2", "n2", cluster.authority)
        cluster.directory[fingerprint] = "n2"
        lazy = await hello.dial(me, "n1", n1.address, peer.CONTROL, lambda: cluster.directory)
        await until(lambda: n1.links.connected() == {"n2"})
        taken = 0
        while n1.links.send("n2", "raft", bytes(1 << 20)):
            taken += 1
            assert taken < 100
            await trio.lowlevel.checkpoint()
        await until(lambda: n1.links.connected() == frozenset())
        assert n1.links.counts["dropped"] == 1
        lazy.close()


async def test_a_congested_link_refuses_large_messages_and_stays_up(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        received = []
        sent = []

        async def flood(member, args):
            while n1.links.send("n2", "flood", bytes(1 << 20)):
                sent.append(1 << 20)
            if n1.links.send("n2", "flood", b"vote"):
                sent.append(4)
            return bytes(1 << 20)

        n1.links.handle("flood", flood)
        n2.links.on_message("flood", lambda member, body: received.append(len(body)))
        with pytest.raises(RequestFailed, match="congested"):
            await n2.links.request("n1", "flood", timeout_s=GUARD_S)
        assert received == sent and sent[-1] == 4 and not n1.links.counts["dropped"]


async def test_malformed_messages_drop_the_link_and_nothing_else(tmp_path):
    async with cluster_of(tmp_path, "n1", "n3") as cluster:
        n1 = cluster.nodes["n1"]
        me, fingerprint = make_self(tmp_path / "n2", "n2", cluster.authority)
        cluster.directory[fingerprint] = "n2"

        def refuse(member, body):
            raise FrameError("no raft message")

        n1.links.on_message("raft", refuse)
        for data in (
            b"\xff\xff\xff\xff",
            b"\x00\x00\x00\x01\xc1",
            peer.encode_control("raft", b"x"),
            peer.encode_control(peer.ASK, b"junk"),
            peer.encode_control(peer.ANSWER, b"junk"),
        ):
            stream = await hello.dial(me, "n1", n1.address, peer.CONTROL, lambda: cluster.directory)
            await until(lambda: "n2" in n1.links.connected())
            await stream.send_all(data)
            await until(lambda: "n2" not in n1.links.connected())
            stream.close()
        assert n1.links.connected() == {"n3"}


async def test_unknown_message_kinds_are_counted_and_the_link_stays_up(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        await until(lambda: "n1" in n2.links.connected())
        heard = []
        n1.links.on_message("raft", lambda member, body: heard.append(body))
        n2.links.send("n1", "later", b"\x00" * 100)
        with pytest.raises(RequestFailed, match="knows no request 'later'"):
            await n2.links.request("n1", "later", {"a": [1]}, timeout_s=GUARD_S)
        n2.links.send("n1", "raft", b"x")
        await until(lambda: heard)
        assert n1.links.counts["unknown_kind"] == 1 and n1.links.counts["dropped"] == 0


async def test_requests_are_answered_refused_or_lost(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        hold = trio.Event()

        async def echo(member, args):
            return {"member": member, **args}

        async def fail(member, args):
            raise RaftmftError("not today")

        async def wrong(member, args):
            return args["needed"]

        async def count(member, args):
            return int(args["n"])

        async def hang(member, args):
            await hold.wait()

        for op, handler in {"echo": echo, "fail": fail, "wrong": wrong, "count": count, "hang": hang}.items():
            n1.links.handle(op, handler)
        assert await n2.links.request("n1", "echo", {"a": [1, b"x"]}) == {"member": "n2", "a": [1, b"x"]}
        with pytest.raises(RequestFailed, match="not today"):
            await n2.links.request("n1", "fail")
        with pytest.raises(RequestFailed, match="wrong arguments"):
            await n2.links.request("n1", "count", {"n": float("inf")})
        with pytest.raises(RequestFailed, match="wrong arguments"):
            await n2.links.request("n1", "wrong")
        with pytest.raises(RequestFailed, match="knows no request"):
            await n2.links.request("n1", "nonsense")
        with pytest.raises(RequestLost, match="did not answer hang"):
            await n2.links.request("n1", "hang", timeout_s=0.05)
        with pytest.raises(PeerUnreachable):
            await n2.links.request("n9", "echo")
        lost = []

        async def ask():
            with pytest.raises(RequestLost, match="broke"):
                await n2.links.request("n1", "hang", timeout_s=60)
            lost.append(True)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask)
            await until(lambda: n2.links._asked)
            n2.links.cut_off("n1")
        assert lost and not n2.links._asked


async def test_rekeying_loses_and_reorders_nothing_and_reports_no_link_change(tmp_path, monkeypatch):
    async with cluster_of(tmp_path, "n1", "n2", links={"look_at_keys_s": 0.01}) as cluster:
        n1, n2 = cluster.nodes.values()
        release = trio.Event()

        async def slow(member, args):
            await release.wait()
            return args["n"]

        n1.links.handle("slow", slow)
        n2.links.handle("slow", slow)
        got = {"n1": record(n2), "n2": record(n1)}
        for node in (n1, n2):
            node.events.clear()
        answers = []
        sent = 0

        async def ask(node, other):
            answers.append(await node.links.request(other, "slow", {"n": 7}, timeout_s=30))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask, n1, "n2")
            nursery.start_soon(ask, n2, "n1")
            for _ in range(3):
                current = n1.links._links["n2"]
                monkeypatch.setattr(links, "RETIRE_BYTES", current.stream.moved_bytes)
                with trio.fail_after(GUARD_S):
                    while current.successor is None:
                        for _ in range(20):
                            body = b"%d " % sent + bytes(sent * 37 % 3000)
                            assert n1.links.send("n2", "raft", body) and n2.links.send("n1", "raft", body)
                            sent += 1
                        await trio.sleep(0.001)
                monkeypatch.setattr(links, "RETIRE_BYTES", 1 << 40)
            release.set()  # asked over the first link, answered over it after three others
        await until(lambda: all(len(bodies) == sent for bodies in got.values()))
        for bodies in got.values():
            assert [int(body.split(b" ")[0]) for _, body in bodies] == list(range(sent))
        assert answers == [7, 7] and n1.events == n2.events == []
        # What a link left behind goes with it when the member is shut out.
        assert n1.links._links["n2"].older is not None and len(n1.listener._members["n2"]) >= 4
        del cluster.directory[n2.fingerprint]
        n1.links.refresh()
        n1.listener.recheck()
        await until(lambda: not n2.links.connected() and not n1.listener._members["n2"])


async def test_a_superseded_link_closes_without_a_link_down_event(tmp_path, monkeypatch):
    async with cluster_of(tmp_path, "n1", "n2", links={"linger_s": 0.1, "look_at_keys_s": 0.01}) as cluster:
        n1, n2 = cluster.nodes.values()
        first = n2.links._links["n1"]
        monkeypatch.setattr(links, "RETIRE_BYTES", first.stream.moved_bytes)
        await until(lambda: first.successor)
        monkeypatch.setattr(links, "RETIRE_BYTES", 1 << 40)
        await until(lambda: first.down and len(n1.listener._members["n2"]) == 1)
        assert n2.links._links["n1"].older is None
        assert n1.events == [("up", "n2")] and n2.events == [("up", "n1")]


async def test_a_request_that_is_pending_when_its_superseded_link_closes_is_lost(tmp_path, monkeypatch):
    async with cluster_of(tmp_path, "n1", "n2", links={"linger_s": 0.1, "look_at_keys_s": 0.01}) as cluster:
        n1, n2 = cluster.nodes.values()
        first = n2.links._links["n1"]

        async def rekey_without_answering(member, args):
            monkeypatch.setattr(links, "RETIRE_BYTES", first.stream.moved_bytes)
            await until(lambda: first.successor)
            monkeypatch.setattr(links, "RETIRE_BYTES", 1 << 40)
            await trio.sleep_forever()

        n1.links.handle("hang", rekey_without_answering)
        with trio.fail_after(GUARD_S), pytest.raises(RequestLost, match="broke during the request"):
            await n2.links.request("n1", "hang", {}, timeout_s=NEVER_S)
        assert first.successor and n2.events == [("up", "n1")]


async def test_messages_that_arrive_with_the_hello_are_handled_without_further_data(tmp_path, monkeypatch):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        got = record(n1)
        encode_hello = peer.encode_hello
        body = bytes(2000)
        monkeypatch.setattr(n2.links, "_addresses", dict)  # so that it does not dial again
        monkeypatch.setattr(peer, "encode_hello", lambda said: encode_hello(said) + peer.encode_control("raft", body))
        stream = await hello.dial(n2.me, "n1", n1.address, peer.CONTROL, lambda: cluster.directory)
        await until(lambda: got)
        assert got == [("n2", body)]
        stream.close()


async def test_a_successor_link_is_read_only_after_the_last_message_of_the_old_link(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        got = record(n1)
        old = n1.links._links["n2"]
        await n1.links._expect_successor("n2", {})
        stream = await hello.dial(n2.me, "n1", n1.address, peer.CONTROL, lambda: cluster.directory)
        await stream.send_all(peer.encode_control("raft", b"second"))
        await until(lambda: old.successor)
        await trio.testing.wait_all_tasks_blocked(0.05)
        n2.links.send("n1", "raft", b"first")
        await until(lambda: got)
        await trio.testing.wait_all_tasks_blocked(0.05)
        assert got == [("n2", b"first")]
        n2.links.send("n1", peer.LAST, b"")
        await until(lambda: got[1:])
        assert got == [("n2", b"first"), ("n2", b"second")]
        stream.close()


async def test_a_loss_on_the_old_link_is_reported_as_a_link_that_went_down(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        n1.events.clear()
        old = n1.links._links["n2"]
        await n1.links._expect_successor("n2", {})
        stream = await hello.dial(n2.me, "n1", n1.address, peer.CONTROL, lambda: cluster.directory)
        await until(lambda: old.successor)
        assert n1.events == []
        n2.links.cut_off("n1")  # the old one breaks before it has said its last word
        await until(lambda: ("down", "n2") in n1.events)
        stream.close()


async def test_a_peer_without_successor_support_is_reconnected_instead(tmp_path, monkeypatch):
    async with cluster_of(tmp_path, "n1", "n2", links={"look_at_keys_s": 0.01}) as cluster:
        n1, n2 = cluster.nodes.values()
        del n1.links._handlers[links.SUCCEED]
        first = n2.links._links["n1"]
        monkeypatch.setattr(links, "RETIRE_BYTES", first.stream.moved_bytes)
        await until(lambda: first.down)
        monkeypatch.setattr(links, "RETIRE_BYTES", 1 << 40)
        await until(lambda: n1.links.connected() == {"n2"} and n2.links.connected() == {"n1"})


async def test_concurrent_requests_are_limited(tmp_path, monkeypatch):
    monkeypatch.setattr(links, "MAX_REQUESTS", 4)
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1, n2 = cluster.nodes.values()
        running = []
        hold = trio.Event()

        async def slow(member, args):
            running.append(args)
            await hold.wait()

        n1.links.handle("slow", slow)
        results = []

        async def ask(i):
            try:
                results.append(await n2.links.request("n1", "slow", {"i": i}))
            except RequestFailed as error:
                results.append(str(error))

        async with trio.open_nursery() as nursery:
            for i in range(6):
                nursery.start_soon(ask, i)
            await until(lambda: len(results) == 2)
            assert len(running) == 4
            await n2.links.request("n1", links.SUCCEED)  # a busy link can still renew its keys
            hold.set()
        assert sum("too many" in str(result) for result in results) == 2 and results.count(None) == 4


async def test_dialling_a_port_of_another_service_fails_and_is_counted(tmp_path, caplog):
    with socket.create_server(("127.0.0.1", 0)) as stranger:
        async with cluster_of(tmp_path, "n2") as cluster:
            n2 = cluster.nodes["n2"]
            n2.links._addresses = lambda: {"n1": stranger.getsockname()}
            n2.links.refresh()
            stranger.settimeout(60)
            sock, _ = await trio.to_thread.run_sync(stranger.accept)
            sock.close()
            await until(lambda: n2.links.counts["dial_failed"] >= 1)
            assert n2.links.connected() == frozenset()


async def test_the_pause_between_failed_dials_doubles_up_to_a_limit(tmp_path, monkeypatch, autojump_clock):
    times = []

    async def unreachable(*args):
        times.append(trio.current_time())
        raise PeerUnreachable("n1 is down")

    monkeypatch.setattr(links, "dial", unreachable)
    async with cluster_of(tmp_path, "n2") as cluster:
        n2 = cluster.nodes["n2"]
        n2.links._addresses = lambda: {"n1": n2.address}
        n2.links.refresh()
        await until(lambda: len(times) >= 8)
    for number, (earlier, later) in enumerate(pairwise(times)):
        backoff_s = min(links.BACKOFF_MIN_S * 2**number, MAX_BACKOFF_S)
        assert backoff_s / 2 <= later - earlier <= backoff_s
