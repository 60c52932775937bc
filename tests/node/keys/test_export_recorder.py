"""How the node notices the receipts of key exports."""

from unittest.mock import Mock

import pytest
import trio
import trio.testing

from raftmft.node.host.datadir import DataDir
from raftmft.node.keys import export_recorder
from raftmft.node.keys.export_recorder import LOOK_EVERY_S, record_key_exports


@pytest.mark.parametrize(("age_s", "listings"), [(60, 1), (0, 6)])
async def test_the_directory_is_listed_only_after_a_change(tmp_path, monkeypatch, nursery, mock_clock, age_s, listings):
    async def pass_rounds(count):
        for _ in range(count):
            mock_clock.jump(1.5 * LOOK_EVERY_S)
            await trio.testing.wait_all_tasks_blocked()

    async def without_thread(function, *arguments, **_):
        return function(*arguments)

    changed_ns = tmp_path.stat().st_ctime_ns
    monkeypatch.setattr(export_recorder, "time", Mock(time_ns=lambda: changed_ns + age_s * 10**9))
    monkeypatch.setattr(export_recorder, "list_receipts", listing := Mock(wraps=export_recorder.list_receipts))
    monkeypatch.setattr(trio.to_thread, "run_sync", without_thread)
    nursery.start_soon(record_key_exports, "me", DataDir(tmp_path), Mock(), Mock())
    await trio.testing.wait_all_tasks_blocked()
    await pass_rounds(5)
    assert listing.call_count == listings
    damaged = tmp_path / "key-export.1.json"
    damaged.touch()
    while age_s and tmp_path.stat().st_ctime_ns == changed_ns:  # the directory is not really that old
        tmp_path.touch()
    await pass_rounds(1)
    assert not damaged.exists()
