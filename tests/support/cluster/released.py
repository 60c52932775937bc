"""A dev cluster that runs the previous release, taken from the history. Nodes that are started again run this one."""

from __future__ import annotations

import argparse
import compileall
import fcntl
import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import chdir, contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

from tests.support.cluster.harness import Cluster

LATEST = "9b9cd65b5"
"""The commit of the previous release, which is the only one that tests, soaks and benchmarks build."""
LATEST_VERSION = "0.6.0"
LIBRARIES = Path(sys.prefix) / "released"
"""The libraries that it needs in other versions than this checkout. `scripts/setup released` installs them."""
CHECKOUT = Path(__file__).parents[3]
_GIT = ("git", "-C", CHECKOUT, "--git-dir=.git")
"""Without --git-dir, git would use any repository that a source archive was unpacked in."""


def is_in_history(commit: str = LATEST) -> bool:
    """False in a shallow clone that lacks the commit, in a source archive, and without git."""
    try:
        return subprocess.run([*_GIT, "cat-file", "-e", commit], capture_output=True).returncode == 0
    except FileNotFoundError:
        return False


def unpack(commit: str, program: Path, *, whole: bool = False) -> None:
    """Puts the package of a commit, or its whole tree, into `program`. LATEST also gets links to its libraries."""
    archive = subprocess.check_output([*_GIT, "archive", commit, "." if whole else "raftmft"])
    subprocess.run(["tar", "-xC", program], input=archive, check=True)
    if commit == LATEST:
        assert LIBRARIES.is_dir(), "the libraries of the previous release are missing; run ./scripts/setup released"
        for library in LIBRARIES.iterdir():
            (program / library.name).symlink_to(library)


def _install(commit: str, programs: Path) -> Path:
    """Returns a directory in `programs` with the compiled package of a commit. Only the first caller creates it."""
    program = programs / f"released-{commit}"
    with open(f"{program}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not program.exists():
            staged = Path(f"{program}.new")
            staged.mkdir(exist_ok=True)
            unpack(commit, staged)
            compileall.compile_dir(staged, ddir=program, quiet=1)
            staged.rename(program)
    return program


def start_released(cluster: Cluster, commit: str = LATEST, programs: Path | None = None) -> None:
    """Starts a cluster with the program of a commit, which the link `released` beside its folder then points to.

    Compiling a program takes seconds, so clusters can share the directory `programs`.
    """
    program = _install(commit, programs or cluster.folder.parent)
    cluster.folder.with_name("released").symlink_to(program.absolute())
    with released_commands(cluster):
        cluster.start()


@contextmanager
def released_commands(cluster: Cluster) -> Iterator[None]:
    """Within the block, `raftmft` is the program that `start_released` has unpacked."""
    program = cluster.folder.with_name("released")
    with chdir(program), patch.dict(os.environ, PYTHONPATH=str(program)):
        yield


class MixedCluster(Cluster):
    """A cluster in the middle of an upgrade: its last `old_members` nodes keep running the latest release."""

    old_members = 0
    old_names: Sequence[str] = ()

    def start(self) -> MixedCluster:
        if not self.old_members:
            super().start()
            return self
        creator = Cluster(self.folder)
        creator.options = self.options
        try:
            start_released(creator)
        finally:
            creator.stop()
        self.about = creator.about
        self.old_names = self.names[-self.old_members :]
        self.restart(*self.names)
        self.settle()
        versions = {member["name"]: member["version"] for member in self.status()["members"]}
        assert all(versions[name] == LATEST_VERSION for name in self.old_names), versions
        return self

    def program_of(self, name: str) -> Path:
        """The directory with the package that this node runs."""
        return self.folder.with_name("released") if name in self.old_names else CHECKOUT

    def start_node(self, name: str, *options: str, **popen_options: Any) -> subprocess.Popen[bytes]:
        program = self.program_of(name)
        return super().start_node(
            name, *options, cwd=program, env={**os.environ, "PYTHONPATH": str(program)}, **popen_options
        )


def add_old_members_option(parser: argparse.ArgumentParser) -> None:
    """Adds the option of a soak that sets `MixedCluster.old_members`."""
    parser.add_argument(
        "--old-members",
        type=int,
        default=0,
        choices=range(3),
        metavar="N",
        help=f"this many members, at most 2, run version {LATEST_VERSION}",
    )
