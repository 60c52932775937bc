"""Runs HAProxy in front of the ports of a real cluster."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.cluster.harness import Cluster
from tests.support.manual.fences import blocks

_UNPACKED = Path(sys.prefix) / "haproxy"
HAPROXY = shutil.which("haproxy", path=f"{_UNPACKED}/usr/sbin:/usr/sbin")


def add_settings(cluster: Cluster, name: str, **settings: object) -> None:
    with open(cluster.folder / name / "raftmft.toml", "a") as file:
        file.writelines(f"{key} = {json.dumps(value)}\n" for key, value in settings.items())


@contextmanager
def haproxy(cluster: Cluster, public: str) -> Iterator[None]:
    """Runs the configuration of the manual with the cluster's addresses. One data port uses version 1 of the header."""
    (config,) = [block.text for block in blocks("docs/operations/ftps.md") if "listen ftp" in block.text]
    for number, name in enumerate(cluster.names, 1):
        admin_port = cluster.node(name)["admin"].rpartition(":")[2]
        config = config.replace(f"10.0.0.{number}:21 port 7480", f"{cluster.node(name)['ftp']} port {admin_port}")
    config = re.sub(r"10\.0\.0\.\d", "127.0.0.1", config).replace("203.0.113.7", public).replace(":21\n", ":2121\n")
    config = config.replace("mode tcp", f"mode tcp\n    source {public}").replace("1 send-proxy-v2", "1 send-proxy", 1)
    with running_haproxy(cluster.folder, f"global\n    maxconn 100\n{config}"):
        yield


@contextmanager
def running_haproxy(folder: Path, config: str) -> Iterator[subprocess.Popen[bytes]]:
    (folder / "haproxy.cfg").write_text(config)
    libraries = os.pathsep.join(map(str, _UNPACKED.glob("usr/lib/*-linux-*")))
    with subprocess.Popen(
        [HAPROXY, "-db", "-f", folder / "haproxy.cfg"], env={"LD_LIBRARY_PATH": libraries}
    ) as process:
        try:
            yield process
        finally:
            process.kill()
