"""How much room does a cluster take whose files are overwritten on and on?

    python -m bench.overwrites --dir DISK [--files 16] [--mib 16] [--rate 20] [--seconds 180]

A client overwrites one file after the other at a steady rate, in MiB a second. Every five seconds: what the content
takes on each member's disk, beside what its files need. `most` is the worst of these once each file was written twice,
`quiet` what is left after all is quiet, and `wait_s` how long that took. Prints JSON.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import tempfile
import threading
import time
from pathlib import Path

from tests.e2e.harness import Cluster, wait_for

MIB, LOOK_EVERY_S, QUIET = 1 << 20, 5.0, 1.25


def taken(cluster: Cluster) -> list[int]:
    """Bytes that each member's chunks take on disk."""
    def size(name: str) -> int:
        total = 0
        for entry in os.scandir(cluster.folder / name / "chunks"):
            try:
                total += entry.stat().st_blocks * 512
            except FileNotFoundError:
                continue  # it was reclaimed just now
        return total
    return [size(name) for name in cluster.names]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--dir", type=Path, help="where the members' data lie (default: the temporary folder)")
    parser.add_argument("--files", type=int, default=16)
    parser.add_argument("--mib", type=int, default=16, help="the size of each")
    parser.add_argument("--rate", type=float, default=20.0)
    parser.add_argument("--seconds", type=float, default=180.0)
    options = parser.parse_args()
    live, over = options.files * options.mib * MIB, threading.Event()
    with tempfile.TemporaryDirectory(dir=options.dir) as name:
        source, cluster, written = Path(name) / "source", Cluster(Path(name) / "c"), 0

        def overwrite() -> None:
            nonlocal written
            began = time.monotonic()
            while not over.is_set():
                source.write_bytes(os.urandom(options.mib * MIB))
                cluster.sftp(cluster.names[0], f"put {source} file{written % options.files}\n")
                written += 1
                over.wait(max(0.0, began + written * options.mib / options.rate - time.monotonic()))

        try:
            cluster.start()
            cluster.settle()
            client, ratios, began = threading.Thread(target=overwrite), list[float](), time.monotonic()
            client.start()
            while time.monotonic() < began + options.seconds:
                time.sleep(LOOK_EVERY_S)
                if written > 2 * options.files:
                    ratios.append(max(taken(cluster)) / live)
                    print(round(time.monotonic() - began), round(ratios[-1], 2), file=sys.stderr)
            over.set()
            client.join()
            rate, began = written * options.mib / (time.monotonic() - began), time.monotonic()
            wait_for("quiet", lambda: max(taken(cluster)) <= QUIET * live, 600)
            found = {"mib_s": round(rate, 1), "most": round(max(ratios), 2), "median": round(sorted(ratios)[
                len(ratios) // 2], 2), "quiet": round(max(taken(cluster)) / live, 2),
                "wait_s": round(time.monotonic() - began)}
        finally:
            over.set()
            cluster.stop()
    print(json.dumps(found))


if __name__ == "__main__":
    main()
