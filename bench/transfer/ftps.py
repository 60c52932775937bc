"""Compares raftmft's FTPS with vsftpd and with its own SFTP.

The clients are curl and OpenSSH's sftp. All use AES-256-GCM and one session, and curl uses explicit TLS 1.3 and passive
mode for both servers. The subjects alternate in each round. A round uploads and downloads one large file, and then
files of 4 KiB, each of which needs a data connection and a TLS handshake. Timed downloads are discarded; the large file
is verified in a further download. Each measurement includes one login. The CPU time is that of all server processes.
vsftpd keeps one copy, and neither encrypts, hashes nor syncs it.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from bench.common.servers import dev_cluster, server_of
from bench.transfer.https import ROW, Web, add_size_options, alternate, by_curl, by_sftp
from tests.e2e.https import demo_login
from tests.partners.vsftpd import VSFTPD, Vsftpd

TLS = ("--ssl-reqd", "--tlsv1.3", "--tls13-ciphers", "TLS_AES_256_GCM_SHA384")


def compare(folder: Path, nodes: int, options: argparse.Namespace) -> list[dict[str, object]]:
    """Returns the median rate and CPU time of each subject and operation."""
    with ExitStack() as stack:
        cluster = stack.enter_context(dev_cluster(folder / "cluster", nodes))
        server = server_of(cluster)
        ours = Web(server, f"ftp://{cluster.node('n1')['ftp']}",
                   (*TLS, "--cacert", cluster.ca, "--user", ":".join(demo_login(cluster))), "")
        vsftpd = stack.enter_context(Vsftpd(folder / "vsftpd"))
        theirs = Web(replace(server, pids=[vsftpd.process.pid], cluster=None), f"ftp://{vsftpd.address}",
                     (*TLS, "--cacert", str(vsftpd.ca_file), "--user", f"{vsftpd.user}:{vsftpd.password}"), "")
        return alternate(folder, options, {"ftps": lambda files: by_curl(ours, files),
                                           "sftp": lambda files: by_sftp(server, files),
                                           "vsftpd": lambda files: by_curl(theirs, files)})


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--nodes", type=int, nargs="+", default=[1, 3], help="numbers of raftmft nodes")
    add_size_options(parser)


def run(options: argparse.Namespace) -> None:
    """Prints a table on standard error, and a line of JSON for each number of nodes."""
    if VSFTPD is None:
        raise SystemExit("vsftpd is missing; run this through ./scripts/bench, which unpacks it")
    for nodes in options.nodes:
        with tempfile.TemporaryDirectory(dir=options.dir) as name:
            rows = compare(Path(name), nodes, options)
        print(f"nodes: {nodes} (CPU ms for each MB are CPU seconds per GB)", file=sys.stderr)
        for row in rows:
            print(ROW.format(**row), file=sys.stderr)
        print(json.dumps({"nodes": nodes, "rows": rows}), flush=True)
