"""One line for each operation on names: the id that the worker made, the index, and how it ended."""

from __future__ import annotations

import logging
import time
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from raftmft.core.command import Attrs
from raftmft.core.commands import NoOp
from raftmft.core.manifest import EMPTY
from raftmft.core.outcome import Code, Outcome, Rejection
from raftmft.errors import NoQuorum, OutcomeUnknown, RaftmftError
from raftmft.node.runtime import oplog
from raftmft.node.runtime.errors import Rejected
from raftmft.node.workers.responder import Responder
from raftmft.wire.worker.logins import LoggedIn, LogInByPassword
from raftmft.wire.worker.message import WorkerMessage
from raftmft.wire.worker.names import MakeDirectory, Rename, SetAttrs, Symlink
from raftmft.wire.worker.uploads import Base, BeginUpload, Begun
from tests.support.node.serving import responded

MKDIR = MakeDirectory(41, (b"a",), None)


async def told(work: Any, request: WorkerMessage = MKDIR, operation_id: str = "7f3a.12") -> Any:
    def begin(reply: Responder[Any]) -> None:
        reply.on_end(partial(oplog.write, reply, operation_id, ("anna", "192.0.2.1:7"), time.monotonic()))
        reply.in_task(lambda: work)

    return await responded(begin, request)


async def apply(index: int, value: Any = None, error: Exception | None = None) -> Any:
    await trio.lowlevel.checkpoint()
    oplog.committed(index)
    if error is not None:
        raise error
    return value


async def test_a_line_has_the_operation_id_user_path_and_raft_index(caplog):
    caplog.set_level(logging.INFO)
    begun = Begun(9, 0, 0o644, Base(0, EMPTY, []))
    assert await told(apply(1234, begun), BeginUpload(41, (b"a", b"b\n"))) is begun
    (record,) = caplog.records
    fields = record.fields
    assert fields.pop("ms") >= 0
    assert record.getMessage() == "open to write" and fields == {
        "op": "7f3a.12",
        "session": 41,
        "user": "anna",
        "address": "192.0.2.1:7",
        "path": "/a/b\\u000a",
        "upload": 9,
        "index": 1234,
        "outcome": "ok",
    }


@pytest.mark.parametrize(
    ("error", "outcome"),
    [
        (Rejected(Code.EXISTS, "x"), "exists"),
        (NoQuorum("x"), "no quorum"),
        (OutcomeUnknown("x"), "outcome unknown"),
        (RaftmftError("x"), "failed"),
        (KeyError("x"), "internal"),
    ],
)
async def test_each_kind_of_error_is_logged_with_its_outcome(error, outcome, caplog):
    caplog.set_level(logging.INFO)
    with pytest.raises(type(error)):
        await told(apply(7, error=error))
    assert [(r.fields["outcome"], r.fields["index"]) for r in caplog.records] == [(outcome, 7)]


async def test_a_step_reports_the_index_of_its_command(caplog):
    caplog.set_level(logging.INFO)
    refused = Outcome(8, rejection=Rejection(Code.EXISTS, "x"))
    epoch: Any = SimpleNamespace(submit=lambda command, done, **_: done(refused))

    def begin(reply: Responder[Any]) -> None:
        reply.on_end(partial(oplog.write, reply, "x.1", ("anna", "192.0.2.1:7"), time.monotonic()))
        reply.after_commit(epoch, NoOp())

    with pytest.raises(Rejected):
        await responded(begin, MKDIR)
    assert [(r.levelname, r.fields["outcome"], r.fields["index"]) for r in caplog.records] == [("INFO", "exists", 8)]


async def test_concurrent_operations_log_their_own_raft_index(caplog):
    caplog.set_level(logging.INFO)
    async with trio.open_nursery() as nursery:
        for index in range(1, 20):
            nursery.start_soon(told, apply(index), MKDIR, f"x.{index}")
    assert {(r.fields["op"], r.fields["index"]) for r in caplog.records} == {(f"x.{n}", n) for n in range(1, 20)}


@pytest.mark.parametrize(
    ("message", "reply", "expected"),
    [
        (Rename(41, (b"a",), (b"b",), False), None, {"path": "/a", "target": "/b"}),
        (Symlink(41, (b"a",), b"../b"), None, {"path": "/a", "target": "../b"}),
        (SetAttrs(41, (), Attrs()), None, {"path": "/"}),
        (SetAttrs(41, (), Attrs(), file=3), None, {}),
        (LogInByPassword("anna", "192.0.2.1:7", 1, "secret"), LoggedIn(41, 1000), {}),
    ],
)
async def test_a_line_has_only_the_fields_of_its_request_and_a_bounded_id(message, reply, expected, caplog):
    caplog.set_level(logging.INFO)
    await told(apply(1, reply), message, "x" * 99)
    (record,) = caplog.records
    del record.fields["ms"]
    assert record.fields == {
        "op": "x" * oplog.MAX_ID_CHARS,
        "session": 41,
        "user": "anna",
        "address": "192.0.2.1:7",
        "index": 1,
        "outcome": "ok",
        **expected,
    }


def test_reads_chunk_operations_and_lines_below_the_log_level_are_not_logged(caplog):
    caplog.set_level(logging.INFO)
    assert oplog.is_logged("fs.publish") and not oplog.is_logged("fs.checkpoint")
    for operation in ("chunk.put", "fs.stat", "fs.list", "read.end", "load"):
        assert not oplog.is_logged(operation)
    caplog.set_level(logging.WARNING)
    assert not oplog.is_logged("fs.publish")
