"""The node commits the failures of its clients at a limited rate, and counts every one of them."""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from raftmft.core import commands as c
from raftmft.core.audit.kinds import FAILURE_KINDS, Failure
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.outcome import Outcome
from raftmft.errors import NoQuorum, OutcomeUnknown, RaftmftError
from raftmft.node.services import failure_limits as limits
from raftmft.node.services.failure_limits import COUNT_S, NODE_RATE, SESSION_RATE, USER_RATE, Failed, FailureLimiter
from raftmft.node.services.failures import Failures
from raftmft.wire.commands import encode_envelope
from raftmft.wire.worker.failures import OperationFailed
from tests.support.core.machine_world import World, path

pytestmark = [pytest.mark.slow, pytest.mark.contract(5)]


def failed(name: object, session: int = 1, user: str = "ann") -> Failed:
    return Failed("upload_failed", "quota", "full", user, f"192.0.2.1:{session}", session, path(str(name)))


def test_identical_failures_are_counted_and_do_not_hide_a_different_one() -> None:
    limiter = FailureLimiter()
    for name in ["a"] * 1000 + ["b"]:
        limiter.add(failed(name), 0)
    limiter.release_due(COUNT_S - 1)
    assert list(limiter.ready) == [failed("a"), failed("b")]
    limiter.release_due(COUNT_S)
    assert (limiter.ready[2].path, limiter.ready[2].detail, limiter.ready[2].times) == (path("a"), "full", 999)


def test_excess_failures_are_recorded_as_one_count_when_the_session_ends() -> None:
    limiter = FailureLimiter()
    for name in range(SESSION_RATE.burst + 50):
        limiter.add(failed(name), 0)
    limiter.add(failed("other", session=2), 0)
    assert limiter.end_session(1) and not limiter.end_session(1)
    *own, count = limiter.ready
    assert len(own) == SESSION_RATE.burst + 1
    assert (count.times, count.session, count.user, count.path, count.detail) == (50, 1, "ann", None, limits.VARIOUS)


@pytest.mark.parametrize(("users", "rate"), [(1, USER_RATE), (5000, NODE_RATE)])
def test_reconnecting_does_not_bypass_the_limit_and_all_failures_are_counted(users: int, rate: limits.Rate) -> None:
    limiter = FailureLimiter()
    records = list[Failed]()
    for session in range(1, 5001):
        now_s = session / 50
        for name in "abb":
            limiter.add(failed(name, session, f"user{session % users}"), now_s)
        limiter.end_session(session)
        limiter.release_due(now_s)
        records += limiter.ready
        limiter.ready.clear()
    limiter.release_due(float("inf"))
    records += limiter.ready
    assert sum(record.times for record in records) == 15_000
    assert len(records) <= rate.burst + 100 * rate.per_s + 100 / COUNT_S + 1


def test_memory_is_limited_while_nothing_is_committed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_WAITING", 50)
    monkeypatch.setattr(limits, "MAX_USERS", 10)
    limiter = FailureLimiter()
    for number in range(1, 1001):
        limiter.add(failed(number, number, f"user{number}"), 60.0 * number)
        limiter.end_session(number)
    assert (len(limiter._users), len(limiter._sessions)) == (10, 0)
    limiter.release_due(float("inf"))
    assert (len(limiter.ready), limiter.ready[-1].times, limiter.ready[-1].user) == (51, 950, None)


class Node(World):
    """The service over a real state machine. `errors` are raised by the next commands; an unknown outcome applies."""

    def __init__(self, *level: int) -> None:
        super().__init__(":memory:")
        self.rise(*level)
        self.user()
        self.session = self.login()
        self.errors = list[RaftmftError]()
        self.worker: Any = SimpleNamespace(sessions={self.session: "ann"}, addresses={self.session: "192.0.2.1:5000"})
        self.service = Failures(self.machine, self, "id-n1")  # type: ignore[arg-type]

    async def execute(self, command: c.Command) -> Outcome:
        encode_envelope(c.Envelope(command))
        await trio.sleep(0.01)
        if not self.errors:
            return self.apply(command)
        if isinstance(self.errors[0], OutcomeUnknown):
            self.apply(command)
        raise self.errors.pop(0)

    def report(self, operation: str, where: str | c.Path, reason: str = "permission") -> None:
        names = path(where) if isinstance(where, str) else where
        self.service._report(self.worker, OperationFailed(self.session, operation, names, reason, "why"))

    def records(self, *keys: str) -> list[tuple[Any, ...]]:
        return [
            tuple(record[key] for key in keys)
            for record in self.machine.audit.query()
            if record["kind"] in FAILURE_KINDS
        ]


@pytest.fixture
def node() -> Iterator[Node]:
    yield (made := Node())
    made.machine.abandon()


@pytest.mark.parametrize(("level", "reason"), [(15, "connection lost"), (16, "ended by server")])
async def test_members_of_the_previous_release_get_only_reasons_that_they_know(level: int, reason: str) -> None:
    node = Node(level)
    node.report("upload", "a", "ended by server")
    await node.service.end_session(node.session)
    assert node.records("outcome") == [(f"{reason}: why",)]
    node.machine.abandon()


async def test_records_name_the_path_and_the_folder_as_other_records_do(node: Node) -> None:
    node.ok(
        c.Arrange(
            encode(
                [
                    Change("add", "folder", "f", {}),
                    Change("grant", "user", "ann", {"folder": "f", "at": "/in", "path": "/", "rights": "all"}),
                ]
            )
        )
    )
    node.ok(c.Symlink(node.session, path("link"), b"in"))
    node.report("upload", "link/a")
    node.report("download", (b"caf\xe9\n",))
    node.report("rename to /x", "link")
    node.report("mkdir", "in", "exists")
    node.report("mkdir", "new")
    await node.service.end_session(node.session)
    assert node.records("kind", "path", "target", "outcome") == [
        ("upload_failed", "/in/a", "/:f/a", "permission: why"),
        ("download_failed", r"/caf\xe9\u000a", None, "permission: why"),
        ("operation_failed", "/link", None, "permission: rename to /x: why"),
        ("operation_failed", "/new", None, "permission: mkdir: why"),
    ]


async def test_records_survive_their_session_and_a_loss_of_quorum_exactly_once(
    node: Node, nursery: trio.Nursery, autojump_clock: object
) -> None:
    nursery.start_soon(node.service.run)
    node.errors = [OutcomeUnknown("?"), *[NoQuorum("no quorum")] * 100, OutcomeUnknown("?")]
    for name in "abbb":
        node.report("upload", name)
    await node.service.end_session(node.session)
    node.ok(c.Logout(node.session))
    await trio.sleep(600)
    assert [(name, Failure.parse(outcome).times) for name, outcome in node.records("path", "outcome")] == [
        ("/a", 1),
        ("/b", 1),
        ("/b", 2),
    ]


async def test_a_count_is_committed_while_its_session_continues(
    node: Node, nursery: trio.Nursery, autojump_clock: object
) -> None:
    nursery.start_soon(node.service.run)
    for _ in range(5):
        node.report("upload", "a")
    await trio.sleep(COUNT_S + 1)
    assert node.records("outcome") == [("permission: why",), ("permission (4 times): why",)]
    entries = node.index
    await trio.sleep(3600)
    assert node.index == entries


async def test_the_longest_paths_fit_into_commands(node: Node) -> None:
    for number in range(SESSION_RATE.burst):
        node.report("upload", (b"%d" % number, *[b"\x01" * 255] * 15))
    await node.service.finish()
    assert len(node.records("path")) == SESSION_RATE.burst
