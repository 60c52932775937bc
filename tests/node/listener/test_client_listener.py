"""The listener identifies a client, admits it, and chooses its member. It refuses with SSH's own messages, and never
hangs.
"""

from __future__ import annotations

import errno
import socket
import struct
from collections.abc import Callable
from typing import Any

import pytest
import trio
import trio.testing

from raftmft.core.identity.credentials.bans import parse_network
from raftmft.node.host import filters
from raftmft.node.listener import client_listener, throttle
from raftmft.node.listener.client_listener import ClientListener, format_address
from raftmft.wire.proxy_header import V2_SIGNATURE
from tests.support.node.listeners import FakeRules
from tests.support.steady_clock import GUARD_S, steady_clock  # noqa: F401
from tests.support.store.scarce_descriptors import leave_only_the_reserve

pytestmark = [pytest.mark.slow, pytest.mark.contract(7)]


class FakeWorkers:
    """Takes connections and remembers the clients' addresses."""

    def __init__(self) -> None:
        self.taken: list[str] = []
        self.limits: list[float] = []
        self.got = b""
        self.number = 0
        self.present = True
        self.live: dict[int, Any] = {}

    def least_loaded(self) -> Any:
        return self if self.present else None

    async def hand_over(self, connection: socket.socket, address: str, deadline: float, gateway: str = "") -> None:
        self.taken.append(address)
        self.limits.append(deadline - trio.current_time())
        await trio.lowlevel.wait_readable(connection)
        self.got = connection.recv(4096)
        connection.close()


LOOPBACK = parse_network("127.0.0.0/8")


def make(
    workers: Any, choose: Any = lambda _: "me", relay: Any = None, *, timings: Any = None, **rules: Any
) -> ClientListener:
    return ClientListener("me", workers, FakeRules(**rules), choose, relay or no_relay, **timings or {})


async def knock(door: ClientListener, talk: Callable[[trio.SocketStream], Any]) -> Any:
    """Connects to the door over real sockets and gives what `talk` does."""
    listener = trio.socket.socket()
    await listener.bind(("127.0.0.1", 0))
    listener.listen(5)
    with trio.fail_after(GUARD_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(door.run, listener)
            stream = await trio.open_tcp_stream(*listener.getsockname())
            answer = await talk(stream)
            nursery.cancel_scope.cancel()
    return answer


async def everything(stream: trio.SocketStream) -> bytes:
    data = b""
    try:
        await stream.send_all(b"SSH-2.0-client\r\n")
        while part := await stream.receive_some(4096):
            data += part
            await stream.send_eof()
    except trio.BrokenResourceError:
        pass  # the fake worker closes with our bytes unread, which resets the connection
    return data


async def no_relay(*_: Any) -> None:
    raise AssertionError("nothing is to be relayed")


async def test_a_locally_served_connection_reaches_a_worker_with_the_client_address() -> None:
    workers = FakeWorkers()
    assert await knock(make(workers), everything) == b""
    assert len(workers.taken) == 1 and workers.taken[0].startswith("127.0.0.1:")
    assert workers.got == b"SSH-2.0-client\r\n" and 29 < workers.limits[0] <= 30


async def test_a_refused_connection_does_not_linger_on_the_last_descriptors(monkeypatch: pytest.MonkeyPatch) -> None:
    async def talk(stream: trio.SocketStream) -> None:
        async with stream:
            assert b"too many connections" in await stream.receive_some()
            assert not listener._lingering

    leave_only_the_reserve(monkeypatch)
    listener = make(FakeWorkers())
    await knock(listener, talk)


async def test_a_brief_network_failure_does_not_end_the_listener() -> None:
    listening = trio.socket.socket()
    await listening.bind(("127.0.0.1", 0))
    listening.listen(5)
    errors = [errno.ENETUNREACH, errno.EHOSTDOWN, errno.ENOPROTOOPT, errno.EMFILE]

    class Flaky:
        async def accept(self) -> Any:
            if errors:
                raise OSError(errors.pop(), "it is gone")
            return await listening.accept()

    workers = FakeWorkers()
    door = make(workers)
    with trio.fail_after(GUARD_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(door.run, Flaky())
            assert await everything(await trio.open_tcp_stream(*listening.getsockname())) == b""
            nursery.cancel_scope.cancel()
    assert not errors and len(workers.taken) == door.accepted == 1
    listening.close()


async def test_a_relay_that_fails_before_the_first_byte_is_served_here() -> None:
    workers = FakeWorkers()
    asked: list[str] = []

    async def relay(connection: socket.socket, address: str, target: str, left_s: Any) -> None:
        asked.append(target)
        raise ConnectionRefusedError("gone")

    door = make(workers, lambda tried: next(m for m in ("other", "third", "me") if m not in tried), relay)
    await knock(door, everything)
    assert asked == ["other", "third"] and len(workers.taken) == 1


async def test_a_relay_passes_on_the_remaining_login_time_instead_of_enforcing_it() -> None:
    answers = [None, None, None, None, "other"]
    left = []

    async def relay(connection: socket.socket, address: str, target: str, left_s: Callable[[], float]) -> None:
        left.append(left_s())
        with trio.move_on_after(0.5) as session:
            await trio.lowlevel.wait_readable(connection)
        assert session.cancelled_caught, "a session that outlasts the limit is cut"
        connection.close()

    door = make(FakeWorkers(), lambda _: answers.pop(0), relay, limit=0.4)

    async def talk(stream: trio.SocketStream) -> bytes:
        return bytes(await stream.receive_some(10))

    assert await knock(door, talk) == b""
    assert 0 < left[0] <= 0.4 - 4 * client_listener.LOOK_AGAIN_S and door.counts["slow"] == 0


async def test_the_login_timeout_applies_while_a_relay_is_being_established() -> None:
    async def relay(connection: socket.socket, address: str, target: str, left_s: Callable[[], float]) -> None:
        try:
            await trio.sleep_forever()
        finally:
            connection.close()

    door = make(FakeWorkers(), lambda _: "other", relay, limit=0.2)

    async def talk(stream: trio.SocketStream) -> bytes:
        return bytes(await stream.receive_some(10))

    assert await knock(door, talk) == b"" and door.counts["slow"] == 1


@pytest.mark.parametrize(("left_s", "counts_s"), [(12.0, 12.0), (99.0, 30.0), (0.0, 0.0)])
async def test_a_relayed_client_has_its_remaining_time_but_never_more_than_the_limit(
    left_s: float, counts_s: float
) -> None:
    workers = FakeWorkers()
    with socket.create_server(("127.0.0.1", 0)) as listening:
        near = socket.create_connection(listening.getsockname())
        far, _ = listening.accept()
    near.send(b"x")
    await make(workers).arrived(far, ("203.0.113.8", 4711), left_s)
    assert counts_s - 1 < workers.limits[0] <= counts_s
    near.close()


async def test_a_connection_waits_for_the_end_of_an_election() -> None:
    answers = [None, None, "me"]
    workers = FakeWorkers()
    door = make(workers, lambda _: answers.pop(0))
    await knock(door, everything)
    assert len(workers.taken) == 1


async def test_without_a_quorum_the_client_is_notified_before_authentication() -> None:
    door = make(FakeWorkers(), lambda _: None, timings={"patience_s": 0.1})
    answer = await knock(door, everything)
    assert answer.startswith(b"SSH-2.0-raftmft_") and b"no quorum" in answer


async def test_a_client_that_never_reads_nor_closes_is_dropped() -> None:
    door = make(FakeWorkers(), lambda _: None, timings={"patience_s": 0.1, "refusal_limit_s": 0.2})

    async def silent(stream: trio.SocketStream) -> bytes:
        data = b""
        while part := await stream.receive_some(4096):  # reads, but never closes its side
            data += part
        return data

    assert b"no quorum" in await knock(door, silent)


async def test_a_closed_listener_does_not_answer_a_relay_so_that_another_is_tried() -> None:
    workers = FakeWorkers()
    door = make(workers)
    await door.close()
    near, far = socket.socketpair()
    with near:
        await door.arrived(far, ("203.0.113.8", 4711), 30)
        assert near.recv(10) == b"" and not workers.taken


async def test_a_node_without_a_valid_epoch_declines_relayed_connections() -> None:
    workers = FakeWorkers()
    door = ClientListener("me", workers, FakeRules(), lambda _: None, no_relay, can_serve=lambda: False)
    with socket.create_server(("127.0.0.1", 0)) as listening:
        near = socket.create_connection(listening.getsockname())
        far, _ = listening.accept()
    with near:
        near.shutdown(socket.SHUT_WR)
        await door.arrived(far, ("203.0.113.8", 4711), 30)
        assert near.recv(10) == b"" and not workers.taken


def has_socket_filters() -> bool:
    with socket.socket() as probe:
        return filters.drop(probe, filters.EVERYTHING)


@pytest.mark.skipif(not has_socket_filters(), reason="socket filters need root on this kernel")
async def test_a_connection_attempt_is_refused_while_the_port_closes(nursery: trio.Nursery) -> None:
    door = make(FakeWorkers())
    listening = socket.create_server(("127.0.0.1", 0))
    address = listening.getsockname()
    nursery.start_soon(door.run, trio.socket.from_stdlib_socket(listening))
    await trio.testing.wait_all_tasks_blocked()
    nursery.start_soon(door.close)
    await trio.testing.wait_all_tasks_blocked()
    with trio.socket.socket() as late, pytest.raises(ConnectionRefusedError):
        await late.connect(address)


async def test_without_a_socket_filter_a_closing_port_serves_late_clients(nursery, monkeypatch, caplog) -> None:
    monkeypatch.setattr(filters, "_ATTACH", 9999)  # an option that the kernel refuses
    caplog.set_level("INFO")
    door = make(workers := FakeWorkers(), timings={"closing_s": GUARD_S})
    listening = socket.create_server(("127.0.0.1", 0))
    nursery.start_soon(door.run, trio.socket.from_stdlib_socket(listening))
    await trio.testing.wait_all_tasks_blocked()
    nursery.start_soon(door.close)
    await trio.testing.wait_all_tasks_blocked()
    async with await trio.open_tcp_stream(*listening.getsockname()) as late:
        await everything(late)
    assert workers.got == b"SSH-2.0-client\r\n" and "refuses a socket filter" in caplog.text


# --- PROXY protocol ----------------------------------------------------------------------------------------------
def saying(data: bytes, then: bytes = b"SSH-2.0-client\r\n") -> Callable[[trio.SocketStream], Any]:
    """Sends, byte by byte for `data`, and gives all that is answered."""

    async def talk(stream: trio.SocketStream) -> bytes:
        answer = b""
        try:
            for i in range(len(data)):
                await stream.send_all(data[i : i + 1] if i < len(data) - 1 else data[i:] + then)
                await trio.testing.wait_all_tasks_blocked()
            while part := await stream.receive_some(4096):
                answer += part
        except trio.BrokenResourceError:
            pass
        return answer

    return talk


V2 = (
    V2_SIGNATURE
    + struct.pack(">BBH", 0x21, 0x11, 12)
    + bytes([203, 0, 113, 9, 10, 0, 0, 1])
    + struct.pack(">HH", 4711, 22)
)
V2_LOCAL = V2_SIGNATURE + struct.pack(">BBH", 0x20, 0, 0)


@pytest.mark.parametrize(
    ("header", "client"),
    [
        (b"PROXY TCP4 203.0.113.9 10.0.0.1 4711 22\r\n", "203.0.113.9:4711"),
        (V2, "203.0.113.9:4711"),
        (b"PROXY TCP6 2001:db8::9 2001:db8::1 4711 22\r\n", "[2001:db8::9]:4711"),
        (V2_LOCAL, None),
        (b"PROXY UNKNOWN\r\n", None),
    ],
)
async def test_the_proxy_header_of_a_trusted_balancer_sets_the_client_address(
    header: bytes, client: str | None
) -> None:
    workers = FakeWorkers()
    door = make(workers, networks=(LOOPBACK,))
    await knock(door, saying(header))
    assert workers.got == b"SSH-2.0-client\r\n", "a byte of the client's stream is missing"
    assert workers.taken[0] == client if client else workers.taken[0].startswith("127.0.0.1:")


@pytest.mark.parametrize("header", [b"SSH-2.0-client\r\n", b"PROXY TCP4 nonsense\r\n", V2_SIGNATURE + b"\x99\0\0\0"])
async def test_a_trusted_balancer_without_a_good_header_is_closed_unanswered(header: bytes, caplog: Any) -> None:
    workers = FakeWorkers()
    door = make(workers, networks=(LOOPBACK,))
    assert await knock(door, saying(header, b"")) == b""
    assert not workers.taken and door.counts["proxy"] == 1
    assert "PROXY header" in caplog.text


async def test_an_incomplete_proxy_header_times_out() -> None:
    workers = FakeWorkers()
    door = make(workers, networks=(LOOPBACK,), timings={"proxy_limit_s": 0.1})
    assert await knock(door, saying(V2[:-1], b"")) == b""
    assert not workers.taken and door.counts["proxy"] == 1


async def test_a_proxy_header_from_an_untrusted_address_is_not_parsed() -> None:
    workers = FakeWorkers()
    door = make(workers, networks=(parse_network("127.9.0.0/16"),))
    await knock(door, saying(b"PROXY TCP4 203.0.113.9 10.0.0.1 4711 22\r\n"))
    assert workers.taken[0].startswith("127.0.0.1:") and workers.got.startswith(b"P")


async def test_bans_rate_limits_and_relays_use_the_address_in_the_proxy_header() -> None:
    header = b"PROXY TCP4 203.0.113.9 10.0.0.1 4711 22\r\n"
    client = parse_network("203.0.113.0/24")
    door = make(FakeWorkers(), networks=(LOOPBACK,), banned=(client,))
    assert await knock(door, saying(header)) == b"" and door.counts["banned"] == 1
    door = make(FakeWorkers(), networks=(LOOPBACK,), banned=(LOOPBACK,))
    await knock(door, saying(header))
    assert door.counts["banned"] == 0, "the balancer itself is not the client"
    relayed: list[str] = []

    async def relay(connection: socket.socket, address: str, target: str, left_s: Any) -> None:
        relayed.append(address)

    door = make(FakeWorkers(), lambda _: "other", relay, networks=(LOOPBACK,))
    await knock(door, saying(header))
    assert relayed == ["203.0.113.9:4711"]
    assert len(door.admission.rates) == 1 and door.admission.rates.take(client[9], 1, trio.current_time()) == 0
    assert len(door.admission.rates) == 1


# --- bans --------------------------------------------------------------------------------------------------------
async def test_a_banned_client_is_closed_without_a_byte() -> None:
    workers = FakeWorkers()
    door = make(workers, banned=(LOOPBACK,))
    assert await knock(door, everything) == b""
    assert not workers.taken and door.counts["banned"] == 1


async def test_a_banned_client_that_was_relayed_is_closed_too() -> None:
    workers = FakeWorkers()
    door = make(workers, banned=(parse_network("203.0.113.9"),))
    near, far = socket.socketpair()
    await door.arrived(far, ("203.0.113.9", 4711), 30.0)
    assert near.recv(10) == b"" and not workers.taken and door.counts["banned"] == 1
    with socket.create_server(("127.0.0.1", 0)) as listening:
        near = socket.create_connection(listening.getsockname())
        far, _ = listening.accept()
    near.send(b"x")
    await door.arrived(far, ("203.0.113.8", 4711), 30.0)
    assert workers.taken == ["203.0.113.8:4711"]


async def test_a_new_ban_closes_the_relayed_connections_of_its_network() -> None:
    relaying = trio.Event()

    async def relay(connection: socket.socket, address: str, target: str, left_s: Any) -> None:
        relaying.set()
        try:
            await trio.sleep_forever()
        finally:
            connection.close()

    door = make(FakeWorkers(), lambda _: "other", relay)

    async def talk(stream: trio.SocketStream) -> bytes:
        await relaying.wait()
        door.cut(parse_network("203.0.113.0/24"))
        with trio.move_on_after(0.1) as held:
            await stream.receive_some(10)
        assert held.cancelled_caught, "another network's ban cut it"
        door.cut(LOOPBACK)
        return bytes(await stream.receive_some(10))

    assert await knock(door, talk) == b""
    assert not door._connections


# --- how many ----------------------------------------------------------------------------------------------------
async def test_an_address_over_its_rate_waits_and_then_is_refused(mock_clock: Any) -> None:
    workers = FakeWorkers()
    door = make(workers, rate=20)
    door.admission.rates = throttle.AddressRates(burst_s=0.1)
    door.admission.rate.queue.max_waiting = 6

    async def talk(stream: trio.SocketStream) -> None:
        address = stream.socket.getpeername()
        streams = [await trio.open_tcp_stream(*address) for _ in range(20)]
        while door.accepted < 21:  # the clock stands, so that all come at one moment
            await trio.testing.wait_all_tasks_blocked()
        await trio.testing.wait_all_tasks_blocked()
        begun = trio.current_time()
        mock_clock.rate = 1
        async with trio.open_nursery() as nursery:
            for each in [stream, *streams]:
                nursery.start_soon(everything, each)
        assert trio.current_time() - begun > 0.2, "nobody waited"

    await knock(door, talk)
    assert 7 <= len(workers.taken) <= 12 and door.counts["rate"] == 21 - len(workers.taken)
    assert not door.admission.rate.queue.waiting


async def test_a_connection_that_never_logs_in_times_out() -> None:
    door = make(FakeWorkers(), lambda _: None, limit=0.2)

    async def talk(stream: trio.SocketStream) -> bytes:
        return bytes(await stream.receive_some(10))

    assert await knock(door, talk) == b"" and door.counts["slow"] == 1


async def test_thousands_of_refusals_log_at_most_two_lines(caplog: Any) -> None:
    caplog.set_level("INFO")
    door = make(FakeWorkers(), banned=(parse_network("203.0.113.0/24"),))
    for i in range(2000):
        near, far = socket.socketpair()
        await door.arrived(far, ("203.0.113.9", i), 30.0)
        near.close()
    assert door.counts["banned"] == 2000 and 1 <= len(caplog.records) <= 2
    assert caplog.records[0].fields == {"address": "203.0.113.9:0", "reason": "banned"}


@pytest.mark.parametrize(
    ("address", "text"),
    [
        (("192.0.2.7", 5), "192.0.2.7:5"),
        (("2001:db8::1", 5), "[2001:db8::1]:5"),
        (("::ffff:192.0.2.7", 5), "192.0.2.7:5"),
        (("fe80::1%eth0", 5), "[fe80::1]:5"),
    ],
)
def test_addresses_are_formatted_canonically(address: tuple[str, int], text: str) -> None:
    assert format_address(address) == text
