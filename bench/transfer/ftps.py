"""Compares raftmft's FTPS with vsftpd and with its own SFTP.

The clients are lftp and OpenSSH's sftp. All use AES-256-GCM and one session, and lftp uses explicit TLS 1.3 and passive
mode for both servers. curl is not used, because version 7.88 pauses for up to a second before many data connections.
The subjects alternate in each round. A round uploads and downloads one large file, and then files of 4 KiB, each of
which needs a data connection and a TLS handshake. Timed downloads are discarded; the large file is verified in a
further download. Each measurement of FTPS includes a login. The CPU time is that of all server processes. vsftpd keeps
one copy, and neither encrypts, hashes nor syncs it.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from bench.common.servers import Server, dev_cluster, server_of
from bench.transfer.https import ROW, Files, add_size_options, alternate, by_sftp
from bench.transfer.workloads import Figures, timed
from tests.support.clients.https import demo_login
from tests.support.partners.vsftpd import VSFTPD, Vsftpd

LFTP_SETTINGS = (
    "cmd:fail-exit yes",
    "net:max-retries 1",
    "xfer:clobber yes",
    "ftp:ssl-force yes",
    "ftp:proxy ''",
    "ftp:ssl-protect-data yes",
    "ssl:priority NORMAL:-VERS-ALL:+VERS-TLS1.3:-CIPHER-ALL:+AES-256-GCM",
)


@dataclass(frozen=True, slots=True)
class Ftps:
    """An FTPS server. `login` is the user's name and password."""

    server: Server
    address: str
    ca: str
    login: tuple[str, str]

    def lftp(self, directory: Path, commands: list[str]) -> None:
        """Runs the commands in one session, with this local directory."""
        script = [
            *(f"set {setting}" for setting in LFTP_SETTINGS),
            f'set ssl:ca-file "{self.ca}"',
            f"open -u {','.join(self.login)} ftp://{self.address}",
            *commands,
        ]
        subprocess.run(
            ["lftp", "--norc"],
            input="\n".join([*script, ""]).encode(),
            cwd=directory,
            check=True,
            stdout=subprocess.DEVNULL,
        )


def by_ftps(ftps: Ftps, files: Files) -> Figures:
    """Transfers the files with lftp."""

    def transfer(command: str, paths: list[Path]) -> None:
        ftps.lftp(files.large.parent, [command.format(path.name) for path in paths])

    server = ftps.server
    count = len(files.small)
    get = f"get {{}} -o {os.devnull}"
    found = {
        "put, MB": timed(server, files.mb, lambda: transfer("put {}", [files.large])),
        "get, MB": timed(server, files.mb, lambda: transfer(get, [files.large])),
        "put, files": timed(server, count, lambda: transfer("put {}", files.small)),
        "get, files": timed(server, count, lambda: transfer(get, files.small)),
    }
    transfer(f"get {{}} -o {files.back.name}", [files.large])
    return found


def compare(folder: Path, nodes: int, options: argparse.Namespace) -> list[dict[str, object]]:
    """Returns the median rate and CPU time of each subject and operation."""
    with ExitStack() as stack:
        cluster = stack.enter_context(dev_cluster(folder / "cluster", nodes))
        server = server_of(cluster)
        ours = Ftps(server, cluster.node("n1")["ftp"], cluster.ca, demo_login(cluster))
        vsftpd = stack.enter_context(Vsftpd(folder / "vsftpd", options={"require_ssl_reuse": "NO"}))  # as raftmft
        theirs = Ftps(
            replace(server, pids=[vsftpd.process.pid], cluster=None),
            vsftpd.address,
            str(vsftpd.ca_file),
            (vsftpd.user, vsftpd.password),
        )
        return alternate(
            folder,
            options,
            {
                "ftps": lambda files: by_ftps(ours, files),
                "sftp": lambda files: by_sftp(server, files),
                "vsftpd": lambda files: by_ftps(theirs, files),
            },
        )


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--nodes", type=int, nargs="+", default=[1, 3], help="numbers of raftmft nodes")
    add_size_options(parser)


def run(options: argparse.Namespace) -> None:
    """Prints a table on standard error, and a line of JSON for each number of nodes."""
    if VSFTPD is None or shutil.which("lftp") is None:
        raise SystemExit("vsftpd or lftp is missing; run this through ./scripts/bench, which sets them up")
    for nodes in options.nodes:
        with tempfile.TemporaryDirectory(dir=options.dir) as name:
            rows = compare(Path(name), nodes, options)
        print(f"nodes: {nodes} (CPU ms for each MB are CPU seconds per GB)", file=sys.stderr)
        for row in rows:
            print(ROW.format(**row), file=sys.stderr)
        print(json.dumps({"nodes": nodes, "rows": rows}), flush=True)
