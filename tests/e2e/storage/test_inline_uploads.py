"""Small files as one Raft log entry, with real clients and together with failures and the other features."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
from contextlib import suppress

import paramiko
import pytest

from raftmft.cli.common.client import Client
from raftmft.core.fs.inline_uploads import MAX_INLINE_BYTES, MAX_STAGED_BYTES
from raftmft.errors import RaftmftError
from raftmft.files.attrs import FileAttrs
from raftmft.protocols.ssh.sftp import packets as p
from tests.support.clients.sessions import lftp, metered, needs_lftp, needs_rclone, run
from tests.support.cluster.harness import wait_for
from tests.support.cluster.injection import FAST_REPAIR
from tests.support.cluster.small_files import connect, entries_of_upload
from tests.support.worker.raw_client import PUT, Status

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timings(
        FAST_REPAIR,
        {"files.inline.MAX_AGE_S": 60.0, "files.inline.MAX_STAGING_S": 60.0, "node.chunks.confirmation.ROUND_S": 0.5},
    ),
    pytest.mark.contract(1, "uploads"),
]
"""On a busy machine, a client can take longer than the real age limit."""
DATA = os.urandom(40_000)


@pytest.fixture
def source(tmp_path):
    (tmp_path / "source").write_bytes(DATA)
    os.utime(tmp_path / "source", (1_000_000_000, 1_000_000_000))
    return tmp_path / "source"


def read(cluster, node, *names):
    async def get():
        sftp = await connect(cluster, node)
        try:
            return [(await sftp.read_all(name), (await sftp.stat(name)).mtime) for name in names]
        finally:
            await sftp.close()

    return asyncio.run(get())


def address(cluster):
    host, port = cluster.node(cluster.names[0])["sftp"].rsplit(":", 1)
    return host, port, cluster.about["users"][0]["key"], cluster.about["known_hosts"]


def by_paramiko(cluster, source, name):
    host, port, key, known_hosts = address(cluster)
    with paramiko.SSHClient() as client:
        client.load_host_keys(known_hosts)
        client.connect(host, int(port), "demo", key_filename=key, allow_agent=False, look_for_keys=False)
        client.open_sftp().put(str(source), name)


def by_rclone(cluster, source, name):
    host, port, key, known_hosts = address(cluster)
    run(
        [
            "rclone",
            "--config",
            "/dev/null",
            "copyto",
            str(source),
            f":sftp,host={host},port={port},user=demo,key_file={key},known_hosts_file={known_hosts},shell_type=none:{name}",
        ],
        "",
        {**os.environ},
    )


def by_lftp(cluster, source, name):
    run(
        lftp(cluster, cluster.names[0], source.parent, f"set xfer:use-temp-file yes; put {source} -o {name}"),
        "",
        metered(source.parent)[1],
    )


def by_scp(cluster, source, name):
    host, port, key, known_hosts = address(cluster)
    subprocess.run(
        [
            shutil.which("scp"),
            "-Opq",
            "-F",
            "/dev/null",
            "-P",
            port,
            "-i",
            key,
            "-o",
            f"UserKnownHostsFile={known_hosts}",
            str(source),
            f"demo@{host}:{name}",
        ],
        check=True,
    )


def by_setstat(cluster, source, name):
    async def put():
        sftp = await connect(cluster, cluster.names[0])
        handle = await sftp.open_file(name, PUT)
        await sftp.write(handle, 0, DATA)
        await sftp.setstat(name, FileAttrs(atime=1_000_000_000, mtime=1_000_000_000))
        assert (await sftp.stat(name)).size == len(DATA)
        await sftp.close_handle(handle)
        await sftp.close()

    asyncio.run(put())


def by_sftp(options):
    return lambda cluster, source, name: cluster.sftp(cluster.names[0], f"put {options} {source} {name}\n")


@pytest.mark.promise(1)
@pytest.mark.parametrize(
    "name, put, keeps_time",
    [
        ("plain", by_sftp(""), False),
        ("preserved", by_sftp("-p"), True),
        ("synced", by_sftp("-pf"), True),
        ("setstat", by_setstat, True),
        ("paramiko", by_paramiko, False),
        ("legacy-scp", by_scp, True),
        pytest.param("lftp", by_lftp, False, marks=needs_lftp),
        pytest.param("rclone", by_rclone, True, marks=needs_rclone),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_small_upload_is_one_entry(shared_cluster, source, name, put, keeps_time):
    put(shared_cluster, source, name)
    assert entries_of_upload(shared_cluster, name) == 1
    ((data, mtime),) = read(shared_cluster, shared_cluster.names[2], name)
    assert data == DATA and (mtime == 1_000_000_000 or not keeps_time)


@pytest.mark.parametrize(
    "size, entries", [(0, 1), (MAX_INLINE_BYTES, 1), (MAX_STAGED_BYTES, 1), (MAX_STAGED_BYTES + 1, 2)]
)
def test_the_file_size_determines_the_number_of_log_entries(shared_cluster, source, size, entries):
    source.write_bytes(data := os.urandom(size))
    shared_cluster.sftp(shared_cluster.names[0], f"put {source} size-{size}-\n")
    assert entries_of_upload(shared_cluster, f"size-{size}-") == entries
    assert read(shared_cluster, shared_cluster.names[1], f"size-{size}-")[0][0] == data


def test_a_staged_file_and_an_overwrite_under_a_rule_survive_the_loss_of_their_node(cluster, source):
    first, second, _ = cluster.names
    cluster.run("rule", "add", "unused", "--on", "upload", "--names", "*.unused", "--do", "delete")
    (staged := source.with_name("staged")).write_bytes(DATA * 3)
    cluster.sftp(first, f"put {staged} staged\nput {staged} replaced\nput {source} replaced\n")
    assert entries_of_upload(cluster, "staged") == 1
    cluster.kill(first)
    cluster.settle(copies=False)
    assert [data for data, _ in read(cluster, second, "staged", "replaced")] == [DATA * 3, DATA]


@pytest.mark.promise(3)
def test_a_lost_connection_leaves_a_partial_upload(shared_cluster):
    async def scenario():
        one, other = [await connect(shared_cluster, name) for name in shared_cluster.names[:2]]
        await one.write(await one.open_file("cut", PUT), 0, DATA)
        one.connection.abort()
        await asyncio.to_thread(wait_for, "the partial upload", lambda: shared_cluster.audit("--kind", "partial"))
        assert (await other.stat("cut")).size == len(DATA)
        await other.close()

    asyncio.run(scenario())


@pytest.mark.promise(5)
@pytest.mark.timings({"files.inline.MAX_AGE_S": 0.1})
def test_an_upload_that_stays_open_is_audited_and_blocks_an_exclusive_create(lone):
    async def scenario():
        one, other = [await connect(lone, lone.names[0]) for _ in range(2)]
        handle = await one.open_file("slow", PUT)
        await one.write(handle, 0, b"first ")
        await asyncio.to_thread(wait_for, "the record", lambda: lone.audit("--kind", "open"))
        with pytest.raises(Status):
            await other.open_file("slow", PUT | p.FXF_EXCL)
        await one.write(handle, 6, b"second")
        await one.close_handle(handle)
        assert await other.read_all("slow") == b"first second"
        await asyncio.gather(one.close(), other.close())

    asyncio.run(scenario())
    assert entries_of_upload(lone, "slow") == 2


def test_limits_rules_and_retention_apply_to_inline_uploads_as_to_others(lone, source):
    async def refused_at(name, data):
        sftp = await connect(lone, lone.names[0])
        step = "OPEN"
        try:
            handle = await sftp.open_file(name, PUT)
            step = "WRITE"
            await sftp.write(handle, 0, data)
            step = "CLOSE"
            await sftp.close_handle(handle)
        except Status:
            return step
        finally:
            await sftp.close()

    lone.run("rule", "add", "pass", "--on", "upload", "--names", "*.csv", "--do", "copy to=out/")
    lone.run("retention", "set", "/demo", "--trash", "1d")
    lone.sftp(lone.names[0], f"put {source} a.csv\nput -f {source} b.csv\nput {source} gone\nrm gone\n")
    wait_for("the copies", lambda: not lone.sftp(lone.names[0], "ls out/a.csv\nls out/b.csv\n", check=False).returncode)
    lone.run("file", "restore", "/demo/gone")
    assert [data for data, _ in read(lone, lone.names[0], "out/a.csv", "out/b.csv", "gone")] == [DATA] * 3
    assert asyncio.run(refused_at("missing/a", b"")) == "OPEN"
    lone.run("user", "set", "demo", "--quota", str(5 * len(DATA) + 10))
    assert asyncio.run(refused_at("over", bytes(11))) == "CLOSE"
    wait_for("the failure's record", lambda: lone.audit("--path", "/over", "--kind", "upload_failed"))
    assert [record["kind"] for record in lone.audit("--path", "/over")] == ["open", "upload_failed"]
    lone.run("user", "set", "demo", "--max-upload", "5")
    assert asyncio.run(refused_at("large", bytes(6))) == "WRITE"
    lone.run("user", "set", "demo", "--read-only")
    assert asyncio.run(refused_at("denied", b"")) == "OPEN"


@pytest.mark.timings({"node.members.leader.LOOK_EVERY_S": 0.5})
def test_adding_a_user_during_the_first_start_does_not_disable_inline_uploads(hosts):
    host = hosts.init("a", "--name", "a")
    hosts.start(host)

    def add_user():
        with suppress(RaftmftError):
            return Client(str(host.data_dir), None).call("POST", "/api/v1/users", {"name": "ann"})

    wait_for("the user", add_user)
    hosts.wait_ready(host)
    assert hosts.json(host, "config", "get", "upload.inline")["value"] == "on"


@pytest.mark.promise(6)
def test_files_whose_owners_are_all_down_are_readable_and_get_their_copies(clusters, tmp_path):
    cluster = clusters(5, replicas=2)
    leader = cluster.leader()
    dead = [name for name in cluster.names if name != leader][:2]
    alive = [name for name in cluster.names if name not in dead]
    cluster.kill(*dead)
    files = {f"f{number}": os.urandom(3000) for number in range(60)}  # a tenth of them have both owners down
    for name, data in files.items():
        (tmp_path / name).write_bytes(data)
    cluster.pin(leader)
    cluster.sftp(leader, "".join(f"put {tmp_path}/{name} {name}\n" for name in files))

    def copies(name):
        chunks = json.loads(cluster.run("file", "show", f"/demo/{name}", "-o", "json", node=leader).stdout)["chunks"]
        return len(chunks[0]["holders"])

    wait_for("two copies of every file", lambda: all(copies(name) >= 2 for name in list(files)[::6]))
    cluster.kill(*alive)
    cluster.restart(*alive)
    cluster.settle(*alive, copies=False)
    assert [data for data, _ in read(cluster, alive[1], *files)] == list(files.values())
