"""Measures the write and read rate of the chunk store, compared with plain file I/O.

A put hashes, appends and indexes a chunk, and syncs after --sync-every chunks. A get reads and verifies a random chunk.
The store and the baselines take turns every few milliseconds, so the ratios are more reliable than the rates. All
figures are medians of the rounds.

  put_ratio, get_ratio                the store relative to a loop that only writes and syncs, or only reads
  put_hashed_ratio, get_hashed_ratio  the store relative to a loop that also hashes, and writes a header
  least_ratio                         a minimal store (one segment, a dict, no locks) relative to the plain loop
"""

from __future__ import annotations

import argparse
import json
import os
import random
import shutil
import statistics
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from blake3 import blake3

from raftmft.store import format
from raftmft.store.disk import SegmentStore

SIZES = (4 << 10, 64 << 10, 1 << 20)
VARIANTS = 32
"""The number of pregenerated contents. Each put also changes the first bytes, so that every chunk is unique."""
MAX_BYTES = 512 << 20


def timed(step: Callable[[int], None], budget_s: float) -> float:
    """Repeats the step for `budget_s`, and returns steps per second."""
    count = 0
    began = time.perf_counter()
    while time.perf_counter() - began < budget_s:
        step(count)
        count += 1
    return count / (time.perf_counter() - began)


def take_turns(
    ways: dict[str, tuple[Callable[[int], None], Callable[[], None]]],
    budget_s: float,
    most: int,
    sync_every: int,
    chance: random.Random,
) -> tuple[dict[str, float], int]:
    """Runs the methods in random order, `sync_every` puts and one sync at a time, until the time budget is spent.

    Returns each method's puts per second, and the number of puts per method.
    """
    spent = dict.fromkeys(ways, 0.0)
    done = 0
    while sum(spent.values()) < budget_s * len(ways) and done + sync_every <= most:
        for name in chance.sample(list(ways), len(ways)):
            put, sync = ways[name]
            began = time.perf_counter()
            for n in range(done, done + sync_every):
                put(n)
            sync()
            spent[name] += time.perf_counter() - began
        done += sync_every
    return {name: done / seconds for name, seconds in spent.items()}, done


def one_round(folder: Path, size: int, budget_s: float, sync_every: int, seed: int) -> dict[str, float]:
    """Measures each method once, and empties the directory afterwards."""
    chance = random.Random(seed)
    contents = [bytearray(chance.randbytes(size)) for _ in range(VARIANTS)]
    store = SegmentStore(folder / "store")
    ids = []

    def put(n: int) -> None:
        data = contents[n % VARIANTS]
        data[:8] = (seed << 40 | n).to_bytes(8, "big")
        chunk_id = blake3(data).digest()
        store.append(chunk_id, data)
        ids.append(chunk_id)

    fd, hashed_fd = (os.open(folder / name, os.O_RDWR | os.O_CREAT) for name in ("bare", "hashed"))

    def bare_put(n: int) -> None:
        os.write(fd, contents[n % VARIANTS])

    header = bytes(format.RECORD_HEADER)

    def hashed_put(n: int) -> None:
        data = contents[n % VARIANTS]
        blake3(data).digest()
        os.writev(hashed_fd, (header, data))

    least_fd = os.open(folder / "least", os.O_RDWR | os.O_CREAT)
    codec = format.RecordCodec(bytes(format.SALT_SIZE))
    entries = bytearray()
    places = dict[bytes, int]()
    end = 0

    def least_put(n: int) -> None:
        nonlocal end
        data = contents[n % VARIANTS]
        chunk_id = blake3(data).digest()
        os.pwritev(least_fd, (codec.pack(chunk_id, size, end, 0), data), end)
        entries.extend(format.pack_entry(chunk_id, end, size))
        places[chunk_id] = end
        end += format.aligned(format.RECORD_HEADER + size)

    ways = {
        "put": (put, store.sync),
        "bare_put": (bare_put, lambda: os.fdatasync(fd)),
        "hashed_put": (hashed_put, lambda: os.fdatasync(hashed_fd)),
        "least_put": (least_put, lambda: os.fdatasync(least_fd)),
    }
    result, written = take_turns(ways, budget_s, MAX_BYTES // size, sync_every, chance)
    picks = [chance.choice(ids) for _ in range(4096)]

    def get(n: int) -> None:
        chunk_id = picks[n % 4096]
        location = store.find(chunk_id)
        assert location is not None
        store.read(location, chunk_id)

    result["get"] = timed(get, budget_s / 2)
    places = [chance.randrange(written) * size for _ in range(4096)]

    def bare_get(n: int) -> None:
        os.pread(fd, size, places[n % 4096])

    def hashed_get(n: int) -> None:
        blake3(os.pread(fd, size, places[n % 4096])).digest()

    result["bare_get"] = timed(bare_get, budget_s / 2)
    result["hashed_get"] = timed(hashed_get, budget_s / 2)
    for descriptor in (fd, hashed_fd, least_fd):
        os.close(descriptor)
    store.close()
    for path in folder.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    return result


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--dir", default=None, help="directory for the data, on a real disk (default: the temporary directory)"
    )
    parser.add_argument("--rounds", type=int, default=5, help="number of rounds")
    parser.add_argument("--budget-s", type=float, default=0.5, help="seconds for each method per round")
    parser.add_argument("--sync-every", type=int, default=64, help="chunks between syncs")


def run(options: argparse.Namespace) -> None:
    report: dict[str, Any] = {"rounds": options.rounds, "sync_every": options.sync_every, "sizes": {}}
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        for size in SIZES:
            rounds = [
                one_round(Path(folder), size, options.budget_s, options.sync_every, n) for n in range(options.rounds)
            ]
            median = {key: round(statistics.median(r[key] for r in rounds), 1) for key in rounds[0]}
            ratios = {
                f"{way}{kind}_ratio": round(statistics.median(r[way] / r[f"{beside}_{way}"] for r in rounds), 2)
                for way in ("put", "get")
                for kind, beside in (("", "bare"), ("_hashed", "hashed"))
            }
            ratios["least_ratio"] = round(statistics.median(r["least_put"] / r["bare_put"] for r in rounds), 2)
            report["sizes"][size] = median | ratios
    print(json.dumps(report, indent=2))
