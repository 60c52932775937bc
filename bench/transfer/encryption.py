"""What does encryption of stored content cost a transfer?

    python -m bench.encryption --dir DISK [--nodes 3] [--mib 192] [--rounds 6]

OpenSSH's client uploads new bytes and downloads them, with `content.encryption` on and off in turns. For each: MB/s and
CPU seconds of all nodes for a GB, as medians; the first round counts for nothing. Prints JSON.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from pathlib import Path

from bench.transfer import cpu_of_tree
from tests.e2e.harness import Cluster

MIB = 1 << 20


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--dir", type=Path, help="where the members' data lie (default: the temporary folder)")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--mib", type=int, default=192)
    parser.add_argument("--rounds", type=int, default=6)
    options = parser.parse_args()
    found: dict[str, list[tuple[float, float]]] = defaultdict(list)
    gb = options.mib * MIB / 1e9
    with tempfile.TemporaryDirectory(dir=options.dir) as name:
        source, cluster = Path(name) / "source", Cluster(Path(name) / "c", options.nodes)
        try:
            cluster.start()
            cluster.settle()
            for number in range(options.rounds):
                for mode in ("on", "off")[:: 1 if number % 2 else -1]:
                    cluster.run("config", "set", "content.encryption", mode)
                    source.write_bytes(os.urandom(options.mib * MIB))
                    for what, batch in (("up", f"put {source} file\n"), ("down", "get file /dev/null\n")):
                        cpu, began = sum(cpu_of_tree(cluster.pid(n)) for n in cluster.names), time.monotonic()
                        cluster.sftp(cluster.names[0], batch, "-c", "aes128-gcm@openssh.com")
                        took = time.monotonic() - began
                        cpu = sum(cpu_of_tree(cluster.pid(n)) for n in cluster.names) - cpu
                        if number:
                            found[f"{what} {mode}"].append((gb * 1000 / took, cpu / gb))
                    cluster.sftp(cluster.names[0], "rm file\n")
        finally:
            cluster.stop()
    rows = {key: {"mb_s": round(statistics.median(speed for speed, _ in runs)),
                  "cpu_s_per_gb": round(statistics.median(cpu for _, cpu in runs), 1)} for key, runs in found.items()}
    for key, row in rows.items():
        print(key, row, file=sys.stderr)
    print(json.dumps(rows))


if __name__ == "__main__":
    main()
