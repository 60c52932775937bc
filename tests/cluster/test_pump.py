"""The pump of relayed connections: every byte arrives, a connection ends as its sender ended it, and nothing leaks."""

import asyncio
import errno
import functools
import math
import os
import socket
import struct
from contextlib import ExitStack, suppress

import pytest
import uvloop

from raftmft.protocols import pump as pump_module
from raftmft.protocols.pump import ClosePolicy, Pump, Pumps
from tests.support.readiness import readable
from tests.support.sockets import tcp_pair
from tests.support.steady_clock import GUARD_S

pytestmark = pytest.mark.slow

PATIENT = ClosePolicy(math.inf, math.inf, math.inf)


@pytest.fixture(params=["splice", "no pipes", "no splice"])
def join(request, monkeypatch):
    """A function that returns a client, a server and the pump between them."""

    def fail(*_, **__):
        raise OSError(errno.EINVAL, "not here")

    if request.param != "splice":
        monkeypatch.setattr(os, "pipe2" if request.param == "no pipes" else "splice", fail)
    pumps = functools.cache(lambda: Pumps(lambda _: False))
    with ExitStack() as stack:

        def make(policy=PATIENT, **options):
            (client, near), (server, far) = tcp_pair(), tcp_pair()
            for sock in (client, near, server, far):
                stack.enter_context(sock)
            return client, server, Pump(pumps(), near, far, policy, target_reset_s=math.inf, **options)

        make.pumps = pumps
        yield make
    for pipe in pumps().empty_pipes:
        pumps().close_pipe(pipe)


def in_loop(test):
    @functools.wraps(test)
    def run(*arguments, **options):
        uvloop.run(asyncio.wait_for(test(*arguments, **options), GUARD_S))

    return run


async def turns():
    for _ in range(20):
        await asyncio.sleep(0)


async def read_all(sock):
    """Returns the data and how it ended."""
    data = bytearray()
    try:
        while piece := await asyncio.get_running_loop().sock_recv(sock, 1 << 20):
            data += piece
    except ConnectionResetError:
        return data, "reset"
    return data, "closed"


async def send_and_close(sock, data):
    await asyncio.get_running_loop().sock_sendall(sock, data)
    sock.shutdown(socket.SHUT_WR)


async def fill(sock):
    sent = 0
    with suppress(BlockingIOError):
        while True:
            sent += sock.send(bytes(1 << 20))
            await turns()
    return sent


def reset(sock):
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    sock.close()


@pytest.mark.parametrize("order", [1, -1], ids=["client first", "server first"])
@in_loop
async def test_each_direction_continues_after_the_other_has_closed(join, order):
    client, server, pump = join()
    for sender, receiver in [(client, server), (server, client)][::order]:
        data = os.urandom(999) * 5000
        assert (await asyncio.gather(send_and_close(sender, data), read_all(receiver)))[1] == (data, "closed")
    await pump.ended


@pytest.mark.parametrize("order", [1, -1], ids=["client", "server"])
@in_loop
async def test_a_reset_follows_its_data_even_if_a_write_has_consumed_the_error(join, order):
    *ends, pump = join()
    failing, other = ends[::order]
    other.send(b"never read")
    failing.send(b"last words")
    reset(failing)
    assert await read_all(other) == (b"last words", "reset")
    await pump.ended


@in_loop
async def test_stalled_connections_share_few_pipes_and_a_cut_resets_them(join, monkeypatch):
    monkeypatch.setattr(pump_module, "MAX_PIPES", 1)
    stalled = [join() for _ in range(2)]
    sent = [await fill(server) for _, server, _ in stalled]
    assert join.pumps()._pipe_count <= 1
    stalled[0][2].close()
    assert [(await read_all(sock))[1] for sock in stalled[0][:2]] == ["reset", "reset"]
    client, server, _ = stalled[1]
    server.shutdown(socket.SHUT_WR)
    data, ending = await read_all(client)
    assert (len(data), ending) == (sent[1], "closed"), "nothing is left of the other connection's data"


@in_loop
async def test_urgent_data_is_not_mistaken_for_end_of_file(join):
    client, server, _ = join()
    client.send(b"before!", socket.MSG_OOB)
    await send_and_close(client, b" after")
    assert await read_all(server) == (b"before after", "closed")


@in_loop
async def test_a_half_closed_connection_without_progress_ends(join):
    client, _, pump = join(PATIENT._replace(client_closed_s=0.01))
    client.shutdown(socket.SHUT_WR)
    assert await read_all(client) == (b"", "reset")
    client, server, pump = join(PATIENT._replace(target_closed_s=0.01))
    await send_and_close(server, b"all")
    await pump.ended
    assert [await read_all(client), await read_all(server)] == [(b"all", "closed"), (b"", "reset")]


@pytest.mark.parametrize(("rest", "ending"), [(b"", "closed"), (b"still on its way", "reset")])
@in_loop
async def test_the_close_of_a_downloading_client_waits_for_the_end_of_the_stream(join, rest, ending):
    client, server, _ = join(choices={b"D": PATIENT._replace(proves_delivery=True, holds_fin_s=math.inf)})
    for piece in (b"\x16\3\3\0", b"DD", b"D" * 67 + b"Dfirst"):  # a record of 68 bytes precedes the choice
        server.send(piece)
        await turns()
    received = b""
    while not received.endswith(b"first"):
        received += await asyncio.get_running_loop().sock_recv(client, 100)
    assert received == b"\x16\3\3\0" + b"D" * 69 + b"first"
    client.close()
    await turns()
    assert not readable(server)
    await send_and_close(server, rest)
    assert await read_all(server) == (b"", ending)


@in_loop
async def test_data_does_not_overtake_the_control_connection(join):
    control_client, control_server, control = join()
    client, server, data = join(after=control)
    control_client.send(b"ABOR")
    client.send(b"close_notify")
    readable(control._client.fd, timeout_s=GUARD_S), readable(data._client.fd, timeout_s=GUARD_S)
    data.handle(data._client, pump_module.select.EPOLLIN)
    assert all(readable(sock, timeout_s=GUARD_S) for sock in (control_server, server))
    assert (control_server.recv(100), server.recv(100)) == (b"ABOR", b"close_notify")
