"""Compares the linearizable reads of three raftmft members with those of three etcd members.

A raftmft read waits for a read barrier, which concurrent readers share, and then does one lookup in the local state,
like a stat. An etcd read is a get, which is linearizable by default. The client and the rounds are those of
`etcd-commits`. Requires the package etcd-server.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Any

from bench.raft.etcd_comparison import HEAD, Etcd, Raftmft, Subject, drive, interleaved, settle, show, show_ratios


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seconds", type=float, default=2.5, help="duration of each measurement")
    parser.add_argument("--rounds", type=int, default=3, help="number of rounds")
    parser.add_argument("--readers", type=int, nargs="*", default=[1, 100], help="concurrent readers")
    parser.add_argument(
        "--roles", nargs="*", default=["leader", "follower"], help="the members that receive the requests"
    )
    parser.add_argument(
        "--dir", default=None, help="directory for the data, on a real disk (default: the temporary directory)"
    )


def run(options: argparse.Namespace) -> None:
    folder = Path(tempfile.mkdtemp(prefix="raftmft-reads-", dir=options.dir))
    subjects: list[Subject] = []
    try:
        subjects.append(Raftmft(folder / "raftmft"))
        subjects.append(Etcd(folder / "etcd"))
        settle()
        for subject in subjects:
            drive(subject, "leader", subject.put, 1, 0.2)  # writes the key that is read below
        print(HEAD, file=sys.stderr)
        rows: list[dict[str, Any]] = []
        for role in options.roles:
            for count in options.readers:
                medians = interleaved(subjects, role, "get", count, options.seconds, options.rounds)
                rows += show(role, count, medians)
        print(json.dumps({"rows": rows, "ratios": show_ratios(rows)}))
    finally:
        for subject in subjects:
            subject.stop()
        shutil.rmtree(folder, ignore_errors=True)
