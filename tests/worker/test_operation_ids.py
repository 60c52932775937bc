"""Each operation of a client has an id that goes with all that the node is asked for it."""

from __future__ import annotations

import asyncio

import pytest

from tests.support.worker.fake_node import FakeNode, wait_for

pytestmark = pytest.mark.slow


def test_each_operation_has_a_unique_id(own_node: FakeNode, tmp_path) -> None:
    (tmp_path / "x").write_bytes(b"y" * 10)
    own_node.sftp(f"mkdir a\nput {tmp_path / 'x'} a/x\nrename a/x a/z\n")
    own_node.sftp("mkdir b\n")
    ids = {op: number for op, number in own_node.op_ids if op in ("fs.begin", "fs.publish", "fs.rename")}
    made = [number for op, number in own_node.op_ids if op == "fs.mkdir"]
    assert len({*ids.values(), *made}) == 5 and all(number.count(".") == 1 for number in (*ids.values(), *made))
    (tag,) = {number.split(".")[0] for number in (*ids.values(), made[0])}
    assert made[1].split(".")[0] != tag, "another channel has another tag"


def test_background_requests_of_an_upload_use_the_id_of_its_open(timed_node: FakeNode) -> None:
    async def run() -> None:
        connection = await timed_node.connect()
        client = await connection.start_sftp_client()
        file = await client.open("p", "wb")
        await file.write(b"z" * 5000)
        await client.mkdir("later")
        await asyncio.to_thread(wait_for, "a checkpoint", lambda: timed_node.ops("fs.checkpoint"))
        connection.abort()
        await asyncio.to_thread(wait_for, "its end", lambda: timed_node.ops("fs.end"))

    asyncio.run(run())
    ids = dict(timed_node.op_ids)
    assert ids["fs.begin"] == ids["fs.checkpoint"] == ids["fs.end"] != ids["fs.mkdir"]
