"""Measures the bytes that each member writes to its disk for uploads over slow lines, as a multiple of their size.

The figure is `write_bytes` in /proc/PID/io of a node and its workers, so it includes the log, the state and the login.
The data directories must be on a disk. OpenSSH's clients limit their own rate, and curl gets its content evenly through
a pipe. `overwrite` is an upload by SFTP that replaces a file.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import product
from pathlib import Path

from bench.common import processes
from bench.common.servers import dev_cluster
from tests.support.clients.https import demo_login
from tests.support.cluster.harness import Cluster, wait_for

PROTOCOLS = ("sftp", "scp", "overwrite", "ftps", "put", "tus")
WRITES_PER_S = 10


def written_bytes(cluster: Cluster) -> list[int]:
    """Returns what each member has written so far."""
    return [sum(map(processes.written_bytes, processes.family(cluster.pid(name)))) for name in cluster.names]


def upload(cluster: Cluster, protocol: str, rate: int, file: Path) -> None:
    """Uploads a file at `rate` bytes per second."""
    sftp = cluster.sftp_command("n1", "-l", str(rate * 8 // 1024))
    if protocol == "scp":
        subprocess.run(["scp", "-Oq", *sftp[sftp.index("-P") : -1], file, f"{sftp[-1]}:"], check=True)
    elif protocol in ("sftp", "overwrite"):
        subprocess.run(
            [sftp[0], "-B", "32768", *sftp[1:]], input=f"put {file}\n".encode(), check=True, stdout=subprocess.DEVNULL
        )
    else:
        _upload_by_curl(cluster, protocol, rate, file)


def _upload_by_curl(cluster: Cluster, protocol: str, rate: int, file: Path) -> None:
    content = file.read_bytes()
    url = cluster.https_url("n1")
    step = rate // WRITES_PER_S
    target = {
        "ftps": ["--ssl-reqd", f"ftp://{cluster.node('n1')['ftp']}/{file.name}"],
        "put": [f"{url}/files/{file.name}"],
        "tus": [
            "-XPOST",
            "-HTus-Resumable: 1.0.0",
            "-HContent-Type: application/offset+octet-stream",
            f"-HUpload-Metadata: path {base64.b64encode(f'/{file.name}'.encode()).decode()}",
            f"-HUpload-Length: {len(content)}",
            f"{url}/uploads",
        ],
    }[protocol]
    with subprocess.Popen(
        [
            "curl",
            "-q",
            "-sSf",
            "--noproxy",
            "*",
            "--cacert",
            cluster.ca,
            "-T",
            "-",
            "-u",
            ":".join(demo_login(cluster)),
            *target,
        ],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        bufsize=0,
    ) as curl:
        assert curl.stdin is not None
        began = time.monotonic()
        for offset in range(0, len(content), step):
            time.sleep(max(0, began + offset / rate - time.monotonic()))
            curl.stdin.write(content[offset : offset + step])
    if curl.returncode:
        raise SystemExit(f"curl's upload by {protocol} failed")


def measure(cluster: Cluster, folder: Path, protocol: str, uploads: int, rate: int, size: int) -> list[float]:
    """Returns each member's written bytes as a multiple of the uploaded ones."""
    files = [folder / f"{protocol}-{uploads}-{rate}-{number}" for number in range(uploads)]
    for file in files:
        file.write_bytes(os.urandom(size))
    if protocol == "overwrite":
        cluster.sftp("n1", "\n".join(f"put {__file__} {file.name}" for file in files))
    cluster.settle()
    before = written_bytes(cluster)
    with ThreadPoolExecutor(uploads) as clients:
        list(clients.map(partial(upload, cluster, protocol, rate), files))
    cluster.settle()
    return [round((now - then) / (uploads * size), 2) for then, now in zip(before, written_bytes(cluster), strict=True)]


def _warm_up(cluster: Cluster) -> None:
    """Has the members create the files that they need for their first content."""
    cluster.switch_off_trash()
    cluster.sftp("n1", f"put {__file__} first\nput {__file__} second\nrm first")
    wait_for(
        "the reference counts",
        lambda: all((cluster.folder / name / "state/references.db").exists() for name in cluster.names),
        120,
    )


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--nodes", type=int, default=3, help="number of nodes")
    parser.add_argument("--uploads", type=int, nargs="+", default=[1, 10], help="numbers of simultaneous uploads")
    parser.add_argument("--protocols", nargs="+", choices=PROTOCOLS, default=["sftp"], help="kinds of upload")
    parser.add_argument("--kb-per-s", type=int, nargs="+", default=[50], help="rates of one upload")
    parser.add_argument("--seconds", type=int, default=20, help="duration of each upload, which decides its size")
    parser.add_argument("--release", default="", metavar="COMMIT", help="also measure this earlier version")


def run(options: argparse.Namespace) -> None:
    """Prints a table on standard error, and a line of JSON."""
    rows = []
    for release in dict.fromkeys(["", options.release]):
        with (
            tempfile.TemporaryDirectory() as name,
            dev_cluster(Path(name) / "cluster", options.nodes, release=release, workers=1) as cluster,
        ):
            _warm_up(cluster)
            for protocol, kb_per_s, uploads in product(options.protocols, options.kb_per_s, options.uploads):
                rate = 1000 * kb_per_s
                rows.append(
                    {
                        "version": release or "current",
                        "protocol": protocol,
                        "kb_per_s": kb_per_s,
                        "uploads": uploads,
                        "written": measure(cluster, Path(name), protocol, uploads, rate, rate * options.seconds),
                    }
                )
                print(
                    "{version:10}{protocol:10}{uploads:>4} at {kb_per_s:>4} KB/s  {written}".format(**rows[-1]),
                    file=sys.stderr,
                )
    print(json.dumps({"nodes": options.nodes, "seconds": options.seconds, "rows": rows}))
