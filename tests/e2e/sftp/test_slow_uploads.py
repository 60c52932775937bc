"""The checkpoints of a slow upload store each byte once, and survive whatever other content survives."""

import asyncio
import json
import os

import pytest

from raftmft.core.manifest import CHUNK_SIZE, IN_PIECES, SLOW_TAIL_IDS
from tests.support.clients.sessions import connect
from tests.support.cluster.harness import wait_for
from tests.support.cluster.injection import FAST_REPAIR, FAST_SWEEP
from tests.support.worker.raw_client import PUT, RESUME

pytestmark = pytest.mark.timings(FAST_REPAIR, FAST_SWEEP)
STEP = 50_000
START = SLOW_TAIL_IDS * CHUNK_SIZE


def test_a_slow_upload_survives_a_kill_a_member_removal_a_key_change_a_sweep_and_a_rename(five, tmp_path):
    data = os.urandom(START + 15 * STEP)

    def ask(*words):
        return json.loads(five.run(*words, "-o", "json", node="n2").stdout)

    async def send(node, flags, offset, ends):
        sftp = await connect(five, node)
        handle = await sftp.open_file(name := "first" if flags == PUT else "slow", flags)
        for end in ends:
            await sftp.write(handle, offset, data[offset:end])
            await sftp.checkpoint(name)
            offset = end
        if name != "slow":
            await sftp.rename(name, "slow")
        five.kill(node)
        sftp.connection.abort()
        five.wait_ready(*five.running())

    asyncio.run(send("n5", PUT, 0, range(START, START + 7 * STEP, STEP)))
    five.run("member", "remove", "n5", "--force", "--yes", node="n2")  # which also adds a content key
    wait_for("the repair", lambda: ask("file", "show", "/demo/slow")["health"] == "ok")
    assert [row["disagreements"] for row in ask("gc", "audit")["members"]] == [0] * 4
    asyncio.run(send("n4", RESUME, START + 6 * STEP, range(START + 7 * STEP, START + 11 * STEP, STEP)))
    shown = ask("file", "show", "/demo/slow")
    assert (shown["size"], shown["depth"]) == (START + 10 * STEP, IN_PIECES)
    assert [chunk["number"] for chunk in shown["chunks"]] == [None, *range(SLOW_TAIL_IDS), *[SLOW_TAIL_IDS] * 10]
    (tmp_path / "local").write_bytes(data)
    five.sftp("n1", f"reput {tmp_path}/local slow\nget slow {tmp_path}/back")
    assert (tmp_path / "back").read_bytes() == data
