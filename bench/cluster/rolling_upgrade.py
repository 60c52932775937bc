"""How many uploads fail in a rolling upgrade from a released commit, and in rolling restarts after it.

Three nodes are stopped by SIGTERM and started again, one after another, under the clients of raftmft drill, which never
try twice. With --drain the upgrade is done as required for 0.1.0: a host is first taken from the clients'
addresses, and drained.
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

from raftmft.cli.client import Client
from raftmft.cli.target import Target, found_or_started
from raftmft.drill.traffic import Traffic
from raftmft.drill.verdict import judge
from tests.e2e.harness import Cluster, process_is_alive, wait_for
from tests.e2e.released import RELEASED, start_released

BETWEEN_S = 2.0


def roll(cluster: Cluster, traffic: Traffic, drain: bool, due: Callable[[int], int] = lambda turn: 0) -> None:
    """The member whose turn it is stops once `due(turn)` uploads are acknowledged."""
    everywhere = traffic.commands
    for turn, name in enumerate(cluster.names):
        time.sleep(BETWEEN_S)
        wait_for("uploads", lambda turn=turn: len(traffic.record.acknowledged) >= due(turn), 600)
        if drain:
            traffic.commands = [*everywhere[:turn], *everywhere[turn + 1:]]
            cluster.run("member", "drain", name)
            time.sleep(BETWEEN_S)
            earlier = list(traffic.sessions)
            wait_for("its clients to leave", lambda earlier=earlier: all(one.done() for one in earlier))
        os.kill(pid := cluster.pid(name), signal.SIGTERM)
        wait_for("its end", lambda pid=pid: not process_is_alive(pid))
        cluster.restart(name)
        cluster.wait_ready(name)
        if drain:
            cluster.run("member", "undrain", name)
            traffic.commands = everywhere


async def measure(target: Target, what: str, act: Callable[[Traffic], None]) -> None:
    traffic = Traffic(target.commands(), what)
    async with traffic.flowing():
        await asyncio.to_thread(act, traffic)
    found = judge("rolling-restart", traffic.record, *await traffic.damage(), [], 5.0)
    del found["each_second"]
    print(json.dumps({"what": what, **found}), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--released", default=RELEASED, metavar="COMMIT")
    parser.add_argument("--uploads", type=int, default=2000, help="at least, for each of the two")
    parser.add_argument("--drain", action="store_true")
    options = parser.parse_args()

    def upgrade(traffic: Traffic) -> None:
        assert cluster.status()["feature_level"] == 1 or options.released != RELEASED
        roll(cluster, traffic, options.drain, lambda turn: options.uploads * turn // 3)
        cluster.wait_upgraded()
        wait_for("uploads", lambda: len(traffic.record.acknowledged) >= options.uploads, 600)

    def restarts(traffic: Traffic) -> None:
        while len(traffic.record.acknowledged) < options.uploads:
            roll(cluster, traffic, drain=False)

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


if __name__ == "__main__":
    main()
