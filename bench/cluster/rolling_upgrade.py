"""Counts failed uploads during a rolling upgrade from a released commit, and during rolling restarts afterwards.

Three nodes are stopped with SIGTERM and restarted one after another. The clients are those of `raftmft drill`, which
never retry. The benchmark prints one line of JSON for the upgrade, one for the restarts, and one with the number of
stops.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import signal
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from raftmft.cli.common.client import Client
from raftmft.cli.load.target import LoadTarget, found_or_started
from raftmft.drill.traffic import Traffic
from raftmft.drill.verdict import judge
from tests.support.cluster.harness import Cluster, process_is_alive, wait_for
from tests.support.cluster.released import LATEST, start_released

BETWEEN_S = 2.0


def roll(cluster: Cluster, traffic: Traffic, due: Callable[[int], int] = lambda turn: 0) -> None:
    """Restarts the members in turn. Each is stopped when `due(turn)` uploads have been acknowledged."""
    for turn, name in enumerate(cluster.names):
        time.sleep(BETWEEN_S)
        wait_for("uploads", lambda turn=turn: len(traffic.record.acknowledged) >= due(turn), 600)
        os.kill(pid := cluster.pid(name), signal.SIGTERM)
        wait_for("its end", lambda pid=pid: not process_is_alive(pid))
        cluster.restart(name)
        cluster.wait_ready(name)


async def measure(target: LoadTarget, what: str, act: Callable[[Traffic], None]) -> None:
    traffic = Traffic(target.commands(), what)
    async with traffic.flowing():
        await asyncio.to_thread(act, traffic)
    found = judge("rolling-restart", traffic.record, *await traffic.damage(), [], 5.0)
    del found["each_second"]
    print(json.dumps({"what": what, **found}), flush=True)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--released", default=LATEST, metavar="COMMIT", help="the commit to upgrade from")
    parser.add_argument("--uploads", type=int, default=2000, help="minimum number of uploads in each phase")


def run(options: argparse.Namespace) -> None:
    def upgrade(traffic: Traffic) -> None:
        roll(cluster, traffic, lambda turn: options.uploads * turn // 3)
        cluster.wait_upgraded()
        wait_for("uploads", lambda: len(traffic.record.acknowledged) >= options.uploads, 600)

    def restarts(traffic: Traffic) -> None:
        while len(traffic.record.acknowledged) < options.uploads:
            roll(cluster, traffic)

    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder, "c"))
        try:
            start_released(cluster, options.released)
            with found_or_started(Client(cluster.node("n1")["data_dir"], None), None, "bench") as target:
                for act in (upgrade, restarts):
                    asyncio.run(measure(target, act.__name__, act))
            print(json.dumps({"stops": len(cluster.restarted)}))
        finally:
            cluster.stop()
