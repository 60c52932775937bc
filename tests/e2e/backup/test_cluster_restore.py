"""`raftmft restore --from`: a new cluster serves from its backup at once, and copies the content whatever happens."""

from __future__ import annotations

import asyncio
import json
import random
import shutil
import signal
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import asyncssh
import pytest

from raftmft.cli.common.client import Client
from raftmft.repository.storage.locations import open_storage
from tests.support.cluster.harness import wait_for
from tests.support.cluster.host_steps import PASSWORD, add_user, get, put, sftp_port
from tests.support.cluster.hosts import Done, Host, Hosts, port_options, refused, snapshot
from tests.support.cluster.injection import FAST_REPAIR
from tests.support.cluster.keys import host_key
from tests.support.repository.proxy import SLOW_DOWN, STALL, FaultyProxy, Request
from tests.support.worker.raw_client import PUT, RESUME, RawSftp

FAST_COPY = {
    "features.backup.restore.copier.FIRST_RETRY_S": 0.1,
    "features.backup.restore.copier.LAST_RETRY_S": 0.3,
    "features.backup.restore.copier.LOOK_EVERY_S": 0.1,
}
pytestmark = pytest.mark.timings({**FAST_REPAIR, **FAST_COPY})
FILES = {
    "small": b"a small file",
    "medium": random.Random(1).randbytes(3_000_000),
    "indexed": random.Random(2).randbytes(2_000_000),
}
INDEXED_BYTES = 65 << 20
"""The last file is extended to a size that needs an index chunk."""


@dataclass(frozen=True)
class Backup:
    """A target with two snapshots, of a cluster that is gone. Only the later one has the file "later".

    The user "former" was removed between them.
    """

    folder: Path
    passphrase: Path
    first: str
    host_key: str


def connect(host: Host) -> Any:
    return asyncssh.connect(
        "127.0.0.1", sftp_port(host), username="ann", password=PASSWORD, known_hosts=None, config=None, client_keys=None
    )


async def resume(host: Host) -> None:
    async with connect(host) as connection:
        sftp = await RawSftp.open(None, connection)
        await sftp.write(handle := await sftp.open_file("partial", RESUME), 3, b"3")
        await sftp.close_handle(handle)


async def delete(host: Host, name: str) -> None:
    async with connect(host) as connection, connection.start_sftp_client() as sftp:
        await sftp.remove(name)


async def fill(host: Host) -> None:
    async with connect(host) as connection, connection.start_sftp_client() as sftp:
        slow = await RawSftp.open(None, connection)
        handle = await slow.open_file("partial", PUT)
        for offset in range(3):
            await slow.write(handle, offset, b"%d" % offset)
            await slow.checkpoint("partial")
        for name, content in FILES.items():
            async with sftp.open(name, "wb") as file:
                await file.write(content)
                if name == "indexed":
                    await file.truncate(INDEXED_BYTES)


@pytest.fixture(scope="module")
def backup(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Backup]:
    base = tmp_path_factory.mktemp("old")
    hosts = Hosts(base, timings=FAST_REPAIR)
    folder = base / "target"
    passphrase = base / "pass"
    passphrase.write_text("correct horse battery staple\n")
    passphrase.chmod(0o600)
    folder.mkdir()
    try:
        old = hosts.init("old", "--name", "old")
        hosts.start(old)
        hosts.wait_ready(old)
        add_user(hosts, old, "ann")
        Client(str(old.data_dir), None).call("POST", "/api/v1/users", {"name": "former"})
        asyncio.run(fill(old))
        hosts.json(old, "backup", "target", "add", "nas", str(folder), "--passphrase-file", str(passphrase))
        hosts.json(old, "backup", "run", "nas")
        (first,) = (path.name for path in (folder / "snapshots").iterdir())
        Client(str(old.data_dir), None).call("DELETE", "/api/v1/users/former")
        put(old, "later", b"only in the second snapshot")
        hosts.json(old, "backup", "run", "nas")
        key = host_key(sftp_port(old))
    finally:
        hosts.destroy()
    yield Backup(folder, passphrase, first, key)


@pytest.fixture
def copied(backup: Backup, tmp_path: Path) -> Path:
    """A copy of the target, at a location that the restored state does not know."""
    return Path(shutil.copytree(backup.folder, tmp_path / "replica"))


def run_restore(hosts: Hosts, backup: Backup, location: str | Path, *options: str) -> Done:
    return hosts.run(
        "restore",
        "--from",
        str(location),
        "--passphrase-file",
        str(backup.passphrase),
        "--data-dir",
        str(hosts.folder / "a"),
        "--name",
        "a",
        "--advertise",
        "127.0.0.1",
        "--listen",
        "127.0.0.1",
        *port_options(),
        *options,
    )


def run(hosts: Hosts, host: Host, *words: str) -> Done:
    return hosts.run(*words, "--data-dir", str(host.data_dir))


def status(host: Host) -> Any:
    return Client(str(host.data_dir), None).get("/api/v1/status")


def wait_restored(hosts: Hosts, host: Host) -> Done:
    return run(hosts, host, "status", "--wait", "restored", "--timeout", "50")


def restore_records(hosts: Hosts, host: Host) -> list[str]:
    records = hosts.json_lines(host, "audit", "query", "--kind", "admin")
    return [record["target"] for record in records if record["target"].startswith("restore of content")]


def largest_pack(folder: Path) -> Path:
    return max((path for path in (folder / "packs").rglob("*") if path.is_file()), key=lambda path: path.stat().st_size)


def flip(path: Path, offset: int) -> None:
    data = bytearray(path.read_bytes())
    data[offset] ^= 1
    path.write_bytes(data)


@pytest.mark.timings({"features.backup.schedule.AFTER_ERASURE_MS": 100})
def test_no_restore_from_a_target_returns_erased_or_removed_files(hosts: Hosts, backup: Backup, tmp_path: Path) -> None:
    (folder := tmp_path / "target").mkdir()
    where = (str(folder), "--passphrase-file", str(backup.passphrase))
    old = hosts.init("old", "--name", "old")
    hosts.start(old)
    hosts.wait_ready(old)
    add_user(hosts, old, "ann")
    for name in ("erased", "removed", "wanted"):
        put(old, name, name.encode())
    hosts.json(old, "backup", "target", "add", "nas", *where, "--schedule", "0 0 29 2 *", "--keep-last", "1")
    first = hosts.json(old, "backup", "run", "nas")["result"]["snapshot"]
    hosts.json(old, "file", "remove", "/ann/removed", "--yes")
    asyncio.run(delete(old, "wanted"))
    hosts.json(old, "file", "erase", "/ann/erased", "--reason", "request 17", "--yes")

    def states():
        return [job["state"] for job in hosts.json(old, "backup", "jobs", "nas")["jobs"] if job["kind"] == "run"]

    wait_for("the backup that follows the erasure", lambda: states() == ["done", "done"])
    assert hosts.json(old, "backup", "prune", "nas")["result"]["removed"] == 0

    restore = ("file", "restore", "/ann", "--all", "--from", "nas")
    assert f"run raftmft {' '.join(restore)} --snapshot {first};" in refused(run(hosts, old, *restore))
    restored = hosts.json(old, *restore, "--snapshot", first)
    assert [(step["action"], step["path"]) for step in restored["steps"]] == [
        ("omit", "/ann/erased"),
        ("omit", "/ann/removed"),
    ]
    assert get(old, "wanted") == b"wanted"

    extracted = hosts.run("backup", "extract", *where, "--snapshot", first, "--to", str(tmp_path / "out"))
    assert b"left out: /ann/erased" in extracted.stderr
    assert [path.name for path in (tmp_path / "out" / "ann").iterdir()] == ["wanted"]

    new = hosts._made("a", run_restore(hosts, backup, folder, "--snapshot", first, "--no-apply-revocations"))
    hosts.start(new)
    assert wait_restored(hosts, new).returncode == 0
    assert [one["path"] for one in hosts.json(new, "file", "trash", "/ann")] == ["/ann/removed"]
    assert get(new, "wanted") == b"wanted"
    with pytest.raises(asyncssh.SFTPNoSuchFile):
        get(new, "erased")

    flip(max(path for path in (folder / "snapshots").rglob("*") if path.is_file()), 60)
    again = ("backup", "extract", *where, "--snapshot", first, "--to", str(tmp_path / "again"))
    assert "add --incomplete" in refused(hosts.run(*again))
    assert not (tmp_path / "again").exists()
    assert hosts.run(*again, "--incomplete").returncode == 0


def test_a_refused_restore_says_why_and_leaves_nothing(
    hosts: Hosts, backup: Backup, copied: Path, tmp_path: Path
) -> None:
    wrong = tmp_path / "wrong"
    wrong.write_text("another passphrase\n")
    wrong.chmod(0o600)
    assert "passphrase" in refused(run_restore(hosts, backup, copied, "--passphrase-file", str(wrong)))
    assert str(tmp_path / "unmounted") in refused(run_restore(hosts, backup, tmp_path / "unmounted"))
    assert f"the oldest one is {backup.first}" in refused(run_restore(hosts, backup, copied, "--as-of", "2020-01-01"))
    assert "either --as-of or --snapshot" in refused(
        run_restore(hosts, backup, copied, "--as-of", "1h", "--snapshot", backup.first), 2
    )
    assert "not needed with --from" in refused(run_restore(hosts, backup, copied, "--new-host-key"), 2)
    dry_run = run_restore(hosts, backup, copied, "--snapshot", backup.first, "--dry-run", "-o", "json").stdout
    assert [(one["name"], one["applied"]) for one in json.loads(dry_run)["revocations"]] == [("former", False)]
    shutil.rmtree(copied / "packs")
    assert "the state of snapshot" in refused(run_restore(hosts, backup, copied))
    assert not (tmp_path / "a").exists()
    (tmp_path / "a").mkdir()
    (tmp_path / "a" / "precious").write_text("kept")
    assert "not empty" in refused(run_restore(hosts, backup, backup.folder))
    assert [path.name for path in (tmp_path / "a").iterdir()] == ["precious"]


def test_the_copy_waits_for_an_unmounted_target_and_for_a_member_that_joins(
    hosts: Hosts, backup: Backup, copied: Path
) -> None:
    before = snapshot(copied)
    a = hosts._made("a", run_restore(hosts, backup, copied, "--snapshot", backup.first, "--apply-revocations"))
    away = copied.rename(copied.with_name("away"))
    copied.mkdir()
    hosts.start(a)
    assert run(hosts, a, "status", "--wait", "ready").returncode == 0
    assert host_key(sftp_port(a)) == backup.host_key
    assert Client(str(a.data_dir), None).get("/api/v1/users/former")["enabled"] is False
    assert str(copied) in wait_for("the error", lambda: status(a)["restore"]["error"])
    shown = run(hosts, a, "status")
    assert shown.returncode == 3 and f"restoring content from {copied}: 0 % of" in shown.stdout.decode()
    assert "not restored after 0 s" in refused(run(hosts, a, "status", "--wait", "restored", "--timeout", "0"))
    assert hosts.json(a, "file", "show", "/ann/indexed")["health"] == "restoring"
    with pytest.raises(asyncssh.SFTPError, match="has not been restored from the backup yet") as failure:
        get(a, "small")
    assert str(copied) not in str(failure.value)
    assert "is missing" not in a.log.read_text() and "lacks the cluster key" not in a.log.read_text()
    put(a, "new", FILES["medium"][::-1])

    b = hosts.join("b", hosts.token(a))
    hosts.start(b)
    wait_for("b to store content", lambda: status(a)["copies"]["kept"] == 2)
    hosts.wait_ready(b)
    wait_for("the new file's second copy", lambda: hosts.json(b, "file", "show", "/ann/new")["health"] == "ok")
    Client(str(b.data_dir), None).call("PATCH", "/api/v1/members/a", {"mode": "leaving"})
    leaving = Client(str(b.data_dir), None).get("/api/v1/members/a/leaving")
    assert leaving["lacking"] == [{"name": "b", "state": "copying", "chunks": None, "bytes": None}]
    copied.rmdir()
    away.rename(copied)
    assert wait_restored(hosts, b).returncode == 0
    assert snapshot(copied) == before
    shutil.rmtree(copied)
    assert hosts.json(b, "check", "sync")["lacking"] == []
    assert get(b, "small") == FILES["small"] and get(b, "medium") == FILES["medium"]
    assert hosts.json(b, "file", "show", "/ann/indexed")["depth"] == 1
    assert len(hosts.json(b, "file", "show", "/ann/partial")["chunks"]) == 3
    asyncio.run(resume(b))
    assert get(b, "partial") == b"0123"
    with pytest.raises(asyncssh.SFTPNoSuchFile):
        get(b, "later")
    assert restore_records(hosts, b) == [
        f"restore of content {what}: snapshot {backup.first} from {copied}" for what in ("begins", "is complete")
    ]
    assert run(hosts, b, "audit", "verify").returncode == 0


def test_a_damaged_pack_is_named_and_can_be_retried_or_abandoned(hosts: Hosts, backup: Backup, copied: Path) -> None:
    pack = largest_pack(copied)
    flip(pack, 2_000_000)
    a = hosts._made("a", run_restore(hosts, backup, copied, "--on-demand"))
    hosts.start(a)
    assert "will be copied after raftmft resume" in refused(wait_restored(hosts, a))
    assert get(a, "small") == FILES["small"]
    assert hosts.json(a, "file", "show", "/ann/later")["health"] == "restoring"
    hosts.json(a, "backup", "retry-restore")
    assert f"{copied} could not supply 1 chunk" in refused(wait_restored(hosts, a))
    (lost,) = json.loads(run(hosts, a, "file", "list", "--damaged", "-o", "json").stdout)
    assert lost["health"] == "lost" and restore_records(hosts, a)[-1].endswith(f"those of /ann{lost['path']}")
    assert get(a, "later") == b"only in the second snapshot"

    away = copied.rename(copied.with_name("away"))
    hosts.json(a, "backup", "retry-restore")
    assert run(hosts, a, "backup", "abandon-restore").returncode != 0 and status(a)["restore"], "it needs --yes"
    hosts.json(a, "backup", "abandon-restore", "--yes")
    assert "was abandoned" in refused(wait_restored(hosts, a))
    assert "no content is being restored" in refused(run(hosts, a, "backup", "abandon-restore", "--yes"))
    shutil.rmtree(away)

    hosts.json(a, "backup", "retry-restore", "--from", "nas")
    assert wait_restored(hosts, a).returncode == 0
    assert hosts.json(a, "check", "sync")["lacking"] == []
    assert "no unfinished restore" in refused(run(hosts, a, "backup", "retry-restore"))


@pytest.mark.soak
@pytest.mark.timings(FAST_COPY)  # The repairer keeps its usual pauses, so a retry ends before its next pass.
def test_a_complete_retry_leaves_no_member_reporting_the_chunks_that_were_missing(
    hosts: Hosts, backup: Backup, copied: Path
) -> None:
    flip(largest_pack(copied), 2_000_000)
    a = hosts._made("a", run_restore(hosts, backup, copied))
    hosts.start(a)
    hosts.wait_ready(a)
    b = hosts.join("b", hosts.token(a))
    hosts.start(b)
    assert "could not supply 1 chunk" in refused(wait_restored(hosts, a))
    wait_for(
        "both members to report the chunk",
        lambda: [member["missing_chunks"] for member in status(a)["members"]] == [1, 1],
    )

    hosts.json(a, "backup", "retry-restore", "--from", "nas")
    shown = wait_restored(hosts, a)
    assert shown.returncode == 0 and "; 0 copies missing;" in shown.stdout.decode(), shown.stdout.decode()


def reads_many_chunks(request: Request) -> bool:
    first, _, last = request.headers.get("Range", "bytes=0-0").removeprefix("bytes=").partition("-")
    return "/packs/" in request.path and int(last or first) - int(first) > 1_500_000


def test_a_bucket_serves_downloads_while_the_copy_survives_503_and_a_kill(
    hosts: Hosts, backup: Backup, s3_proxy: FaultyProxy
) -> None:
    bucket = s3_proxy.target()  # on loopback, which the restored options do not allow
    with closing(open_storage(bucket.location)) as storage:
        for path in filter(Path.is_file, backup.folder.rglob("*")):
            storage.put(str(path.relative_to(backup.folder)), path.read_bytes())
    s3_proxy.requests.clear()
    s3_proxy.inject(SLOW_DOWN)
    assert "SlowDown" in refused(run_restore(hosts, backup, *bucket.arguments))
    s3_proxy.heal()
    a = hosts._made("a", run_restore(hosts, backup, *bucket.arguments))
    secret = bucket.location.secrets["secret_key"].encode()
    assert not any(secret in content for content in snapshot(a.data_dir).values())

    s3_proxy.inject(STALL, when=reads_many_chunks)
    hosts.start(a)
    hosts.wait_ready(a)
    assert get(a, "medium") == FILES["medium"]
    assert status(a)["restore"]["error"] == ""
    assert hosts.json(a, "file", "show", "/ann/medium")["health"] == "ok"
    assert hosts.json(a, "file", "show", "/ann/small")["health"] == "restoring"

    hosts.end(a, signal.SIGKILL)
    s3_proxy.heal()
    s3_proxy.inject(SLOW_DOWN, path="/packs/")
    hosts.start(a)
    hosts.wait_ready(a)
    assert "SlowDown" in wait_for("the error", lambda: status(a)["restore"]["error"])
    s3_proxy.heal()
    assert wait_restored(hosts, a).returncode == 0
    assert hosts.json(a, "check", "sync")["lacking"] == []
    assert {request.method for request in s3_proxy.requests} == {"GET"}
