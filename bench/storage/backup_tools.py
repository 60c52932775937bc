"""The target of the `backup` benchmark, and the commands of raftmft and restic that use it."""

from __future__ import annotations

import json
import os
import secrets
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from bench.common.servers import Server, workers_per_node
from bench.common.sftp import Sftp
from raftmft.cli.common.client import Client
from raftmft.cli.common.exit_codes import DEGRADED, SUCCESS
from raftmft.errors import RaftmftError
from raftmft.node.host.settings import FILE_NAME
from tests.support.cluster.harness import RAFTMFT, Cluster, wait_for
from tests.support.cluster.hosts import Host, Hosts, port_options
from tests.support.repository.servers import (
    ACCESS_KEY,
    MINIO,
    SECRET_KEY,
    Minio,
    Target,
    directory_target,
    private_file,
)

NODES = 3
PATIENCE_S = 3600


def execute(command: Sequence[Any], **options: Any) -> str:
    """Runs a program and returns its output. Exits with its errors if it fails."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, **options)
    if done.returncode:
        raise SystemExit(f"{' '.join(map(str, command))} failed: {done.stderr.strip() or done.stdout.strip()}")
    return done.stdout


def raftmft(*words: Any) -> Any:
    """Runs a command in a new interpreter, as a user does, and returns its JSON."""
    return json.loads(execute([*RAFTMFT, *words, "-o", "json"]))


class Targets:
    """Creates empty targets below `folder`, as directories or as buckets of one MinIO server."""

    def __init__(self, folder: Path, minio: Minio | None) -> None:
        self.folder = folder
        self._minio = minio
        self.passphrase_file = private_file(folder / "passphrase", secrets.token_hex(16))

    def new(self) -> Target:
        return self._minio.target() if self._minio else directory_target(self.folder / secrets.token_hex(4))

    def files_of(self, target: Target) -> Path:
        """Returns the directory in which the target's objects are stored."""
        return target.directory or self.folder / "minio" / "data" / target.location.url.split("/")[3]

    def add(self, cluster: Cluster, name: str, *options: str) -> Target:
        """Adds a new target to the cluster."""
        target = self.new()
        if target.address:
            cluster.run("config", "set", "rules.allowed_hosts", target.address)
        cluster.run("backup", "target", "add", name, *self.arguments(target), *options)
        return target

    def arguments(self, target: Target) -> list[str]:
        """Returns LOCATION and the options that open it."""
        return [*target.arguments, "--passphrase-file", str(self.passphrase_file)]


@contextmanager
def targets(folder: Path, kind: str) -> Iterator[Targets]:
    """`kind` is "directory" or "minio"."""
    if kind == "minio" and MINIO is None:
        raise SystemExit("MinIO is missing; install it with ./scripts/setup test-all")
    folder.mkdir()
    with ExitStack() as stack:
        yield Targets(folder, stack.enter_context(Minio(folder / "minio")) if kind == "minio" else None)


class Restic:
    """A new repository with restic's default settings. Its cache is in `cache`."""

    def __init__(self, program: str, stores: Targets, cache: Path) -> None:
        self._program = program
        self.target = stores.new()
        self.cache = cache
        self._env = {
            "PATH": os.defpath,
            "RESTIC_CACHE_DIR": str(cache),
            "RESTIC_PASSWORD_FILE": str(stores.passphrase_file),
            "RESTIC_REPOSITORY": ("s3:" if self.target.address else "") + self.target.location.url,
            "AWS_ACCESS_KEY_ID": ACCESS_KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
            "AWS_DEFAULT_REGION": "us-east-1",
        }
        self.run("init")

    def run(self, *words: Any, cwd: Path | None = None) -> None:
        execute([self._program, "--quiet", *words], env=self._env, cwd=cwd)


def restic_version(program: str) -> str:
    """Exits if restic is not installed."""
    if shutil.which(program) is None:
        raise SystemExit(f"{program} is not installed; install the package restic, or name the program with --restic")
    return execute([program, "version"]).strip()


def destroy(cluster: Cluster) -> None:
    """Kills all nodes at once, and deletes their data directories."""
    cluster.kill(*cluster.names)
    cluster.destroy()
    for name in cluster.names:
        shutil.rmtree(cluster.folder / name)


class RestoredSite:
    """New hosts below `folder` for the cluster that `old` was. Clients keep their port and their known host key."""

    def __init__(self, folder: Path, old: Server) -> None:
        folder.mkdir()
        self._hosts = Hosts(folder)
        self._first = Host("r1", folder / "r1")
        self.server = replace(old, ports=old.ports[:1], pids=[], cluster=None)

    def pids(self) -> list[int]:
        return [host.process.pid for host in self._hosts.started if host.process]

    def serve(self, source: Sequence[str], name: str) -> None:
        """Restores the first member and starts it. Returns when a client has downloaded the file `name`."""
        raftmft(
            "restore",
            "--from",
            *source,
            "--data-dir",
            self._first.data_dir,
            "--name",
            self._first.name,
            "--advertise",
            "127.0.0.1",
            "--listen",
            "127.0.0.1",
            *port_options(),
            "--sftp-port",
            str(self.server.ports[0]),
        )
        self._start(self._first)
        wait_for("the restored node", self._is_ready, PATIENCE_S)
        with closing(Sftp(self.server, 0, self._hosts.folder)) as session:
            session.run([f"get {name} first-download"])

    def wait_restored(self) -> None:
        """Returns when every member has its content, so that the target is not needed."""
        self._run("status", "--wait", "restored")

    def join(self, count: int) -> None:
        """Adds members, and returns when they have their copies."""
        others = [self._hosts.join(f"r{2 + number}", self._hosts.token(self._first)) for number in range(count)]
        self._start(*others)
        self._hosts.settle(self._first, *others)
        self.wait_restored()

    def check(self) -> None:
        """Exits unless the members store every chunk of every file."""
        self._run("check", "sync")

    def close(self) -> None:
        self._hosts.stop()
        shutil.rmtree(self._hosts.folder)

    def _start(self, *hosts: Host) -> None:
        """Starts nodes with as many workers as those of the old cluster had."""
        for file in (host.data_dir / FILE_NAME for host in hosts):
            others = [line for line in file.read_text().splitlines() if not line.startswith("workers ")]
            file.write_text("\n".join([*others, f"workers = {workers_per_node(NODES)}\n"]))
        self._hosts.start(*hosts)

    def _run(self, *words: str) -> None:
        done = self._hosts.run(*words, "--data-dir", str(self._first.data_dir), timeout_s=PATIENCE_S)
        if done.returncode not in (SUCCESS, DEGRADED):
            raise SystemExit(f"raftmft {' '.join(words)} failed: {(done.stderr or done.stdout).decode().strip()}")

    def _is_ready(self) -> bool:
        assert self._first.process and self._first.process.poll() is None, self._first.log.read_text()[-3000:]
        try:
            return bool(Client(str(self._first.data_dir), None).get("/readyz"))
        except RaftmftError:
            return False
