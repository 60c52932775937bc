"""Compares rules, pushes, pulls and bulk commands with the tools that they replace.

Each row alternates between raftmft and its peer, after a short warm-up, on a new node with default settings. Small
files are random text of 2 to 6 KiB. Every result is verified, including the order of pushes. The figures are medians,
and the ratio is the geometric mean of the rounds' ratios. A row meets its target if the ratio is at most the target.

The CPU time of raftmft is that of all processes of its node, and of the command for `file import`, `file remove` and
`file restore`. That of another program is that of its client. Rules are started by `rule run` on stored files, except
for distant pushes and programs, whose figures include the upload by one sftp session. Distant servers are sshd and
MinIO behind a relay that delays all traffic, and their rows include the login.

The exit code is 1 if a result is wrong. A missed target does not change it.
"""

from __future__ import annotations

import argparse
import json
import shutil
import statistics
import sys
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from bench.automation import actions, basics, transfers
from bench.automation.stage import Pair, Rounds, Stage
from bench.common.ratios import paired_ratio
from tests.support.cluster.released import LATEST_VERSION
from tests.support.repository.servers import MINIO

TOOLS = ("rclone", "gpg", "unzip", "iconv", "curl", "lftp")
LINE = "{name:18}{unit:13}{ours:>8}{peer:>8}  {peer_name:22}{ratio:>6}{target:>8}  {verdict}"


class Row(NamedTuple):
    name: str
    unit: str
    peer_name: str
    target: float


WORKLOADS: dict[Callable[[Stage], Rounds], list[Row]] = {
    **{
        partial(workload, protocol=protocol, round_trip_ms=round_trip_ms): [
            Row(f"{direction}-{protocol}-{round_trip_ms}ms", "s", "rclone copy", target)
        ]
        for direction, workload, target in (
            ("push", transfers.distant_push, 0.7),
            ("pull", transfers.distant_pull, 0.5),
        )
        for protocol in ("sftp", "s3")
        for round_trip_ms in transfers.DISTANT_FILES
    },
    transfers.loopback: [
        Row(name, "CPU ms/file", LATEST_VERSION, 1 / 3) for name in ("loopback-push", "loopback-pull")
    ],
    transfers.large_pull: [Row("large-pull", "CPU s", "sftp", 2.5)],
    actions.pgp: [Row(name, "CPU ms/file", "a loop of gpg", 4) for name in ("encrypt", "decrypt")],
    actions.programs: [Row(name, "CPU ms/file", "upload and program", 3) for name in ("inspection", "command")],
    actions.unzip: [Row("unzip", "CPU s", "unzip and file import", 2)],
    actions.convert: [Row("convert", "CPU s", "iconv", 4)],
    actions.move_and_copy: [Row(name, "CPU ms/file", LATEST_VERSION, 0.5) for name in ("move", "copy")],
    basics.trash: [Row(name, "CPU s", "file import", 1) for name in ("restore", "remove")],
    basics.uploads: [Row("https", "CPU ms/file", "our SFTP", 1.2), Row("ftps", "CPU ms/file", "our SFTP", 2)],
    basics.idle: [Row("idle", "% of a core", LATEST_VERSION, 0.5)],
}
"""Each workload, with the rows for which it yields figures."""
NAMES = [row.name for rows in WORKLOADS.values() for row in rows]


def summarize(row: Row, pairs: Sequence[Pair]) -> dict[str, Any]:
    """Returns the result of a row from the figures of its rounds."""
    ours, peer = zip(*pairs, strict=True)
    ratio = paired_ratio(ours, peer)
    assert ratio is not None
    return row._asdict() | {
        "ours": round(statistics.median(ours), 2),
        "peer": round(statistics.median(peer), 2),
        "ratio": round(ratio.value, 2),
        "target": round(row.target, 2),
        "verdict": "met" if ratio.value <= row.target else "missed",
        "ratios": [round(pair.ours / pair.peer, 2) for pair in pairs],
    }


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument(
        "--only", nargs="+", default=[""], metavar="NAME", help=f"the rows whose names begin so: {', '.join(NAMES)}"
    )
    parser.add_argument("--rounds", type=int, default=3, help="how often each side is measured")
    parser.add_argument("--scale", type=float, default=1, help="multiplies the numbers of files and the large sizes")
    parser.add_argument("--dir", help="directory for the data, on a real disk (default: the temporary directory)")


def run(options: argparse.Namespace) -> None:
    """Prints each row on standard error as soon as it is complete, and all rows as JSON at the end."""
    if unknown := [start for start in options.only if not any(name.startswith(start) for name in NAMES)]:
        raise SystemExit(f"no row begins with {unknown[0]}; --help lists the rows")
    if options.rounds < 1:
        raise SystemExit("--rounds must be at least 1")
    if MINIO is None or not all(map(shutil.which, TOOLS)):
        raise SystemExit(f"this needs MinIO, {', '.join(TOOLS)}; run it through ./scripts/bench, which sets them up")
    headings = {column: column for column in ("unit", "ours", "peer", "ratio", "target")}
    print(LINE.format(**headings, name="row", peer_name="", verdict=""), file=sys.stderr)
    results = []
    for workload, rows in WORKLOADS.items():
        if not any(row.name.startswith(tuple(options.only)) for row in rows):
            continue
        with (
            tempfile.TemporaryDirectory(dir=options.dir) as folder,
            Stage(Path(folder).absolute(), options.rounds, options.scale) as stage,
        ):
            _warm_up, *rounds = workload(stage)
        for row, pairs in zip(rows, zip(*rounds, strict=True), strict=True):
            results.append(summarize(row, pairs))
            print(LINE.format(**results[-1]), file=sys.stderr, flush=True)
    print(json.dumps({"scale": options.scale, "rounds": options.rounds, "rows": results}))
