"""What one upload waits for, and staged uploads whose chunk is slow, fails or is refused."""

import asyncio
import json
import random
from unittest.mock import Mock

import pytest
from blake3 import blake3

from raftmft.core import commands as c
from raftmft.core.fs.inline_uploads import MAX_INLINE_BYTES, MAX_STAGED_BYTES
from raftmft.core.rules.registry import READ_HERE
from raftmft.errors import FailureCondition, NoQuorum, OutcomeUnknown, RaftmftError
from raftmft.files.attrs import FileAttrs
from raftmft.files.errors import Refused
from raftmft.files.handles import REPLACE
from raftmft.files.inline import LOOK_AHEAD_FILES
from raftmft.files.stream_upload import StreamUpload
from raftmft.files.whole_upload import WholeUpload, announce_size
from raftmft.node.runtime.epoch import OPERATION_LIMIT_S
from raftmft.wire.worker.chunks import PutChunk
from raftmft.wire.worker.uploads import EndUpload, PrepareUpload, Publish, PutFile
from raftmft.wire.worker.whole_files import CheckUpload
from tests.support.session_model.expecting import until
from tests.support.session_model.world import TwoNodes

pytestmark = [pytest.mark.slow, pytest.mark.contract("uploads")]

DATA = random.Random(1).randbytes(100_000)
BLOCK_BYTES = 32 << 10
BY_HTTPS = REPLACE._replace(follows_barrier=True, is_unacknowledged=True)


class Follower:
    """A file session. `waits` lists its barriers, copies and commands."""

    async def begin(self, cluster):
        self.cluster, self.node, self.machine, self.waits = cluster, cluster.nodes[0], cluster.world.machine, []
        self.user = (await cluster.login("ann", 0)).server.session
        self.files = self.node.connections.file_session(self.user)
        self.copy_error = None
        epoch = self.node.files._epoch
        serve = self.node.serve
        value = epoch.value

        async def count_request(request):
            if isinstance(request, PutChunk) or (isinstance(request, CheckUpload) and not request.follows_barrier):
                self.waits.append("copy" if isinstance(request, PutChunk) else "barrier")
                if self.copy_error:
                    raise self.copy_error
            return await serve(request)

        async def count_command(command, **options):
            self.waits.append(type(command).__name__)
            return await value(command, **options)

        async def count_barrier():
            self.waits.append("barrier")

        self.node.serve = count_request
        epoch.value = count_command
        epoch.barrier = count_barrier

    async def written(self, data, name=b"a", announced=0):
        handle = await self.files.open_write(name)
        await announce_size(self.files, handle, announced)
        for at in range(0, len(data), BLOCK_BYTES):
            await self.files.write(handle, at, memoryview(data[at : at + BLOCK_BYTES]))
        return handle

    async def put(self, data, protocol="sftp", name=b"a"):
        """Uploads as the protocol's server does. Returns the round trips, of which a command takes two."""
        self.waits[:] = ["barrier"] * (protocol == "https")  # for its credential
        if protocol in ("sftp", "scp"):
            await self.files.commit(await self.written(data, name, len(data) if protocol == "scp" else 0))
        else:
            async with (
                StreamUpload(self.files, name)
                if protocol == "ftps"
                else WholeUpload(self.files, name, len(data), how=BY_HTTPS)
            ) as upload:
                for at in range(0, len(data), BLOCK_BYTES):
                    await upload.write(memoryview(data[at : at + BLOCK_BYTES]))
                await upload.commit()
        return sum(1 if wait in ("copy", "barrier") else 2 for wait in self.waits)

    async def check_content(self, data):
        assert await (await self.cluster.login("ann", 1)).read_all("a") == data
        namespace = self.machine.namespace
        assert namespace.content(namespace.find("ann", (b"a",)).inode)[2] == blake3(data).hexdigest()

    def has_overwrite(self):
        return self.machine.uploads.attempts.has_any(self.machine.namespace.find("ann", (b"a",)).parent, b"a")


@pytest.fixture
def run(tmp_path):
    async def main(scenario):
        cluster = TwoNodes(tmp_path, ["ann"], is_inline=True)
        follower = Follower()
        try:
            await follower.begin(cluster)
            await scenario(follower)
            registry = follower.node.connections.inline
            assert (registry.bytes, follower.user.budget.handles, follower.machine.uploads.count()) == (0, 0, 0)
        finally:
            await cluster.close()

    return lambda scenario: asyncio.run(main(scenario))


@pytest.mark.parametrize("quota_bytes", [0, 1 << 30])
@pytest.mark.parametrize("protocol", ["sftp", "scp", "ftps", "https"])
def test_an_upload_through_a_follower_takes_the_expected_number_of_round_trips(run, protocol, quota_bytes):
    async def scenario(follower):
        follower.cluster.apply(c.UserSet("ann", quota_bytes=quota_bytes))
        for size, trips in (4000, 3), (MAX_INLINE_BYTES, 3), (MAX_INLINE_BYTES + 1, 4), (MAX_STAGED_BYTES, 4):
            data = random.randbytes(size)
            assert await follower.put(data[::-1], protocol) == trips, follower.waits
            assert await follower.put(data, protocol) == trips + (protocol != "https"), follower.waits
            await follower.check_content(data)
            assert not follower.has_overwrite()
            await follower.files.remove(b"a")

    run(scenario)


def test_a_put_that_is_checked_first_takes_two_requests_to_the_node(run):
    async def scenario(follower):
        follower.node.serve = Mock(wraps=follower.node.serve)
        async with WholeUpload(follower.files, b"a", 3, is_checked_first=True, how=BY_HTTPS) as upload:
            await upload.write(memoryview(b"new"))
            await upload.commit()
        assert [type(call.args[0]) for call in follower.node.serve.call_args_list] == [PrepareUpload, PutFile]

    run(scenario)


@pytest.mark.parametrize("protocol", ["sftp", "scp", "ftps"])
def test_a_rule_adds_no_round_trip_and_gets_each_file_once(run, protocol):
    async def scenario(follower):
        rule = {**READ_HERE, "on": ["upload"], "actions": [{"line": "copy"}]}
        follower.cluster.apply(c.RuleSet("r", json.dumps(rule), 0))
        for data, trips in (DATA, 4), (DATA[:4000], 4), (DATA[::-1], 5):
            assert await follower.put(data, protocol) == trips, follower.waits
            await follower.check_content(data)
        assert len(follower.machine.events.page(rule="r")) == 3 and not follower.has_overwrite()
        handle = await follower.written(b"refused")
        follower.cluster.apply(c.UserSet("ann", read_only=True))
        with pytest.raises(Refused):
            await follower.files.commit(handle)
        assert len(follower.node.failures) == 1
        await follower.check_content(data)

    run(scenario)


@pytest.mark.parametrize("new_files", [1, LOOK_AHEAD_FILES])
def test_an_overwrite_is_committed_before_its_open_returns(run, new_files):
    async def scenario(follower):
        for number in range(new_files):
            await follower.put(b"old", name=b"a" * (number + 1))
        handle = await follower.written(b"")
        assert follower.has_overwrite()
        await follower.files.commit(handle)

    run(scenario)


def test_an_interrupted_put_is_recorded_as_an_unfinished_overwrite_until_the_next_put(run):
    async def scenario(follower):
        await follower.put(b"old")
        async with WholeUpload(follower.files, b"a", 9, how=BY_HTTPS) as upload:
            await upload.write(memoryview(b"new"))
        assert follower.has_overwrite()
        await follower.put(DATA, "https")
        assert not follower.has_overwrite()

    run(scenario)


@pytest.mark.parametrize("meanwhile", ["nothing", "disconnect", "truncate"])
def test_a_slow_chunk_does_not_delay_the_record_of_the_open_and_is_sent_once(run, meanwhile):
    async def scenario(follower):
        gate = follower.node.gates[PutChunk.NAME] = asyncio.Event()
        follower.node.connections.inline.max_staging_s = 0
        handle = await follower.written(DATA)
        closing = asyncio.create_task(follower.files.commit(handle))
        await until(lambda: handle.ordinary is not None and follower.node.held)
        assert follower.machine.uploads.count() == 1
        if meanwhile == "disconnect":
            follower.files.connection_lost()
        elif meanwhile == "truncate":
            await follower.node.connections.file_session(follower.user).set_attrs(b"a", FileAttrs(size=5))
        gate.set()
        await closing
        assert follower.waits.count("copy") == 1 + (meanwhile == "truncate")
        await follower.check_content(DATA[:5] if meanwhile == "truncate" else DATA)

    run(scenario)


def test_the_wait_for_a_slow_chunk_counts_toward_the_deadline_of_the_close(run):
    async def scenario(follower):
        gate = follower.node.gates[PutChunk.NAME] = asyncio.Event()
        follower.node.connections.inline.max_staging_s = 0.05
        handle = await follower.written(DATA)
        epoch = follower.node.files._epoch
        epoch.submit = Mock(wraps=epoch.submit)
        closing = asyncio.create_task(follower.files.commit(handle))
        await until(lambda: handle.ordinary is not None)
        assert epoch.submit.call_args_list[0].kwargs["timeout_s"] <= OPERATION_LIMIT_S - 0.05
        gate.set()
        await closing

    run(scenario)


@pytest.mark.parametrize("reason", ["quota", "unavailable", "ended by server"])
def test_a_failed_staged_upload_publishes_nothing_and_is_reported_once(run, reason):
    async def scenario(follower):
        handle = await follower.written(DATA)
        if reason == "quota":
            follower.cluster.apply(c.UserSet("ann", quota_bytes=10))
        elif reason == "unavailable":
            follower.copy_error = RaftmftError("no quorum").due_to(FailureCondition.TOO_FEW_REACHABLE)
        else:
            follower.cluster.apply(c.Logout(follower.user.id))
            follower.node.servers.clear()
        with pytest.raises(RaftmftError):
            await follower.files.commit(handle)
        assert "RegisterUpload" in follower.waits and not follower.machine.namespace.find("ann", (b"a",)).inode
        assert [(report.reason, report.size) for report in follower.node.failures] == [(reason, len(DATA))]

    run(scenario)


def test_a_nearly_full_quota_refuses_the_write_before_anything_is_stored(run):
    async def scenario(follower):
        follower.cluster.apply(c.UserSet("ann", quota_bytes=len(DATA) - 1))
        with pytest.raises(Refused):
            await follower.written(DATA)
        await follower.files.close()
        assert "copy" not in follower.waits

    run(scenario)


def test_an_interrupted_staged_upload_leaves_a_partial_upload(run):
    async def scenario(follower):
        await follower.files.suspend(await follower.written(DATA))
        assert (await follower.files.stat(b"a")).size == len(DATA)

    run(scenario)


@pytest.mark.parametrize(
    ("step", "error"),
    [
        (Publish, NoQuorum("no quorum")),
        (Publish, OutcomeUnknown("unknown")),
        (PutChunk, RaftmftError("no quorum: 0 of 1 other members").due_to(FailureCondition.TOO_FEW_REACHABLE)),
    ],
)
def test_a_close_waits_only_once_for_a_missing_quorum(run, step, error):
    async def scenario(follower):
        async def without_quorum(request):
            if isinstance(request, step):
                raise error
            if isinstance(request, EndUpload):
                await has_quorum.wait()
            return await serve(request)

        handle = await follower.written(DATA)
        await follower.files.write(handle, len(DATA) + 1, memoryview(b"a gap makes the upload an ordinary one"))
        serve = follower.node.serve
        has_quorum = asyncio.Event()
        follower.node.serve = without_quorum
        closing = asyncio.create_task(follower.files.commit(handle))
        has_replied, _ = await asyncio.wait([closing], timeout=30)
        has_quorum.set()
        assert has_replied and isinstance(closing.exception(), RaftmftError)
        await until(lambda: not follower.machine.uploads.count())

    run(scenario)


def test_setting_the_times_of_another_file_leaves_an_upload_inline(run):
    async def scenario(follower):
        await follower.put(b"earlier", name=b"b")
        handle = await follower.written(b"content")
        follower.waits.clear()
        await follower.files.set_attrs(b"b", FileAttrs(atime=1, mtime=2))
        await follower.files.commit(handle)
        assert follower.waits == ["barrier", "SetStat", "PutFile"]
        assert (await follower.files.stat(b"b")).mtime == 2

    run(scenario)


@pytest.mark.parametrize("path", [b"d/", b"d/.", b"link/"])
def test_the_stat_of_a_path_with_a_trailing_slash_takes_one_barrier(run, path):
    async def scenario(follower):
        await follower.files.mkdir(b"d")
        await follower.files.symlink(b"link", b"d")
        wanted = await follower.files.stat(b"d")
        follower.waits.clear()
        assert await follower.files.stat(path, follow=False) == wanted
        assert follower.waits == ["barrier"]

    run(scenario)
