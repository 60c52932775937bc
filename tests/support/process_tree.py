"""Finds processes and their open files in /proc.

A thread, child or descriptor can disappear between a listing and the next read. These functions omit it then.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from tests.support.suite import forked

_GONE = (FileNotFoundError, ProcessLookupError)


def workers_of(node: int) -> list[int]:
    """Returns the workers of a running node. A forked worker has the command line of its fork server.

    The main thread starts all workers. It also inherits the children of any thread that exits.
    """
    children = map(int, Path(f"/proc/{node}/task/{node}/children").read_text().split())
    names = forked.WORKER_MODULE.encode(), os.fsencode(forked.__file__)
    return [child for child in children if any(name in command_line(child) for name in names)]


def descendants(pid: int) -> list[int]:
    """Returns all descendants of a process, parents first."""
    parents: dict[int, int] = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError, IndexError):
            parents[int(name)] = int(Path(f"/proc/{name}/stat").read_bytes().rpartition(b")")[2].split()[1])
    found = [pid]
    for parent in found:
        found += [child for child, its_parent in parents.items() if its_parent == parent]
    return found[1:]


def command_line(pid: int) -> bytes:
    """Returns the NUL-separated arguments of a process, or nothing if it has exited."""
    with suppress(*_GONE):
        return Path(f"/proc/{pid}/cmdline").read_bytes()
    return b""


def open_files(pid: int) -> list[str]:
    """Returns the target of each descriptor of a running process: a path, or a name such as `socket:[123]`."""
    found = []
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(*_GONE):
            found.append(os.readlink(descriptor))
    return found
