"""Compares the single file with the virtual environment that runs this benchmark.

The file is unpacked to a temporary directory, which is timed. Both programs then take turns: at some commands against
one running node, and at `raftmft bench --dev 3` with small and with large files. Prints one line of JSON for each
measurement, with the medians and their ratio (single file / environment).
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from tests.support.cluster.harness import Cluster

COMMANDS = (("--version",), ("status",), ("user", "list"))
LOADS = {
    "4 KiB files per second": ("4k:1", "8", ("puts_s", "gets_s")),
    "16 MiB files, MB per second": ("16m:1", "2", ("up_mb_s", "down_mb_s")),
}
RUNS_PER_ROUND = 5


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("file", type=Path, help="the single file that ./scripts/package has built")
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--seconds", type=int, default=8, help="the duration of each transfer measurement")


def seconds_of(words: tuple[str, ...], program: Path) -> float:
    began = time.monotonic()
    subprocess.run([program, *words], check=True, stdout=subprocess.DEVNULL)
    return time.monotonic() - began


def rate_of(load: str, seconds: int, program: Path) -> float:
    sizes, sessions, keys = LOADS[load]
    result = json.loads(
        subprocess.check_output(
            [
                program,
                "bench",
                "--dev",
                "3",
                "--sizes",
                sizes,
                "--sessions",
                sessions,
                "--duration",
                f"{seconds}s",
                "-o",
                "json",
            ]
        )
    )
    assert not result["errors"], result["errors"]
    return float(sum(result[key] for key in keys))


def compare(what: str, measure: Callable[[Path], float], file: Path, rounds: int) -> None:
    environment = Path(sys.executable).with_name("raftmft")
    values: dict[Path, list[float]] = {file: [], environment: []}
    for number in range(rounds):
        for program in (file, environment) if number % 2 else (environment, file):
            values[program].append(measure(program))
    ours, theirs = (statistics.median(values[program]) for program in (file, environment))
    print(
        json.dumps(
            {
                "what": what,
                "single_file": round(ours, 3),
                "environment": round(theirs, 3),
                "ratio": round(ours / theirs, 2),
            }
        ),
        flush=True,
    )


def run(options: argparse.Namespace) -> None:
    file = options.file.resolve()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # it would slow down only the environment
    with tempfile.TemporaryDirectory() as folder:
        os.environ["RAFTMFT_RUNTIME_DIR"] = folder
        print(
            json.dumps(
                {
                    "size_mb": round(file.stat().st_size / 1e6, 1),
                    "environment_python": sys.version.split()[0],
                    "first_start_s": round(seconds_of(("--version",), file), 1),
                }
            ),
            flush=True,
        )
        cluster = Cluster(Path(folder, "cluster"), 1)
        try:
            cluster.start()
            for words in COMMANDS:
                where = () if words == ("--version",) else ("--data-dir", str(Path(folder, "cluster/n1")))
                compare(
                    f"raftmft {' '.join(words)}, seconds",
                    partial(seconds_of, (*words, *where)),
                    file,
                    RUNS_PER_ROUND * options.rounds,
                )
        finally:
            cluster.destroy()
        for load in LOADS:
            compare(load, partial(rate_of, load, options.seconds), file, options.rounds)
