"""./scripts/fuzz: fuzzes each target for a while, checks whether its memory grows, and prints the findings."""

from __future__ import annotations

import argparse
import json
import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from tests.fuzz.targets import TARGETS

FOLDER = Path(".fuzz")
MAX_GROWTH_MIB = 50
MAX_GROWTH = 1.3
MAX_MORE_FDS = 20


class Result(NamedTuple):
    """What became of one target."""

    name: str
    inputs: int
    coverage: int
    corpus: int
    growth: str
    found: list[str]


def main() -> int:
    """0 if nothing was found; 1 if something was."""
    parser = argparse.ArgumentParser(
        prog="scripts/fuzz",
        formatter_class=argparse.RawDescriptionHelpFormatter,
        description="Fuzzes every decoder of raftmft with atheris.",
        epilog="targets:\n"
        + "\n".join(f"  {name:10}{target.about}" for name, target in TARGETS.items())
        + "\n  node      a running node: hostile inputs on all its ports (--inputs), and what it keeps of them"
        f"\n\nWhat was kept of a run stands in {FOLDER}/TARGET and the next one goes on from it.\n"
        "Run one input again: ./scripts/fuzz TARGET --input FILE",
    )
    parser.add_argument("targets", nargs="*", metavar="TARGET", help="all if none is named")
    parser.add_argument("--seconds", type=int, default=600, help="for each target")
    parser.add_argument("--jobs", type=int, default=1, help="targets at once")
    parser.add_argument("--inputs", type=int, default=100_000, help="for the node")
    parser.add_argument("--input", type=Path, help="runs this file's bytes and nothing else")
    options = parser.parse_args()
    if options.targets == ["node"]:
        return attack(options.inputs)
    names = options.targets or list(TARGETS)
    for name in names:
        if name not in TARGETS:
            parser.error(f"there is no target {name}: take one of {', '.join(TARGETS)}")
    if options.input is not None:
        for name in names:
            TARGETS[name].run(options.input.read_bytes())
        return 0
    with ThreadPoolExecutor(options.jobs) as pool:
        results = []
        for result in pool.map(lambda name: fuzz(name, options.seconds), names):
            print(
                f"{result.name:10}{result.inputs:>12,} inputs  {result.coverage:>5} branches  {result.corpus:>5} kept"
                f"  {result.growth}  found: {', '.join(result.found) or 'nothing'}",
                flush=True,
            )
            results.append(result)
    if any(result.found for result in results):
        print(f"\nthe inputs, and the traceback beside each, stand in {FOLDER}/TARGET/found")
        return 1
    return 0


def attack(inputs: int) -> int:
    """Starts a node, and tells its memory and descriptors before and after so many inputs."""
    from tests.fuzz import node
    from tests.support.cluster.harness import Cluster

    with TemporaryDirectory(prefix="raftmft-fuzz", dir=os.environ.get("TMPDIR")) as folder:
        cluster = Cluster(Path(folder) / "c", 1)
        try:
            cluster.start()
            siege, before, after = node.besiege(cluster, inputs)
        finally:
            cluster.stop()
    for kind, count in siege.sent.most_common():
        print(f"{kind:8}{count:>8,} inputs  {siege.cut[kind]:>6} cut off  {siege.unanswered[kind]:>5} left unanswered")
    for name, (mib, fds) in before.items():
        now = after.get(name)
        print(
            f"{name}: {mib:.0f} MiB and {fds} descriptors before, "
            + (f"{now.mib:.0f} MiB and {now.fds} after" if now else "ended")
        )
    over = node.grown(before, after)
    print("\n".join(over) or "it serves, within the limits")
    return int(bool(over))


def fuzz(name: str, seconds: int) -> Result:
    """Hunts, then repeats."""
    corpus = FOLDER / name / "corpus"
    found = FOLDER / name / "found"
    for folder in (corpus, found):
        folder.mkdir(parents=True, exist_ok=True)
    for old in found.iterdir():
        old.unlink()
    soak = [sys.executable, "-m", "tests.fuzz.soak"]
    hunt = subprocess.run([*soak, "hunt", name, str(seconds), str(corpus), str(found)], capture_output=True)
    told = hunt.stderr.decode(errors="replace")
    (FOLDER / name / "log").write_text(told)
    kinds = sorted({path.name.removesuffix(".txt") for path in found.iterdir()})
    inputs = re.search(r"stat::number_of_executed_units: *(\d+)", told)
    if hunt.returncode or inputs is None:
        kinds.append(f"ended with {hunt.returncode}, see {FOLDER}/{name}/log")
    cover = re.findall(r"cov: (\d+)", told)
    again = subprocess.run([*soak, "repeat", name, str(corpus)], capture_output=True, check=True)
    growth = json.loads(again.stdout)
    before = growth["before"]
    after = growth["after"]
    if after["mib"] > min(before["mib"] * MAX_GROWTH, before["mib"] + MAX_GROWTH_MIB) or (
        after["fds"] > before["fds"] + MAX_MORE_FDS
    ):
        kinds.append("growth")
    told = (
        f"{before['mib']:.0f} -> {after['mib']:.0f} MiB, {before['fds']:.0f} -> {after['fds']:.0f} fds in "
        f"{growth['inputs']:,} more"
    )
    return Result(
        name, int(inputs[1]) if inputs else 0, int(cover[-1]) if cover else 0, len(list(corpus.iterdir())), told, kinds
    )


if __name__ == "__main__":
    sys.exit(main())
