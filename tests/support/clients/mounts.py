"""Mounts a home with sshfs, and runs git on it."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.clients.base import Door, run

needs_sshfs = pytest.mark.skipif(shutil.which("sshfs") is None, reason="sshfs is missing: apt-get install sshfs")
needs_fuse = pytest.mark.skipif(not os.access("/dev/fuse", os.W_OK), reason="a writable /dev/fuse is missing")
needs_git = pytest.mark.skipif(shutil.which("git") is None, reason="git is missing: apt-get install git")
NO_CACHE = ("-o", "dir_cache=no", "-o", "attr_timeout=0", "-o", "entry_timeout=0")


@contextmanager
def mounted(door: Door, remote: str, point: Path, *options: str) -> Iterator[Path]:
    """The remote directory at `point`, through that node."""
    point.mkdir()
    run(
        "sshfs",
        f"{door.user}@{door.host}:{remote}",
        point,
        "-p",
        door.port,
        *door.ssh_options(),
        "-o",
        "idmap=user",
        *options,
    )
    try:
        yield point
    finally:
        run("fusermount3", "-u", "-z", point)


def git(folder: Path, *words: object) -> str:
    """git, with nothing of the machine's own settings."""
    return run(
        "git",
        "-C",
        folder,
        "-c",
        "user.name=Ann",
        "-c",
        "user.email=ann@example.org",
        "-c",
        "safe.directory=*",
        *words,
        GIT_CONFIG_NOSYSTEM="1",
        HOME=str(folder.parent),
    )
