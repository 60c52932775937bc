"""A file of 1 TiB: everything that clients do with one, and no process ever takes it whole into memory."""

from __future__ import annotations

import asyncio
import hashlib
import json
import random
from pathlib import Path

import pytest

from bench.transfer.huge_file import GIB, MIB, PING_S, connect, life
from tests.support import tiers
from tests.support.cluster.harness import Cluster
from tests.support.worker.raw_client import PUT, RESUME

MAX_GROWN_MIB = 48.0
"""Its ids alone are 32 MiB, three times as much as Python objects; the bytes of its chunks would be a million MiB."""
MAX_STEP_S = 8.0


@pytest.mark.timed
def test_a_file_of_1_tib_needs_bounded_memory_and_time(
    shared_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bench.transfer.huge_file.PING_S", tiers.scaled(0.1, PING_S))  # the lag is not asserted
    user = "anysize"
    key = shared_cluster.about["users"][0]["key"]
    shared_cluster.run("user", "add", user, "--key", str(Path(key + ".pub")))
    for row in asyncio.run(life(shared_cluster, 1024 * GIB, user, key, is_short=True)):
        assert max(row["node_mib"], row["worker_mib"]) < MAX_GROWN_MIB, row
        tiers.assert_within(row["ms"] / 1000, MAX_STEP_S, row["step"])


def test_an_upload_with_index_chunks_resumes_through_another_node(shared_cluster: Cluster) -> None:
    first, other = shared_cluster.names[:2]
    key = shared_cluster.about["users"][0]["key"]
    shared_cluster.run("user", "add", "grows", "--key", key + ".pub")
    dice = random.Random(5)
    zeros = tiers.scaled(60 * MIB, 0)  # zeros cost no copies
    data = dice.randbytes(2 * MIB) + bytes(zeros) + dice.randbytes(68 * MIB + 500 - zeros)

    async def run() -> None:
        sftp = await connect(shared_cluster, first, "grows", key)
        handle = await sftp.open_file("f", PUT)
        await sftp.write(handle, 0, data[: 66 * MIB + 9])
        await sftp.checkpoint("f")
        sftp.connection.abort()
        shown = json.loads(
            (
                await asyncio.to_thread(shared_cluster.run, "file", "show", "/grows/f", "--first", "60", "-o", "json")
            ).stdout
        )
        assert (shown["partial"], shown["size"]) == (True, 66 * MIB + 9)
        assert shown["depth"] in (2, 3), "a busy machine can make this a slow upload"
        assert [chunk["number"] for chunk in shown["chunks"]] == [None, *range(60, 67)]
        sftp = await connect(shared_cluster, other, "grows", key)
        assert (await sftp.stat("f")).size == 66 * MIB + 9
        handle = await sftp.open_file("f", RESUME)
        await sftp.write(handle, 66 * MIB + 9, data[66 * MIB + 9 :])
        await sftp.close_handle(handle)
        await sftp.close()
        sftp = await connect(shared_cluster, first, "grows", key)
        assert hashlib.sha256(await sftp.read_all("f")).digest() == hashlib.sha256(data).digest()
        await sftp.close()

    asyncio.run(run())
