"""Creates and observes the backups of a real cluster."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path

from tests.support.cluster.harness import wait_for
from tests.support.repository.servers import private_file


class Backups:
    """The target "t" of a cluster."""

    def __init__(self, cluster, folder: Path) -> None:
        self.cluster = cluster
        self.folder = folder
        self.node = "n1"
        self.where = ()
        self.passphrase = private_file(folder / "pass", "correct horse battery\n")

    def add(self, target, *options):
        self.where = (*target.arguments, "--passphrase-file", str(self.passphrase))
        self.cluster.run("config", "set", "rules.allowed_hosts", target.address)
        return self.json("target", "add", "t", *self.where, *options)

    def add_directory(self, *options) -> Path:
        (directory := self.folder / "target").mkdir()
        self.where = (str(directory), "--passphrase-file", str(self.passphrase))
        self.json("target", "add", "t", *self.where, *options)
        return directory

    def json(self, *words):
        return json.loads(self.cluster.run("backup", *words, "-o", "json", node=self.node).stdout)

    def error(self, *words) -> str:
        done = self.cluster.run("backup", *words, check=False, node=self.node)
        assert done.returncode == 1 and len(done.stderr.splitlines()) == 1, done
        return done.stderr.decode()

    def target(self):
        return self.json("target", "list")["targets"][0]

    def states(self) -> list[str]:
        return [snapshot["state"] for snapshot in self.json("list", "t")["snapshots"]]

    def ended(self):
        return wait_for("the job's end", lambda: (job := self.json("jobs", "t")["jobs"][-1])["ended"] and job, 120)

    def put(self, name: str, size: int) -> bytes:
        (self.folder / name).write_bytes(data := os.urandom(size))
        self.cluster.sftp(self.node, f"put {self.folder / name} {name}\n")
        return data

    def extracted(self) -> dict[str, bytes]:
        shutil.rmtree(out := self.folder / "out", ignore_errors=True)
        self.cluster.run("backup", "extract", *self.where, "--to", str(out))
        return {path.name: path.read_bytes() for path in out.rglob("*") if path.is_file()}
