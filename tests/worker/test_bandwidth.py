"""A limited session moves what was leased and no more, and can be ended while it waits. The test is the leader."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable
from typing import Any

import pytest

from raftmft.coordination.bandwidth import LEASE_S
from raftmft.files.pacing import Pacer
from raftmft.protocols.ssh.sftp import packets as p
from raftmft.wire.leases import DOWN, UP, Amount, Note
from raftmft.wire.worker.bandwidth import Lease, Limited, Want
from raftmft.wire.worker.control import Drain
from raftmft.wire.worker.logins import KillSession
from tests.support.worker.fake_node import FakeNode, wait_for
from tests.support.worker.raw_client import PUT, RawSftp, s

pytestmark = pytest.mark.slow

DATA = bytes(range(250)) * 4
FOR_EVER = float("inf")


async def until(condition: Callable[[], Any]) -> Any:
    return await asyncio.to_thread(wait_for, "the condition", condition, 60)


def lease(asked_s: float, amount: Amount) -> Lease:
    return Lease(Note("", asked_s, [amount], []))


async def limited(node: FakeNode, direction: int) -> RawSftp:
    """A session that has the file `data`, and then gets a limit."""
    sftp = await RawSftp.open(node)
    await sftp.put("data", DATA)
    node.tell(Limited([(max(node.sessions), "anna", direction)]))
    node.notes.clear()
    return sftp


async def wanted(node: FakeNode) -> Amount:
    amounts = await until(lambda: [a for _, want in node.notes if isinstance(want, Want) for a in want.note.amounts])
    return amounts[-1]


async def begin(sftp: RawSftp, protocol: str, direction: int) -> None:
    """Asks for a whole transfer: of `data`, or to `new`."""
    if protocol == "scp":
        stdin, _, _ = await sftp.connection.open_session(("scp -t new", "scp -f data")[direction], encoding=None)
        stdin.write((b"C0644 1000 new\n" + DATA + b"\0", b"\0\0\0")[direction])
    elif direction == UP:
        handle = await sftp.open_file("new", PUT)
        sftp.send_write(handle, 0, DATA)
        sftp.send(p.CLOSE, s(handle))
    else:
        sftp.send(p.READ, s(await sftp.open_file("data", p.FXF_READ)), struct.pack(">QI", 0, 32768))


@pytest.mark.parametrize("direction", [UP, DOWN])
@pytest.mark.parametrize("protocol", ["sftp", "scp"])
def test_a_session_waits_for_its_last_byte_and_can_be_killed(node: FakeNode, protocol: str, direction: int) -> None:
    async def test() -> None:
        await begin(await limited(node, direction), protocol, direction)
        session = max(node.sessions)
        want = await wanted(node)
        assert want[1:] == ("anna", direction, len(DATA))
        node.tell(lease(FOR_EVER, want._replace(size=len(DATA) - 1)))
        node.ask(KillSession(session))
        await until(lambda: (session, "killed") in node.ended)
        assert not node.has("new") and not any(partial.size for partial in node.partials.values())

    asyncio.run(test())


def test_a_waiting_session_is_drained(own_node: FakeNode) -> None:
    async def test() -> None:
        await begin(await limited(own_node, UP), "sftp", UP)
        await wanted(own_node)
        own_node.ask(Drain(1))
        await until(lambda: [reason for _, reason in own_node.ended] == ["drained"])

    asyncio.run(test())


def test_a_throttled_reply_is_not_interleaved_with_other_replies(node: FakeNode) -> None:
    async def test() -> None:
        sftp = await limited(node, DOWN)
        handle = await sftp.open_file("data", p.FXF_READ)
        node.gate("fs.open")
        check = sftp.send(p.EXTENDED, s("check-file-name"), s("data"), s("md5"), bytes(20))
        sftp.send(p.READ, s(handle), struct.pack(">QI", 0, 32768))
        node.tell(lease(FOR_EVER, (await wanted(node))._replace(size=10)))
        assert (await sftp.stdout.readexactly(13 + 10))[13:] == DATA[:10]
        node.open_gate("fs.open")
        await until(lambda: any(op == "read.end" for op, _ in node.notes))
        node.tell(Limited([]))
        assert await sftp.stdout.readexactly(990) == DATA[10:], "a limit that is lifted needs no lease"
        await sftp.answer(check)
        await sftp.close()

    asyncio.run(asyncio.wait_for(test(), 60))


def test_leases_expire_and_an_idle_worker_stops_its_timer() -> None:
    async def test() -> None:
        now, notes = 0.0, list[Note]()
        pacer = Pacer(lambda want: notes.append(want.note), lambda: now)
        pacer.receive(Limited([(1, "anna", UP)]))
        up, down = pacer.paces(1)
        assert await down.pay(10**9) and pacer._timer is None
        paying = asyncio.create_task(up.pay(100))
        (want,) = (await until(lambda: notes))[0].amounts
        now = LEASE_S
        pacer.receive(lease(0.0, want._replace(size=120)))
        await until(lambda: paying.done() or any(note.unused for note in notes))
        assert not paying.done()
        pacer.receive(lease(now, want._replace(size=130)))
        assert await paying
        now += LEASE_S / 2
        await until(lambda: pacer._timer is None)
        assert [amount.size for note in notes for amount in note.unused] == [120, 30]

    asyncio.run(test())
