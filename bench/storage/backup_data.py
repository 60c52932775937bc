"""The files that the `backup` benchmark saves: a local tree for restic, and the same tree in a cluster."""

from __future__ import annotations

import filecmp
import os
import random
import shutil
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path

from bench.common.servers import Server
from bench.common.sftp import Sftp, run_together

FILES_PER_DIRECTORY = 100
SESSIONS = 12


class Tree:
    """Files of random content below `folder`, which neither tool can compress or deduplicate."""

    def __init__(self, folder: Path, files: int, file_bytes: int) -> None:
        self.folder = folder
        self.file_bytes = file_bytes
        self.names = [f"d{number // FILES_PER_DIRECTORY}/f{number}" for number in range(files)]
        self._write(self.names)

    def upload(self, server: Server) -> None:
        """Copies all files into the user's home."""
        _transfer(server, self.folder, [f"mkdir {directory.name}" for directory in self.folder.iterdir()])
        _transfer(server, self.folder, [f"put {name} {name}" for name in self.names])

    def change(self, server: Server, share: float) -> None:
        """Replaces this share of the files, and at least one, both here and on the server."""
        changed = random.sample(self.names, max(1, round(share * len(self.names))))
        self._write(changed)
        _transfer(server, self.folder, [f"put {name} {name}" for name in changed])

    def verify_copy(self, copy: Path, names: Sequence[str] | None = None) -> None:
        """Exits unless `copy` has exactly these files, or all, with the same content. Then deletes `copy`."""
        names = self.names if names is None else names
        found = {str(path.relative_to(copy)) for path in copy.rglob("*") if path.is_file()}
        wrong = found.symmetric_difference(names) or [
            name for name in names if not filecmp.cmp(self.folder / name, copy / name, shallow=False)
        ]
        if wrong:
            raise SystemExit(f"{len(wrong)} restored files in {copy} are missing, surplus or different: {min(wrong)}")
        shutil.rmtree(copy)

    def verify_server(self, server: Server, copy: Path, most: int) -> None:
        """Downloads at most this many files, chosen at random, into the new directory `copy`, and compares them."""
        names = random.sample(self.names, min(most, len(self.names)))
        for directory in {(copy / name).parent for name in names}:
            directory.mkdir(parents=True)
        _transfer(server, copy, [f"get {name} {name}" for name in names])
        self.verify_copy(copy, names)

    def _write(self, names: Sequence[str]) -> None:
        for path in (self.folder / name for name in names):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(os.urandom(self.file_bytes))


def _transfer(server: Server, local: Path, commands: Sequence[str]) -> None:
    count = min(SESSIONS, len(commands))
    with ExitStack() as stack:
        opened = []
        for number in range(count):
            opened.append(stack.enter_context(closing(Sftp(server, number, local))))
            opened[-1].run(["cd /"])  # one login at a time, because the server limits those of one address
        run_together(opened, [commands[number::count] for number in range(count)])
