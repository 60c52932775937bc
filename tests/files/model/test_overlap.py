"""Pipelined requests of one channel wait together, and have the results that they would have one at a time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from raftmft.errors import NoQuorum
from raftmft.files.attrs import FileAttrs
from raftmft.protocols.ssh.sftp import packets as p
from raftmft.protocols.ssh.sftp.attrs import encode_attrs
from tests.support import tiers
from tests.support.session_model.pipelined import changes_in, opening, pipelined, run_twins, writing
from tests.support.session_model.seeds import NEVER_TIMINGS
from tests.support.session_model.world import Client, TwoNodes
from tests.support.worker.raw_client import Status, s
from tests.support.worker.worker_changes import HANG_LIMIT_S

pytestmark = [pytest.mark.slow, pytest.mark.contract("uploads")]
NAMES = [f"file{number}" for number in range(16)]


def run(folder: Path, test: Callable[[TwoNodes, Client], Awaitable[None]], *, is_inline: bool = True) -> None:
    async def main() -> None:
        cluster = TwoNodes(folder, ["ann"], is_inline=is_inline, timings=NEVER_TIMINGS)
        async with asyncio.timeout(HANG_LIMIT_S):
            await test(cluster, await cluster.login("ann", 0))
            await cluster.close()

    asyncio.run(main())


class Rounds:
    """Holds barriers and commits until `size` of them wait together, and counts these rounds."""

    def __init__(self, cluster: TwoNodes, size: int) -> None:
        self.size = size
        self.count = 0
        self.waiting = list[asyncio.Future[None]]()
        cluster.round_trip = self._wait

    async def _wait(self) -> None:
        self.waiting.append(released := asyncio.Future())
        if len(self.waiting) == self.size:
            asyncio.get_running_loop().call_soon(self.release)
        await released

    def release(self, error: Exception | None = None) -> None:
        self.count += 1
        while self.waiting:
            released = self.waiting.pop(0)
            released.set_exception(error) if error else released.set_result(None)

    async def until_waiting(self, count: int) -> None:
        """Also gives further requests the chance to arrive, which none may take."""
        while len(self.waiting) < count:
            await asyncio.sleep(0)
        for _ in range(100):
            await asyncio.sleep(0)
        assert len(self.waiting) == count


async def succeed(sftp: Client, packets: list) -> list:
    results = await pipelined(sftp, packets)
    assert not [result for result in results if isinstance(result, Status)]
    return results


def changes(cluster: TwoNodes) -> list[tuple[str, str]]:
    return changes_in(cluster.world.machine.audit.query(user="ann"))


@pytest.mark.parametrize("seed", tiers.scaled(range(4), range(60)))
def test_pipelined_requests_have_the_results_of_sequential_ones(seed):
    report = run_twins(seed, 300)
    assert not report.failure, "\n".join(report.trace[-40:])


@pytest.mark.parametrize("is_inline", [True, False])
@pytest.mark.parametrize("blocks", [1, 7])
def test_sixteen_puts_share_their_barriers_and_commits(tmp_path, blocks, is_inline):
    async def test(cluster, sftp):
        for most in (2, 3):  # new files, then overwrites
            rounds = Rounds(cluster, len(NAMES))
            handles = await succeed(sftp, [opening(name) for name in NAMES])
            await succeed(
                sftp, [writing(handle, block * 16_000, handle * 2000) for handle in handles for block in range(blocks)]
            )
            await succeed(sftp, [(p.CLOSE, s(handle)) for handle in handles])
            assert rounds.count <= most
        assert changes(cluster) == 2 * [("publish", f"/{name}") for name in NAMES]

    run(tmp_path, test, is_inline=is_inline)


def test_sixteen_pipelined_metadata_requests_take_one_round_trip(tmp_path):
    async def test(cluster, sftp):
        for name in NAMES:
            await sftp.put(name, b"")
        for request in (
            lambda name: (p.STAT, s(name)),
            lambda name: opening(name, p.FXF_READ),
            lambda name: (p.SETSTAT, s(name), encode_attrs(FileAttrs(mode=0o600))),
            lambda name: (p.RENAME, s(name), s(name + "x")),
            lambda name: (p.REMOVE, s(name + "x")),
            lambda name: (p.MKDIR, s(name)),
        ):
            rounds = Rounds(cluster, len(NAMES))
            await succeed(sftp, list(map(request, NAMES)))
            assert rounds.count == 1
        assert all(await pipelined(sftp, [(p.MKDIR, s(name)) for name in NAMES]))
        assert rounds.count == 2, "an existing name does not hold up the others"

    run(tmp_path, test)


def test_two_hundred_open_files_cost_one_entry_each(tmp_path):
    async def test(cluster, sftp):
        before = cluster.world.index
        handles = await succeed(sftp, [opening(str(number)) for number in range(200)])
        await succeed(sftp, [(p.CLOSE, s(handle)) for handle in handles])
        assert cluster.world.index - before == 200

    run(tmp_path, test)


def test_an_open_sees_an_earlier_close_of_the_same_file_through_another_path(tmp_path):
    async def test(cluster, sftp):
        await sftp.call(p.SYMLINK, s("."), s("here"))
        first = await sftp.open_file("file", p.FXF_WRITE | p.FXF_CREAT | p.FXF_TRUNC, FileAttrs(mode=0o600))
        rounds = Rounds(cluster, 0)
        replies = asyncio.create_task(succeed(sftp, [(p.CLOSE, s(first)), opening("here/file")]))
        await rounds.until_waiting(2)
        del cluster.round_trip
        rounds.waiting.reverse()
        rounds.release()
        assert (await sftp.call(p.FSTAT, s((await replies)[1]))).mode & 0o777 == 0o600

    run(tmp_path, test)


def test_a_marker_that_overtakes_its_data_in_the_log_is_published_after_it(tmp_path):
    async def test(cluster, sftp):
        handles = await succeed(sftp, [opening("data"), opening("marker")])
        await sftp.write(handles[0], 0, bytes(1_200_000))
        rounds = Rounds(cluster, 0)
        replies = asyncio.create_task(succeed(sftp, [(p.CLOSE, s(handle)) for handle in handles]))
        await rounds.until_waiting(2)
        del cluster.round_trip
        rounds.waiting.reverse()
        rounds.release()
        await replies
        assert changes(cluster) == [("publish", "/data"), ("publish", "/marker")]

    run(tmp_path, test)


def test_a_lost_connection_publishes_nothing_behind_an_unfinished_write(tmp_path):
    async def test(cluster, sftp):
        data, marker = await succeed(sftp, [opening("data"), opening("marker")])
        await sftp.write(marker, 0, b"done")
        rounds = Rounds(cluster, 0)
        for packet in (writing(data, 5, b"after a gap"), (p.CLOSE, s(data)), (p.CLOSE, s(marker))):
            sftp.send(*packet)
        await rounds.until_waiting(1)
        del cluster.round_trip
        rounds.release()
        await sftp.lose()
        assert changes(cluster) == []
        assert cluster.world.machine.namespace.stat("ann", (b"marker",))["partial"]
        assert sftp.server.session.handle_count == sftp.server.session.overlapping.used == 0

    run(tmp_path, test)


def test_requests_behind_a_timeout_fail_without_waiting_again(tmp_path):
    async def test(cluster, sftp):
        rounds = Rounds(cluster, 0)
        sftp.channel.engine.max_wait_s = 0
        replies = asyncio.create_task(pipelined(sftp, [(p.MKDIR, s("a")), (p.RMDIR, s("a")), (p.STAT, s("a"))] * 70))
        await rounds.until_waiting(1)
        rounds.release(NoQuorum("no quorum"))
        assert all("no quorum" in status.text for status in await replies)
        del cluster.round_trip
        await sftp.call(p.MKDIR, s("a"))

    run(tmp_path, test)


def test_a_login_and_a_worker_limit_their_requests_at_the_node(tmp_path):
    async def test(cluster, _):
        rounds = Rounds(cluster, 0)
        replies = []
        for total in (64, 128, 129):
            sftp = await cluster.login("ann", 0)
            replies.append(asyncio.create_task(succeed(sftp, [(p.MKDIR, s(f"{total}-{n}")) for n in range(100)])))
            await rounds.until_waiting(total)
        del cluster.round_trip
        rounds.release()
        await asyncio.gather(*replies)

    run(tmp_path, test)
