"""Inspection by Debian's c-icap and ClamAV, through three nodes: python -m tests.soaks.antivirus. Not part of CI.

Both are unpacked into a temporary directory. ClamAV gets one signature, of a harmless sentence.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import tempfile
import zipfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from raftmft.cli.server.dev import free_ports
from tests.support.cluster.harness import Cluster, wait_for

MARK = b"This sentence stands for a virus."
UNPACK = """
apt-cache depends libc-icap-mod-virus-scan | grep -o 'libclamav[0-9]*' | xargs apt-get download -qq \
  c-icap libicapapi5 libc-icap-mod-virus-scan clamav-daemon libmspack0 libjson-c5 libpcre3 libxml2 libcurl4
for package in *.deb; do dpkg -x "$package" .; done
"""
C_ICAP = """
Port 127.0.0.1:{port}
PidFile {root}/c-icap.pid
CommandsSocket {root}/c-icap.ctl
ServerLog {root}/c-icap.log
AccessLog {root}/access.log
TmpDir {root}
StartServers 1
ModulesDir {modules}
ServicesDir {modules}
TemplateDir {root}/usr/share/c_icap/templates
LoadMagicFile {root}/etc/c-icap/c-icap.magic
Module common clamd_mod.so
clamd_mod.ClamdSocket {root}/clamd.sock
Include {root}/etc/c-icap/virus_scan.conf
virus_scan.MaxObjectSize 50M
"""


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def scanner(root: Path) -> Iterator[int]:
    """Gives the port of its service `avscan`."""
    subprocess.run(["sh", "-ec", UNPACK], cwd=root, check=True)
    (port,), modules = free_ports(1), next(root.glob("usr/lib/*/c_icap"))
    (root / "signatures").mkdir()
    (root / "signatures/own.ndb").write_text(f"Harmless.Sentence:0:*:{MARK.hex()}\n")
    (root / "clamd.conf").write_text(f"LocalSocket {root}/clamd.sock\nDatabaseDirectory {root}/signatures\n")
    (root / "c-icap.conf").write_text(C_ICAP.format(port=port, root=root, modules=modules))
    env = {"LD_LIBRARY_PATH": f"{modules.parent}:{root}/lib/{modules.parent.name}", "CVD_CERTS_DIR": str(root)}
    with ExitStack() as stack:
        for words, is_up in (
            (("usr/sbin/clamd", "-F", "-c", "clamd.conf"), (root / "clamd.sock").exists),
            (("usr/bin/c-icap", "-N", "-f", "c-icap.conf"), lambda: listens(port)),
        ):
            process = stack.enter_context(
                subprocess.Popen(words, env=env, cwd=root, stdout=subprocess.DEVNULL, start_new_session=True)
            )
            stack.callback(os.killpg, process.pid, signal.SIGKILL)
            wait_for(words[0], is_up)
        yield port


def try_uploads(cluster: Cluster, root: Path, port: int) -> None:
    good = {"empty": b"", "text": b"an order\n", "large": os.urandom(20 << 20)}
    bad = {"plain": MARK, "at-the-end": good["large"] + MARK}
    (sent := root / "sent").mkdir()
    for name, data in (good | bad).items():
        (sent / name).write_bytes(data)
    with zipfile.ZipFile(sent / "packed.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("inside", MARK * 100)
    cluster.run("config", "set", "rules.allowed_hosts", f"127.0.0.1:{port}")
    cluster.run("rule", "add", "virus", "--on", "inspect", "--do", f"icap url=icap://127.0.0.1:{port}/avscan")
    for turn, file in enumerate(sorted(sent.iterdir())):
        done = cluster.sftp(cluster.names[turn % 3], f"put {file}\n", check=False)
        outcome = cluster.audit("--kind", "inspect", "--path", f"/{file.name}")[-1]["outcome"]
        print(f"{file.name}: {outcome}")
        wanted = (0, "accepted") if file.name in good else (1, "refused")
        assert (done.returncode, outcome.split()[0]) == wanted
    cluster.sftp("n1", f"get -r . {root}/back\n")
    assert {file.name: file.read_bytes() for file in (root / "back").iterdir()} == good


def main() -> None:
    with tempfile.TemporaryDirectory() as folder, scanner(Path(folder)) as port:
        cluster = Cluster(Path(folder) / "c")
        try:
            cluster.start().settle()
            try_uploads(cluster, Path(folder), port)
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()
