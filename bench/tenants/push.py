"""Pushes small files in order to a distant sshd, beside OpenSSH's sftp.

A user uploads the files to three nodes, in consecutive sessions that are spread over the members. A rule with
`--order sender` pushes them through a relay that delays all traffic. Before that, one sftp session puts the same files
under temporary names and renames them, through the same relay. Unlike a push, it does not sync them.

Each time runs from the start of the first client until the last rename, so raftmft's includes the uploads. Logins are
counted in sshd's log, the content is compared, and the order is that of the files' change times.

The exit code is 1 unless all files are intact and in order, with one login, in at most 1.5 times the time of sftp.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

from bench.common.servers import Sshd, dev_cluster
from tests.support.cluster.harness import Cluster, wait_for
from tests.support.cluster.lines import ServerLine

FILE_BYTES = 4096
TARGET_RATIO = 1.5


def measure(subject: str, sshd: Sshd, files: list[Path], send: Callable[[], object]) -> dict[str, Any]:
    """`send` starts the delivery to the server's directory `subject`."""

    def logins() -> int:
        return sshd.log.read_text().count("Accepted publickey")

    (directory := Path(sshd.server.home, subject)).mkdir()
    targets = [directory / file.name for file in files]
    logins_before = logins()
    began_s = time.time()
    send()
    for target in targets:
        wait_for(target.name, target.exists)
    renamed_s = [target.stat().st_ctime for target in targets]
    arrived = {file.name: file.read_bytes() for file in directory.iterdir()}
    return {
        "subject": subject,
        "seconds": round(max(renamed_s) - began_s, 2),
        "logins": logins() - logins_before,
        "is_intact": arrived == {file.name: file.read_bytes() for file in files},
        "is_in_order": renamed_s == sorted(renamed_s),
    }


def put_and_rename(sshd: Sshd, port: int, files: list[Path]) -> None:
    server = replace(sshd.server, ports=[port])
    commands = "".join(f'put "{file}" {file.name}.part\nrename {file.name}.part {file.name}\n' for file in files)
    subprocess.run(
        [
            "sftp",
            "-q",
            "-b",
            "-",
            *server.options(),
            f"-oHostKeyAlias=[127.0.0.1]:{sshd.port}",
            f"127.0.0.1:{server.home}/sftp",
        ],
        input=commands,
        text=True,
        stdout=subprocess.DEVNULL,
        check=True,
    )


def upload(cluster: Cluster, files: list[Path], sessions: int) -> None:
    for number in range(sessions):
        share = files[number * len(files) // sessions : (number + 1) * len(files) // sessions]
        cluster.sftp(cluster.names[number % len(cluster.names)], "".join(f'put "{file}"\n' for file in share))


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--files", type=int, default=1000, help="the number of files, of 4 KiB each")
    parser.add_argument("--sessions", type=int, default=9, help="the number of sessions that upload them")
    parser.add_argument("--round-trip-ms", type=float, default=50, help="the distance of the server")
    parser.add_argument(
        "--dir", default=None, help="directory for the data, on a real disk (default: the temporary directory)"
    )


def run(options: argparse.Namespace) -> None:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftmft-push-", dir=options.dir)))
        files = [folder / f"{number}.xml" for number in range(options.files)]
        for file in files:
            file.write_bytes(os.urandom(FILE_BYTES))
        stack.callback((sshd := Sshd(folder / "sshd")).stop)
        port = stack.enter_context(ServerLine(sshd.port, options.round_trip_ms / 1000)).port
        theirs = measure("sftp", sshd, files, lambda: put_and_rename(sshd, port, files))
        address = f"127.0.0.1:{port}"
        cluster = stack.enter_context(dev_cluster(folder / "cluster", 3, settings=[f"rules.allowed_hosts={address}"]))
        cluster.run(
            "connection",
            "add",
            "bank",
            f"sftp://{sshd.server.user}@{address}{sshd.server.home}/raftmft",
            "--sftp-host-key",
            str(folder / "sshd/host.pub"),
            "--sftp-key-file",
            sshd.server.key,
        )
        cluster.run("rule", "add", "send", "--on", "upload", "--order", "sender", "--do", "push connection=bank")
        ours = measure("raftmft", sshd, files, lambda: upload(cluster, files, options.sessions))
    line = "{!s:10}{!s:>9}{!s:>8}{!s:>8}{!s:>10}".format
    ratio = ours["seconds"] / theirs["seconds"]
    print(
        line("subject", "seconds", "logins", "intact", "in order"),
        line(*theirs.values()),
        line(*ours.values()),
        f"raftmft takes {ratio:.2f} times as long; the target is at most {TARGET_RATIO}",
        sep="\n",
        file=sys.stderr,
    )
    print(json.dumps({"files": len(files), "ratio": round(ratio, 2), "rows": [theirs, ours]}))
    if not (ratio <= TARGET_RATIO and ours["logins"] == 1 and ours["is_intact"] and ours["is_in_order"]):
        raise SystemExit(1)
