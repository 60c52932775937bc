"""Freezes a release: runs its program from the git history, fills one node, and archives the node and its backups."""

from __future__ import annotations

import argparse
import compileall
import json
import os
import shutil
import signal
import socket
import sys
import tarfile
from operator import methodcaller
from pathlib import Path
from typing import Any

from raftmft.cli.server.dev import free_ports
from tests.support.cluster import released
from tests.support.cluster.harness import wait_for
from tests.support.cluster.hosts import Hosts
from tests.support.frozen import FROZEN
from tests.support.frozen.filling import STEPS, Site
from tests.support.frozen.reading import PASSWORD, Node, digest

WORK = Path("/tmp/raftmft-frozen")
"""The data contains paths below this directory, so it has a neutral name."""
LEVELS = {"0.1.0": 1, "0.2.0": 5, "0.3.0": 12, "0.4.0": 13, "0.5.0": 14, "0.6.0": 15}
ARCHIVED = ("data", "state.backup", "key.export", "repository", "pass", "client.key", "message.pgp", "wrap.secret")


def freeze(version: str, hosts: Hosts) -> dict[str, Any]:
    """Creates the files of ARCHIVED, and returns the list of their contents."""
    has_repository = LEVELS[version] >= LEVELS["0.3.0"]
    https = ["--https-port", str(*free_ports(1))] if has_repository else []
    (WORK / "wrap.secret").write_text(os.urandom(32).hex())
    host = hosts.init("node", "--name", "n1", *https, "--wrap-secret", f"file:{WORK}/wrap.secret")
    hosts.start(host)
    hosts.wait_ready(host)
    node = Node(hosts, host)
    wait_for("the feature level", lambda: node.get("status")["feature_level"] == LEVELS[version])
    node.host_key = next(key["line"] for key in node.get("hostkeys")["host_keys"] if "ed25519" in key["line"])
    (WORK / "pass").write_text(PASSWORD)

    site = Site(node)
    for release, step in STEPS.items():
        if LEVELS[release] <= LEVELS[version]:
            step(site)
    site.add_large_files(can_encrypt=version != "0.1.0")
    contents = describe(site)

    hosts.end(host, signal.SIGKILL)  # so that opening the directory replays the log after the checkpoint
    shutil.copytree(host.data_dir, WORK / "data", ignore=shutil.ignore_patterns("*.sock", "node.pid"))

    hosts.start(host)
    hosts.wait_ready(host)
    for path in contents["files"]["bulk"]:
        node.sftp("bulk", methodcaller("remove", path))
    site.run(
        f"key export --passphrase-file {WORK}/pass --out {WORK}/key.export", f"backup create --out {WORK}/state.backup"
    )
    if has_repository:
        (WORK / "repository").mkdir()
        site.run(
            f"backup target add local {WORK}/repository --passphrase-file {WORK}/pass --schedule off",
            "backup run local",
        )
    backups = [name for name in ("state.backup", "repository") if (WORK / name).exists()]
    return {"version": version, "feature_level": LEVELS[version], "backups": backups, **contents}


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
    private = [word for word in (str(released.CHECKOUT), str(Path.home()), socket.gethostname()) if len(word) > 4]

    def anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        data = (WORK / entry.name).read_bytes() if entry.isfile() else b""
        assert not [word for word in private if word.encode() in data], entry.name
        entry.uid = entry.gid = entry.mtime = 0
        entry.uname = entry.gname = ""
        return entry

    with tarfile.open(archive, "w:xz") as tar:
        for name in ARCHIVED:
            if (WORK / name).exists():
                tar.add(WORK / name, name, filter=anonymous)


def render(value: Any, depth: int) -> str:
    """Returns JSON with one line for each entry at this depth."""
    if not depth or not value or not isinstance(value, dict):
        return json.dumps(value)
    entries = ",\n".join(f"{json.dumps(key)}: {render(inner, depth - 1)}" for key, inner in value.items())
    return "{\n " + entries.replace("\n", "\n ") + "\n}"


def main() -> None:
    commits = {version: commit for commit, version in released.VERSIONS.items()}
    parser = argparse.ArgumentParser(prog="./scripts/freeze", description=__doc__)
    parser.add_argument("version", choices=commits)
    version = parser.parse_args().version
    os.umask(0o077)
    WORK.mkdir()
    (program := WORK / "program").mkdir()
    released.unpack(commits[version], program)
    compileall.compile_dir(program, quiet=1)
    search_path = os.pathsep.join(map(str, [program, *released.libraries_of(commits[version])]))
    hosts = Hosts(WORK, ("env", "-C", str(program), f"PYTHONPATH={search_path}", sys.executable, "-m", "raftmft"))
    try:
        contents = freeze(version, hosts)
    finally:
        hosts.stop()
    os.umask(0o022)
    write_archive(WORK / "archive")
    shutil.move(WORK / "archive", FROZEN / f"{version}.tar.xz")
    (FROZEN / f"{version}.json").write_text(render(contents, 3) + "\n")
    shutil.rmtree(WORK)  # after a failure, it stays for inspection


if __name__ == "__main__":
    main()
