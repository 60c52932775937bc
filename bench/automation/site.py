"""A node of raftmft under measurement, with the steps that workloads share."""

from __future__ import annotations

import getpass
import shutil
import time
from collections.abc import Callable
from pathlib import Path

from bench.automation.stage import Stage, cpu_of_children_s, digests, execute, files_in, require
from bench.common.processes import total_cpu_s
from bench.common.servers import CHECKOUT, dev_cluster
from bench.transfer.https import web_of
from raftmft.cli.common.client import Client
from tests.support.suite.forked import RAFTMFT

POLL_S = 0.25
"""Each poll adds to the node's CPU time."""


class Site:
    """A cluster with default settings and one worker per node: of this checkout, or of the commit `release`.

    A local directory and its copy in the home of the user `demo` have the same name.
    """

    def __init__(self, stage: Stage, release: str = "", nodes: int = 1) -> None:
        self.stage = stage
        self.cluster = stage.enter_context(dev_cluster(stage.new_directory() / "c", nodes, release=release, workers=1))
        self.data_dir = Path(self.cluster.node("n1")["data_dir"])
        self.web = web_of(self.cluster)

    def allow_program(self, path: str) -> None:
        """Restarts the node so that rules may run this program. The node then runs this checkout."""
        self.cluster.stop()
        settings = self.data_dir / "raftmft.toml"
        settings.write_text(f'commands = ["{path}"]\ncommand_user = "{getpass.getuser()}"\n{settings.read_text()}')
        self.cluster.start().settle()
        self.web = web_of(self.cluster)

    def cpu_s(self) -> float:
        """Returns the CPU time of all processes of the nodes so far."""
        return total_cpu_s(self.web.server.pids)

    def cpu_of(self, work: Callable[..., object], *arguments: object) -> float:
        """Returns the nodes' CPU seconds during a call."""
        before_s = self.cpu_s()
        work(*arguments)
        return self.cpu_s() - before_s

    def command(self, *words: object) -> float:
        """Runs a raftmft command in a new interpreter. Returns the CPU seconds of the command and the nodes."""
        before_s = self.cpu_s() + cpu_of_children_s()
        execute([*RAFTMFT, *words, "--data-dir", self.data_dir], cwd=CHECKOUT)
        return self.cpu_s() + cpu_of_children_s() - before_s

    def store(self, files: Path) -> float:
        """Imports a directory, and returns the CPU seconds of that."""
        return self.command("file", "import", files, f"/demo/{files.name}", "--yes")

    def upload(self, files: Path) -> None:
        """Uploads the files of a directory in one SFTP session, in the order of their names."""
        commands = [f"mkdir {files.name}", *(f'put "{file}" {files.name}/' for file in files_in(files))]
        self.cluster.sftp("n1", "\n".join(commands), timeout_s=3600)

    def add_rule(self, files: Path, action: str, trigger: str = "upload") -> None:
        """Adds a rule with default settings for a directory, under the directory's name."""
        self.cluster.run("rule", "add", files.name, "--on", trigger, "--path", f"/demo/{files.name}", "--do", action)

    def drain(self, rule: str) -> None:
        """Waits until the rule has no waiting events. Ends the benchmark if an attempt has failed."""
        client = Client(str(self.data_dir), None)
        while waiting := client.get("/api/v1/events", rule=rule, state="waiting", limit=1)["events"]:
            require(not waiting[0].get("error"), str(waiting))
            time.sleep(POLL_S)
        failed = client.get("/api/v1/events", rule=rule, state="failed", limit=1)["events"]
        require(not failed, str(failed))

    def rule_cpu_s(self, files: Path, action: str) -> float:
        """Returns the nodes' CPU seconds for `rule run` with this action on a directory that is already stored."""
        self.add_rule(files, action)
        before_s = self.cpu_s()
        self.cluster.run("rule", "run", files.name, f"/demo/{files.name}")
        self.drain(files.name)
        return self.cpu_s() - before_s

    def stored_digests(self, directory: str) -> dict[str, str]:
        """Downloads a directory of the user `demo`, and returns the same as `digests` does for a local one."""
        copy = self.stage.new_directory()
        self.cluster.sftp("n1", f'get -r {directory} "{copy}"', timeout_s=3600)
        found = digests(copy / directory)
        shutil.rmtree(copy)
        return found

    def verify(self, directory: str, expected: Path) -> None:
        """Ends the benchmark unless a directory of the user `demo` has exactly the files of a local one."""
        require(self.stored_digests(directory) == digests(expected), f"/demo/{directory} differs from {expected}")
