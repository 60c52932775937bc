"""Lists the commands of raftmft, and runs them in this process."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator

import click

from raftmft.cli.main import cli
from tests.support.suite import forked


def walk(command: click.Command, words: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], click.Command]]:
    yield words, command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            child = command.get_command(context, name)
            assert child is not None, (*words, name)
            yield from walk(child, (*words, name))


ALL = dict(walk(cli))
LEAVES = {words: command for words, command in ALL.items() if not isinstance(command, click.Group)}


def run(*words: object, input: bytes | None = None) -> subprocess.CompletedProcess[str]:
    """A command as a process, without this program's environment variables."""
    plain = {key: value for key, value in os.environ.items() if not key.startswith("RAFTMFT")}
    done = forked.run([str(word) for word in words], env=plain, timeout=120, input=input)
    return subprocess.CompletedProcess(words, done.returncode, done.stdout.decode(), done.stderr.decode())
