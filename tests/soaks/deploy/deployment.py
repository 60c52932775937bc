"""What a scenario can do with a cluster in containers, under Compose and under Kubernetes alike."""

from __future__ import annotations

import json
import os
import secrets
import shlex
import signal
import subprocess
from abc import ABC, abstractmethod
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import Any

from tests.soaks.deploy import podman
from tests.soaks.deploy.clients import Address, Clients
from tests.soaks.deploy.commands import Word, call, run, until
from tests.soaks.deploy.work import Work
from tests.support.manual.fences import Block, Terminal, labelled_blocks

PAGE = "docs/getting-started/containers.md"
MEMBERS = 3
BLOCK_LIMIT_S = 900
HEALTHY_LIMIT_S = 420


class Deployment(ABC):
    """A cluster that the manual's commands start. Members are given by their ordinals: 0 is files-0.

    `folder` stands for the checkout. `replaced` and `absent` are those of `terminal`, and can be changed at any time.
    """

    platform: str

    def __init__(self, work: Work) -> None:
        self.work = work
        self.name = f"soak-{secrets.token_hex(3)}"
        self.folder = podman.copy_checkout(work, self.platform)
        self.replaced: dict[str, str] = {}
        self.absent: dict[str, str] = {}
        self.environment = self._environment()
        self.terminal = Terminal(
            self.folder, self.environment, absent=self.absent, replaced=self.replaced, timeout_s=BLOCK_LIMIT_S
        )
        self.clients = Clients(work.scratch("clients"), self.addresses)
        self.revision = 1

    @property
    def image(self) -> str:
        """The name of the latest revision in the lab's "registry"."""
        return f"localhost/{self.name}:{self.revision}"

    def start(self) -> None:
        """Installs the cluster as the manual says, and starts the clients."""
        self._install()
        self.wait_healthy()
        self.clients.enroll(self.raftmft)
        self.clients.start()
        self.clients.wait_progress()

    def close(self) -> None:
        """Removes whatever exists of the cluster."""
        try:
            self.clients.stop()
            self.terminal.close()
        finally:
            self._remove()

    def manual(self, page: str, label: str, **variables: str) -> str:
        """Sets the variables, runs the page's block with this label, and returns its output."""
        if variables:
            self.shell("".join(f"{name}={shlex.quote(value)}\n" for name, value in variables.items()))
        found = labelled_blocks(page)
        assert label in found, f"{page} has no block with the label {label}"
        return self.terminal.run(found[label])

    def shell(self, script: str) -> str:
        """Runs lines that are not in the manual, in the same terminal."""
        return self.terminal.run(Block("shell", 0, "sh", "", script), is_quiet=True)

    def exec(self, member: int, *words: Word, input: str | bytes | None = None, check: bool = True) -> str:
        """Runs a program in a member's container."""
        return run(*self.exec_command(member), *words, input=input, check=check, env=self.environment)

    def call(self, member: int, *words: Word) -> subprocess.CompletedProcess[str]:
        """Like `exec`, for a program that may fail or hang."""
        return call(*self.exec_command(member), *words, env=self.environment, timeout_s=90)

    def raftmft(self, *words: Word, member: int = 0, input: str | bytes | None = None) -> str:
        return self.exec(member, "raftmft", *words, input=input)

    def json(self, *words: Word, member: int = 0) -> Any:
        """Returns the JSON output of a command, even if its exit code reports a degraded cluster."""
        done = self.call(member, "raftmft", *words, "-o", "json")
        assert done.stdout, f"raftmft {words}: exit code {done.returncode}\n{done.stderr}"
        return json.loads(done.stdout)

    def wait_healthy(self, members: int = MEMBERS, timeout_s: float = HEALTHY_LIMIT_S) -> None:
        """Waits until files-0 to files-N are the only members, all serve clients, and no file lacks a copy."""
        problem = ""

        def is_healthy() -> bool:
            nonlocal problem
            problem = self._platform_problem(members) or self._cluster_problem(members)
            return not problem

        try:
            until(f"{members} healthy members", is_healthy, timeout_s)
        except AssertionError as error:
            raise AssertionError(f"{error}: {problem}") from None

    def node_pid(self, member: int) -> int:
        """Returns the node's process, the child of the container's init, as the lab numbers it."""
        init = self.init_pid(member)
        for pid in (*Path(f"/proc/{init}/task/{init}/children").read_text().split(), str(init)):
            with suppress(OSError):
                if "node" in Path(f"/proc/{pid}/cmdline").read_text().split("\0"):
                    return int(pid)
        raise AssertionError(f"files-{member} runs no node")

    def kill(self, member: int) -> None:
        os.kill(self.node_pid(member), signal.SIGKILL)

    def hang(self, member: int) -> None:
        os.kill(self.node_pid(member), signal.SIGSTOP)

    def next_revision(self) -> None:
        """Changes the Containerfile, so that the next build is another image, whose `running_revision` is higher."""
        self.revision += 1
        with open(self.folder / podman.CONTAINERFILE, "a") as file:
            file.write(f"ENV SOAK_REVISION={self.revision}\n")

    def running_revision(self, member: int) -> int:
        return int(self.exec(member, "sh", "-c", "echo ${SOAK_REVISION:-1}"))

    def _cluster_problem(self, members: int) -> str:
        done = self.call(0, "raftmft", "status", "-o", "json")
        if not done.stdout.startswith("{"):
            return done.stdout + done.stderr or f"raftmft status: exit code {done.returncode}"
        status = json.loads(done.stdout)
        serving = sorted(one["name"] for one in status.get("members", ()) if one["serves"] and one["mode"] == "active")
        is_complete = serving == sorted(f"files-{n}" for n in range(members)) and len(status["members"]) == members
        is_redundant = is_complete and status["availability"] == "ok" and status["can_lose"]["members"] > 0
        return "" if is_redundant and not status["under_replicated"] else done.stdout

    @abstractmethod
    def addresses(self) -> list[Address]:
        """Returns where clients reach SFTP."""

    @abstractmethod
    def exec_command(self, member: int) -> list[str]:
        """Returns the words that run a program in a member's container, with standard input."""

    @abstractmethod
    def init_pid(self, member: int) -> int:
        """Returns the first process of a member's container, as the lab numbers it."""

    @abstractmethod
    def restarts(self, member: int) -> int:
        """Returns how often the platform has restarted a member's present container or pod."""

    @abstractmethod
    def lose_volume(self, member: int) -> None:
        """Destroys a member's container and volume, and starts it again with an empty volume."""

    @abstractmethod
    def only_first_member(self) -> AbstractContextManager[None]:
        """Stops all members but files-0 for the duration of the block."""

    @abstractmethod
    def logs(self, member: int) -> str:
        """Returns the output of a member's container."""

    @abstractmethod
    def diagnosis(self) -> dict[str, str]:
        """Returns the platform's state and all logs by title, to explain a failure."""

    @abstractmethod
    def _environment(self) -> dict[str, str]: ...

    @abstractmethod
    def _install(self) -> None: ...

    @abstractmethod
    def _remove(self) -> None: ...

    @abstractmethod
    def _platform_problem(self, members: int) -> str: ...
