"""Creates and observes the pull jobs of a real cluster."""

from __future__ import annotations

import sqlite3
from contextlib import closing, suppress

from blake3 import blake3

from raftmft.cli.common.client import Client
from raftmft.errors import RaftmftError
from tests.support.cluster.harness import wait_for


class Jobs:
    """The jobs of a cluster. Each has a connection and a directory of the user demo with its own name."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.run("config", "set", "rules.allowed_hosts", "127.0.0.1")

    def run(self, *words):
        return self.cluster.run(*words, node=self.cluster.running()[0]).stdout

    def call(self, method, path, body=None):
        return Client(self.cluster.node(self.cluster.running()[0])["data_dir"], None).call(
            method, f"/api/v1/{path}", body
        )

    def add(self, name, partner, **fields):
        self.run("connection", "add", name, *partner.arguments)
        self.call(
            "POST",
            "jobs",
            {"name": name, "connection": name, "user": "demo", "to": f"/{name}", "stable_for_s": 0, **fields},
        )

    def wait(self, name, what, condition):
        """Returns the job once it meets a condition."""

        def look():
            with suppress(RaftmftError):  # during an election
                return condition(job := self.call("GET", f"jobs/{name}")) and job

        return wait_for(f"{name}: {what}", look, 300)

    def start(self, name):
        return self.call("POST", f"jobs/{name}/run")["id"]

    def finish(self, name):
        return self.wait(name, "the end of the run", lambda job: not job["running"])["last_run"]

    def audit(self, kind, name):
        records = self.cluster.audit("--kind", kind, node=self.cluster.running()[0])
        return [record for record in records if record["path"].startswith(f"/{name}/")]

    def published(self, name):
        """Returns the path below the job's directory and the digest of each publication."""
        return sorted((one["path"].removeprefix(f"/{name}/"), one["digest"]) for one in self.audit("publish", name))

    def checkpoints(self):
        state = self.cluster.folder / self.cluster.running()[0] / "state/state.db"
        with closing(sqlite3.connect(f"file:{state}?mode=ro", uri=True)) as db:
            return [size for (size,) in db.execute("SELECT size FROM resumable WHERE size > 0")]


def digests(files):
    return sorted((name, blake3(content).hexdigest()) for name, content in files.items())
