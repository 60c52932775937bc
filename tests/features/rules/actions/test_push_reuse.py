"""Consecutive pushes share a process and its login, unless that could be wrong."""

from __future__ import annotations

import math
import shutil
from collections import Counter
from collections.abc import AsyncGenerator, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio
from asyncssh import SFTPConnectionLost, SFTPFailure, SFTPPermissionDenied

from raftmft.features.rules.actions import push_pool
from raftmft.features.rules.actions.push_pool import PushPool
from raftmft.node.egress.errors import Failed
from raftmft.outbound.remote.endpoint import BUCKETS, DIRECTORY, Endpoint
from tests.support.cluster.harness import wait_for
from tests.support.cluster.lines import ServerLine
from tests.support.partners import directories
from tests.support.partners.mounts import marked
from tests.support.partners.scripted import ScriptedServer, Session
from tests.support.rules.action_world import do, job, machine
from tests.support.rules.push_target import HOST, SECOND, remote
from tests.support.rules.sftp_partner import Files, Partner

pytestmark = pytest.mark.slow

__all__ = ["remote"]


@pytest.fixture(autouse=True)
async def pool() -> PushPool:
    """No time limit applies, unless a test sets one."""
    pool = push_pool.current()
    pool.idle_s = pool.first_answer_s = math.inf
    return pool


@pytest.fixture
def line(remote: Partner) -> Iterator[ServerLine]:
    with ServerLine(int(remote.options["server"].partition(":")[2])) as line:
        remote.options["server"] = f"127.0.0.1:{line.port}"
        yield line


async def push(name: str, options: dict[str, str], **changes: Any) -> None:
    await do("push", replace(job(name.encode(), name.encode()), key=name, **changes), **options)


async def push_through(endpoint: Endpoint, name: str, **options: str) -> None:
    async def look_up(_: str) -> Endpoint:
        return endpoint

    await push(name, {"connection": "bank", "server": "", "user": "", "host_key": ""} | options, endpoint=look_up)


def files(*names: str) -> dict[str, bytes]:
    return {name: name.encode() for name in names}


async def test_a_connection_is_shared_and_replaced_when_it_is_closed_or_dropped(
    each_partner: directories.Partner, pool: PushPool
) -> None:
    with ServerLine(each_partner.endpoint.port) as line:
        endpoint = replace(each_partner.endpoint, port=line.port)
        await push_through(endpoint, "a")
        await push_through(endpoint, "b")
        assert line.accepted == 1
        line.close_connections()
        await push_through(endpoint, "c", overwrite="yes")
        line.drop_connections()
        pool.first_answer_s = 0.1
        await push_through(endpoint, "d", overwrite="yes", temporary="no")
        assert line.accepted == 3 and each_partner.files() == files(*"abcd")


async def test_a_server_that_limits_the_files_of_a_session_gets_each_file_once(remote: Partner) -> None:
    def limit(*_: str) -> None:
        counts[remote.connection] += 1
        if counts[remote.connection] > 1:
            if error is SFTPConnectionLost:
                remote.connection.abort()
            raise error("too many files")

    for step, temporary in ("create", "yes"), ("write", "yes"), ("rename", "yes"), ("create", "no"), ("write", "no"):
        for error in SFTPPermissionDenied, SFTPConnectionLost:
            counts = Counter[object]()
            remote.hooks = {step: limit}
            for name in "ab":
                await push(f"{step} {temporary} {error.__name__} {name}", remote.options | {"temporary": temporary})
    assert remote.files() == files(*remote.files()) and len(remote.files()) == len(remote.closed) == 20


async def test_an_ftps_server_may_limit_the_files_of_a_session() -> None:
    def store(session: Session, path: str) -> object:
        counts[session] += 1
        return "552 Too many files" if counts[session] > 2 else Session.do_STOR(session, path)

    counts = Counter[Session]()
    with ScriptedServer() as server:
        server.script["STOR"] = store
        for name in "abcd":
            await push_through(server.endpoint, name)
        assert sorted(server.files) == ["/a", "/b", "/c", "/d"] and len(server.sessions) == 2
        server.script["PASS"] = "530 Expired"
        with pytest.raises(Failed) as failure:
            await push_through(server.endpoint, "e")
        assert failure.value.login_refused and len(server.sessions) == 3


async def test_a_remembered_directory_is_created_again(ftps_partner: directories.DirectoryPartner) -> None:
    for name in "ab":
        await push_through(ftps_partner.endpoint, name, to="in/")
    shutil.rmtree(ftps_partner.directory / "in")
    await push_through(ftps_partner.endpoint, "c", to="in/")
    assert ftps_partner.files() == {"in/c": b"c"}


async def test_a_new_session_does_not_repeat_a_file_that_may_have_been_collected(remote: Partner) -> None:
    await push("a", remote.options)
    remote.cut("renamed", lambda _, name: not remote.collect(name))
    with pytest.raises(Failed, match="ask the partner") as failure:
        await push("b", remote.options)
    assert failure.value.final and len(remote.closed) == 2


async def test_a_login_is_not_reused_after_a_change(remote: Partner, line: ServerLine) -> None:
    await push("first", remote.options)
    changes = {"password": "new", "host_key": HOST.get_fingerprint(), "ssh_rsa": "yes"}
    for logins, (option, value) in enumerate(changes.items(), 2):
        remote.options[option] = value
        await push(option, remote.options)
        assert line.accepted == logins
    await push("hosts", remote.options, machine=machine("127.0.0.1,localhost"))
    assert line.accepted == 5
    wait_for("the end of the replaced sessions", lambda: len(line.open) == 1)
    with pytest.raises(Failed, match="loopback") as failure:
        await push("refused", remote.options, machine=machine())
    assert failure.value.unavailable


async def test_a_refused_login_is_distinguished_from_other_failures(each_partner: directories.Partner) -> None:
    async def fault(endpoint: Endpoint) -> tuple[bool, bool]:
        with pytest.raises(Failed) as failure:
            await push_through(endpoint, "b")
        return failure.value.unavailable, failure.value.login_refused

    endpoint = each_partner.endpoint
    await push_through(endpoint, "a")
    stale = {"key": SECOND.export_private_key().decode()} if endpoint.key else {"password": "stale"}
    assert await fault(replace(endpoint, **stale)) == (True, endpoint.kind not in BUCKETS)
    assert await fault(replace(endpoint, uses_tls=True, ca="", host_keys=[HOST.get_fingerprint()])) == (True, False)
    each_partner.put("b", b"theirs")
    assert await fault(endpoint) == (False, False)


async def test_a_cancelled_push_ends_its_session(remote: Partner, line: ServerLine) -> None:
    async def content() -> AsyncGenerator[bytes]:
        yield b"part"
        timeout.cancel()
        await trio.sleep_forever()

    await push("a", remote.options)
    with trio.CancelScope() as timeout:
        await push("b", remote.options, content=content)
    wait_for("the end of the session", lambda: not line.open)
    await push("b", remote.options)
    assert remote.files() == files("a", "b") and line.accepted == 2


async def test_each_limit_of_the_pool_leads_to_a_logout(pool: PushPool) -> None:
    with ScriptedServer() as server:
        for count, limit in enumerate(("idle_s", "age_s", "max_idle"), 1):
            setattr(pool, limit, 0)
            await push_through(server.endpoint, limit)
            await trio.to_thread.run_sync(server.wait_until_idle)
            assert len(server.sessions) == count and server.commands[-1] == "QUIT"
            setattr(pool, limit, math.inf)


async def test_a_kept_process_is_replaced_if_it_has_died_and_checks_the_mount(tmp_path: Path, pool: PushPool) -> None:
    root = marked(tmp_path / "nas")
    endpoint = Endpoint(kind=DIRECTORY, host="", port=0, addresses=[], directory=str(root), root=str(root))
    await push_through(endpoint, "a")
    [kept] = pool._idle
    await push_through(endpoint, "b")
    assert list(pool._idle) == [kept]
    kept.child._tether.close()
    await push_through(endpoint, "c")
    (root / ".raftmft-mount").unlink()
    with pytest.raises(Failed, match="no marker") as failure:
        await push_through(endpoint, "d")
    assert failure.value.unavailable and sorted(file.name for file in root.iterdir()) == ["a", "b", "c"]


async def test_a_file_whose_sync_fails_is_not_closed(remote: Partner, monkeypatch: pytest.MonkeyPatch) -> None:
    def fsync(*_: object) -> None:
        raise SFTPFailure("disk error")

    monkeypatch.setattr(Files, "fsync", fsync)
    with pytest.raises(Failed, match="disk error"):
        await push("a", remote.options)
    assert not remote.closed and not remote.files()


async def test_a_complete_leftover_is_renamed_only_after_another_commit(remote: Partner) -> None:
    async def save(text: str) -> None:
        commits.append(text)

    async def refuse(_: str) -> None:
        raise Failed("superseded")

    commits: list[str] = []
    remote.cut("rename")
    with pytest.raises(Failed, match="connection was lost"):
        await push("a", remote.options, save_progress=save)
    with pytest.raises(Failed, match="superseded"):
        await push("a", remote.options, progress=commits[-1], save_progress=refuse)
    assert "a" not in remote.files()


@pytest.mark.parametrize(
    ("reply", "is_refusal"),
    [
        ("530 Too many failed logins", True),
        ("530 Sorry, the maximum number of clients (3) for this user are already connected.", False),
    ],
)
async def test_sessions_that_break_together_try_one_login(pool: PushPool, reply: str, is_refusal: bool) -> None:
    async def fail(name: str) -> None:
        with pytest.raises(Failed, match=reply[4:20]) as failure:
            await push_through(server.endpoint, name)
        assert failure.value.unavailable and failure.value.login_refused == is_refusal

    with ScriptedServer() as server:
        async with trio.open_nursery() as nursery:
            for name in "abc":
                nursery.start_soon(push_through, server.endpoint, name)
        server.script.update(STOR="421 Restarting", PASS=reply)
        async with trio.open_nursery() as nursery:
            for name in "def":
                nursery.start_soon(fail, name)
        assert len(server.sessions) == 3 + 1
