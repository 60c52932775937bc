"""Packed audit records outlive the member that packed them, and come back out of a backup without any key."""

import json
import signal
from pathlib import Path

import pytest

from tests.support.cluster.harness import wait_for
from tests.support.cluster.hosts import Host, Hosts, port_options, refused
from tests.support.cluster.injection import FAST_REPAIR


@pytest.mark.timings(FAST_REPAIR, {"features.audit.packer.AGAIN_S": 0.5, "features.audit.packer.MAX_REST_S": 0.1})
def test_audit_packs_are_copied_to_new_members_and_included_in_backups(hosts: Hosts, tmp_path: Path) -> None:
    def run(host: Host, *words: str):
        return hosts.run(*words, "--data-dir", str(host.data_dir))

    def ready(host: Host) -> Host:
        hosts.start(host)
        hosts.wait_ready(host)
        return host

    def restore(name: str, file: Path, *more: str):
        return hosts.run(
            "restore",
            str(file),
            "--data-dir",
            str(tmp_path / name),
            "--name",
            name,
            "--new-host-key",
            "--advertise",
            "127.0.0.1",
            "--listen",
            "127.0.0.1",
            *port_options(),
            "-o",
            "json",
            *more,
        )

    def lacking() -> int:
        backup.unlink(missing_ok=True)
        hosts.json(a, "backup", "create", "--out", str(backup))
        return json.loads(hosts.run("backup", "verify", str(snapshot()), "-o", "json").stdout)["audit_missing"]

    def snapshot() -> Path:
        return max((a.data_dir / "raft").glob("snapshot.*[0-9]"))

    a = ready(hosts.init("a", "--name", "a"))
    backup = tmp_path / "backup"
    for name in ("key", "checkpoint"):
        (tmp_path / name).write_bytes(run(a, "audit", name).stdout)
    verify = "audit", "verify", "--checkpoint", str(tmp_path / "checkpoint"), "--key", str(tmp_path / "key")
    before = hosts.json_lines(a, "audit", "export")
    hosts.json(a, "config", "set", "audit.keep_records", "2")
    wait_for("records to leave the state", lacking, 60)
    b = ready(hosts.join("b", hosts.token(a)))
    wait_for("the new member to own chunks", lambda: "b has caught up" in a.log.read_text(), 60)
    hosts.json(a, "config", "set", "audit.keep_records", "0")  # committed behind what that line announces
    wait_for("the new member to hold all packs", lambda: run(b, "check", "sync").returncode == 0, 60)
    for host in (a, b):
        hosts.end(host, signal.SIGKILL)
    assert b"in packs" in run(b, "recover", "--i-accept-data-loss", "files").stdout
    assert hosts.json(ready(b), *verify)["ok"]
    hosts.end(b, signal.SIGKILL)

    whole = ready(hosts._made("whole", restore("whole", backup)))
    assert hosts.json_lines(whole, "audit", "export")[: len(before)] == before
    assert "--renew" in refused(run(whole, "audit", "checkpoint"))
    hosts.json(whole, "audit", "key", "--renew")
    assert hosts.json(whole, *verify)["ok"]

    assert "--incomplete-audit" in refused(restore("part", snapshot()))
    part = hosts._made("part", restore("part", a.data_dir / "raft/checkpoint", "--incomplete-audit"))
    hosts.start(part)
    wait_for("the loss to be told", lambda: b"records of index" in run(part, "audit", "verify").stderr, 60)
    create = "backup", "create", "--out", str(tmp_path / "later")
    assert "--incomplete-audit" in refused(run(part, *create))
    assert hosts.json(part, *create, "--incomplete-audit")["audit_missing"]
    assert b".audit" in run(part, "file", "list", "--damaged").stdout
