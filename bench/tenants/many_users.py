"""Measures login and configuration times on three nodes, first with ten users and then with --users.

There is one group and one folder for every ten users, and at least ten of each. The benchmark also measures how quickly
a wrong password, a disabled user and the loss of a node's sessions take effect on all nodes. It prints text.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import sqlite3
import statistics
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing
from pathlib import Path
from typing import Any

import asyncssh
import yaml

from raftmft.cli.common.client import Client
from raftmft.node.auth.logins import hash_password
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.partner_accounts import Partners

LOGINS = 150


def document(users: int, groups: int, key: str) -> dict[str, Any]:
    """Returns a configuration in which each user has a key, a password and two groups, and each group two folders."""
    hashed = hash_password(os.urandom(16).hex())
    return {
        "folders": {f"f{n}": {"quota_bytes": "1GiB"} for n in range(groups)},
        "groups": {
            f"g{n}": {
                "max_sessions": 100,
                "grants": [
                    {"folder": f"f{n}", "rights": "all"},
                    {"folder": f"f{(n + 1) % groups}", "rights": "pick-up"},
                ],
            }
            for n in range(groups)
        },
        "users": {
            f"u{n}": {"keys": [key], "password_hash": hashed, "groups": [f"g{n % groups}", f"g{n // 7 % groups}"]}
            for n in range(users)
        },
    }


def timed(what: str, work: Callable[[], object]) -> None:
    began = time.monotonic()
    work()
    print(f"  {what}: {time.monotonic() - began:.2f} s", flush=True)


async def logins(cluster: Cluster, users: int) -> list[float]:
    """Returns the milliseconds from connecting until the root directory is listed, for one user after another."""
    key = asyncssh.read_private_key(cluster.about["users"][0]["key"])
    times = []
    for n in range(LOGINS):
        host, port = cluster.node(cluster.names[n % 3])["sftp"].rsplit(":", 1)
        began = time.monotonic()
        async with asyncssh.connect(
            host, int(port), username=f"u{n * 61 % users}", client_keys=[key], known_hosts=None, config=None
        ) as connection:
            assert len(await (await connection.start_sftp_client()).listdir()) >= 4
            times.append(1000 * (time.monotonic() - began))
    return times


def grow(cluster: Cluster, users: int, groups: int) -> None:
    print(f"{users} users, {groups} groups, {groups} folders")
    key = asyncssh.read_private_key(cluster.about["users"][0]["key"]).export_public_key().decode()
    (file := cluster.folder / "cluster.yaml").write_text(yaml.dump(document(users, groups, key)))
    term = cluster.status()["term"]
    timed("apply --dry-run", lambda: cluster.run("apply", "-f", str(file), "--dry-run"))
    with ThreadPoolExecutor(1) as pool:
        applying = pool.submit(timed, "apply", lambda: cluster.run("apply", "-f", str(file)))
        pause = 0.0
        while not wait([applying], 0.02).done:
            began = time.monotonic()
            Client(cluster.node("n2")["data_dir"], None).call("PATCH", "/api/v1/users/demo", {"read_only": False})
            pause = max(pause, time.monotonic() - began)
        applying.result()
    print(f"  longest other change meanwhile: {pause:.2f} s")
    timed("apply, nothing to change", lambda: cluster.run("apply", "-f", str(file)))
    timed("export", lambda: cluster.run("export"))
    timed("user list", lambda: cluster.run("user", "list"))
    times = asyncio.run(logins(cluster, users))
    with closing(sqlite3.connect(f"file:{cluster.folder}/n1/state/state.db?mode=ro", uri=True)) as db:
        (size,) = db.execute("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size").fetchone()
    print(
        f"  login: p50 {statistics.median(times):.1f} ms, p99 {statistics.quantiles(times, n=100)[-1]:.1f} ms; "
        f"state: {size / 1e6:.1f} MB; elections: {cluster.status()['term'] - term}"
    )


def news(cluster: Cluster) -> None:
    p = Partners(cluster, "partner")
    cluster.run("config", "set", "guess.always", "127.0.0.1")
    p.rush([p.name], ["n1"], password="wrong", source="127.0.20.1")
    timed(
        "a wrong password is known to all nodes",
        lambda: wait_for("it", lambda: all(p.ask("GET", "attempts", name)["attempts"] for name in cluster.names)),
    )
    sessions = p.rush([p.name] * 2)
    timed(
        "a disabled user's sessions end",
        lambda: (p.set("user", enabled=False), p.at_once([one.wait_closed() for one in sessions])),
    )
    wait_for("their end", lambda: not p.sessions())
    p.set("user", enabled=True, max_sessions=1)
    p.rush([p.name], ["n1"])
    cluster.kill(dead := p.sessions()[0]["member"])
    timed(
        "a login at the session limit, after the other session's node was killed",
        lambda: p.rush([p.name], [min(set(cluster.names) - {dead})])[0],
    )
    p.leave()


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--users", type=int, default=10_000, help="number of users")


def run(options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder) / "c")
        try:
            cluster.start().settle()
            cluster.run("config", "set", "login.rate_per_address", "1000")
            grow(cluster, 10, 10)
            grow(cluster, options.users, max(10, options.users // 10))
            news(cluster)
        finally:
            cluster.stop()
