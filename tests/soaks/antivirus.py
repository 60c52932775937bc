"""Inspection by Debian's c-icap and ClamAV, through three nodes: python -m tests.soaks.antivirus. Not part of CI.

Both are unpacked into a temporary directory. ClamAV gets the settings from the guide, and one signature, of a harmless
sentence. It is called by clamdscan, and then by c-icap. The host needs `zip`.
"""

from __future__ import annotations

import io
import os
import re
import signal
import socket
import subprocess
import tempfile
import zipfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from raftmft.cli.server.dev import free_ports
from raftmft.core.inspection.verdicts import ENCRYPTED, TOO_LARGE
from tests.support.cluster.haproxy import add_settings
from tests.support.cluster.harness import Cluster, wait_for

MARK = b"This sentence stands for a virus."
GUIDE = Path(__file__).parents[2] / "docs/automation/inspection.md"
(CLAMD_SETTINGS,) = re.findall(r"```\n(Alert.*?)```", GUIDE.read_text(), re.DOTALL)
CLAMDSCAN = """#!/bin/sh
LD_LIBRARY_PATH={libraries} exec {root}/usr/bin/clamdscan -c {root}/clamd.conf --no-summary -
"""
UNPACK = """
apt-cache depends libc-icap-mod-virus-scan | grep -o 'libclamav[0-9]*' | xargs apt-get download -qq \
  c-icap libicapapi5 libc-icap-mod-virus-scan clamav-daemon clamdscan libmspack0 libjson-c5 libpcre3 libxml2 libcurl4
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
virus_scan.MaxObjectSize 1000M
"""


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def libraries_in(root: Path) -> str:
    folder = next(root.glob("usr/lib/*/c_icap")).parent
    return f"{folder}:{root}/lib/{folder.name}"


@contextmanager
def scanner(root: Path) -> Iterator[int]:
    """Gives the port of its service `avscan`."""
    subprocess.run(["sh", "-ec", UNPACK], cwd=root, check=True)
    (port,), modules = free_ports(1), next(root.glob("usr/lib/*/c_icap"))
    (root / "signatures").mkdir()
    (root / "signatures/own.ndb").write_text(f"Harmless.Sentence:0:*:{MARK.hex()}\n")
    (root / "clamd.conf").write_text(
        f"LocalSocket {root}/clamd.sock\nDatabaseDirectory {root}/signatures\n{CLAMD_SETTINGS}"
    )
    (root / "c-icap.conf").write_text(C_ICAP.format(port=port, root=root, modules=modules))
    env = {"LD_LIBRARY_PATH": libraries_in(root), "CVD_CERTS_DIR": str(root)}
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


def zipped(*entries: bytes) -> bytes:
    with zipfile.ZipFile(buffer := io.BytesIO(), "w", zipfile.ZIP_DEFLATED) as archive:
        for number, entry in enumerate(entries):
            archive.writestr(f"entry-{number}", entry)
    return buffer.getvalue()


def write_samples(folder: Path) -> dict[Path, str]:
    """Returns each file with a pattern for the outcome of its inspection."""
    megabytes = {name: int(size) for name, size in re.findall(r"(\w+) (\d+)M", CLAMD_SETTINGS)}
    scan_bytes = megabytes["MaxScanSize"] << 20
    stream_bytes = megabytes["StreamMaxLength"] << 20
    nested = MARK * 100
    for _ in range(20):
        nested = zipped(nested)
    encrypted = subprocess.run(["zip", "-qP", "secret", "-", "-"], input=MARK * 100, capture_output=True, check=True)
    noise = os.urandom(stream_bytes)
    samples = {
        "accepted by virus$": {"empty": b"", "text": b"an order\n", "large": noise[: scan_bytes - 1]},
        "refused": {"plain": MARK, "at-the-end": noise[: 30 << 20] + MARK, "packed.zip": zipped(MARK * 100)},
        f"not inspected by virus: {ENCRYPTED}": {"encrypted.zip": encrypted.stdout},
        f"not inspected by virus: {TOO_LARGE}": {
            "above-the-scan-limit": noise[:scan_bytes] + MARK,
            "large-entry.zip": zipped(bytes(stream_bytes + (1 << 20)) + MARK),
            "many-entries.zip": zipped(*(b"entry %d" % number for number in range(10_100)), MARK * 100),
            "nested.zip": nested,
        },
        "not inspected": {"above-the-stream-limit": noise + MARK},
    }
    folder.mkdir()
    for files in samples.values():
        for name, data in files.items():
            (folder / name).write_bytes(data)
    return {folder / name: outcome for outcome, files in samples.items() for name in files}


def try_uploads(cluster: Cluster, samples: dict[Path, str], action: str) -> None:
    cluster.run("rule", "add", "virus", "--on", "inspect", "--do", f"{action} timeout=3m")
    for turn, (file, wanted) in enumerate(samples.items()):
        done = cluster.sftp(cluster.names[turn % 3], f"put {file}\n", check=False)
        outcome = cluster.audit("--kind", "inspect", "--path", f"/{file.name}")[-1]["outcome"]
        print(f"{file.name}: {outcome}", flush=True)
        assert re.match(wanted, outcome)
        if wanted.startswith("accepted"):
            cluster.sftp("n1", f"get {file.name} {file}.back\nrm {file.name}\n")
            assert Path(f"{file}.back").read_bytes() == file.read_bytes()
        else:
            assert done.returncode and cluster.sftp("n1", f"ls {file.name}\n", check=False).returncode
    cluster.run("rule", "remove", "virus", "--yes")


def main() -> None:
    with tempfile.TemporaryDirectory() as folder, scanner(Path(folder)) as port:
        root = Path(folder)
        samples = write_samples(root / "sent")
        (clamdscan := root / "scan").write_text(CLAMDSCAN.format(root=root, libraries=libraries_in(root)))
        clamdscan.chmod(0o755)
        cluster = Cluster(root / "c")
        try:
            cluster.start().settle()
            for name in cluster.names:
                add_settings(cluster, name, commands=[str(clamdscan)], command_user=str(os.geteuid()))
            cluster.kill(*cluster.names)
            cluster.restart(*cluster.names)
            cluster.settle()
            cluster.run("config", "set", "rules.allowed_hosts", f"127.0.0.1:{port}")
            try_uploads(cluster, samples, f"command run={clamdscan}")
            try_uploads(cluster, samples, f"icap url=icap://127.0.0.1:{port}/avscan")
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()
