"""Compares the CPU time of a gateway with HAProxy's, and measures the gateway's memory with many connections.

Both run in front of the same node. HAProxy is in TCP mode with `send-proxy`, one thread and its default buffers. In
each round, OpenSSH's sftp and curl upload and download one large file through each, in alternating order.
The CPU time is that of the gateway or HAProxy alone, in user and kernel mode.

Then it opens HTTPS connections through the gateway, sends an authenticated request on each, and keeps them open. The
result is the peak resident memory (VmHWM) with 2,000 of them. The kernel's socket buffers are not included.
"""

from __future__ import annotations

import argparse
import base64
import filecmp
import http.client
import json
import os
import resource
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from bench.common import processes
from bench.common.servers import dev_cluster
from bench.common.sftp import MIB, sessions, write_new
from bench.transfer.https import Web, web_of
from raftmft.cli.server.dev import free_ports
from raftmft.protocols.https.http.limits import IDLE_LIMIT_S
from tests.support.clients.https import demo_login
from tests.support.clients.network import is_listening
from tests.support.cluster.gateways import HOST, Gateway
from tests.support.cluster.haproxy import running_haproxy
from tests.support.cluster.harness import Cluster, wait_for

MAX_CPU_RATIO = 1.5
MAX_MEMORY_MIB = 100
PROXY_SOURCE = "127.0.0.9"
ROW = (
    "{operation:10} gateway {gateway_cpu_s:6.3f}, HAProxy {haproxy_cpu_s:6.3f} CPU s per GB: {ratio:4.2f} times; "
    "{gateway_mb_s:.0f} and {haproxy_mb_s:.0f} MB/s"
)
HAPROXY_CONFIG = f"""
global
    maxconn 100
    nbthread 1
defaults
    mode tcp
    source {PROXY_SOURCE}
    timeout connect 10s
    timeout client 10m
    timeout server 10m
"""


def in_front(node: Web, pid: int, sftp_port: int, https_port: int, known_hosts: Path) -> Web:
    """Describes the node as clients see it through another process."""
    keys = [line.split(maxsplit=1)[1] for line in Path(node.server.known_hosts).read_text().splitlines()]
    known_hosts.write_text("".join(f"[{HOST}]:{sftp_port} {key}\n" for key in keys))
    server = replace(node.server, known_hosts=str(known_hosts), ports=[sftp_port], pids=[pid])
    return replace(node, server=server, url=f"https://{HOST}:{https_port}")


@contextmanager
def haproxy(cluster: Cluster, folder: Path) -> Iterator[Web]:
    """Runs HAProxy in front of the node."""
    ports = free_ports(2)
    node = cluster.node("n1")
    config = HAPROXY_CONFIG + "".join(
        f"listen port{port}\n    bind {HOST}:{port}\n    server n1 {target.removeprefix('https://')} send-proxy\n"
        for port, target in zip(ports, (node["sftp"], node["https"]), strict=True)
    )
    with running_haproxy(folder, config) as process:
        wait_for("HAProxy", lambda: is_listening(HOST, ports[1]))
        yield in_front(web_of(cluster), process.pid, ports[0], ports[1], folder / "haproxy.known_hosts")


@contextmanager
def gateway(added: Gateway, folder: Path) -> Iterator[Web]:
    """Runs the gateway as users do. A fork of the tests' server would have more modules in its memory."""
    words = [
        "gateway",
        "run",
        "--token",
        added.token,
        "--data-dir",
        added.data_dir,
        "--listen",
        HOST,
        "--sftp-port",
        added.sftp_port,
        "--https-port",
        added.https_port,
        "--member-port",
        added.member_port,
    ]
    with subprocess.Popen([sys.executable, "-m", "raftmft", *map(str, words)]) as process:
        try:
            wait_for(
                "the gateway", lambda: is_listening(HOST, added.sftp_port) and is_listening(HOST, added.https_port)
            )
            yield in_front(
                web_of(added.cluster), process.pid, added.sftp_port, added.https_port, folder / "gateway.known_hosts"
            )
        finally:
            process.kill()


def transfer(web: Web, folder: Path, mib: int) -> dict[str, tuple[float, float]]:
    """Returns the CPU seconds per GB and the MB per second of each operation."""
    (pid,), source, back = web.server.pids, folder / "large", folder / "back"

    def timed(work: Callable[[], object]) -> tuple[float, float]:
        before_ms = processes.cpu_ms(pid)
        began = time.perf_counter()
        mb = mib * MIB / 1e6
        work()
        return (processes.cpu_ms(pid) - before_ms) / mb, mb / (time.perf_counter() - began)

    url = f"{web.url}/files/large"
    write_new(source, mib * MIB)
    found = {
        "https put": timed(lambda: web.curl("--upload-file", str(source), url)),
        "https get": timed(lambda: web.curl(url)),
    }
    web.curl("--request", "DELETE", url)
    write_new(source, mib * MIB)
    with sessions(web.server, 1, folder, "aes256-gcm@openssh.com") as (session,):
        found["sftp put"] = timed(lambda: session.run(["put large"]))
        found["sftp get"] = timed(lambda: session.run([f"get large {os.devnull}"]))
        session.run(["get large back", "rm large"])
    if not filecmp.cmp(source, back, shallow=False):
        raise SystemExit("a downloaded file differs from the uploaded one")
    return found


def compare(subjects: dict[str, Web], folder: Path, options: argparse.Namespace) -> list[dict[str, Any]]:
    """Returns the medians of each operation."""
    figures: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for number in range(options.rounds):
        print(f"round {number + 1} of {options.rounds}", file=sys.stderr)
        for subject in sorted(subjects, reverse=bool(number % 2)):
            for operation, (cpu_s, mb_s) in transfer(subjects[subject], folder, options.mib).items():
                figures[operation][f"{subject}_cpu_s"].append(cpu_s)
                figures[operation][f"{subject}_mb_s"].append(mb_s)
    rows: list[dict[str, Any]] = [
        {"operation": operation, **{key: round(statistics.median(values), 3) for key, values in found.items()}}
        for operation, found in figures.items()
    ]
    return [row | {"ratio": round(row["gateway_cpu_s"] / row["haproxy_cpu_s"], 2)} for row in rows]


def memory_mib(pid: int, key: str) -> float:
    """Returns a figure of /proc/PID/status."""
    return round(int(Path(f"/proc/{pid}/status").read_text().split(f"{key}:")[1].split()[0]) / 1024, 1)


def hold_connections(added: Gateway, pid: int, count: int) -> dict[str, float]:
    """Returns the gateway's memory before the connections, and its peak once it reports all of them."""
    context = ssl.create_default_context(cafile=added.cluster.ca)
    before_mib = memory_mib(pid, "VmRSS")
    login = base64.b64encode(":".join(demo_login(added.cluster)).encode()).decode()
    used: deque[tuple[float, http.client.HTTPSConnection]] = deque()

    def use(client: http.client.HTTPSConnection) -> None:
        client.request("GET", "/api/me", headers={"Authorization": f"Basic {login}"})
        with client.getresponse() as response:
            if response.status != 200:
                raise SystemExit(f"a request got status {response.status}: {response.read()!r}")
            response.read()
        used.append((time.monotonic(), client))

    with ExitStack() as stack:
        for number in range(count):
            if number % 500 == 0:
                print(f"{number} of {count} connections are open", file=sys.stderr)
            use(stack.enter_context(closing(http.client.HTTPSConnection(HOST, added.https_port, context=context))))
            stale = time.monotonic() - IDLE_LIMIT_S / 2  # on a slow host, the node would close the first ones
            while used[0][0] < stale:
                use(used.popleft()[1])
        wait_for(f"the gateway's report of {count} connections", lambda: added.state()["connections"] >= count)
        return {"connections": count, "before_mib": before_mib, "peak_mib": memory_mib(pid, "VmHWM")}


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--dir", type=Path, help="directory for the data")
    parser.add_argument("--rounds", type=int, default=5, help="number of rounds; 0 skips the comparison")
    parser.add_argument("--mib", type=int, default=512, help="size of the file")
    parser.add_argument("--connections", type=int, default=2000, help="number of open connections")


def run(options: argparse.Namespace) -> None:
    """Prints a table on standard error, and the figures as JSON."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir)))
        cluster = stack.enter_context(
            dev_cluster(
                folder / "cluster", 1, settings=[f"proxy.trusted={PROXY_SOURCE}/32", "login.rate_per_address=1000"]
            )
        )
        added = Gateway(cluster, "dmz")
        subjects = {
            "gateway": stack.enter_context(gateway(added, folder)),
            "haproxy": stack.enter_context(haproxy(cluster, folder)),
        }
        rows = compare(subjects, folder, options)
        memory = hold_connections(added, subjects["gateway"].server.pids[0], options.connections)
    for row in rows:
        print(ROW.format(**row), "(met)" if row["ratio"] <= MAX_CPU_RATIO else "(MISSED)", file=sys.stderr)
    print(
        "memory     {before_mib} MiB, and at most {peak_mib} MiB with {connections} connections".format(**memory),
        "(met)" if memory["peak_mib"] < MAX_MEMORY_MIB else "(MISSED)",
        file=sys.stderr,
    )
    print(json.dumps({"rows": rows, "memory": memory}))
