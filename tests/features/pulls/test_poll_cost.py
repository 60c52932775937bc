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
POLL = '''
import sys
from raftmft.features.pulls.process import Calls

def main(link):
    before, calls = set(sys.modules), Calls(link, None)
    calls.connect(*link.receive())
    calls.entries(b"")
    calls.close()
    link.send(*sorted(set(sys.modules) - before))
'''


async def test_polls_start_one_interpreter_between_them(sftp_partner, monkeypatch):
    async def endpoint():
        return sftp_partner.endpoint

    async def counted(command, **options):
        started.append(command)
        return await open_process(command, **options)

    started, open_process = [], trio.lowlevel.open_process
    monkeypatch.setattr(trio.lowlevel, "open_process", counted)
    for _ in range(3):
        poll = fetcher.Fetcher(endpoint, trio.Semaphore(1), fetcher.Progress())
        assert await poll.entries(b"", 10) == []
        await poll.log_out()
    assert len(started) == 1


async def test_a_poll_imports_nothing(each_partner, tmp_path, monkeypatch):
    (folder := tmp_path / "modules").mkdir()
    (folder / "sample_poll.py").write_text(POLL)
    monkeypatch.syspath_prepend(folder)
    async with await children.fork("poll", "sample_poll", each_partner.endpoint.client_modules) as child:
        assert await child.ask(asdict(each_partner.endpoint)) == []


@pytest.fixture
async def polls(monkeypatch, nursery):
    """Polls with shared idle processes. `forked` lists the children that had to be started for them."""
    async def fork(*arguments):
        polls.forked.append(await real_fork(*arguments))
        return polls.forked[-1]

    async def polls(endpoint, work=None):
        async def resolved():
            return endpoint

        poll = fetcher.Fetcher(resolved, slots, fetcher.Progress(), processes)
        entries = await poll.entries(b"", 10)
        if work:
            await work(poll)
        await poll.log_out()
        assert slots.value == 1
        return [entry.name for entry in entries]

    polls.forked, real_fork, slots, processes = [], children.fork, trio.Semaphore(1), idle.IdleProcesses()
    monkeypatch.setattr(children, "fork", fork)
    nursery.start_soon(processes.run)
    return polls


async def test_the_next_poll_reuses_the_process_and_sees_new_files(each_partner, polls):
    assert await polls(each_partner.endpoint) == []
    each_partner.put("a", b"new")
    assert await polls(each_partner.endpoint) == [b"a"]
    assert len(polls.forked) == 1


async def test_a_process_never_gets_other_credentials(sftp_partner, polls):
    await polls(sftp_partner.endpoint)
    await polls(replace(sftp_partner.endpoint, password="another"))
    assert len(polls.forked) == 2


async def test_a_process_that_has_touched_a_file_is_not_reused(sftp_partner, polls):
    async def read(poll):
        with pytest.raises(FileError):
            await poll.digest(RemoteFile(b"gone", 1, 1))

    await polls(sftp_partner.endpoint, read)
    await polls(sftp_partner.endpoint)
    assert len(polls.forked) == 2


async def test_a_session_has_the_address_that_answered(sftp_partner, polls):
    async def fetch(poll):
        with pytest.raises(ConnectionError):
            await poll.fetch(RemoteFile(b"a", 1, 1), None, open_session)

    open_session, port = AsyncMock(side_effect=ConnectionError), sftp_partner.endpoint.port
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.2", port))
        await polls(replace(sftp_partner.endpoint, addresses=["127.0.0.2", "127.0.0.1"]), fetch)
    assert open_session.call_args.args[1] == f"127.0.0.1:{port}"


async def test_an_idle_process_that_has_died_is_replaced(sftp_partner, polls):
    await polls(sftp_partner.endpoint)
    await polls.forked[0].send("no such function")
    assert await polls(sftp_partner.endpoint) == []
    assert len(polls.forked) == 2


async def test_idle_processes_are_limited_and_expire(sftp_partner, nursery, autojump_clock):
    processes = idle.IdleProcesses()
    nursery.start_soon(processes.run)
    offered = [idle.FetchProcess(AsyncMock(), None, sftp_partner.endpoint) for _ in range(idle.MAX_IDLE + 1)]
    assert [processes.keep(one) for one in offered] == [True] * idle.MAX_IDLE + [False]
    await trio.sleep(idle.MAX_IDLE_S + 2 * idle.EXPIRE_EVERY_S)
    assert [one.child.aclose.await_count for one in offered] == [1] * idle.MAX_IDLE + [0]
