"""A pull job of a real cluster that polls an Outbox, with a user and a connection of its own."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.support.cluster.harness import wait_for
from tests.support.cluster.pull_jobs import Jobs
from tests.support.partners.outbox import Outbox
from tests.support.partners.outbox_servers import SERVERS

Document = dict[str, Any]


class PolledOutbox:
    """The job, its user and its connection are all called `name`. Several threads may each use one."""

    def __init__(self, jobs: Jobs, name: str, outbox: Outbox) -> None:
        self._jobs = jobs
        self.name = name
        self.outbox = outbox

    def call(self, method: str, route: str = "", body: Document | None = None) -> Any:
        """Calls a route of the job."""
        return self._jobs.call(method, f"jobs/{self.name}/{route}".rstrip("/"), body)

    def poll(self) -> Document:
        """Runs the job, and returns it once the run has ended."""
        run = self.call("POST", "run")["id"]
        wait_for("the end of the run", lambda: self.call("GET", f"runs/{run}?wait_ms=10000")["ended"], 300)
        return self.call("GET")

    def set_quota(self, size_bytes: int) -> None:
        self._jobs.call("PATCH", f"users/{self.name}", {"quota_bytes": size_bytes})

    def names_in_state(self, state: str) -> list[str]:
        """Returns the name of the remote file of each record in a state."""
        files = self.call("GET", "files?limit=1000")["files"]
        return sorted(name_of(file) for file in files if file["state"] == state)

    def published(self) -> list[Document]:
        """Returns the audit record of each file that the user has published."""
        return self._jobs.call("GET", f"audit?kind=publish&user={self.name}&limit=1000")["records"]

    def stored(self) -> list[str]:
        """Returns the names of the files that the user has published, oldest first."""
        return [name_of(record) for record in self.published()]

    def download(self, folder: Path) -> dict[str, bytes]:
        """Returns the user's files by their names, as OpenSSH's client reads them into a new directory."""
        cluster = self._jobs.cluster
        folder.mkdir()
        cluster.sftp(cluster.names[0], f"get -R / {folder}/\n", user=self.name)
        return {file.name: file.read_bytes() for file in folder.rglob("*") if file.is_file()}


def name_of(file: Document) -> str:
    """Returns the last name of the path in a record, a failure or a line of a dry run."""
    return file["path"].rpartition("/")[2]


@contextmanager
def polled(jobs: Jobs, name: str, outbox: Outbox, server: str = "sftp", **fields: Any) -> Iterator[PolledOutbox]:
    """Starts one of SERVERS, and adds a job with these fields that runs only on request."""
    key = Path(jobs.cluster.about["users"][0]["key"] + ".pub").read_text().strip()
    with SERVERS[server](outbox) as connection:
        jobs.call("POST", "users", {"name": name, "keys": [key]})
        jobs.call("POST", "connections", {"name": name, **connection})
        jobs.call(
            "POST", "jobs", {"name": name, "connection": name, "user": name, "from": "out", "stable_for_s": 0, **fields}
        )
        yield PolledOutbox(jobs, name, outbox)
