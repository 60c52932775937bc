"""A request to set attributes needs a barrier instead of a log entry if it changes nothing."""

import asyncio
import struct
from unittest.mock import Mock

import pytest

from raftmft.core import commands as c
from raftmft.errors import NoQuorum
from raftmft.files.attrs import FileAttrs
from raftmft.files.errors import Refused
from raftmft.node.runtime.epoch import OPERATION_LIMIT_S
from raftmft.protocols.ssh.sftp import packets as p
from tests.support.files.sender_world import Senders, put
from tests.support.session_model.pipelined import pipelined
from tests.support.worker.raw_client import s

pytestmark = pytest.mark.contract(5)

SAME = FileAttrs(mode=0o644)
OTHER = FileAttrs(mode=0o600)


class Sender:
    """ann's session, which has uploaded the file "in/a". `waits` lists its later barriers and commands."""

    async def begin(self, cluster):
        self.cluster = cluster
        self.files = await cluster.connect()
        await put(self.files, b"in/a", b"content")
        self.waits = []
        self.during_barrier = lambda: None
        self.epoch = cluster.nodes[0].files._epoch
        value = self.epoch.value

        async def count_command(command, **options):
            self.waits.append(type(command).__name__)
            return await value(command, **options)

        async def count_barrier():
            self.waits.append("barrier")
            self.during_barrier()

        self.epoch.value = count_command
        self.epoch.barrier = count_barrier

    async def set(self, path, attrs, **options):
        """Returns what the request has waited for."""
        self.waits.clear()
        await self.files.set_attrs(path, attrs, **options)
        return self.waits

    def entry(self):
        return self.cluster.world.machine.namespace.stat("ann", (b"in", b"a"))

    def records(self):
        return self.cluster.world.machine.audit.query(kind="setstat")


@pytest.fixture
def run(tmp_path):
    async def main(scenario):
        cluster = Senders(tmp_path)
        sender = Sender()
        try:
            await sender.begin(cluster)
            await scenario(sender)
        finally:
            await cluster.close()

    return lambda scenario: asyncio.run(main(scenario))


def test_only_a_request_that_changes_an_attribute_is_committed_and_audited(run):
    async def scenario(sender):
        await sender.files.symlink(b"link", b"in/a")
        times = FileAttrs(atime=1, mtime=2)
        for path, attrs, follow in (
            (b"in/a", OTHER, True),
            (b"in", FileAttrs(mode=0o40700), True),
            (b"link", times, True),
            (b"link", times, False),
            (b"in/a", FileAttrs(mode=0o600, atime=3, mtime=2, uid=1000, gid=1000), True),
        ):
            assert await sender.set(path, attrs, follow=follow) == ["SetStat"]
            assert await sender.set(path, attrs, follow=follow) == ["barrier"]
        assert len(sender.records()) == 5

    run(scenario)


def test_the_same_applies_to_an_open_file(run):
    async def scenario(sender):
        handle = await sender.files.open_read(b"in/a")
        sender.waits.clear()
        for attrs in SAME, OTHER, OTHER:
            await sender.files.set_attrs_of(handle, attrs)
        assert sender.waits == ["barrier", "SetStat", "barrier"]

    run(scenario)


def test_a_change_that_the_barrier_reveals_is_undone_within_the_same_deadline(run):
    async def scenario(sender):
        world = sender.cluster.world
        sender.during_barrier = lambda: world.ok(c.SetStat(world.login(), (b"in", b"a"), c.Attrs(mode=0o600)))
        sender.epoch.submit = Mock(wraps=sender.epoch.submit)
        assert await sender.set(b"in/a", SAME) == ["barrier", "SetStat"]
        assert sender.entry()["mode"] == 0o100644
        assert sender.epoch.submit.call_args.kwargs["timeout_s"] < OPERATION_LIMIT_S

    run(scenario)


@pytest.mark.parametrize(
    "command",
    [
        lambda world: c.UserSet("ann", read_only=True),
        lambda world: c.UserSet("ann", enabled=False),
        lambda world: c.Remove(world.login(), (b"in", b"a")),
    ],
    ids=["read-only", "disabled", "removed"],
)
def test_a_refusal_that_the_barrier_reveals_is_returned(run, command):
    async def scenario(sender):
        world = sender.cluster.world
        sender.during_barrier = lambda: world.ok(command(world))
        with pytest.raises(Refused):
            await sender.set(b"in/a", SAME)
        assert sender.waits == ["barrier", "SetStat"]

    run(scenario)


def test_it_fails_without_a_quorum(run):
    async def scenario(sender):
        sender.epoch.read_then = lambda done, **_: done(NoQuorum("no quorum"))
        with pytest.raises(NoQuorum):
            await sender.set(b"in/a", SAME)

    run(scenario)


def test_pipelined_requests_keep_their_order(run):
    async def scenario(sender):
        await sender.files.symlink(b"link", b"in/a")
        requests = [
            (p.SETSTAT, s(path), struct.pack(">II", 4, mode)) for path, mode in (("link", 0o600), ("in/a", 0o644))
        ]
        sender.waits.clear()
        await pipelined(sender.cluster.sftp_of(sender.files), requests)
        assert sender.waits == ["SetStat", "SetStat"]
        assert sender.entry()["mode"] == 0o100644

    run(scenario)
