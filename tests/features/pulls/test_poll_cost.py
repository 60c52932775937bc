"""A poll starts no interpreter and imports nothing, whatever kind of server it lists, and can reuse a process."""

import socket
from dataclasses import asdict, replace
from unittest.mock import AsyncMock

import pytest
import trio

from raftmft.core.pulls.files import RemoteFile
from raftmft.features.pulls import fetcher, idle
from raftmft.node.runtime import children
from raftmft.outbound.remote.base import FileError

pytestmark = pytest.mark.slow
POLL = """
import sys
from raftmft.features.pulls.process import Calls

def main(link):
    before, calls = set(sys.modules), Calls(link, None)
    calls.connect(*link.receive())
    calls.entries(b"")
    calls.close()
    link.send(*sorted(set(sys.modules) - before))
"""


@pytest.fixture
async def polls(monkeypatch, nursery):
    """Polls with shared idle processes. `forked` lists the children that had to be started for them, and
    `interpreters` the commands. Each test starts a fork server, which is most of its cost.
    """

    async def open_process(command, **options):
        polls.interpreters.append(command)
        return await real_open_process(command, **options)

    async def fork(*arguments, **options):
        polls.forked.append(await real_fork(*arguments, **options))
        return polls.forked[-1]

    async def polls(endpoint, work=None):
        async def resolved():
            return endpoint

        poll = fetcher.Fetcher(resolved, slots, fetcher.PullProgress(), processes)
        entries = await poll.entries(b"", 10)
        if work:
            await work(poll)
        await poll.log_out()
        assert slots.value == 1
        return [entry.name for entry in entries]

    polls.forked, real_fork, slots, processes = [], children.fork, trio.Semaphore(1), idle.IdleProcesses()
    polls.interpreters = []
    real_open_process = trio.lowlevel.open_process
    monkeypatch.setattr(children, "fork", fork)
    monkeypatch.setattr(trio.lowlevel, "open_process", open_process)
    nursery.start_soon(processes.run)
    return polls


async def test_a_poll_imports_nothing_and_the_next_one_reuses_its_process(each_partner, polls, tmp_path, monkeypatch):
    (folder := tmp_path / "modules").mkdir()
    (folder / "sample_poll.py").write_text(POLL)
    monkeypatch.syspath_prepend(folder)
    async with await children.fork("poll", "sample_poll", each_partner.endpoint.client_modules) as child:
        assert await child.ask(asdict(each_partner.endpoint)) == []

    polls.forked.clear()
    assert await polls(each_partner.endpoint) == []
    each_partner.put("a", b"new")
    assert await polls(each_partner.endpoint) == [b"a"]
    assert len(polls.forked) == 1


async def test_a_process_is_not_reused_after_a_file_or_its_death_or_with_other_credentials(sftp_partner, polls):
    async def read(poll):
        with pytest.raises(FileError):
            await poll.digest(RemoteFile(b"gone", 1, 1))

    await polls(sftp_partner.endpoint, read)
    await polls(sftp_partner.endpoint)
    assert len(polls.forked) == 2, "the first process has touched a file"

    await polls.forked[1].send("no such function")
    assert await polls(sftp_partner.endpoint) == []
    assert len(polls.forked) == 3, "the second process has died"

    await polls(replace(sftp_partner.endpoint, password="another"))
    assert len(polls.forked) == 4, "the third process has other credentials"
    await polls(replace(sftp_partner.endpoint, allows_legacy_algorithms=True))
    assert len(polls.forked) == 5, "no process allows these algorithms"
    assert len(polls.interpreters) == 1


async def test_a_session_has_the_address_that_answered(sftp_partner, polls):
    async def fetch(poll):
        with pytest.raises(ConnectionError):
            await poll.fetch(RemoteFile(b"a", 1, 1), None, open_session)

    open_session = AsyncMock(side_effect=ConnectionError)
    port = sftp_partner.endpoint.port
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.2", port))
        await polls(replace(sftp_partner.endpoint, addresses=["127.0.0.2", "127.0.0.1"]), fetch)
    assert open_session.call_args.args[1] == f"127.0.0.1:{port}"


async def test_idle_processes_are_limited_and_expire(sftp_partner, nursery, autojump_clock):
    processes = idle.IdleProcesses()
    nursery.start_soon(processes.run)
    offered = [idle.FetchProcess(AsyncMock(), None, sftp_partner.endpoint) for _ in range(idle.MAX_IDLE + 1)]
    assert [processes.keep(one) for one in offered] == [True] * idle.MAX_IDLE + [False]
    await trio.sleep(idle.MAX_IDLE_S + 2 * idle.EXPIRE_EVERY_S)
    assert [one.child.aclose.await_count for one in offered] == [1] * idle.MAX_IDLE + [0]
