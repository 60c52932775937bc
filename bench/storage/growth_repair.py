"""The repair of small files between distant members, alone and beside clients. It is part of the growth benchmark."""

from __future__ import annotations

import shutil
import sys
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from bench.common.servers import server_of
from bench.common.sftp import MIB, Sftp, sessions, write_new
from bench.storage.growth_site import Site, populated_site
from raftmft.node.host.datadir import DataDir
from raftmft.server.offline.disk_replacement import accept_disks
from tests.support.cluster.harness import wait_for
from tests.support.cluster.lines import Lines

ROUND_TRIP_S = 0.02
FILE_BYTES = 4096
BASELINE_S = 15.0
LONGEST_REPAIR_S = 120.0
CLIENTS = {"no client": ["!sleep 0.5"], "small uploads": ["put small"] * 8, "large downloads": ["get /big /dev/null"]}
"""The commands that one session repeats."""


def batches_per_s(session: Sftp, commands: list[str], goes_on: Callable[[], bool], limit_s: float) -> float:
    """Repeats the commands for `limit_s`, or while `goes_on`."""
    began = time.monotonic()
    batches = 0
    while not batches or (goes_on() and time.monotonic() - began < limit_s):
        session.run(commands)
        batches += 1
    return batches / (time.monotonic() - began)


def repair_beside(site: Site, session: Sftp, commands: list[str], files: int) -> tuple[float, float]:
    """Empties the chunk store of n3. Returns its files and the client's batches per second during the whole repair,
    including the walk that finds the missing chunks.
    """

    def repaired() -> float:
        return site.metric("repaired_chunks_total", "n3")

    site.cluster.kill("n3")
    shutil.rmtree(chunks := site.cluster.folder / "n3/chunks")
    accept_disks(DataDir(chunks.parent))
    site.cluster.restart("n3")
    wait_for("n3 to rejoin", lambda: site.metric("has_quorum", "n3"), LONGEST_REPAIR_S)
    began = time.monotonic()
    before = repaired()
    client_per_s = batches_per_s(session, commands, lambda: repaired() < files, LONGEST_REPAIR_S)
    return (repaired() - before) / (time.monotonic() - began), client_per_s


def compare_clients(site: Site, files: int, local: Path) -> dict[str, dict[str, float]]:
    """Measures each of CLIENTS at the leader, first in the healthy cluster and then during a repair."""
    if site.cluster.leader() != "n1":
        site.cluster.run("member", "transfer-leader", "n1")
    server = server_of(site.cluster)
    found = {}
    with sessions(replace(server, ports=server.ports[-1:]), 1, local) as (session,):
        # The baseline polls n3 too, so that this costs the client equally in both measurements.
        healthy = {
            client: batches_per_s(session, commands, lambda: site.metric("has_quorum", "n3") > 0, BASELINE_S)
            for client, commands in CLIENTS.items()
        }
        for client, commands in CLIENTS.items():
            files_per_s, client_per_s = repair_beside(site, session, commands, files)
            found[client] = {
                "files_per_round_trip": round(files_per_s * ROUND_TRIP_S, 1),
                "client_share": round(client_per_s / healthy[client], 2),
            }
            print(f"repair beside {client}: {found[client]}", file=sys.stderr)
    return found


def measure_repair(folder: Path, files: int, release: str) -> dict[str, dict[str, float]]:
    """Returns the figures for each of CLIENTS."""
    write_new(folder / "small", FILE_BYTES)
    write_new(folder / "big", 128 * MIB)
    with (
        populated_site(folder / "c", 3, files, FILE_BYTES, release) as site,
        Lines(cluster := site.cluster, lambda: site.start(*cluster.names)) as lines,
    ):
        cluster.sftp("n1", f"put {folder}/big\n")
        cluster.settle()
        lines.set_round_trip(ROUND_TRIP_S)
        site.wait_quiet()
        return compare_clients(site, files, folder)
