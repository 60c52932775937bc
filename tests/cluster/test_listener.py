"""The peer port admits members, spends little on unknown clients, and disconnects unlisted members at once."""

from __future__ import annotations

import logging
import os
import pickle
import random
import socket
import ssl
from contextlib import ExitStack

import pytest
import trio

from raftmft.cluster import certificates, hello, listener
from raftmft.cluster.accepting import KEEPALIVE_OPTIONS, accept
from raftmft.cluster.hello import PeerRefused, PeerUnreachable
from raftmft.cluster.limited_log import TrioLimitedLog
from raftmft.cluster.relay import PrefaceGuard, RelayServer
from raftmft.wire import frames, peer
from raftmft.wire.preface import MAGIC
from tests.support.peers.peer_nodes import CLUSTER, Cluster, MemoryStorage, Node, cluster_of, make_self, until
from tests.support.steady_clock import GUARD_S, NEVER_S, steady_clock, within  # noqa: F401

pytestmark = pytest.mark.slow


async def closed_by_server(address, data: bytes) -> bytes:
    """What the server answered to `data` before it closed."""
    answer = b""
    with trio.fail_after(GUARD_S):
        stream = await trio.open_tcp_stream(*address)
        async with stream:
            try:
                if data:
                    await stream.send_all(data)
                while piece := await stream.receive_some(1000):
                    answer += piece
            except trio.BrokenResourceError:
                pass
    return answer


class Bomb:
    def __reduce__(self):
        return os._exit, (7,)


@pytest.mark.parametrize(
    "data",
    [b"GET / HTTP/1.1\r\n\r\n", pickle.dumps(Bomb()), b"\xc3" + os.urandom(64), b"SSH-2.0-x\r\n", b"\x00" * 100_000],
    ids=["http", "pickle", "random", "ssh", "zeros"],
)
async def test_connections_with_an_unknown_protocol_are_closed_and_counted(tmp_path, data):
    async with cluster_of(tmp_path, "n1") as cluster:
        node = cluster.nodes["n1"]
        assert await closed_by_server(node.address, data) == b""
        assert node.listener.counts["stranger"] == 1


async def test_hostile_tls_and_frames_are_refused(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        node = cluster.nodes["n1"]
        peer_node = cluster.nodes["n2"]
        await closed_by_server(node.address, b"\x16\x03\x01\x01\xf0" + random.Random(1).randbytes(500))
        assert node.listener.counts["refused"] == 1

        async def greeting(data: bytes) -> None:
            stream = hello.PeerTlsStream(socket.create_connection(node.address), peer_node.me.client, server_side=False)
            await stream.handshake(5)
            await stream.send_all(data)
            try:
                while await stream.receive_into(memoryview(bytearray(1000))):
                    pass
            except trio.BrokenResourceError:
                pass
            stream.close()

        refused = node.listener.counts["refused"]
        for data in (
            b"\xff\xff\xff\xff",
            frames.encode(pickle.dumps(1)),
            frames.encode("x" * 2000),
            b"\x00" * 4,
            frames.encode({"raftmft": 1}),
            frames.encode([1, 2]),
        ):
            await greeting(data)
            refused += 1
            assert node.listener.counts["refused"] == refused


async def test_no_certificate_and_tls_1_2_get_no_further_than_the_handshake(tmp_path):
    async with cluster_of(tmp_path, "n1") as cluster:
        node = cluster.nodes["n1"]
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        with pytest.raises((trio.BrokenResourceError, ssl.SSLError)):
            stream = trio.SSLStream(await trio.open_tcp_stream(*node.address), context)
            await stream.do_handshake()
        await until(lambda: node.listener.counts["refused"] == 1)


async def test_an_unlisted_certificate_of_our_own_ca_is_refused_with_a_reason(tmp_path):
    async with cluster_of(tmp_path, "n1") as cluster:
        node = cluster.nodes["n1"]
        guest, _ = make_self(tmp_path / "guest", "n9", cluster.authority)
        with pytest.raises(PeerRefused, match="not listed in this member's view of the cluster"):
            await hello.dial(guest, "n1", node.address, peer.CONTROL, lambda: cluster.directory)
        assert node.links.connected() == frozenset()


async def test_another_ca_is_refused_by_either_side(tmp_path):
    async with cluster_of(tmp_path, "n1") as cluster:
        node = cluster.nodes["n1"]
        other, fingerprint = make_self(tmp_path / "other", "n2", certificates.make_authority("test"))
        cluster.directory[fingerprint] = "n2"
        with pytest.raises(PeerUnreachable, match="TLS handshake refused"):
            await hello.dial(other, "n1", node.address, peer.CONTROL, lambda: cluster.directory)


@pytest.mark.parametrize(
    ("change", "reason"),
    [({"cluster_id": "c-2"}, "this is cluster c-1"), ({"member": "n3"}, "your certificate is that of n2")],
)
async def test_a_hello_with_the_wrong_member_or_cluster_is_refused(tmp_path, change, reason):
    async with cluster_of(tmp_path, "n1") as cluster:
        me, fingerprint = make_self(tmp_path / "n2", "n2", cluster.authority)
        cluster.directory[fingerprint] = "n2"
        me = hello.LocalIdentity(change.get("member", "n2"), change.get("cluster_id", CLUSTER), me.server, me.client)
        with pytest.raises(PeerRefused, match=reason):
            await hello.dial(me, "n1", cluster.nodes["n1"].address, peer.BULK, lambda: cluster.directory)


async def test_a_member_of_a_later_version_is_welcomed_and_one_of_too_old_a_version_refused(tmp_path, monkeypatch):
    async with cluster_of(tmp_path, "n1") as cluster:
        me, fingerprint = make_self(tmp_path / "n2", "n2", cluster.authority)
        cluster.directory[fingerprint] = "n2"
        said = peer.encode_hello

        def greet(version: int):
            def later(hello):
                [value] = frames.FrameReader().feed(said(hello))
                return frames.encode({**value, "raftmft": version, "colour": "blue"})

            monkeypatch.setattr(peer, "encode_hello", later)

        greet(peer.VERSION + 1)
        stream = await hello.dial(me, "n1", cluster.nodes["n1"].address, peer.BULK, lambda: cluster.directory)
        stream.close()
        greet(peer.OLDEST - 1)
        with pytest.raises(PeerRefused, match="you speak peer protocol 0, but this member requires 1 or later"):
            await hello.dial(me, "n1", cluster.nodes["n1"].address, peer.BULK, lambda: cluster.directory)
        monkeypatch.undo()
        welcomed = peer.Welcome(peer.OLDEST - 1, "n1")
        monkeypatch.setattr(peer, "decode_welcome", lambda value: welcomed)
        with pytest.raises(PeerRefused, match="n1 speaks peer protocol 0"):
            await hello.dial(me, "n1", cluster.nodes["n1"].address, peer.BULK, lambda: cluster.directory)


async def test_a_dialler_refuses_the_certificate_of_the_wrong_member(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1 = cluster.nodes["n1"]
        n2 = cluster.nodes["n2"]
        with pytest.raises(PeerRefused, match="is not n3: its certificate is that of n1"):
            await hello.dial(n2.me, "n3", n1.address, peer.BULK, lambda: cluster.directory)


@pytest.mark.timed
@pytest.mark.parametrize("files_are_few", [False, True])
async def test_a_slow_loris_is_closed_in_time_and_keeps_no_member_out(tmp_path, monkeypatch, files_are_few):
    if files_are_few:
        monkeypatch.setattr(listener.descriptors, "are_few", lambda _: True)
    else:
        monkeypatch.setattr(listener, "MAX_HANDSHAKES", 8)
    async with cluster_of(tmp_path, "n1", listener={"handshake_timeout_s": NEVER_S}) as cluster:
        node = cluster.nodes["n1"]
        lazy = [socket.create_connection(node.address) for _ in range(30)]
        for i, sock in enumerate(lazy):
            sock.sendall((b"", b"\x16", b"\x16\x03\x01\x02\x00\x01", MAGIC[:1])[i % 3])
        with within(hello.HANDSHAKE_TIMEOUT_S / 2, "closing them"):  # at once, long before their time is up
            await until(lambda: node.listener.counts["slow"] >= 22)
        assert len(node.listener._undecided) <= 8
        me, fingerprint = make_self(tmp_path / "n2", "n2", cluster.authority)
        cluster.directory[fingerprint] = "n2"
        with within(1, "a member's handshake"):
            stream = await hello.dial(me, "n1", node.address, peer.BULK, lambda: cluster.directory)
        stream.close()
        for sock in lazy:
            sock.close()


async def test_relayed_clients_that_await_admission_displace_no_handshake(tmp_path, monkeypatch):
    guard = PrefaceGuard(bytes(32), "n1")
    waiting = []

    async def await_admission(sock, preface):
        with sock:
            waiting.append(preface.port)
            await trio.sleep_forever()

    monkeypatch.setattr(listener, "MAX_HANDSHAKES", 4)
    monkeypatch.setattr(Node, "take_relay", RelayServer(guard, await_admission).take)
    async with cluster_of(tmp_path, "n1", listener={"handshake_timeout_s": NEVER_S}) as cluster:
        node = cluster.nodes["n1"]
        with ExitStack() as stack:
            stack.enter_context(socket.create_connection(node.address)).sendall(b"\x16")
            for port in range(1, 9):
                relayed = stack.enter_context(socket.create_connection(node.address))
                relayed.sendall(guard.make("n1", "127.0.0.2", port, 30))
                await until(lambda port=port: port in waiting)
            assert not node.listener.counts["slow"]


async def test_an_undecided_connection_is_closed_at_its_deadline(tmp_path):
    async with cluster_of(tmp_path, "n1", listener={"handshake_timeout_s": 0.1}) as cluster:
        node = cluster.nodes["n1"]
        assert await closed_by_server(node.address, b"") == b""
        assert await closed_by_server(node.address, b"\x16\x03\x01") == b""
        assert node.listener.counts["slow"] == 2 and not node.listener._undecided


async def test_the_logging_of_refusals_is_rate_limited(tmp_path, caplog):
    async with cluster_of(tmp_path, "n1") as cluster:
        for _ in range(20):
            await closed_by_server(cluster.nodes["n1"].address, b"junk")
        assert cluster.nodes["n1"].listener.counts["stranger"] == 20
    assert sum("peer port" in record.message for record in caplog.records) == 1


async def test_a_relayed_connection_is_handed_over_unread(tmp_path):
    async with cluster_of(tmp_path, "n1") as cluster:
        node = cluster.nodes["n1"]
        stream = await trio.open_tcp_stream(*node.address)
        await stream.send_all(MAGIC + b"rest")
        await until(lambda: node.relayed)
        [sock] = node.relayed
        assert sock.recv(100) == MAGIC + b"rest"
        sock.close()
        await stream.aclose()


@pytest.mark.timed
async def test_an_unlisted_member_is_disconnected_at_once_and_stays_out(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2", "n3") as cluster:
        n1 = cluster.nodes["n1"]
        n2 = cluster.nodes["n2"]
        stream = await hello.dial(n2.me, "n1", n1.address, peer.BULK, lambda: cluster.directory)
        await until(lambda: n1.listener.counts[peer.BULK] == 1)
        del cluster.directory[n2.fingerprint]
        for node in (n1, cluster.nodes["n3"]):
            node.listener.recheck()
            node.links.refresh()
        with within(2, "closing its connection"):
            assert await stream.receive_into(memoryview(bytearray(1))) == 0
        stream.close()
        for node in (n1, cluster.nodes["n3"]):
            await until(lambda node=node: node.links.connected() == {"n1", "n3"} - {node.name})
        with pytest.raises(PeerRefused):
            await hello.dial(n2.me, "n1", n1.address, peer.BULK, lambda: cluster.directory | {n1.fingerprint: "n1"})


async def test_a_partition_drill_refuses_members_without_a_socket_filter(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2") as cluster:
        n1 = cluster.nodes["n1"]
        n2 = cluster.nodes["n2"]
        n1.listener.is_cut_off = True
        with pytest.raises(hello.PeerUnreachable):
            await hello.dial(n2.me, "n1", n1.address, peer.BULK, lambda: cluster.directory)
        n1.listener.is_cut_off = False
        (await hello.dial(n2.me, "n1", n1.address, peer.BULK, lambda: cluster.directory)).close()


async def test_cut_off_closes_only_the_connections_of_the_given_member(tmp_path):
    async with cluster_of(tmp_path, "n1", "n2", "n3") as cluster:
        n1 = cluster.nodes["n1"]
        assert n1.listener.cut_off("n2") == 1 and n1.listener.cut_off("n9") == 0
        await until(lambda: ("down", "n2") in n1.events)
        assert ("down", "n3") not in n1.events
        await until(lambda: n1.links.connected() == {"n2", "n3"})  # still listed: it comes back


async def test_connections_per_member_are_limited(tmp_path, monkeypatch):
    monkeypatch.setattr(listener, "CONNECTIONS_PER_MEMBER", 3)
    async with cluster_of(tmp_path, "n1") as cluster:
        n1 = cluster.nodes["n1"]
        me, fingerprint = make_self(tmp_path / "n2", "n2", cluster.authority)
        cluster.directory[fingerprint] = "n2"
        streams = [await hello.dial(me, "n1", n1.address, peer.BULK, lambda: cluster.directory) for _ in range(5)]
        await until(lambda: n1.listener.counts["crowd"] == 2)
        for stream in streams:
            stream.close()


async def test_the_port_is_released_when_the_listener_stops(tmp_path):
    cluster = Cluster(tmp_path)
    node = cluster.nodes["n1"] = Node(cluster, "n1", MemoryStorage())
    async with trio.open_nursery() as nursery:
        await nursery.start(node.run)
        await node.kill()
    listener.open_port(*node.address).close()


async def test_the_kernel_probes_whether_a_connected_peer_is_alive():
    """Else a client whose host lost its power would have a session for ever."""
    with listener.open_port("127.0.0.1", 0) as listening, socket.create_connection(listening.getsockname()):
        taken, _ = await accept(trio.socket.from_stdlib_socket(listening), TrioLimitedLog(logging.getLogger()), "here")
        with taken:
            assert taken.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
            times = [taken.getsockopt(socket.IPPROTO_TCP, option) for option, _ in KEEPALIVE_OPTIONS]
            assert times == [value for _, value in KEEPALIVE_OPTIONS] and times[0] + times[1] * times[2] < 1000
