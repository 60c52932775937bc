"""The cluster of deploy/container/compose.yaml, on Podman."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager

from tests.soaks.deploy.clients import Address
from tests.soaks.deploy.commands import Word, call, run
from tests.soaks.deploy.deployment import MEMBERS, PAGE, Deployment

FIRST_SFTP_PORT = 2220


class Compose(Deployment):
    platform = "compose"

    @property
    def project(self) -> str:
        return self.name

    @property
    def address(self) -> str:
        return self.work.address

    def compose(self, *words: Word, input: str | bytes | None = None, check: bool = True) -> str:
        return run(
            "docker",
            "compose",
            *words,
            input=input,
            check=check,
            env=self.environment,
            cwd=self.folder / "deploy/container",
        )

    def container(self, member: int) -> str:
        return f"{self.project}-files-{member}-1"

    def addresses(self) -> list[Address]:
        return [(self.address, FIRST_SFTP_PORT + member) for member in range(MEMBERS)]

    def exec_command(self, member: int) -> list[str]:
        return ["podman", "exec", "--interactive", self.container(member)]

    def init_pid(self, member: int) -> int:
        pid = int(run("podman", "inspect", "--format", "{{.State.Pid}}", self.container(member)))
        assert pid, f"files-{member} is not running"
        return pid

    def restarts(self, member: int) -> int:
        return int(run("podman", "inspect", "--format", "{{.RestartCount}}", self.container(member)))

    def lose_volume(self, member: int) -> None:
        run("podman", "rm", "--force", "--time", 0, self.container(member))
        run("podman", "volume", "rm", f"{self.project}_files-{member}")
        self.compose("up", "-d", "--no-recreate", f"files-{member}")

    @contextmanager
    def only_first_member(self) -> Iterator[None]:
        others = [f"files-{member}" for member in range(1, MEMBERS)]
        self.compose("stop", *others)
        yield
        self.compose("start", *others)

    def logs(self, member: int) -> str:
        done = call("podman", "logs", self.container(member))
        return done.stdout + done.stderr

    def diagnosis(self) -> dict[str, str]:
        return {
            "containers": self.compose("ps", "--all", check=False),
            **{f"files-{member}": self.logs(member) for member in range(MEMBERS)},
        }

    def _environment(self) -> dict[str, str]:
        return {"COMPOSE_PROJECT_NAME": self.project}

    def _install(self) -> None:
        file = self.folder / "deploy/container/compose.yaml"
        # Other projects in the same lab must share neither its ports nor the name of its image.
        text = re.sub(r"127\.0\.0\.1(?=:[\d-]+:\d)", self.address, file.read_text())
        file.write_text(text.replace("localhost/raftmft}", f"{self.image}}}"))
        self.manual(PAGE, "compose")

    def _remove(self) -> None:
        ours = ("--quiet", "--filter", f"label=com.docker.compose.project={self.project}")
        for name in run("podman", "ps", "--all", *ours).split():
            run("podman", "rm", "--force", "--time", 0, name)
        for kind in ("volume", "network"):
            for name in run("podman", kind, "ls", *ours).split():
                run("podman", kind, "rm", name)

    def _platform_problem(self, members: int) -> str:
        running = run("podman", "ps", "--format", "{{.Names}}").split()
        return ", ".join(f"files-{n} is not running" for n in range(members) if self.container(n) not in running)
