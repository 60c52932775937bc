"""Downloads that a worker serves without its node: `reads.mode` is leased and `audit.opens` is relaxed.

The tests share a cluster and run in order. Each node has one worker, which logs the names of its messages.
"""

from __future__ import annotations

import asyncio
import os
import re
import signal
import socket

import asyncssh
import pytest

from raftmft.core.fs.inline_uploads import MAX_INLINE_BYTES
from raftmft.files.attrs import FileAttrs
from raftmft.protocols.ssh.sftp import packets as p
from raftmft.raft.messages import MAX_BATCH_BYTES
from raftmft.raft.progress import WINDOW_BYTES
from tests.support.clients.blocking_session import LOG_MESSAGES, session
from tests.support.cluster import injection
from tests.support.cluster.fixtures import Clusters
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.small_files import opens_of
from tests.support.cluster.stored_files import segments
from tests.support.process_tree import workers_of
from tests.support.worker.raw_client import PUT, Status

pytestmark = pytest.mark.timings(
    injection.FAST_SWEEP,
    {
        "raft.compaction.SNAPSHOT_ENTRIES": 100,
        "raft.compaction.KEEP_BYTES": 0,
        "raft.journal.SEGMENT_BYTES": 16 << 10,
        "raft.journal.MEMORY_BYTES": 64 << 10,
    },
)


@pytest.fixture(scope="module")
def leased(module_clusters: Clusters) -> Cluster:
    cluster = module_clusters(3, start=False)
    prelude = injection.prelude
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            injection,
            "prelude",
            lambda data_dir, timings: prelude(data_dir, timings) + LOG_MESSAGES.format(file=f"{data_dir}.messages"),
        )
        cluster.start()
    cluster.run("config", "set", "audit.opens", "relaxed")
    cluster.run("config", "set", "reads.mode", "leased")
    return cluster


def swept(cluster: Cluster) -> list[int]:
    return [(cluster.folder / f"{name}.log").read_text().count("any more were deleted") for name in cluster.names]


def test_downloads_send_no_message_and_are_audited_and_logged(leased: Cluster) -> None:
    names = [f"small-{number}" for number in range(10)]
    fetched = []

    async def get_all() -> None:
        assert {name.encode() for name in names} <= (await reader.sftp.names("")).keys()
        for name in names:
            assert (await reader.sftp.lstat(name)).size == (await reader.sftp.stat(name)).size == 100 * len(name)
            assert await reader.sftp.read_all(name) == name.encode() * 100
            fetched.append(f"/{name}")

    with session(leased, "n2") as writer, session(leased) as reader:
        for name in names:
            writer.do(writer.sftp.put(name, name.encode() * 100))
        reader.without_messages(get_all)
    wait_for("the ends of the sessions", lambda: len(leased.audit("--kind", "logout")) == 2)
    records = [record for record in leased.audit() if record["outcome"] != "ok, to write"]
    for kind in ("open", "read_end"):
        of_kind = [record for record in records if record["kind"] == kind]
        assert [record["path"] for record in of_kind] == fetched
        assert all(record["outcome"].startswith("ok") for record in of_kind)
        assert [record["kind"] for record in records if record["session"] == of_kind[0]["session"]][-1] == "logout"
    lines = (leased.folder / "n1.log").read_text().splitlines()
    assert sum(" open " in line and "path=/small-" in line and "outcome=ok" in line for line in lines) == len(fetched)


def test_copy_data_and_fsetstat_accept_an_open_that_is_not_recorded_yet(leased: Cluster) -> None:
    with session(leased) as one:
        sftp = one.sftp
        one.do(sftp.put("source", b"content"))
        target = one.do(sftp.open_file("copy", PUT))
        one.do(sftp.fsync(target))
        one.do(sftp.copy(one.open_locally("source"), target))
        one.do(sftp.close_handle(target))
        one.do(sftp.fsetstat(one.open_locally("copy"), FileAttrs(mode=0o600)))
        assert one.do(sftp.read_all("copy")) == b"content" and one.do(sftp.stat("copy")).mode == 0o100600


def test_a_replaced_file_outlives_the_sweep_while_it_is_open(leased: Cluster) -> None:
    leased.switch_off_trash()
    old = os.urandom(2_500_000)
    with session(leased) as one:
        sftp = one.sftp
        one.do(sftp.put("replaced", old))
        one.do(sftp.put("garbage", os.urandom(100)))
        leased.settle()
        handle = one.open_locally("replaced")
        before = swept(leased)
        one.do(sftp.put("replaced", b"new"))
        one.do(sftp.remove("garbage"))
        wait_for("every sweep", lambda: all(now > then for now, then in zip(swept(leased), before, strict=True)))
        for name in leased.names:
            # A slow upload leaves some garbage of its own, which is less than the open file.
            deleted_mib = re.findall(r"\((\d+) MiB\) that nobody needs", (leased.folder / f"{name}.log").read_text())
            assert int(deleted_mib[-1]) < len(old) >> 20
        assert [one.do(sftp.read(handle, at, 100)) for at in range(0, len(old), 1 << 20)] == [
            old[at : at + 100] for at in range(0, len(old), 1 << 20)
        ]


def test_revoked_rights_apply_to_the_next_open(leased: Cluster) -> None:
    leased.run("folder", "add", "shared")
    leased.run("folder", "grant", "shared", "--user", "demo", "--rights", "all")
    with session(leased) as one:
        one.do(one.sftp.put("shared/file", b"content"))
        one.open_locally("shared/file")
        leased.run("folder", "grant", "shared", "--user", "demo", "--rights", "list", node="n2")
        with pytest.raises(Status, match="Permission denied"):
            one.do(one.sftp.open_file("shared/file", p.FXF_READ))


def test_a_file_that_awaits_inspection_has_a_size_but_is_not_listed(leased: Cluster) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent_scanner, session(leased) as one:
        where = f"127.0.0.1:{silent_scanner.getsockname()[1]}"
        leased.run("config", "set", "rules.allowed_hosts", where)
        leased.run(
            "rule",
            "add",
            "scan",
            "--on",
            "inspect",
            "--hold",
            "--names",
            "*.doc",
            "--do",
            f"icap url=icap://{where}/scan timeout=5m",
        )
        one.do(one.sftp.put("pending.doc", b"content"))
        assert one.without_messages(lambda: one.sftp.stat("pending.doc")).size == 7
        assert b"pending.doc" not in one.without_messages(lambda: one.sftp.names(""))


def test_a_worker_reads_the_state_that_a_snapshot_has_installed(leased: Cluster) -> None:
    leader = leased.leader()
    away = next(name for name in leased.names if name != leader)
    with session(leased, away) as one:
        one.do(one.sftp.put("source", b"before the snapshot"))
        one.open_locally("source")
    node = leased.pid(away)
    os.kill(node, signal.SIGSTOP)
    try:
        with session(leased, leader) as one:
            # What the leader sends ahead waits in the stopped node's socket, and would replace the snapshot.
            for _ in range((WINDOW_BYTES + MAX_BATCH_BYTES) // MAX_INLINE_BYTES):
                one.do(one.sftp.put("source", os.urandom(MAX_INLINE_BYTES)))
            last = max(segments(leased, leader))

            def fill_log() -> bool:
                for _ in range(20):
                    one.do(one.sftp.put("source", os.urandom(2000)))
                return min(segments(leased, leader)) > last + 1

            wait_for("the log that the stopped node needs to be dropped", fill_log)
            one.do(one.sftp.put("source", b"after the snapshot"))
    finally:
        os.kill(node, signal.SIGCONT)
    wait_for("the snapshot", lambda: "installed the snapshot" in (leased.folder / f"{away}.log").read_text())
    leased.settle(copies=False)
    with session(leased, away) as one:
        assert one.without_messages(lambda: one.sftp.read_all("source")) == b"after the snapshot"


def test_the_opens_of_a_killed_worker_are_recorded(leased: Cluster) -> None:
    node = leased.pid("n3")
    (worker,) = workers_of(node)
    opens = []

    async def open_and_count() -> None:
        opens.append(await one.sftp.open_file("kept", p.FXF_READ))

    with session(leased, "n3") as one:
        one.do(one.sftp.put("kept", b"content"))
        one.without_messages(open_and_count)
        os.kill(worker, signal.SIGKILL)
    (logout,) = wait_for(
        "the end of the session",
        lambda: [record for record in leased.audit("--kind", "logout") if "worker died" in record["outcome"]],
    )
    assert [record["index"] < logout["index"] for record in opens_of(leased, "/kept")] == [True] * len(opens)


def test_a_removed_user_gets_no_answer(leased: Cluster) -> None:
    with session(leased) as one:
        one.do(one.sftp.put("source", b"content"))
        one.open_locally("source")
        leased.run("user", "remove", "demo", "--yes", node="n2")
        with pytest.raises((Status, asyncssh.Error, OSError, asyncio.IncompleteReadError)):
            one.do(one.sftp.stat("source"))
