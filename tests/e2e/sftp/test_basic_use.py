"""What a user does on the first day, through real nodes and OpenSSH's client."""

from __future__ import annotations

import asyncio
import os
import random
import subprocess
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import asyncssh
import pytest

from raftmft.protocols.ssh.sftp import packets as p
from tests.support import tiers
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.templates import ForkedCluster
from tests.support.worker.raw_client import PUT, RawSftp, Status, s

pytestmark = pytest.mark.contract(1, 2, 4, 5, 8)

MIB = 1 << 20


async def connect(cluster: Cluster, node: str, **options: str) -> RawSftp:
    """A session for what OpenSSH's client cannot do step by step."""
    host, port = cluster.node(node)["sftp"].rsplit(":", 1)
    return await RawSftp.open(
        None,
        await asyncssh.connect(
            host,
            int(port),
            username="demo",
            client_keys=[cluster.about["users"][0]["key"]],
            known_hosts=cluster.about["known_hosts"],
            config=[],
            agent_path=None,
            **options,
        ),
    )


@pytest.mark.promise(1)
def test_an_uploaded_file_is_immediately_readable_through_every_node(cluster: Cluster, tmp_path: Path) -> None:
    """It is also there after every node was killed."""
    one, *others = cluster.names
    sizes = (0, 1, 4096, MIB - 1, MIB, MIB + 1, 5_000_000)

    def check(node: str, numbers: Sequence[int]) -> None:
        cluster.sftp(node, "".join(f"get visible{number} {tmp_path}/back{number}\n" for number in numbers))
        for number in numbers:
            back = tmp_path / f"back{number}"
            assert back.read_bytes() == (tmp_path / f"s{number}").read_bytes(), (node, number)
            back.unlink()

    for number, size in enumerate(sizes):
        source = tmp_path / f"s{number}"
        source.write_bytes(random.Random(number).randbytes(size))
        cluster.sftp(one, f"put {source} visible{number}\n")
        check(others[number % 2], [number])
    for name in cluster.names:
        check(name, range(len(sizes)))
    cluster.kill(*cluster.names)
    cluster.restart(*cluster.names)
    cluster.settle()
    check(others[0], range(len(sizes)))


def test_mkdir_rename_chmod_and_remove_work_across_nodes(shared_cluster: Cluster, tmp_path: Path) -> None:
    one, two, three = shared_cluster.names
    source = tmp_path / "x"
    source.write_bytes(b"hello")
    shared_cluster.sftp(one, f"mkdir d\nmkdir d/e\nput {source} d/e/x\nrename d/e/x d/y\nrmdir d/e\n")
    assert b"d/y" in shared_cluster.sftp(two, "ls -1 d\n").stdout
    assert shared_cluster.sftp(two, "rmdir d\n", check=False).returncode != 0
    shared_cluster.sftp(three, f"put {source} d/z\nrename d/z d/y\n")  # posix-rename replaces
    shared_cluster.sftp(one, "chmod 600 d/y\n")
    assert b"-rw-------" in shared_cluster.sftp(two, "ls -l d\n").stdout
    shared_cluster.sftp(two, "rm d/y\nrmdir d\n")
    assert shared_cluster.sftp(three, "ls d\n", check=False).returncode != 0


@pytest.mark.promise(2)
def test_other_sessions_see_the_old_file_until_the_new_one_is_closed(cluster: Cluster, tmp_path: Path) -> None:
    one, two, three = cluster.names
    old = b"old" * 100
    new = os.urandom(4 * MIB + 5)
    step = 3 * MIB // 2

    def check(expected: bytes) -> None:
        for node in cluster.names:
            listing = cluster.sftp(node, f"get whole/f {tmp_path}/seen\nls -ln whole\n").stdout
            assert (tmp_path / "seen").read_bytes() == expected, node
            assert [int(line.split()[4]) for line in listing.splitlines() if line.startswith(b"-")] == [len(expected)]

    async def play() -> None:
        writer = await connect(cluster, one)
        reader = await connect(cluster, two)
        await writer.call(p.MKDIR, s("whole"))
        await writer.put("whole/f", old)
        reading = await reader.open_file("whole/f", p.FXF_READ)
        over = await writer.open_file("whole/f", PUT)
        unclosed = await writer.open_file("whole/unclosed", PUT)
        await writer.write(unclosed, 0, b"a partial")
        await writer.checkpoint("whole/unclosed")
        for offset in range(0, len(new), step):
            await writer.write(over, offset, new[offset : offset + step])
            await asyncio.to_thread(check, old)
        await writer.close_handle(over)
        await asyncio.to_thread(check, new)
        assert await reader.read(reading, 0, MIB // 8) == old, "a reader keeps the version that it opened"
        for sftp in (writer, reader):
            await sftp.close()

    asyncio.run(play())
    assert cluster.sftp(three, f"get whole/unclosed {tmp_path}/seen\n", check=False).returncode != 0


@pytest.mark.soak
def test_readers_see_only_the_old_or_the_new_file_during_an_overwrite(shared_cluster: Cluster, tmp_path: Path) -> None:
    """The same with OpenSSH as the writer, and a reader that looks at arbitrary moments."""
    one, two, _ = shared_cluster.names
    old = tmp_path / "old"
    new = tmp_path / "new"
    old.write_bytes(b"old" * 100)
    new.write_bytes(os.urandom(30 << 20))
    shared_cluster.sftp(one, f"put {old} atomic\n")
    slow = subprocess.Popen(
        shared_cluster.sftp_command(one, "-l", "20000"),  # 12 s, so that even a busy machine looks often
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        assert slow.stdin
        slow.stdin.write(f"put {new} atomic\n".encode())
        slow.stdin.close()
        looks = 0
        while slow.poll() is None:
            shared_cluster.sftp(two, f"get atomic {tmp_path}/seen\n")
            seen = (tmp_path / "seen").read_bytes()
            assert seen == old.read_bytes() or seen == new.read_bytes()
            looks += 1
    finally:
        slow.kill()
        slow.wait()
    assert slow.returncode == 0 and looks > 2
    shared_cluster.sftp(two, f"get atomic {tmp_path}/seen\n")
    assert (tmp_path / "seen").read_bytes() == new.read_bytes()


def test_an_overwrite_whose_client_falls_silent_is_resumed_through_another_node(shared_cluster: Cluster) -> None:
    async def main() -> None:
        writer, other = [
            await connect(shared_cluster, name, client_version="libssh2") for name in shared_cluster.names[:2]
        ]
        await writer.put("silent", b"old")
        await writer.write(await writer.open_file("silent", PUT), 0, b"ne")
        size = None
        while size is None:
            with suppress(Status):  # a busy machine may delay the writer's reply
                size = (await other.stat("silent")).size
        assert size == 3
        writer.connection._transport.pause_reading()
        with pytest.raises(Status, match="upload the whole file again"):
            await other.stat("silent")
        assert await other.read_all("silent") == b"old"
        await other.put("silent", b"new")
        assert (await other.stat("silent")).size == 3
        for sftp in writer, other:
            sftp.connection.abort()

    asyncio.run(asyncio.wait_for(main(), 120))


def test_a_lost_connection_publishes_nothing(shared_cluster: Cluster, tmp_path: Path) -> None:
    one, two, _ = shared_cluster.names
    source = tmp_path / "big"
    source.write_bytes(os.urandom(tiers.scaled(10, 40) * MIB))
    client = subprocess.Popen(
        shared_cluster.sftp_command(one, "-l", "1000"),  # over a minute: under way however busy this machine is
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        assert client.stdin
        client.stdin.write(f"put {source} lost\n".encode())
        client.stdin.close()
        wait_for(
            "the upload to be under way",
            lambda: (
                b"lost" not in shared_cluster.sftp(two, "ls -1\n").stdout
                and any(r["path"] == "/lost" for r in shared_cluster.audit("--kind", "partial"))
                or shared_cluster.sftp(two, "ls -l lost\n", check=False).returncode == 0
            ),
            60,
        )
        assert client.poll() is None, "the upload has ended by itself: nothing is lost that could be told"
        for ssh in subprocess.run(["pgrep", "-P", str(client.pid)], capture_output=True, text=True).stdout.split():
            os.kill(int(ssh), 9)
    finally:
        client.kill()
        client.wait()
    assert b"lost" not in shared_cluster.sftp(two, "ls -1\n").stdout, "an unpublished name is listed"
    shared_cluster.sftp(two, f"reput {source} lost\n")
    shared_cluster.sftp(one, f"get lost {tmp_path}/back\n")
    assert (tmp_path / "back").read_bytes() == source.read_bytes()


def test_valid_passwords_and_keys_log_in_and_others_are_refused(shared_cluster: Cluster, tmp_path: Path) -> None:
    one, two, three = shared_cluster.names
    assert shared_cluster.sftp_with_password(one, "pwd\n", shared_cluster.about["users"][0]["password"]).returncode == 0
    shared_cluster.run("user", "add", "acme", "--password-stdin", input=b"secret pass\n", node=one)
    for name in shared_cluster.names:
        assert shared_cluster.sftp_with_password(name, "pwd\n", "secret pass", "acme").returncode == 0, name
    assert shared_cluster.sftp_with_password(two, "pwd\n", "wrong", "acme").returncode != 0
    assert shared_cluster.sftp_with_password(three, "pwd\n", "wrong", "nobody-here").returncode != 0
    wait_for(
        "refusals in the audit log",
        lambda: {"acme", "nobody-here"} <= {r["user"] for r in shared_cluster.audit("--kind", "login_refused")},
    )
    assert shared_cluster.sftp(one, "pwd\n", check=False, user="acme").returncode != 0, "demo's key opens acme"
    shared_cluster.run("user", "key", "add", "acme", shared_cluster.about["users"][0]["key"] + ".pub", node=two)
    shared_cluster.sftp(three, "pwd\n", user="acme")
    shared_cluster.run("user", "remove", "acme", "--yes", node=three)
    assert shared_cluster.sftp(one, "pwd\n", check=False, user="acme").returncode != 0


def test_users_do_not_see_each_other(shared_cluster: Cluster, tmp_path: Path) -> None:
    one, two, _ = shared_cluster.names
    key = shared_cluster.about["users"][0]["key"]
    shared_cluster.run("user", "add", "outsider", "--key", key + ".pub")
    source = tmp_path / "private"
    source.write_bytes(b"mine")
    shared_cluster.sftp(one, f"put {source} private\n")
    listing = shared_cluster.sftp(two, "ls -la\nls -la /..\nls -la ../../..\n", user="outsider").stdout
    assert b"private" not in listing
    for path in ("../demo/private", "/../demo/private", "/etc/passwd", "../../../../etc/passwd"):
        assert shared_cluster.sftp(two, f"get {path} {tmp_path}/stolen\n", user="outsider", check=False).returncode != 0
    assert not (tmp_path / "stolen").exists()


@pytest.mark.promise(4)
def test_commands_in_flight_when_the_leader_dies_are_committed_once(cluster: Cluster) -> None:
    """The followers propose them again to the next leader. A MKDIR that was applied twice would fail."""
    leader = cluster.leader()
    followers = [name for name in cluster.names if name != leader]
    acknowledged: list[list[str]] = [[] for _ in range(8)]

    async def work(number: int, sftp: RawSftp, over: asyncio.Event) -> None:
        turn = 0
        while not over.is_set():
            turn += 1
            path = f"/once-{number}-{turn}"
            try:
                await (sftp.put(path, path.encode()) if number % 2 else sftp.call(p.MKDIR, s(path)))
                acknowledged[number].append(path)
            except Status as refusal:  # if the election outlasts the deadline; then it is applied at most once
                assert "no quorum" in refusal.text, refusal
        await sftp.close()

    def wait_for_progress() -> None:
        before = [len(paths) for paths in acknowledged]
        wait_for(
            "progress of each session",
            lambda: all(len(paths) >= count + 3 for paths, count in zip(acknowledged, before, strict=True)),
        )

    async def play() -> None:
        over = asyncio.Event()
        sessions = [await connect(cluster, followers[number // 2 % 2]) for number in range(len(acknowledged))]
        async with asyncio.TaskGroup() as group:
            for number, sftp in enumerate(sessions):
                group.create_task(work(number, sftp, over))
            await asyncio.to_thread(wait_for_progress)
            await asyncio.to_thread(cluster.kill, leader)
            await asyncio.to_thread(wait_for_progress)
            over.set()

    asyncio.run(play())
    for node in followers:
        committed = Counter(
            record["path"] for record in cluster.audit(node=node) if record["kind"] in ("mkdir", "publish")
        )
        assert set(committed.values()) == {1}, committed.most_common(3)
        assert {path for paths in acknowledged for path in paths} <= committed.keys()


@pytest.mark.promise(5)
@pytest.mark.timed
def test_the_audit_log_records_each_action_and_its_user_once(cluster: Cluster, tmp_path: Path) -> None:
    one, two, _ = cluster.names
    source = tmp_path / "audited"
    source.write_bytes(b"12345")
    cluster.sftp(one, f"put {source} audited\n")
    cluster.sftp(two, f"get audited {tmp_path}/back\n")
    began = time.monotonic()
    wait_for("the end of the read", lambda: cluster.audit("--kind", "read_end", "--path", "audited"))
    tiers.assert_within(time.monotonic() - began, 5, "recording the end of a read")
    records = cluster.audit("--path", "audited")
    kinds = [r["kind"] for r in records]
    assert kinds == ["open", "publish", "open", "read_end"], kinds
    publish = next(r for r in records if r["kind"] == "publish")
    assert publish["user"] == "demo" and publish["size"] == 5 and publish["address"].startswith("127.0.0.1")
    assert all(cluster.audit("--path", "audited", node=n) == records for n in cluster.names)
    logins = [r["session"] for r in cluster.audit("--kind", "login")]
    assert [logins.count(r["session"]) for r in records] == [1] * len(records)
    assert cluster.run("audit", "verify").returncode == 0


@pytest.mark.promise(8)
def test_new_sessions_are_spread(cluster: ForkedCluster) -> None:
    """Only sessions count as load here, since the CPU figures of the members depend on what else the machine runs."""
    cluster.unpin()
    one = cluster.names[0]
    clients = []
    try:
        for _ in range(9):
            wait_for("no suspect member", lambda: {m["state"] for m in cluster.status(one)["members"]} == {"alive"})
            client = subprocess.Popen(
                cluster.sftp_command(one),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
            )
            clients.append(client)
            assert client.stdin and client.stdout
            client.stdin.write(b"pwd\n")
            client.stdin.flush()
            client.stdout.readline()
            client.stdout.readline()
        logins = cluster.audit("--kind", "login")
        counts = {name: sum(r["member"] == name for r in logins) for name in cluster.names}
        assert all(2 <= count <= 4 for count in counts.values()), counts
        assert {r["address"].rsplit(":", 1)[0] for r in logins} == {"127.0.0.1"}
        assert len({r["address"] for r in logins}) == 9, "the client's real address and port is recorded"
        wait_for("a score for each member", lambda: all(m["score"] for m in cluster.status(one)["members"]))
    finally:
        for client in clients:
            client.kill()
            client.wait()


def test_disabling_a_user_ends_its_sessions(shared_cluster: Cluster) -> None:
    key = shared_cluster.about["users"][0]["key"]
    one, two, _ = shared_cluster.names
    shared_cluster.run("user", "add", "leaver", "--key", key + ".pub")
    client = subprocess.Popen(
        shared_cluster.sftp_command(one, user="leaver"), stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    with client:
        assert client.stdin and client.stdout
        client.stdin.write(b"pwd\n")
        client.stdin.flush()
        assert client.stdout.readline() and client.stdout.readline()
        shared_cluster.run("user", "disable", "leaver", node=two)
        wait_for(
            "the session's end",
            lambda: any(
                r["user"] == "leaver"
                for r in shared_cluster.audit("--kind", "session_killed") + shared_cluster.audit("--kind", "logout")
            ),
        )
        _, _ = client.communicate(b"ls\n", timeout=60)
    assert client.returncode != 0, "the session of a disabled user lives on"
    assert shared_cluster.sftp(two, "pwd\n", user="leaver", check=False).returncode != 0
    shared_cluster.run("user", "enable", "leaver")
    shared_cluster.sftp(two, "pwd\n", user="leaver")
