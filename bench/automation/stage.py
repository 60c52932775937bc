"""What every workload needs: its rounds, new input files, and the cost of a peer's program."""

from __future__ import annotations

import hashlib
import itertools
import random
import resource
import subprocess
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

WARM_UP_SCALE = 0.002
MIN_FILES = 3
SMALL_BYTES = (2048, 6144)
CITIES = ("Zürich", "Málaga", "Århus", "Lyon", "Porto", "Graz", "Leeds")


class Pair(NamedTuple):
    """The figures of one row in one round."""

    ours: float
    peer: float

    def ms_each(self, count: int) -> Pair:
        """Converts the seconds for `count` files to milliseconds per file."""
        return Pair(1000 * self.ours / count, 1000 * self.peer / count)


type Rounds = Iterator[list[Pair]]
"""What a workload yields: for each round, a pair for each of its rows."""


class Cost(NamedTuple):
    cpu_s: float
    elapsed_s: float


class Stage(ExitStack):
    """The directory and the servers of one workload. Leaving it stops the servers."""

    def __init__(self, folder: Path, rounds: int, scale: float) -> None:
        super().__init__()
        self.folder = folder
        self.scales = [min(scale, WARM_UP_SCALE), *[scale] * rounds]
        """The scale of each round. The first is a warm-up, whose figures are discarded."""
        self._numbers = itertools.count()

    def new_directory(self) -> Path:
        """Returns an empty directory. Its name is unique, so it also serves for a rule, job or remote directory."""
        directory = self.folder / f"batch{next(self._numbers)}"
        directory.mkdir()
        return directory

    def small_files(self, count: float, directories: int = 0) -> Path:
        """Returns a new directory with text files of about 4 KiB, optionally spread over subdirectories."""
        root = self.new_directory()
        for number in range(max(MIN_FILES, round(count))):
            parent = root / f"region-{number % directories}" if directories else root
            parent.mkdir(exist_ok=True)
            text = invoice_lines(random.randint(*SMALL_BYTES))
            (parent / f"invoice-{number:06}-{random.getrandbits(24):06x}.csv").write_bytes(text)
        return root

    def large_file(self, megabytes: float) -> Path:
        """Returns a text file in a new directory. No two of its megabytes are equal."""
        path = self.new_directory() / "ledger.csv"
        block = invoice_lines(1_000_000)
        with open(path, "wb") as file:
            for _ in range(max(1, round(megabytes))):
                file.write(invoice_lines(1) + block)
        return path


def invoice_lines(size: int) -> bytes:
    """Returns random lines of UTF-8 with at least this size. All characters also exist in Windows-1252."""
    text = bytearray()
    while len(text) < size:
        text += f"{random.getrandbits(96):024X};{random.choice(CITIES)};{random.uniform(0, 1e5):.2f};EUR\n".encode()
    return bytes(text)


def files_in(directory: Path) -> list[Path]:
    """Returns the files at any depth, sorted by path."""
    return sorted(path for path in directory.rglob("*") if path.is_file())


def digests(directory: Path) -> dict[str, str]:
    """Maps the relative path of each file to the digest of its content."""
    found = {}
    for path in files_in(directory):
        with open(path, "rb") as file:
            found[str(path.relative_to(directory))] = hashlib.file_digest(file, "sha256").hexdigest()
    return found


def require(condition: object, problem: str) -> None:
    """Ends the benchmark if a result is wrong."""
    if not condition:
        raise SystemExit(f"wrong result: {problem}")


def cpu_of_children_s() -> float:
    """Returns the CPU time of the children that this process has waited for."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def execute(command: str | Iterable[object], **options: Any) -> Cost:
    """Runs a program, or a line of the shell, and returns its cost. Ends the benchmark if it fails."""
    words = ["sh", "-ec", command] if isinstance(command, str) else list(map(str, command))
    cpu_before_s = cpu_of_children_s()
    began_s = time.monotonic()
    done = subprocess.run(words, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, **options)
    if done.returncode:
        raise SystemExit(f"{' '.join(words)} has failed: {done.stderr[-1000:]}")
    return Cost(cpu_of_children_s() - cpu_before_s, time.monotonic() - began_s)
