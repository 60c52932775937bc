"""Only a clear yes accepts, only a clear no refuses; all else is doubt."""

import os
from contextlib import nullcontext

import pytest
import trio

from raftmft.node.actions.base import Failed
from raftmft.node.actions.inspectors import INSPECTORS, Objection
from tests.actions.world import NAMES, job, serve

BACK = b"ICAP/1.0 200 OK\r\nEncapsulated: res-hdr=0, res-body=19\r\n\r\nHTTP/1.1 200 OK\r\n\r\n"


async def inspect(name, work, raised, why, **given):
    options = {**INSPECTORS[name].options, **given}
    INSPECTORS[name].check(options)
    with trio.fail_after(60), pytest.raises(raised, match=why) if raised else nullcontext():
        await INSPECTORS[name].perform(options, work)


@pytest.mark.parametrize(("name", "answer", "raised", "why"), [
    ("icap", b"ICAP/1.0 204 Unmodified\r\n\r\n", None, None),
    ("icap", BACK + b"1\r\nD\r\n3\r\nATA\r\n0\r\n\r\n", None, None),
    ("icap", BACK + b"4\r\nPAGE\r\n0\r\n\r\n", Objection, "blocks"),
    ("icap", BACK.replace(b"1.1 200", b"1.1 403"), Objection, "blocks"),
    ("icap", b"ICAP/1.0 200 OK\r\nX-Infection-Found: Type=0; Threat=Flu;\r\n\r\n", Objection, "^Flu$"),
    ("icap", BACK + b"4\r\nDA", Failed, "hung up"),
    ("icap", b"ICAP/1.0 500 Error\r\n\r\n", Failed, "500"),
    ("icap", b"HTTP/1.1 204 OK\r\n\r\n", Failed, "not ICAP"),
    pytest.param("icap", b"x" * 200_000, Failed, "not ICAP", id="endless"),
    ("http", b"HTTP/1.1 204 OK\r\n\r\n", None, None),
    ("http", b"HTTP/1.1 422 No\r\n\r\nno header\nmore", Objection, "^no header$"),
    *(("http", b"HTTP/1.1 %d So\r\n\r\n" % status, Failed, "no verdict") for status in (202, 302, 403, 500))])
def test_what_servers_answer(name, answer, raised, why):
    async def handle(stream):
        asked = b""
        async for piece in stream:
            if (asked := asked + piece).endswith(b"DATA\r\n0\r\n\r\n" if name == "icap" else b"DATA"):
                break
        assert b"\nBcc" not in asked
        await stream.send_all(answer)

    async def main():
        async with trio.open_nursery() as nursery:
            port = await serve(nursery, handle)
            await inspect(name, job(NAMES[1], b"DATA"), raised, why, url=f"{name}://127.0.0.1:{port}/scan")
            nursery.cancel_scope.cancel()
    trio.run(main)


@pytest.mark.parametrize(("script", "raised", "why"), [
    ("grep -q content", None, None), ("cat; exit 1", Objection, "^content$"), ("echo no; exit 2", Failed, "status 2"),
    ("echo crashed >&2; exit 1", Failed, "crashed")])
def test_how_commands_end(script, raised, why):
    work = job(commands=("/bin/sh",), command_user=str(os.geteuid()))
    trio.run(lambda: inspect("command", work, raised, why, run=f"/bin/sh -c '{script}'"))
