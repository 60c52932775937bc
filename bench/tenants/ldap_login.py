"""Measures the login time of an LDAP user while the LDAP server is healthy, slow, down and recovered.

Each figure is the median of three complete runs of OpenSSH's sftp with a password, one through each node, against slapd
over TLS. A local user logs in at the same node while the LDAP user is waiting, or immediately afterwards.
"""

from __future__ import annotations

import argparse
import json
import signal
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import Any

from tests.support.accounts.slapd import HOST, Slapd, slowed
from tests.support.cluster.harness import Cluster

DELAY_S = 0.5
HEAD_START_S = 1.0


def measure(cluster: Cluster, case: str) -> dict[str, Any]:
    """Logs both users in through each node, and returns the medians."""

    def log_in(node: str, user: str) -> tuple[float, str]:
        began_s = time.monotonic()
        done = cluster.sftp_with_password(node, "ls\n", "the right one", user, "-v")
        result = "in" if not done.returncode else "try again later" if b"try again later" in done.stderr else "denied"
        return time.monotonic() - began_s, result

    with ThreadPoolExecutor(1) as pool:
        pairs = []
        for node in cluster.names:
            waiting = pool.submit(log_in, node, "anna")
            wait([waiting], HEAD_START_S)
            local = log_in(node, "local")
            pairs.append((waiting.result(), local))
    row: dict[str, Any] = {"case": case}
    for who, runs in zip(("directory", "local"), zip(*pairs, strict=True), strict=True):
        row |= {
            who: ", ".join({result for _, result in runs}),
            f"{who}_s": round(statistics.median(s for s, _ in runs), 2),
        }
    print(
        "{case:<28} {directory:<16} {directory_s:5.2f} s   local user: {local} {local_s:.2f} s".format(**row),
        file=sys.stderr,
    )
    return row


def cases(cluster: Cluster, slapd: Slapd) -> list[dict[str, Any]]:
    """Runs all cases in sequence on one cluster."""

    def case(name: str, *options: str) -> None:
        if options:
            cluster.run("directory", "set", "corp", *options)
        rows.append(measure(cluster, name))

    rows: list[dict[str, Any]] = []
    slapd.person("anna", "the right one")
    cluster.run("user", "add", "local", "--password-stdin", input=b"the right one")
    slapd.add_to(cluster, "corp")
    case("first login at a node", "--cache", "0s", "--timeout", "5s")
    case("healthy")
    with slowed(slapd.tls_port, DELAY_S) as port:
        case("slow", "--server", f"ldaps://{HOST}:{port}")
    with slowed(slapd.tls_port, 6.0) as port:
        case("first of two hangs", "--server", f"ldaps://{HOST}:{port}", "--server", slapd.ldaps)
        case("the login after that")
    slapd.process.send_signal(signal.SIGSTOP)
    case("hangs", "--server", slapd.ldaps)
    slapd.stop()
    case("down", "--cache", "60s")
    slapd.start()
    case("recovered")
    slapd.stop()
    case("down, cached")
    return rows


def add_options(parser: argparse.ArgumentParser) -> None:
    """This benchmark has no options."""


def run(options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory() as folder, Slapd(Path(folder)) as slapd:
        cluster = Cluster(Path(folder, "c"))
        try:
            cluster.start().settle()
            print(json.dumps({"rows": cases(cluster, slapd)}))
        finally:
            cluster.stop()
