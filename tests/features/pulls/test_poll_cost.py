"""A poll starts no interpreter and imports nothing, whatever kind of server it lists."""

from dataclasses import asdict

import pytest
import trio

from raftmft.features.pulls import fetcher
from raftmft.node.runtime import children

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
