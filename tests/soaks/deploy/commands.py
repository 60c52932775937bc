"""Runs programs and waits for conditions, with errors that show what happened."""

from __future__ import annotations

import fcntl
import os
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

Word = str | int | Path
POLL_S = 1.0
MAX_POLL_S = 6.0


class Unavailable(Exception):
    """A prerequisite is missing. The message is one line that names it and the next step."""


def call(
    *words: Word,
    input: str | bytes | None = None,
    timeout_s: float = 300,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
) -> subprocess.CompletedProcess[str]:
    """Runs a program to its end. `env` adds variables. After the timeout, the exit code is 124."""
    command = [str(word) for word in words]
    try:
        done = subprocess.run(
            command,
            input=input.encode() if isinstance(input, str) else input or b"",
            cwd=cwd,
            env={**os.environ, **(env or {})},
            capture_output=True,
            timeout=timeout_s,
        )
    except subprocess.TimeoutExpired as late:
        done = subprocess.CompletedProcess(
            command, 124, late.stdout or b"", (late.stderr or b"") + f"\nno result within {timeout_s} s".encode()
        )
    return subprocess.CompletedProcess(
        command, done.returncode, done.stdout.decode(errors="replace"), done.stderr.decode(errors="replace")
    )


def run(
    *words: Word,
    input: str | bytes | None = None,
    check: bool = True,
    timeout_s: float = 300,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
) -> str:
    """Returns a program's standard output. With `check`, a failure raises AssertionError with all its output."""
    done = call(*words, input=input, timeout_s=timeout_s, env=env, cwd=cwd)
    assert not (check and done.returncode), (
        f"{shlex.join(done.args)}: exit code {done.returncode}\n{done.stdout[-3000:]}{done.stderr[-3000:]}"
    )
    return done.stdout


def succeeds(*words: Word) -> bool:
    """Whether a program exits with 0."""
    return call(*words).returncode == 0


def start_daemon(log: Path, *words: Word, cwd: Path | None = None) -> None:
    """Starts a program that runs until the lab ends."""
    with open(log, "ab") as output:
        subprocess.run(
            ["setsid", "--fork", *map(str, words)],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            cwd=cwd,
            check=True,
        )


def until[T](what: str, condition: Callable[[], T], timeout_s: float = 180) -> T:
    """Returns the condition's first true value. Slow conditions, which start a program, are checked less often."""
    deadline = time.monotonic() + timeout_s
    while True:
        began = time.monotonic()
        if value := condition():
            return value
        assert time.monotonic() < deadline, f"{what}: not within {timeout_s} s"
        time.sleep(min(MAX_POLL_S, max(POLL_S, 2 * (time.monotonic() - began))))


@contextmanager
def locked(path: Path) -> Iterator[None]:
    """Excludes other processes that lock the same file."""
    with open(path, "a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
