"""Measures the rate, latency and CPU time of Raft commits.

Three processes on loopback each run the commit path of a node: proposer, replica, journal with fdatasync, mutual-TLS
links and the SQLite state machine. Concurrent proposers submit commands in a loop, first on the leader and then on a
follower. There are three kinds of command:

  noop     a no-op submitted directly to Raft
  command  a no-op submitted through the proposer, with a command id and exactly-once bookkeeping
  publish  BeginUpload followed by Publish; the rate and latency are those of Publish

"CPU ms/1k" is the CPU time of all three processes per 1,000 commits. The exit code is 1 if the members' states differ
at the end.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
import tempfile
from pathlib import Path

from bench.raft.members import Handle, stop, three_members, wait

PROPOSERS = (1, 16, 128, 1000)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seconds", type=float, default=5.0, help="duration of each measurement")
    parser.add_argument("--proposers", type=int, nargs="*", default=PROPOSERS, help="concurrent proposers")
    parser.add_argument("--kinds", nargs="*", default=("noop", "command", "publish"), help="kinds of command")
    parser.add_argument(
        "--dir", default=None, help="directory for the data, on a real disk (default: the temporary directory)"
    )


def run(options: argparse.Namespace) -> None:
    folder = Path(tempfile.mkdtemp(prefix="raftmft-commit-", dir=options.dir))
    members: list[Handle] = []
    try:
        members += three_members(folder)
        rows = []
        print(
            f"{'kind':8}{'from':10}{'proposers':>10}{'commits/s':>11}{'p50 ms':>9}{'p99 ms':>9}{'CPU ms/1k':>11}",
            file=sys.stderr,
        )
        for kind in options.kinds:
            for count in options.proposers:
                for role in ("leader", "follower"):
                    member = next(m for m in members if (m.ask("look")["role"] == "leader") == (role == "leader"))
                    before = [m.ask("look") for m in members]
                    result = member.ask("load", proposers=count, seconds=options.seconds, kind=kind)
                    after = [m.ask("look") for m in members]
                    commits = max(a["commit"] for a in after) - max(b["commit"] for b in before)
                    cpu = sum(a["cpu"] - b["cpu"] for a, b in zip(after, before, strict=True))
                    row = {
                        "kind": kind,
                        "from": role,
                        "proposers": count,
                        "per_s": round(result["count"] / result["seconds"]),
                        "p50_ms": round(result["p50_ms"], 2),
                        "p99_ms": round(result["p99_ms"], 2),
                        "cpu_ms_per_1k_commits": round(1e6 * cpu / max(1, commits), 1),
                    }
                    rows.append(row)
                    print(
                        f"{kind:8}{role:10}{count:>10}{row['per_s']:>11}{row['p50_ms']:>9}{row['p99_ms']:>9}"
                        f"{row['cpu_ms_per_1k_commits']:>11}",
                        file=sys.stderr,
                    )
        last = max(m.ask("look")["commit"] for m in members)
        wait(lambda: all(m.ask("look")["applied"] >= last for m in members))
        digests = {m.ask("digest") for m in members}
        print(f"state digests of the three members: {'equal' if len(digests) == 1 else 'DIFFERENT'}", file=sys.stderr)
        print(json.dumps({"seconds": options.seconds, "rows": rows, "digests_equal": len(digests) == 1}))
        if len(digests) != 1:
            raise SystemExit(1)
    finally:
        stop(members)
        shutil.rmtree(folder, ignore_errors=True)
