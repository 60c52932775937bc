"""Data connections between workers: requests, authentication, limits, and what may bypass TLS."""

from __future__ import annotations

import asyncio
import os
import select
import socket
import struct
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pytest

from raftmft.cluster import certificates
from raftmft.store.format import MAX_CHUNK
from raftmft.transport import peers
from raftmft.transport.connection import ConnectionFailed, Incoming, NotConnected, RequestRefused
from raftmft.transport.stream import MAX_SMALL_BYTES
from tests.support.peers.data_peers import Member, run, until

pytestmark = pytest.mark.slow

CHUNK = os.urandom(MAX_CHUNK)


def echo(request: Incoming) -> None:
    request.reply(request.args, request.payload, request.is_encrypted)


async def connect(a: Member, b: Member, *, is_direct: bool) -> None:
    b.handle("echo", echo)
    for member in (a, b):
        member.learn(is_direct=is_direct)
    await a.request("b", "echo", 0)
    await until(lambda: len(b.accepted) == 1 + is_direct)
    await a.request("b", "echo", 0)  # its reply follows the confirmation of the companion


@pytest.mark.parametrize("is_direct", [False, True])
def test_payloads_of_any_size_arrive_intact_when_the_sockets_are_full(tmp_path: Path, is_direct: bool) -> None:
    async def scenario(a: Member, b: Member) -> None:
        await connect(a, b, is_direct=is_direct)
        sizes = [0, 1, MAX_CHUNK, 16384, MAX_SMALL_BYTES, MAX_SMALL_BYTES + 1, MAX_CHUNK] * 6
        answers = [a.request("b", "echo", number, CHUNK[:size], number % 3 > 0) for number, size in enumerate(sizes)]
        for number, (value, payload) in enumerate(await asyncio.gather(*answers)):
            assert (value, bytes(payload)) == (number, CHUNK[: sizes[number]])

    run(tmp_path, "ab", scenario)


@pytest.mark.parametrize("year", [1970, 2200])
def test_the_dates_of_listed_certificates_are_ignored(tmp_path: Path, monkeypatch, year: int) -> None:
    issue = partial(certificates.issue_member, now=datetime(year, 1, 1, tzinfo=UTC))
    monkeypatch.setattr(certificates, "issue_member", issue)
    monkeypatch.setattr(certificates, "_MEMBERS_BEGIN", issue.keywords["now"])  # as in version 0.4.0
    run(tmp_path, "ab", partial(connect, is_direct=False))


def test_only_encrypted_payloads_bypass_tls_and_only_while_the_option_is_set(tmp_path: Path) -> None:
    async def scenario(a: Member, b: Member) -> None:
        await connect(a, b, is_direct=True)
        await a.request("b", "echo", b"the chunk's id", CHUNK, is_encrypted=True)
        await a.request("b", "echo", 0, b"plaintext" * 20_000)
        for member in (a, b):
            member.learn(is_direct=False)
        await a.request("b", "echo", 0, CHUNK, is_encrypted=True)
        main, companion = b.accepted
        assert companion.seen == CHUNK * 2
        assert not any(secret in main.seen for secret in (b"plaintext", b"the chunk's id", CHUNK[:32]))

    run(tmp_path, "ab", scenario)


def test_answers_come_in_any_order_and_a_withdrawn_request_is_not_sent(tmp_path: Path) -> None:
    async def scenario(a: Member, b: Member) -> None:
        arrived = {}
        steps = []
        b.handle("put", lambda request: arrived.update({request.args + 0: request}))
        first, withdrawn, last, malformed = (
            a.request("b", "put", args, on_progress=steps.append) for args in (1, 2, 3, "text")
        )
        withdrawn.cancel()
        with pytest.raises(RequestRefused, match="malformed"):
            await malformed
        assert list(arrived) == [1, 3]
        arrived[3].progress("half")
        arrived[3].reply("all")
        assert ((await last)[0], steps) == ("all", ["half"])
        arrived[1].refuse("the disk is full")
        with pytest.raises(RequestRefused, match="the disk is full"):
            await first

    run(tmp_path, "ab", scenario)


def test_unanswered_payloads_are_limited_without_starving_another_member(tmp_path: Path) -> None:
    async def scenario(a: Member, b: Member, c: Member) -> None:
        arrived = []
        b.handle("put", arrived.append, max_bytes=200)
        for _ in range(5):
            a.request("b", "put", 0, bytes(100))
        await until(lambda: len(arrived) >= 2)
        c.request("b", "put", 0, bytes(100))
        await until(lambda: arrived[-1].member == "c")
        assert len(arrived) == 3
        for number in range(6):
            await until(lambda number=number: len(arrived) > number)
            arrived[number].reply(None)

    run(tmp_path, "abc", scenario)


@pytest.mark.parametrize("side", [0, 1], ids=["client", "server"])
@pytest.mark.parametrize("fault", ["unlisted", "other CA", "other cluster"])
def test_both_sides_must_be_listed_members(tmp_path: Path, side: int, fault: str) -> None:
    async def scenario(*members: Member) -> None:
        stranger = members[side]
        judge = members[1 - side]
        members[1].handle("echo", echo)
        if fault == "unlisted":
            stranger.renew()
        elif fault == "other CA":
            stranger.renew(certificates.make_authority("test"))
            judge.learn(directory={stranger.fingerprint: stranger.name})
        else:
            stranger.learn(cluster_id="c-2")
        with pytest.raises(NotConnected):
            await members[0].request("b", "echo", 0)

    run(tmp_path, "ab", scenario)


@pytest.mark.parametrize("side", [0, 1], ids=["client", "server"])
@pytest.mark.parametrize("lost", ["directory", "peers"])
def test_a_connection_ends_with_its_certificate_or_link_and_reopens_after_a_renewal(
    tmp_path: Path, side: int, lost: str
) -> None:
    async def scenario(a: Member, b: Member) -> None:
        await connect(a, b, is_direct=True)
        judge, other = (a, b) if side == 0 else (b, a)
        linked = judge.view.peers
        answer = a.request("b", "echo", 0)
        judge.learn(**{lost: {}})
        with pytest.raises(ConnectionFailed):
            await answer
        await until(lambda: all(one.is_closed for one in b.accepted))
        other.renew()
        judge.learn(peers=linked, directory={other.fingerprint: other.name})
        await a.request("b", "echo", 0)

    run(tmp_path, "ab", scenario)


def test_idle_and_silent_connections_are_closed(tmp_path: Path) -> None:
    async def scenario(a: Member, b: Member) -> None:
        await connect(a, b, is_direct=False)
        arrived = []
        b.handle("hang", arrived.append)
        answer = a.request("b", "hang", 0)
        await until(lambda: arrived)
        for _ in range(peers.MAX_SILENT_CHECKS + 1):
            assert not answer.done()
            a._check()
        with pytest.raises(ConnectionFailed, match="silent"):
            await answer
        await until(lambda: all(one.is_closed for one in b.accepted))

    run(tmp_path, "ab", scenario)


def test_a_connection_that_was_reset_before_its_handshake_is_closed(tmp_path: Path) -> None:
    async def scenario(a: Member) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listening:
            dialed = socket.create_connection(listening.getsockname())
            accepted, _ = listening.accept()
        dialed.shutdown(socket.SHUT_WR)
        dialed.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        dialed.close()
        hang_up = select.poll()
        hang_up.register(accepted, select.POLLHUP)
        await until(lambda: hang_up.poll(0))
        a.accept(accepted, "127.0.0.1", b"")
        assert not a._incoming

    run(tmp_path, "a", scenario)


def test_an_oversized_payload_ends_the_connection(tmp_path: Path) -> None:
    async def scenario(a: Member, b: Member) -> None:
        await connect(a, b, is_direct=False)
        with pytest.raises(ConnectionFailed):
            await a.request("b", "echo", 0, CHUNK + b"x")

    run(tmp_path, "ab", scenario)
