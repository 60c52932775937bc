"""Which addresses rules may reach. Those that are refused are judged here, and never dialled."""

from __future__ import annotations

import socket
from types import SimpleNamespace

import pytest
import trio

from raftmft.node.egress import allowed_addresses
from raftmft.node.egress.errors import Failed
from raftmft.text.addresses import hosts_of
from tests.support.rules.action_world import do, job, machine, serve

pytestmark = pytest.mark.slow

SETTINGS = job().settings


def options(kind: str, port: int) -> dict[str, str]:
    server = {"server": f"127.0.0.1:{port}"}
    return {
        "webhook": {"url": f"http://127.0.0.1:{port}"},
        "mail": {**server, "from": "a@b", "to": "c@d", "tls": "no"},
        "amqp": {**server, "user": "u", "password": "sesame", "routing_key": "q", "tls": "no"},
        "kafka": {**server, "topic": "t", "tls": "no"},
        "push": {**server, "user": "u", "password": "sesame", "host_key": "SHA256:" + "A" * 43},
    }[kind]


def answer_once(monkeypatch: pytest.MonkeyPatch, *addresses: str) -> None:
    answers = [[(0, 0, 0, "", (address, 0)) for address in addresses]]
    real = socket.getaddrinfo
    monkeypatch.setattr(
        socket,
        "getaddrinfo",
        lambda host, *rest, **more: real(host, *rest, **more) if host in ("127.0.0.1", b"127.0.0.1") else answers.pop(),
    )


def test_loopback_link_local_metadata_and_multicast_addresses_are_refused() -> None:
    refused = (
        "127.0.0.1",
        "127.9.9.9",
        "::1",
        "::ffff:127.0.0.1",
        "0.0.0.0",
        "::",
        "169.254.1.1",
        "fe80::1%eth0",
        "64:ff9b::a9fe:101",
        "fd00:ec2::254",
        "224.0.0.1",
    )
    assert tuple(filter(allowed_addresses.objection, (*refused, "10.0.0.1", "192.0.2.1", "2001:db8::1"))) == refused


@pytest.mark.parametrize("allowed", ["", "hook.test:81", "127.0.0.1", "test"])
async def test_a_name_is_refused_if_any_of_its_addresses_is_refused(
    monkeypatch: pytest.MonkeyPatch, allowed: str
) -> None:
    answer_once(monkeypatch, "192.0.2.1", "127.0.0.1")
    with pytest.raises(Failed, match="hook.test:80 is a loopback address.*rules.allowed_hosts"):
        await allowed_addresses.resolve(machine(allowed), SETTINGS, "hook.test", 80)


async def test_the_checked_address_is_dialed_without_a_second_lookup(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = await serve(nursery, lambda stream: stream.send_all(b"!"))
    answer_once(monkeypatch, "127.0.0.1")
    async with await allowed_addresses.connect(machine(f"HOOK.test:{port}"), SETTINGS, "hook.test.", port) as stream:
        assert await stream.receive_some() == b"!"


async def test_only_the_cluster_ports_of_a_members_address_are_refused() -> None:
    cluster = machine("", SimpleNamespace(host="192.0.2.7", sftp_port=22, peer_port=7401))
    for port in (22, 7401, SETTINGS.admin_port):
        with pytest.raises(Failed, match="member's own port"):
            await allowed_addresses.resolve(cluster, SETTINGS, "::ffff:192.0.2.7", port)
    assert await allowed_addresses.resolve(cluster, SETTINGS, "192.0.2.7", 443) == ["192.0.2.7"]


def test_allowed_hosts_are_normalized_and_validated() -> None:
    assert hosts_of(" A.b., [::1], ::1,[0::1]:80, h:080,") == ("a.b", "::1", "[::1]:80", "h:80")
    for wrong in ("*", "http://h", "h:0", "10.0.0.0/8"):
        with pytest.raises(ValueError):
            hosts_of(wrong)


@pytest.mark.parametrize("kind", ["webhook", "mail", "push", "amqp", "kafka"])
async def test_each_action_checks_allowed_hosts_and_disconnects_when_cancelled(
    nursery: trio.Nursery, kind: str
) -> None:
    limit = trio.CancelScope()
    left = trio.Event()

    async def hang(stream: trio.SocketStream) -> None:
        limit.cancel()
        try:
            async for _ in stream:
                pass
        finally:
            left.set()

    given = options(kind, await serve(nursery, hang))
    with limit:
        with pytest.raises(Failed, match="rules.allowed_hosts"):
            await do(kind, job(allowed=""), **given)
        was_refused = True
        await do(kind, job(), **given)
    with trio.fail_after(60):
        await left.wait()
    assert was_refused and limit.cancelled_caught


@pytest.mark.parametrize("kind", ["mail", "amqp", "kafka"])
async def test_an_endless_response_fails_the_action(nursery: trio.Nursery, kind: str) -> None:
    async def flood(stream: trio.SocketStream) -> None:
        while True:
            await stream.send_all(b"220-%s\r\n" % (b"x" * 4000) * 16)

    with pytest.raises(Failed, match="more than 4 MiB|too long") as failure:
        await do(kind, job(), **options(kind, await serve(nursery, flood)))
    assert "sesame" not in str(failure.value)
