"""The next files of a queue are written ahead, get their names in order, and leave nothing behind."""

import asyncio
import json
import math
import shlex
from types import SimpleNamespace
from unittest.mock import AsyncMock, call

import pytest
import trio
import trio.testing
from asyncssh import SFTPFailure

from raftmft.core import commands as c
from raftmft.features.connections import endpoints
from raftmft.features.rules import corrections
from raftmft.features.rules.actions import push, push_pool
from raftmft.outbound.push_link import MAX_FILES_AHEAD
from raftmft.outbound.work_ahead import WriteAhead
from tests.support.cluster.harness import wait_for
from tests.support.core.machine_world import WAIT_MS
from tests.support.partners.directories import on_minio
from tests.support.partners.scripted import ScriptedServer, Session
from tests.support.rules.action_node import RULES, Node
from tests.support.rules.push_target import remote
from tests.support.rules.sftp_partner import Files

pytestmark = [pytest.mark.slow, pytest.mark.contract(4)]

__all__ = ["remote"]
NAMES = [f"f{number:02}" for number in range(MAX_FILES_AHEAD + 8)]


class Sender(Node):
    """Each uploaded file contains its name."""

    def __init__(self, folder, monkeypatch):
        super().__init__(folder)
        self.ok(c.ConfigSet("rules.allowed_hosts", "127.0.0.1"))
        self.monkeypatch = monkeypatch
        self.commands = []

    async def execute(self, command):
        self.commands.append(type(command))
        return await super().execute(command)

    async def to_sftp(self, partner, names=NAMES, options=""):
        login = shlex.join(f"{name}={value}" for name, value in partner.options.items())
        await self.rule(f"push {login} {options}")
        self.queue(names)

    async def to_connection(self, endpoint, names=NAMES, **fields):
        async def endpoint_of(*_, **__):
            return endpoint

        self.monkeypatch.setattr(endpoints, "endpoint_of", endpoint_of)
        self.monkeypatch.setattr(corrections, "server_of", lambda *_: endpoint)
        self.ok(c.ConnectionSet("bank", json.dumps({"url": "ftps://u@bank.example", **fields})))
        await self.rule("push connection=bank")
        self.queue(names)

    def queue(self, names):
        for name in names:
            self.upload(name.encode(), name.encode())
        self.now_ms += WAIT_MS + 1

    def upload_as_bob(self, name):
        self.ok(c.UserAdd("bob"))
        self.session = self.login("bob")
        self.upload(name.encode(), b"from bob")
        self.now_ms += WAIT_MS + 1

    async def deliver(self, first=1, last=None):
        for number in range(first, (last or len(self.events_of("r"))) + 1):
            event = await self.attempt(number)
            assert (event.state, event.error) == ("done", "")


@pytest.fixture(autouse=True)
async def pool():
    pool = push_pool.current()
    pool.idle_s = pool.first_answer_s = math.inf
    return pool


@pytest.fixture
def sender(tmp_path_factory, monkeypatch):
    return Sender(tmp_path_factory.mktemp("node"), monkeypatch)


def contents(names):
    return {name: name.encode() for name in names}


async def wait_for_files_ahead(remote):
    await trio.to_thread.run_sync(wait_for, "the files ahead", lambda: len(remote.closed) == 1 + MAX_FILES_AHEAD)


async def end_session(pool, *, is_killed=False):
    [pusher] = pool._idle
    pool.take(pusher.account)
    await (pusher.child.aclose() if is_killed else pusher.log_out())


async def test_each_file_is_written_once_and_renamed_in_order(sender, remote):
    renamed = []
    remote.hooks["renamed"] = lambda _, name: renamed.append(name)
    await sender.to_sftp(remote)
    await sender.deliver(last=1)
    await wait_for_files_ahead(remote)
    assert renamed == NAMES[:1]
    await sender.deliver(first=2)
    assert renamed == NAMES
    assert remote.files() == contents(NAMES)
    assert len(remote.closed) == len(NAMES)
    assert sender.commands.count(c.PushesReserve) == 2


async def test_each_kind_of_server_gets_all_files(sender, each_partner):
    await sender.to_connection(each_partner.endpoint, NAMES[:5])
    await sender.deliver()
    assert each_partner.files() == contents(NAMES[:5])


async def test_a_key_is_looked_up_once_and_before_its_turn(sender, s3_proxy):
    def looked_up():
        return [request.path.rpartition("/")[2] for request in s3_proxy.requests if request.method == "HEAD"]

    await sender.to_connection(on_minio(s3_proxy.minio, s3_proxy.port).endpoint, NAMES[:3])
    await sender.deliver(last=2)
    await trio.to_thread.run_sync(wait_for, "the third look-up", lambda: looked_up() == NAMES[:3])


@pytest.mark.parametrize("limit", [1, 3])
async def test_a_limit_on_handles_fails_no_file(sender, remote, monkeypatch, limit):
    open_file = Files.open

    def open_within_limit(server, *arguments):
        if len(server._writing) >= limit:
            raise SFTPFailure("too many open files")
        return open_file(server, *arguments)

    monkeypatch.setattr(Files, "open", open_within_limit)
    await sender.to_sftp(remote)
    await sender.deliver(last=1)
    await wait_for_files_ahead(remote)
    await sender.deliver(first=2)
    assert remote.files() == contents(NAMES)


@pytest.mark.parametrize(("sessions", "fields", "logins"), [(3, {}, 3), (1, {}, 3), (3, {"parallel": 1}, 1)])
async def test_ftps_keeps_within_the_limits_on_sessions(sender, sessions, fields, logins):
    def log_in(session, password):
        is_allowed = server.sessions.index(session) < sessions
        return Session.do_PASS(session, password) if is_allowed else "421 Too many connections"

    with ScriptedServer() as server:
        server.script["PASS"] = log_in
        await sender.to_connection(server.endpoint, **fields)
        await sender.deliver()
        assert server.files == {f"/{name}": name.encode() for name in NAMES}
        assert server.stored_bytes == len("".join(NAMES))
        assert len(server.sessions) == logins


async def test_a_logout_removes_the_files_ahead(sender, each_partner, pool):
    await sender.to_connection(each_partner.endpoint, NAMES[:5])
    await sender.deliver(last=1)
    await end_session(pool)
    assert each_partner.files() == contents(NAMES[:1])


async def test_only_a_second_logout_with_unused_files_pauses_writing_ahead(pool):
    pool.note_unused_files("bank")
    assert pool.may_work_ahead("bank")
    pool.note_unused_files("bank")
    assert not pool.may_work_ahead("bank")


async def test_a_push_that_is_canceled_removes_the_files_ahead(sender, remote):
    await sender.to_sftp(remote)
    await sender.deliver(last=1)
    await wait_for_files_ahead(remote)
    await sender.api.do("PATCH", f"{RULES}/r", {"enabled": False})
    assert "canceled" in (await sender.attempt(2)).error
    assert remote.files() == contents(NAMES[:1])


async def test_another_process_replaces_the_files_of_a_dead_one(sender, remote, pool):
    await sender.to_sftp(remote)
    await sender.deliver(last=1)
    await wait_for_files_ahead(remote)
    await end_session(pool, is_killed=True)
    await sender.deliver(first=2)
    assert remote.files() == contents(NAMES)


async def test_a_file_that_the_partner_has_created_meanwhile_is_kept(sender, remote):
    await sender.to_sftp(remote)
    await sender.deliver(last=1)
    await wait_for_files_ahead(remote)
    (remote.root / NAMES[1]).write_bytes(b"theirs")
    assert "different content" in (await sender.attempt(2)).error
    assert remote.files() == contents(NAMES[:1]) | {NAMES[1]: b"theirs"}


async def test_two_files_for_one_target_are_compared(sender, remote, monkeypatch):
    monkeypatch.setattr(Files, "rename", Files.posix_rename)  # such a server would replace the file
    await sender.to_sftp(remote, ["a.1", "b.1", "b.2"], "to={{stem}}")
    await sender.deliver(last=2)
    assert "different content" in (await sender.attempt(3)).error
    assert remote.files() == {"a": b"a.1", "b": b"b.1"}


async def test_a_look_up_does_not_outlive_another_delivery(sender, remote, monkeypatch):
    monkeypatch.setattr(Files, "rename", Files.posix_rename)
    await sender.to_sftp(remote, NAMES[:3])
    sender.upload_as_bob(NAMES[2])
    await sender.deliver(last=2)
    await sender.deliver(first=4)
    assert "different content" in (await sender.attempt(3)).error
    assert remote.files()[NAMES[2]] == b"from bob"


async def test_collected_temporary_files_are_not_sent_again(sender, remote):
    await sender.to_sftp(remote)
    await sender.deliver(last=1)
    await wait_for_files_ahead(remote)
    for name in remote.files():
        remote.collect(name)
    for number in (2, 3):
        assert "the outcome is unknown" in (await sender.attempt(number)).error
    assert not remote.files()


async def test_a_write_that_hangs_does_not_prevent_the_cleanup():
    async def write(path, content):
        if path == b"slow":
            await asyncio.Event().wait()

    async def log_out():
        files = WriteAhead(None, writer)
        files.add(b"slow", b"")
        files.add(b"quick", b"")
        await asyncio.sleep(0)
        await files.aclose()

    writer = SimpleNamespace(max_writes=2, write=write, remove=AsyncMock())
    await trio.to_thread.run_sync(asyncio.run, log_out())
    assert writer.remove.await_args_list == [call(b"quick"), call(b"slow")]


async def test_a_second_ftps_sender_logs_in_after_the_extra_sessions(sender, pool, monkeypatch):
    start = push._start
    delivered_at_start = []

    async def note_start(endpoint):
        delivered_at_start.append(sum(command.startswith("RNTO") for command in server.commands))
        return await start(endpoint)

    monkeypatch.setattr(push, "_start", note_start)
    with ScriptedServer() as server:
        await sender.to_connection(server.endpoint, NAMES[:8])
        sender.upload_as_bob("b")
        await sender.deliver(last=1)
        pusher = pool.take(f"u@127.0.0.1:{server.endpoint.port}")  # as if it were delivering the second file
        async with trio.open_nursery() as nursery:
            nursery.start_soon(sender.deliver, 9)
            await trio.testing.wait_all_tasks_blocked()
            await pool.release(pusher)
            await sender.deliver(2, 8)
        assert delivered_at_start == [0, 8]


async def test_a_changed_rule_does_not_deliver_what_was_written_ahead(sender, remote, pool):
    await sender.to_sftp(remote, NAMES[:2], "to={{sent_name}}")
    await sender.deliver(last=1)
    [action] = (await sender.api.get(f"{RULES}/r"))["actions"]
    await sender.api.do("PATCH", f"{RULES}/r", {"actions": ["convert from=utf-8 charset=utf-16-le", action]})
    sender.ok(c.EventsFollow(sender.machine.events.get(2).member, (2,)))
    await sender.deliver(first=2)
    assert remote.files() == contents(NAMES[:1]) | {NAMES[1]: NAMES[1].encode("utf-16-le")}


async def test_nothing_is_written_ahead_without_temporary_names(sender, remote):
    await sender.to_sftp(remote, NAMES[:3], "temporary=no")
    await sender.deliver()
    assert remote.closed == NAMES[:3]
