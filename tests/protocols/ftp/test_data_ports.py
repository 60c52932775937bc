"""A passive port accepts only its own client, also through a load balancer, and active mode cannot bounce."""

import asyncio
import functools
import ipaddress
import socket
import struct
from contextlib import ExitStack, closing, suppress

import pytest
import uvloop

from raftmft.protocols.ftp.data_ports import ActiveRefused, DataPortError, check_active, connect, listen, share_of
from raftmft.protocols.ftp.settings import FtpSettings
from raftmft.protocols.host import AcceptedClient
from raftmft.store.descriptors import are_exhausted
from raftmft.text.passive import advertised_of
from raftmft.wire.proxy_header import V2_SIGNATURE
from tests.support.store.scarce_descriptors import leave_only_the_reserve
from tests.support.suite.ports import own_address

CLIENT = AcceptedClient("127.0.0.2:5000", 1, 30, server_host="127.0.0.1")
PROXY = (ipaddress.ip_network("127.0.0.9"),)


def in_loop(test):
    @functools.wraps(test)
    def run(*arguments, **options):
        uvloop.run(test(*arguments, **options))

    return run


def dial(port, source, data=b"", host="127.0.0.1"):
    connection = socket.create_connection((host, port.port), source_address=(source, 0))
    connection.sendall(data)
    connection.setblocking(False)
    return connection


async def receive(connection):
    with suppress(ConnectionResetError):
        return await asyncio.get_running_loop().sock_recv(connection, 100)
    return b""


def version_1(source):
    return f"PROXY TCP4 {source} 203.0.113.7 5001 61000\r\n".encode()


def version_2(source):
    addresses = b"".join(ipaddress.ip_address(f"::ffff:{one}").packed for one in (source, "203.0.113.7"))
    return V2_SIGNATURE + struct.pack(">BBH", 0x21, 0x21, 36) + addresses + struct.pack(">HH", 5001, 61000)


@in_loop
async def test_a_connection_from_another_address_is_closed_and_the_client_is_still_accepted():
    counted = []
    with closing(await listen(FtpSettings(count=counted.append), CLIENT, needs_address=False)) as port:
        with dial(port, "127.0.0.3", version_1("127.0.0.2")) as stranger:  # its header is not trusted
            assert await receive(stranger) == b""
        with dial(port, "127.0.0.2", b"mine"), await port.connection() as accepted:
            assert await receive(accepted) == b"mine"
    assert counted == ["other_address"]


@pytest.mark.parametrize("header", [version_1, version_2])
@in_loop
async def test_behind_a_load_balancer_the_header_names_the_client(header):
    counted = []
    settings = FtpSettings(trusted_proxies=PROXY, count=counted.append)
    client = AcceptedClient("192.0.2.5:5000", 1, 30)
    with closing(await listen(settings, client, needs_address=False)) as port, dial(port, "127.0.0.9") as silent:
        for wrong in (header("192.0.2.6"), b"no header"):
            with dial(port, "127.0.0.9", wrong) as refused:
                assert await receive(refused) == b""
        with dial(port, "127.0.0.9", header("192.0.2.5") + b"content"), await port.connection() as accepted:
            assert await receive(accepted) == b"content"
        assert await receive(silent) == b""
    assert counted == ["other_address", "proxy_header"]


@in_loop
async def test_a_dual_stack_port_recognizes_ipv4_clients_and_only_they_can_use_pasv():
    settings = FtpSettings(listen="::ffff:127.0.0.1")
    with closing(await listen(settings, CLIENT, needs_address=True)) as port:
        with dial(port, "127.0.0.2"), await port.connection() as accepted:
            assert (accepted.getpeername()[0], port.advertised) == ("::ffff:127.0.0.2", "127.0.0.1")
    with pytest.raises(DataPortError, match="use EPSV"):
        await listen(settings, AcceptedClient("[::1]:5000", 1, 30, server_host="::1"), needs_address=True)


@in_loop
async def test_the_most_specific_network_decides_the_advertised_address():
    settings = FtpSettings(advertised=advertised_of("203.0.113.7, 10.0.0.0/8=auto; 10.1.0.0/16 = localhost"))
    for address, expected in (("192.0.2.1", "203.0.113.7"), ("10.2.0.1", "10.0.0.5"), ("10.1.0.1", "127.0.0.1")):
        client = AcceptedClient(f"{address}:5000", 1, 30, server_host="10.0.0.5")
        with closing(await listen(settings, client, needs_address=True)) as port:
            assert port.advertised == expected


@in_loop
async def test_one_client_gets_half_of_the_range_and_a_port_is_free_once_it_is_connected():
    counted = []
    settings = FtpSettings(listen=own_address(77), passive_ports=range(62000, 62020), count=counted.append)
    with ExitStack() as opened:

        async def take(client):
            return opened.enter_context(closing(await listen(settings, client, needs_address=False)))

        ports = [await take(CLIENT) for _ in range(10)]
        with pytest.raises(DataPortError, match="No passive port is free"):
            await take(CLIENT._replace(address="127.0.0.2:5001"))
        assert (await take(AcceptedClient("127.0.0.3:5000", 2, 30))).port in settings.passive_ports
        with dial(ports[0], "127.0.0.2", host=settings.listen), await ports[0].connection():
            assert (await take(CLIENT)).port == ports[0].port
    assert counted == ["no_free_port"]
    one, other = map(ipaddress.ip_address, ("2001:db8::1", "2001:db8::2"))
    assert share_of(settings.passive_ports, one) == share_of(settings.passive_ports, other)


@in_loop
async def test_an_unused_data_port_times_out():
    counted = []
    with closing(await listen(FtpSettings(count=counted.append), CLIENT, needs_address=False)) as port:
        port.connect_limit_s = 0
        port.expect()
        with pytest.raises(DataPortError, match="No data connection"):
            await port.connection()
    assert counted == ["timed_out"]


@pytest.mark.parametrize(
    ("address", "is_proxied", "host", "port", "why"),
    [
        ("127.0.0.2", False, "127.0.0.3", 40000, "not the address of the control connection"),
        ("127.0.0.2", False, "localhost", 40000, "not the address of the control connection"),
        ("127.0.0.2", False, "127.0.0.2", 25, "privileged"),
        ("127.0.0.9", True, "127.0.0.9", 40000, "load balancer"),
        ("127.0.0.2", False, "127.0.0.2", 47480, "the cluster uses that port"),
        ("127.0.0.2", False, "127.0.0.2", 6379, "a service of this host"),
        ("127.0.0.2", False, "127.0.0.2", 61000, "a service of this host"),
        ("127.0.0.1", True, "::ffff:127.0.0.1", 40000, "a service of this host"),
    ],
)
def test_unsafe_active_mode_requests_are_refused_with_a_reason(address, is_proxied, host, port, why):
    settings = FtpSettings(allows_active=True, trusted_proxies=PROXY, own_ports=frozenset({47480}))
    with pytest.raises(ActiveRefused, match=why):
        check_active(settings, AcceptedClient(f"{address}:5000", 1, 30, is_proxied=is_proxied), host, port)


@in_loop
async def test_active_mode_connects_from_the_dialed_address_if_it_is_on():
    with socket.create_server(("127.0.0.2", 0)) as listener:
        client = CLIENT._replace(server_host="127.0.0.4")
        target = listener.getsockname()
        with pytest.raises(ActiveRefused, match="is off"):
            await connect(FtpSettings(), client, *target)
        with await connect(FtpSettings(allows_active=True), client, *target) as connection:
            assert (connection.getsockname()[0], connection.getpeername()) == ("127.0.0.4", target)


@in_loop
async def test_data_connections_leave_the_last_descriptors_to_the_store(monkeypatch):
    leave_only_the_reserve(monkeypatch)
    settings = FtpSettings(allows_active=True, is_reserved=are_exhausted)
    with pytest.raises(DataPortError, match="try again"):
        await listen(settings, CLIENT, needs_address=False)
    with socket.create_server(("127.0.0.2", 0)) as listener, pytest.raises(DataPortError):
        await connect(settings, CLIENT, *listener.getsockname())
