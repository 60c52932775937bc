"""Compares the commit rate, latency and CPU time of three raftmft members with those of three etcd members.

The same HTTP client writes 200 bytes per request to both. Both sync each commit on a majority and use mutual TLS
between members. Rounds are interleaved, and the figures are medians. "servers" is the CPU time of all three members.
Requires the packages etcd-server and etcd-client.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from bench.raft.etcd_comparison import HEAD, Etcd, Raftmft, Subject, interleaved, settle, show, show_ratios


def check_perf(etcd: Etcd, load: str) -> dict[str, Any]:
    """Returns the verdict of `etcdctl check perf` against the leader."""
    host, port = etcd.address(etcd.roles().index("leader"))
    run = subprocess.run(
        ["etcdctl", f"--endpoints=http://{host}:{port}", "--command-timeout=90s", "check", "perf", f"--load={load}"],
        env={**os.environ, "ETCDCTL_API": "3"},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=120,
    )
    lines = [line for line in re.split(r"[\r\n]+", run.stdout) if line.startswith(("PASS", "FAIL"))]
    for line in lines:
        print(f"etcdctl check perf --load={load}: {line}", file=sys.stderr)
    return {"load": load, "lines": lines}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seconds", type=float, default=2.5, help="duration of each measurement")
    parser.add_argument("--rounds", type=int, default=3, help="number of rounds")
    parser.add_argument("--proposers", type=int, nargs="*", default=[1, 16, 128, 1000], help="concurrent proposers")
    parser.add_argument(
        "--role", choices=("leader", "follower"), default="leader", help="the member that receives the requests"
    )
    parser.add_argument(
        "--check-perf",
        nargs="?",
        const="l",
        default=None,
        help="also run `etcdctl check perf`, which uses gRPC directly, with load s, m, l or xl",
    )
    parser.add_argument(
        "--dir", default=None, help="directory for the data, on a real disk (default: the temporary directory)"
    )


def run(options: argparse.Namespace) -> None:
    folder = Path(tempfile.mkdtemp(prefix="raftmft-etcd-", dir=options.dir))
    subjects: list[Subject] = []
    try:
        ours = Raftmft(folder / "raftmft")
        theirs = None
        subjects.append(ours)
        theirs = Etcd(folder / "etcd")
        subjects.append(theirs)
        settle()
        print(HEAD, file=sys.stderr)
        rows: list[dict[str, Any]] = []
        for count in options.proposers:
            medians = interleaved(subjects, options.role, "put", count, options.seconds, options.rounds)
            rows += show(options.role, count, medians)
        ratios = show_ratios(rows)
        perf = check_perf(theirs, options.check_perf) if options.check_perf else None
        equal = ours.digests_equal()
        print(f"raftmft's three state digests: {'equal' if equal else 'DIFFERENT'}", file=sys.stderr)
        print(json.dumps({"rows": rows, "ratios": ratios, "check_perf": perf, "digests_equal": equal}))
        if not equal:
            raise SystemExit(1)
    finally:
        for subject in subjects:
            subject.stop()
        shutil.rmtree(folder, ignore_errors=True)
