"""Measures whether the cost of a change depends on the number of stored files.

For each number in --files, a node is populated offline with files of 16 bytes, half of them in one directory. The same
operations then run through OpenSSH's client and the admin API. A cost includes the background work that follows, until
the node has been idle for eight seconds; the row `idle` shows what those seconds cost. The parts are:

  changes  uploads, deletions without a trash, log entries, a search, a start after SIGKILL
  backup   the first backup, and a backup of one new file
  scrub    a full scrub
  members  two members join, and one of them dies and returns
  repair   a member of three fetches --repair-files files of 4 KiB, with a round trip of 20 ms

Each row has the elapsed time, the CPU time and written bytes of the first node with its children, and the peak memory
and the longest step of the event loop of any node process. Ten million files need about 20 GB per member.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict
from itertools import pairwise
from pathlib import Path

from bench.common.servers import server_of
from bench.common.sftp import run_together, sessions, write_new
from bench.storage.growth_repair import measure_repair
from bench.storage.growth_site import LIMIT_S, Cost, Site, populated_site
from tests.support.cluster.populate import path_of
from tests.support.suite import forked

FILE_BYTES = 16
BATCH = 1000
SESSIONS = 10
REPAIR_AFTER_S = 5
CONSTANT = (
    "upload one file",
    "delete one file",
    "upload 1,000 files",
    "delete 1,000 files",
    "entries",
    "start after SIGKILL",
    "backup of one new file",
)
"""The operations that may cost at most MAX_RATIO times as much at ten times the files."""
MAX_RATIO = 2
MAX_STEP_MS = 50
MAX_MIB = 400
MIN_FILES_PER_ROUND_TRIP = 50
MIN_CLIENT_SHARE = 0.8


def upload(site: Site, count: int) -> None:
    """Uploads new files of 4 KiB."""
    with tempfile.TemporaryDirectory() as local:
        for _ in range(count):
            write_new(Path(local, os.urandom(8).hex()), 4096)
        site.cluster.sftp("n1", f"put {local}/* large/\n")


def delete(site: Site, numbers: range) -> None:
    """Deletes populated files, and waits until their chunks are gone."""
    remaining = site.metric("chunk_bytes") - FILE_BYTES * len(numbers)
    site.cluster.sftp("n1", "".join(f"rm {path_of(number)}\n" for number in numbers))
    site.wait("the deletion", lambda: site.metric("chunk_bytes") <= remaining)


def command(site: Site, *words: str) -> None:
    """Runs a raftmft command that may take long."""
    done = forked.run([*words, "--data-dir", str(site.cluster.folder / "n1")], timeout=LIMIT_S, env=dict(os.environ))
    if done.returncode:
        raise SystemExit(done.stderr.decode())


def changes(site: Site, options: argparse.Namespace) -> None:
    site.cluster.switch_off_trash()
    site.wait_quiet()
    with site.measured("idle"):
        pass
    with site.measured("upload one file"):
        upload(site, 1)
    with site.measured("delete one file"):
        delete(site, range(1))
    with site.measured("upload 1,000 files"):
        upload(site, BATCH)
    with site.measured("delete 1,000 files"):
        delete(site, range(1, 1 + BATCH))
    with site.measured("search"):
        site.api().call("GET", "/api/v1/files?path=/demo/large&contains=absent&sort=name", timeout_s=LIMIT_S)
    with site.measured("entries"), sessions(server_of(site.cluster), SESSIONS, site.cluster.folder) as opened:
        run_together(opened, [["mkdir d", "rmdir d"] * (options.entries // SESSIONS // 2)] * SESSIONS)
    upload(site, BATCH)
    site.cluster.kill("n1")
    with site.measured("start after SIGKILL"):
        site.start("n1")


def backup(site: Site, _: argparse.Namespace) -> None:
    target = site.cluster.folder.with_name("target")
    passphrase = site.cluster.folder.with_name("passphrase")
    target.mkdir()
    passphrase.touch(0o600)
    passphrase.write_text(os.urandom(16).hex())
    command(site, "backup", "target", "add", "t", str(target), "--passphrase-file", str(passphrase))
    with site.measured("first backup"):
        command(site, "backup", "run", "t")
    upload(site, 1)
    with site.measured("backup of one new file"):
        command(site, "backup", "run", "t")


def scrub(site: Site, _: argparse.Namespace) -> None:
    with site.measured("scrub"):
        command(site, "scrub", "--now")


def members(site: Site, _: argparse.Namespace) -> None:
    with site.measured("two joins"):
        site.join("n2")
        site.join("n3")
        site.wait_copies("n2")
        site.wait_copies("n3")
    command(site, "config", "set", "repair.after_s", str(REPAIR_AFTER_S))
    with site.measured("death and return"):
        site.cluster.kill("n3")
        time.sleep(REPAIR_AFTER_S + 10)
        upload(site, BATCH)
        site.start("n3")


PARTS = {part.__name__: part for part in (changes, backup, scrub, members)}


def missed_targets(costs: dict[int, dict[str, Cost]], repair: dict[str, dict[str, float]]) -> list[str]:
    """Describes each figure that misses its target."""
    missed = []
    for (_, smaller), (files, larger) in pairwise(costs.items()):
        for operation in filter(larger.__contains__, CONSTANT):
            before = asdict(smaller[operation])
            after = asdict(larger[operation])
            missed += [
                f"{operation}, {files:,} files: {key} grows from {before[key]} to {after[key]}"
                for key in ("cpu_s", "written_mb")
                if after[key] > MAX_RATIO * before[key]
            ]
    for files, rows in costs.items():
        for operation, cost in rows.items():
            if cost.step_ms > MAX_STEP_MS or cost.peak_mib > MAX_MIB:
                missed.append(f"{operation}, {files:,} files: a step of {cost.step_ms} ms, {cost.peak_mib} MiB")
    return missed + [
        f"repair beside {client}: {row}"
        for client, row in repair.items()
        if row["files_per_round_trip"] < MIN_FILES_PER_ROUND_TRIP or row["client_share"] < MIN_CLIENT_SHARE
    ]


@contextmanager
def data_folder(options: argparse.Namespace, files: int) -> Iterator[Path]:
    """Yields the directory for one size."""
    if options.keep:
        (folder := options.keep.absolute() / str(files)).mkdir(parents=True, exist_ok=True)
        yield folder
    else:
        with tempfile.TemporaryDirectory(dir=options.dir) as name:
            yield Path(name)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--dir", type=Path, help="directory for the data, on a real disk (default: the temporary directory)"
    )
    parser.add_argument(
        "--keep",
        type=Path,
        metavar="DIR",
        help="keep the populated nodes here, so that later runs can measure the remaining parts",
    )
    parser.add_argument(
        "--files",
        type=int,
        nargs="+",
        default=[100_000, 1_000_000],
        help="the sizes, from 2000, each ten times the previous one (default: 100000 1000000)",
    )
    parser.add_argument("--only", nargs="*", choices=[*PARTS, "repair"], default=[*PARTS, "repair"], help="the parts")
    parser.add_argument("--entries", type=int, default=100_000, help="the number of log entries in the row `entries`")
    parser.add_argument("--repair-files", type=int, default=100_000, help="the number of files in the part `repair`")
    parser.add_argument("--release", default="", metavar="COMMIT", help="measure this commit")


def run(options: argparse.Namespace) -> None:
    parts = [part for name, part in PARTS.items() if name in options.only]
    costs = {}
    sizes = {}
    repair = {}
    for files in () if options.only == ["repair"] else options.files:
        with data_folder(options, files) as folder, ExitStack() as stack:
            start = "later start" if (folder / "c").exists() else "first start"
            site = stack.enter_context(populated_site(folder / "c", 1, files, FILE_BYTES, options.release))
            with site.measured(start):
                site.start("n1")
            for part in parts:
                part(site, options)
            costs[files] = site.costs
            sizes[files] = {
                entry.name: sum(path.stat().st_blocks * 512 for path in entry.rglob("*")) // 10**6
                for entry in Path(folder, "c/n1").iterdir()
                if entry.is_dir()
            }
    if "repair" in options.only:
        with tempfile.TemporaryDirectory(dir=options.dir) as folder:
            repair = measure_repair(Path(folder), options.repair_files, options.release)
    missed = missed_targets(costs, repair)
    print(*(f"missed: {line}" for line in missed), sep="\n", file=sys.stderr)
    rows = [
        {"files": files, "operation": operation, **asdict(cost)}
        for files, found in costs.items()
        for operation, cost in found.items()
    ]
    print(json.dumps({"rows": rows, "disk_mb": sizes, "repair": repair, "missed": missed}))
