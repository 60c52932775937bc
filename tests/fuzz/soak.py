"""One target in a process of its own: `hunt` with atheris, which follows coverage, or `repeat` to see what grows.

Findings do not end a hunt: each kind (exception and line) is kept once, as an input and the traceback beside it. What
cannot be caught (a crash of the interpreter, a hang, too much memory) ends it, and libFuzzer leaves the input.
"""

from __future__ import annotations

import json
import logging
import os
import random
import sys
import time
import traceback
from collections.abc import Iterator
from pathlib import Path
from typing import Any

HANG_S = 20
MAX_RSS_MIB = 1024
GROWTH_INPUTS = 100_000
GROWTH_S = 180
"""The slow ones stop sooner."""
SETTLED = 0.1
"""A tenth of the inputs or of the time: what is loaded, compiled and cached on the way is no growth."""


def hunt(name: str, seconds: int, corpus: str, found: str) -> None:
    """Fuzzes for so long; never returns."""
    import atheris

    with atheris.instrument_imports(include=["raftmft"], enable_loader_override=False):
        from tests.fuzz.targets import TARGETS
    from tests.fuzz.mutate import replanted
    from tests.fuzz.target import MAX_BYTES, MAX_CPU_S

    target = TARGETS[name]
    kinds = set[str]()

    def one(data: bytes) -> None:
        began = time.process_time()
        try:
            target.run(data)
        except Exception as error:
            _note(Path(found), kinds, data, traceback.format_exc(), _kind(error))
        if time.process_time() - began > MAX_CPU_S:
            _note(Path(found), kinds, data, f"slow: {time.process_time() - began:.1f} s", "slow")

    def mutate(data: bytes, most_bytes: int, seed: int) -> bytes:
        """Half of the time a value in the message changes, and its frame stays sound."""
        rng = random.Random(seed)
        return replanted(rng, data)[:most_bytes] if rng.random() < 0.5 else atheris.Mutate(data, most_bytes)

    for number, seed in enumerate(target.seeds()):
        (Path(corpus) / f"seed-{number}").write_bytes(seed)
    atheris.Setup(
        [
            sys.argv[0],
            corpus,
            f"-max_total_time={seconds}",
            f"-max_len={MAX_BYTES}",
            f"-timeout={HANG_S}",
            f"-rss_limit_mb={MAX_RSS_MIB}",
            "-print_final_stats=1",
            f"-artifact_prefix={found}/",
        ],
        one,
        custom_mutator=mutate,
    )
    atheris.Fuzz()


def _kind(error: BaseException) -> str:
    """The exception's type and where it was raised."""
    last = traceback.extract_tb(error.__traceback__)[-1]
    return f"{type(error).__name__}-{Path(last.filename).stem}-{last.lineno}"


def _note(found: Path, kinds: set[str], data: bytes, text: str, kind: str) -> None:
    if kind not in kinds:
        kinds.add(kind)
        (found / kind).write_bytes(data)
        (found / f"{kind}.txt").write_text(text)


def repeat(name: str, corpus: str) -> None:
    """Runs what a hunt kept and mutants of it, for GROWTH_INPUTS or GROWTH_S; prints what it takes as JSON."""
    from tests.fuzz.targets import TARGETS

    before = dict[str, float]()
    began = time.monotonic()
    number = 0
    for number, data in enumerate(_inputs(TARGETS[name], corpus), 1):
        part = max(number / GROWTH_INPUTS, (time.monotonic() - began) / GROWTH_S)
        if part >= SETTLED and not before:
            before = usage()
        if part >= 1:
            break
        try:
            TARGETS[name].run(data)
        except Exception:
            continue  # a finding, which `hunt` keeps
    print(json.dumps({"inputs": number, "before": before, "after": usage()}))


def _inputs(target: Any, corpus: str) -> Iterator[bytes]:
    from tests.fuzz.mutate import mutants

    kept = [path.read_bytes() for path in sorted(Path(corpus).iterdir())][: GROWTH_INPUTS // 2] or target.seeds()
    return mutants(kept, GROWTH_INPUTS - len(kept), 0)


def usage() -> dict[str, float]:
    """This process's resident memory and open descriptors."""
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return {"mib": round(pages * os.sysconf("SC_PAGE_SIZE") / (1 << 20), 1), "fds": len(os.listdir("/proc/self/fd"))}


if __name__ == "__main__":
    logging.disable()
    if sys.argv[1] == "hunt":
        hunt(sys.argv[2], int(sys.argv[3]), sys.argv[4], sys.argv[5])
    else:
        repeat(sys.argv[2], sys.argv[3])
