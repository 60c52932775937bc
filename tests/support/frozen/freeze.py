"""Freezes the previous release: archives a node that its program filled, its backups, and logs with their results."""

from __future__ import annotations

import argparse
import compileall
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tarfile
from operator import methodcaller
from pathlib import Path
from typing import Any

from raftmft.cli.server.dev import free_ports
from tests.support.cluster.harness import wait_for
from tests.support.cluster.hosts import Hosts
from tests.support.cluster.released import CHECKOUT, LATEST, LATEST_VERSION, unpack
from tests.support.frozen import FROZEN, RELEASES, recording
from tests.support.frozen.filling import Site
from tests.support.frozen.reading import PASSWORD, Node, digest

WORK = Path("/tmp/raftmft-frozen")
"""The data contains paths below this directory, so it has a neutral name."""
ARCHIVED = ("data", "state.backup", "key.export", "repository", "pass", "client.key", "message.pgp", "wrap.secret")


def freeze(hosts: Hosts) -> dict[str, Any]:
    """Creates the files of ARCHIVED and the export, and returns the list of their contents."""
    level = RELEASES[LATEST_VERSION]
    (WORK / "wrap.secret").write_text(os.urandom(32).hex())
    host = hosts.init(
        "node", "--name", "n1", "--https-port", str(*free_ports(1)), "--wrap-secret", f"file:{WORK}/wrap.secret"
    )
    hosts.start(host)
    hosts.wait_ready(host)
    node = Node(hosts, host)
    wait_for("the feature level", lambda: node.get("status")["feature_level"] == level)
    node.host_key = next(key["line"] for key in node.get("hostkeys")["host_keys"] if "ed25519" in key["line"])
    (WORK / "pass").write_text(PASSWORD)

    site = Site(node)
    site.fill()
    contents = describe(site)
    (WORK / "export.yaml").write_bytes(site.run("export"))

    hosts.end(host, signal.SIGKILL)  # so that opening the directory replays the log after the checkpoint
    shutil.copytree(host.data_dir, WORK / "data", ignore=shutil.ignore_patterns("*.sock", "node.pid"))

    hosts.start(host)
    hosts.wait_ready(host)
    for path in contents["files"]["bulk"]:
        node.sftp("bulk", methodcaller("remove", path))
    (WORK / "repository").mkdir()
    site.run(
        f"key export --passphrase-file {WORK}/pass --out {WORK}/key.export",
        f"backup create --out {WORK}/state.backup",
        f"backup target add local {WORK}/repository --passphrase-file {WORK}/pass --schedule off",
        "backup run local",
    )
    return {"version": LATEST_VERSION, "feature_level": level, "backups": ["state.backup", "repository"], **contents}


def describe(site: Site) -> dict[str, Any]:
    """Returns what the released program reports, after checking it against what was put in."""
    node = site.node
    files = {user: node.files(user) for user in site.users}
    for (user, path), data in site.uploaded.items():
        assert files[user][path]["sha256"] == digest(data), (user, path)
    assert site.contents["partial"]["path"] not in files["ann"]
    for path, download in site.contents["downloads"].items():
        assert digest(node.https("GET", path, *download["login"]).content) == download["sha256"], path
    objects = {route: node.get(route) for route in site.routes}
    records = node.run("audit", "export")
    audit = {"records": len(records.splitlines()), "bytes": len(records), "sha256": digest(records)}
    return {"host_key": node.host_key, "audit": audit, **site.contents, "files": files, "objects": objects}


def write_archive(archive: Path) -> None:
    """Fails if a file names this machine. A host name of a few letters would be found in any random data."""
    private = [word for word in (str(CHECKOUT), str(Path.home()), socket.gethostname()) if len(word) > 4]

    def anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        data = (WORK / entry.name).read_bytes() if entry.isfile() else b""
        assert not [word for word in private if word.encode() in data], entry.name
        entry.uid = entry.gid = entry.mtime = 0
        entry.uname = entry.gname = ""
        return entry

    with tarfile.open(archive, "w:xz") as tar:
        for name in ARCHIVED:
            tar.add(WORK / name, name, filter=anonymous)


def render(value: Any, depth: int) -> str:
    """Returns JSON with one line for each entry at this depth."""
    if not depth or not value or not isinstance(value, dict):
        return json.dumps(value)
    entries = ",\n".join(f"{json.dumps(key)}: {render(inner, depth - 1)}" for key, inner in value.items())
    return "{\n " + entries.replace("\n", "\n ") + "\n}"


def freeze_data(source: Path) -> None:
    hosts = Hosts(WORK, ("env", "-C", str(source), f"PYTHONPATH={source}", sys.executable, "-m", "raftmft"))
    umask = os.umask(0o077)
    try:
        contents = freeze(hosts)
    finally:
        hosts.stop()
        os.umask(umask)
    write_archive(WORK / "archive")
    shutil.move(WORK / "archive", FROZEN / f"{LATEST_VERSION}.tar.xz")
    shutil.copyfile(WORK / "export.yaml", FROZEN / f"exports/{LATEST_VERSION}.yaml")
    (FROZEN / f"{LATEST_VERSION}.json").write_text(render(contents, 3) + "\n")


def record_logs(source: Path) -> None:
    """Runs the release's tests of the state machine, and then selects from their logs (recording.py)."""
    for name in ("recording.py", "replaying.py"):
        shutil.copy(FROZEN / name, source / "tests/support/frozen")
    env = {**os.environ, "PYTHONPATH": str(source), recording.COLLECTED_VARIABLE: str(WORK / "collected")}
    for arguments in (
        ("pytest", "-q", "-p", recording.__name__, "tests/core"),
        (recording.__name__, FROZEN / f"logs/{LATEST_VERSION}.msgpack.xz"),
    ):
        subprocess.run([sys.executable, "-m", *arguments], cwd=source, env=env, check=True)


def main() -> None:
    parts = {"data": freeze_data, "logs": record_logs}
    parser = argparse.ArgumentParser(prog="./scripts/freeze", description=__doc__)
    parser.add_argument("--only", choices=parts, help="repeat one part")
    only = parser.parse_args().only
    WORK.mkdir(0o700)
    (source := WORK / "source").mkdir()
    unpack(LATEST, source, whole=True)
    compileall.compile_dir(source / "raftmft", quiet=1)
    for name, part in parts.items():
        if only in (None, name):
            part(source)
    shutil.rmtree(WORK)  # after a failure, it stays for inspection


if __name__ == "__main__":
    main()
