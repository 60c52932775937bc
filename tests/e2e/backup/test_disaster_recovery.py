"""All three hosts are destroyed under load, and a bucket and its passphrase bring the cluster back.

The restored cluster is compared with what the clients did. The audit log of the snapshot says how many changes of each
session it has. That must include all that were acknowledged before the run began, and the files, versions and trash
must be exactly the result of those changes.
"""

from __future__ import annotations

import json
import random
import shutil
import sqlite3
from collections import Counter
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import paramiko
import pytest

from raftmft.cli.common.client import Client
from raftmft.node.host.settings import load
from tests.support import tiers
from tests.support.clients.changing_clients import ChangingClients, History, logged_in, upload
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.host_steps import PASSWORD, get
from tests.support.cluster.hosts import Host, Hosts, port_options
from tests.support.cluster.injection import FAST_REPAIR
from tests.support.cluster.keys import keys
from tests.support.repository.proxy import SLOW_DOWN, STALL, FaultyProxy
from tests.support.repository.servers import private_file

PACK_BYTES = tiers.scaled(2 << 20, 16 << 20)
pytestmark = [
    pytest.mark.timings(
        FAST_REPAIR, {"node.runtime.jobs.DEAD_AFTER_S": 0.5, "features.backup.batches.BATCH_BYTES": PACK_BYTES}
    ),
    pytest.mark.contract(11),
]
LARGE_BYTES = (65 << 20) + 1
"""Needs an index chunk."""
WRITTEN_BYTES = 4 * PACK_BYTES + (1 << 20)
"""The start of the large file, which fills several packs. The rest is a hole."""
PROTECTED = {"/vault/ledger": b"may never change", "/case/letter": random.Random(1).randbytes(200_000)}
"""A file in a write-once folder, and one under a legal hold."""
CONFIGURATION = ("audit key", "export", "hold list", "retention keepers", "hostkey list")
"""Commands whose output the disaster must not change. The first creates its key, which the export mentions."""


class Accounts:
    """ann logs in with a password and demo with a key, at any host that has the first cluster's host key."""

    def __init__(self, cluster: Cluster) -> None:
        lines = Path(cluster.about["known_hosts"]).read_text().splitlines()
        self._host_key = paramiko.hostkeys.HostKeyEntry.from_line(next(one for one in lines if "ed25519" in one)).key
        self._credentials = {
            "ann": {"password": PASSWORD},
            "demo": {"pkey": paramiko.PKey.from_path(cluster.about["users"][0]["key"])},
        }

    def login(self, host: Host, user: str) -> Any:
        return partial(logged_in, load(host.data_dir).sftp_port, self._host_key, user, **self._credentials[user])


@dataclass(frozen=True)
class Run:
    """A finished job, with the changes that were acknowledged before it and those that had begun at its end."""

    job: dict[str, Any]
    at_least: dict[str, int]
    at_most: dict[str, int]

    def changes(self, records: list[dict[str, Any]]) -> dict[str, int]:
        """How many changes of each session the snapshot has, according to the audit log."""
        counts = Counter(
            record["path"].rpartition("/")[0]
            for record in records
            if record["index"] <= self.job["result"]["index"]
            and record["kind"] in ("publish", "remove")
            and record["outcome"] == "ok"
            and record["path"].startswith("/work/")
        )
        for directory in self.at_most.keys() | counts.keys():
            assert self.at_least.get(directory, 0) <= counts[directory] <= self.at_most.get(directory, 0), directory
        return counts


def api(host: Host) -> Client:
    return Client(str(host.data_dir), None)


def output(hosts: Hosts, host: Host, line: str) -> bytes:
    done = hosts.run(*line.split(), "--data-dir", str(host.data_dir))
    assert done.returncode == 0, (line, done.stdout.decode(), done.stderr.decode())
    return done.stdout


def audit_packs(host: Host) -> int:
    with closing(sqlite3.connect(f"file:{host.data_dir}/state/state.db?mode=ro", uri=True)) as state:
        return state.execute("SELECT count(*) FROM audit_packs").fetchone()[0]


def download(sftp: paramiko.SFTPClient, path: str) -> bytes:
    with sftp.open(path) as file:
        return file.read()


def stored(path: str) -> str:
    """Both users see each folder under its name."""
    return f"/:{path[1:]}"


def fill(cluster: Cluster, accounts: Accounts, first: Host, large: bytes) -> None:
    cluster.run("user", "add", "ann", "--password-stdin", input=PASSWORD.encode())
    for folder in ("work", "vault", "case"):
        cluster.run("folder", "add", folder)
        for user in ("ann", "demo"):
            cluster.run("folder", "grant", folder, "--user", user, "--rights", "all")
    for keeper in ("one", "two"):
        cluster.run("admin-token", "create", keeper, "--role", "admin")
    cluster.run("retention", "keepers", "token:one", "token:two")
    cluster.run("retention", "set", "/:work", "--versions", "5", "--trash", "30d", "--yes")
    cluster.run("retention", "set", "/:vault", "--write-once", "7y", "--yes")
    cluster.run("config", "set", "audit.keep_records", "16")
    with accounts.login(first, "ann")() as sftp:
        for path, content in PROTECTED.items():
            upload(sftp, path, content)
        upload(sftp, "/large", large[:WRITTEN_BYTES])
        sftp.truncate("/large", LARGE_BYTES)
    cluster.run("hold", "add", "case-17", "/:case", "--reason", "a letter of 3 May")
    assert api(first).get("/api/v1/file", path="/ann/large")["depth"] == 1


def back_up_while_the_coordinator_dies(
    cluster: Cluster, old: dict[str, Host], clients: ChangingClients, proxy: FaultyProxy
) -> tuple[Run, Host]:
    at_least = clients.acknowledged()
    proxy.inject(
        STALL,
        method="PUT",
        path="/packs/",
        after=2,
        when=lambda request: int(request.headers["Content-Length"]) > PACK_BYTES // 2,
    )
    job = json.loads(cluster.run("backup", "run", "offsite", "--no-wait", "-o", "json").stdout)
    route = f"/api/v1/backup-jobs/{job['id']}"
    job = wait_for(
        "a stalled run that has sent two packs",
        lambda: (
            proxy.faults and ((now := api(old["n1"]).get(route))["progress"] or {}).get("done", 0) > PACK_BYTES and now
        ),
    )
    victim = old[job["member"]]
    survivor = next(host for host in old.values() if host.name != job["member"])
    cluster.kill(victim.name)
    proxy.heal()
    cluster.settle(copies=False)
    ended = wait_for("the run's end", lambda: (now := api(survivor).get(route, wait_ms=1000))["ended"] and now, 120)
    assert (ended["state"], ended["error"]) == ("done", "") and ended["member"] != victim.name
    return Run(ended, at_least, clients.begun()), victim


def rotate_the_key(cluster: Cluster, hosts: Hosts, victim: Host, survivor: Host) -> None:
    """Replacing a member is the routine operation that does this."""
    before = keys(cluster, survivor.name)
    token = private_file(hosts.folder / "token", hosts.token(survivor))
    output(hosts, victim, f"join --replace --token-file {token}")
    cluster.restart(victim.name)
    cluster.settle(copies=False)
    wait_for("another key", lambda: not any(set(before) & set(keys(cluster, name)) for name in cluster.names))


def assert_files(sftp: paramiko.SFTPClient, history: History, count: int) -> None:
    paths = [f"{history.directory}/{name}" for name in sftp.listdir(history.directory)]
    assert {path: download(sftp, path) for path in paths} == history.files(count)


def assert_versions_and_trash(sftp: paramiko.SFTPClient, client: Client, history: History, count: int) -> None:
    """Restores each former content to a new file in ann's home, in order to read it."""
    files = history.files(count)
    for path, contents in history.former(count).items():
        kept = sorted(client.get("/api/v1/versions", path=stored(path))["versions"], key=lambda one: one["version"])
        assert [one["state"] for one in kept] == ["version" if path in files else "trash"] * len(contents), path
        for one, content in zip(kept, contents, strict=True):
            client.call(
                "POST",
                "/api/v1/file/restore",
                {"path": stored(path), "version": one["version"], "to": f"/ann/{one['version']}"},
            )
            assert download(sftp, f"/{one['version']}") == content, (path, one)


def assert_protected(sftp: paramiko.SFTPClient) -> None:
    for path, content in PROTECTED.items():
        with pytest.raises(PermissionError):
            sftp.remove(path)
        with pytest.raises(PermissionError):
            upload(sftp, path, b"forged")
        assert download(sftp, path) == content


def files_below(top: Path) -> dict[str, bytes]:
    return {f"/{path.relative_to(top)}": path.read_bytes() for path in top.rglob("*") if path.is_file()}


def test_a_destroyed_cluster_is_restored_from_its_bucket(
    cluster: Cluster, hosts: Hosts, s3_proxy: FaultyProxy, tmp_path: Path
) -> None:
    old = {name: Host(name, cluster.folder / name) for name in cluster.names}
    accounts = Accounts(cluster)
    bucket = s3_proxy.target()
    large = random.Random(2).randbytes(WRITTEN_BYTES).ljust(LARGE_BYTES, b"\0")
    location = (*bucket.arguments, "--passphrase-file", str(private_file(tmp_path / "pass", "correct horse battery")))
    fill(cluster, accounts, old["n1"], large)
    cluster.run("config", "set", "rules.allowed_hosts", bucket.address)
    cluster.run("backup", "target", "add", "offsite", *location)
    configuration = {line: output(hosts, old["n1"], line) for line in CONFIGURATION}

    logins = [accounts.login(host, user) for host, user in zip(old.values(), ("ann", "demo", "ann"), strict=True)]
    with ChangingClients(logins, "/work") as clients:
        clients.wait_for_changes(15)
        wait_for("packed audit records", lambda: audit_packs(old["n1"]))
        resumed, victim = back_up_while_the_coordinator_dies(cluster, old, clients, s3_proxy)
        survivor = next(host for host in old.values() if host is not victim)
        rotate_the_key(cluster, hosts, victim, survivor)
        clients.wait_for_changes(15)
        at_least = clients.acknowledged()
        last = Run(hosts.json(survivor, "backup", "run", "offsite"), at_least, clients.begun())
        clients.wait_for_changes(5)
        records = hosts.json_lines(survivor, "audit", "export")
        cluster.kill(*cluster.names)
    shutil.rmtree(cluster.folder)
    snapshot = last.job["result"]
    counts = last.changes(records)
    assert sum(counts.values()) < sum(clients.acknowledged().values()), "later changes are lost"
    assert (
        sum(
            "backup run offsite" in record["target"] and "succeeded: snapshot" in record["target"]
            for record in records
            if record["kind"] == "admin"
        )
        == 2
    )

    # One host serves at once, and two more join it.
    restored = hosts.run(
        "restore",
        "--from",
        *location,
        "--data-dir",
        str(tmp_path / "a"),
        "--name",
        "a",
        "--advertise",
        "127.0.0.1",
        "--listen",
        "127.0.0.1",
        *port_options(),
        "-o",
        "json",
    )
    a = hosts._made("a", restored)
    assert json.loads(restored.stdout)["snapshot"] == snapshot["snapshot"]
    hosts.start(a)
    hosts.wait_ready(a)
    with accounts.login(a, "demo")() as sftp:
        assert_protected(sftp)
    b, c = (hosts.join(name, hosts.token(a)) for name in "bc")
    hosts.start(b, c)
    hosts.settle(a, b, c)
    for line, before in configuration.items():
        assert output(hosts, b, line).splitlines() == before.splitlines(), line
    saved = [record for record in records if record["index"] <= snapshot["index"]]
    *kept, first_new = hosts.json_lines(c, "audit", "export")[: len(saved) + 1]
    assert kept == saved and saved[-1]["hash"] == snapshot["audit_head"] and first_new not in records

    # It takes over the target, which lacks only what is new.
    status = hosts.json(c, "status", "--wait", "restored")
    assert status["paused"] and status["restore"] is None
    output(hosts, b, "resume --yes")
    with accounts.login(c, "ann")() as sftp:
        upload(sftp, "/after", b"the disaster")
    incremental = hosts.json(a, "backup", "run", "offsite")["result"]
    assert incremental["files"] == snapshot["files"] + 1 and incremental["sent_bytes"] < 1 << 20
    assert [(one["id"], one["state"]) for one in hosts.json(a, "backup", "list", "offsite")["snapshots"]] == [
        (one["snapshot"], "good") for one in (resumed.job["result"], snapshot, incremental)
    ]

    # The snapshot of the interrupted run is complete too, and readable although its key has been replaced.
    extracted = hosts.run(
        "backup",
        "extract",
        *location,
        "--snapshot",
        resumed.job["result"]["snapshot"],
        "--to",
        str(tmp_path / "extracted"),
    )
    assert extracted.returncode == 0, extracted.stderr.decode()
    counts_then = resumed.changes(records)
    needed = (
        WRITTEN_BYTES
        + sum(map(len, PROTECTED.values()))
        + sum(
            len(content or b"") for one in clients.histories for _, content in one.changes[: counts_then[one.directory]]
        )
    )
    sent = sum(resumed.job["result"]["members"].values())
    assert sent < needed - PACK_BYTES // 4, "it uses the packs of the first attempt"
    then = {
        path: content
        for history in clients.histories
        for path, content in history.files(counts_then[history.directory]).items()
    }
    assert files_below(tmp_path / "extracted") == {
        "/ann/large": large,
        **{stored(path): content for path, content in (then | PROTECTED).items()},
    }

    # Without the target and the first host, everything is still there.
    hosts.settle(a, b, c)
    s3_proxy.inject(SLOW_DOWN)
    wait_for("all copies", lambda: hosts.run("check", "sync", "--data-dir", str(b.data_dir)).returncode == 0)
    hosts.end(a)
    hosts.settle(b, c)
    output(hosts, c, "audit verify")
    assert get(c, "large") == large
    with accounts.login(b, "ann")() as sftp:
        assert_protected(sftp)
        directories = {f"/work/{name}" for name in sftp.listdir("/work")}
        assert directories >= last.at_least.keys()
        for history in clients.histories:
            if history.directory in directories or counts[history.directory]:
                assert_files(sftp, history, counts[history.directory])
                assert_versions_and_trash(sftp, api(b), history, counts[history.directory])
