"""A dev cluster that runs a released program, taken from the history. Nodes that are started again run this one."""

from __future__ import annotations

import compileall
import os
import subprocess
import sys
from contextlib import chdir
from pathlib import Path
from unittest.mock import patch

from tests.e2e.harness import Cluster

RELEASED = "f2deae8"
"""Version 0.1.0."""
RELEASED_0_2 = "c2b6931"
"""Version 0.2.0, which reports itself as 0.1.0."""
RELEASED_0_3 = "7fcee2e3"
"""Version 0.3.0."""
LIBRARIES = Path(sys.prefix) / "released"
"""The release of asyncssh that those versions need. scripts/setup installs it."""
_GIT = ("git", "-C", Path(__file__).parents[2])


def is_in_history(commit: str = RELEASED) -> bool:
    """Not in a shallow clone, or without git."""
    try:
        return subprocess.run([*_GIT, "cat-file", "-e", commit], capture_output=True).returncode == 0
    except FileNotFoundError:
        return False


def unpack(commit: str, program: Path) -> None:
    """Puts the package of a commit into the directory `program`."""
    archive = subprocess.check_output([*_GIT, "archive", commit, "raftmft"])
    subprocess.run(["tar", "-xC", program], input=archive, check=True)


def start_released(cluster: Cluster, commit: str = RELEASED) -> None:
    """The program is unpacked beside the cluster's folder."""
    (program := cluster.folder.with_name("released")).mkdir()
    unpack(commit, program)
    compileall.compile_dir(program, quiet=1)
    with chdir(program), patch.dict(os.environ, PYTHONPATH=f"{program}{os.pathsep}{LIBRARIES}"):
        cluster.start()
