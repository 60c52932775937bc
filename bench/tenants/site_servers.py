"""The servers that the benchmark `site` compares, and their counters."""

from __future__ import annotations

import ctypes
import json
import os
import secrets
import shutil
import socket
import subprocess
import sys
import zlib
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

from bench.common.processes import cpu_ms, family, reaped_cpu_ms, written_bytes
from bench.common.servers import CHECKOUT, dev_cluster, distant_cluster
from bench.tenants.site_clients import HOST
from bench.tenants.site_mix import PASSWORD, Partner, Site, configured
from raftmft.core.audit.log import FIELDS, line_of
from tests.support.cluster.harness import Cluster, wait_for

NOBODY = 65534
SSHD = shutil.which("sshd", path="/usr/sbin:/usr/bin")
UNSHARE = ["unshare", "--mount", "--propagation", "private", "--pid", "--fork", "--kill-child"]
START_SSHD = f"""
mount --bind "$1" /mnt
mount --bind /mnt/passwd /etc/passwd
mount --bind /mnt/shadow /etc/shadow
mount -t tmpfs tmpfs /run
mkdir -m 755 /run/sshd
exec {SSHD} -D -e -f /mnt/config
"""
"""The partners' accounts exist only in sshd's mount namespace. As PID 1, it inherits the counters of all sessions."""


@dataclass
class Subject:
    """A running server. `pids` are its main processes."""

    name: str
    site: Site
    pids: list[int]
    logs: list[Path]
    sync_counter: Path | None = None

    def write_back(self) -> None:
        """Syncs a cluster's files. Writes to pages that an earlier row has left dirty would not be counted."""
        for directory, _, names in os.walk(self.site.cluster.folder) if self.site.cluster else ():
            for name in names:
                with suppress(OSError), open(Path(directory, name), "rb") as file:  # a socket, or deleted meanwhile
                    os.fdatasync(file)

    def counters(self) -> dict[str, float]:
        """Returns sums over all members. Reading them costs the server nothing."""
        processes = [pid for main in self.pids for pid in family(main)]
        found = {
            "cpu_ms": sum(cpu_ms(pid) + reaped_cpu_ms(pid) for pid in processes),
            "written_kb": sum(map(written_bytes, processes)) / 1000,
            "log_bytes": sum(log.stat().st_size for log in self.logs),
        }
        if self.site.cluster:
            found["node_cpu_ms"] = sum(map(cpu_ms, self.pids))
        if self.sync_counter:
            found["syncs"] = int.from_bytes(self.sync_counter.read_bytes(), sys.byteorder)
        return found


def commit_index(cluster: Cluster) -> int:
    """Returns the number of Raft entries so far."""
    return max(cluster.status(name).get("commit_index", 0) for name in cluster.names)


def recorded_since(cluster: Cluster, index: int) -> dict[str, float]:
    """Counts the entries and audit records after a Raft index. `audit_bytes` is their size if compressed as a pack."""
    entries = commit_index(cluster) - index
    exported = map(json.loads, cluster.run("audit", "export", "--after", str(index)).stdout.splitlines())
    lines = [line_of([record[name] for name in FIELDS]) for record in exported if "kind" in record]
    return {"entries": entries, "audit_records": len(lines), "audit_bytes": len(zlib.compress(b"\n".join(lines)))}


@contextmanager
def _counting_syncs(folder: Path) -> Iterator[Path | None]:
    """Yields the counter of the processes that start within the block, or None without a C compiler."""
    if not shutil.which("cc"):
        yield None
        return
    (counter := folder / "syncs").write_bytes(bytes(8))
    subprocess.run(
        [
            "cc",
            "-shared",
            "-fPIC",
            f'-DCOUNTER="{counter}"',
            "-o",
            folder / "syncs.so",
            CHECKOUT / "bench/common/sync_counter.c",
        ],
        check=True,
    )
    with patch.dict(os.environ, LD_PRELOAD=str(folder / "syncs.so")):
        yield counter


@contextmanager
def raftmft(
    name: str, folder: Path, partners: Sequence[Partner], *, nodes: int, release: str, round_trip_s: float
) -> Iterator[Subject]:
    """Runs a cluster of this checkout, or of the commit `release`."""
    with ExitStack() as stack:
        with _counting_syncs(folder) as counter:
            if round_trip_s:
                cluster, lines = stack.enter_context(distant_cluster(folder / "c", nodes, release=release))
            else:
                cluster = stack.enter_context(dev_cluster(folder / "c", nodes, release=release))
        stack.callback(cluster.destroy)  # a drain would wait for the sessions of a failed rush
        site = stack.enter_context(configured(cluster, partners))
        if round_trip_s:
            lines.set_round_trip(round_trip_s)
        yield Subject(name, site, list(map(cluster.pid, cluster.names)), list(cluster.folder.glob("n*.log")), counter)


def can_run_sshd() -> bool:
    """Returns whether sshd is installed, and this process may create namespaces."""
    return bool(SSHD) and os.getuid() == 0 and subprocess.run([*UNSHARE, "true"], capture_output=True).returncode == 0


def _write_accounts(folder: Path, partners: Sequence[Partner]) -> None:
    crypt = ctypes.CDLL("libcrypt.so.1").crypt
    crypt.restype = ctypes.c_char_p
    hashed = crypt(PASSWORD.encode(), f"$y$j9T${secrets.token_hex(8)}".encode()).decode()  # Debian's default, yescrypt
    accounts = [f"{one.name}:x:{NOBODY}:{NOBODY}::/mnt/{one.name}:/bin/sh\n" for one in partners]
    (folder / "passwd").write_text("root:x:0:0::/:/bin/false\nsshd:x:65533:65534::/:/bin/false\n" + "".join(accounts))
    (folder / "shadow").write_text("".join(f"{one.name}:{hashed}:::::::\n" for one in partners))
    for partner in partners:
        (folder / partner.name).mkdir()
        os.chown(folder / partner.name, NOBODY, NOBODY)
        (folder / f"{partner.name}.pub").write_bytes(partner.key.export_public_key())


@contextmanager
def sshd(folder: Path, partners: Sequence[Partner]) -> Iterator[Subject]:
    """Runs OpenSSH's server with its default limits, and without PAM."""
    folder.chmod(0o755)
    _write_accounts(folder, partners)
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "host"], check=True)
    with socket.create_server((HOST, 0)) as probe:
        port = probe.getsockname()[1]
    (folder / "config").write_text(
        f"ListenAddress {HOST}:{port}\nHostKey /mnt/host\nAuthorizedKeysFile /mnt/%u.pub\nStrictModes no\nUsePAM no\n"
        "PidFile none\nDisableForwarding yes\nSubsystem sftp internal-sftp\n"
    )
    log = folder / "log"
    with (
        log.open("ab") as output,
        subprocess.Popen([*UNSHARE, "sh", "-ec", START_SSHD, "-", folder], stderr=output) as daemon,
    ):
        try:
            wait_for("sshd", lambda: "listening" in log.read_text() or daemon.poll() is not None)
            if daemon.poll() is not None:
                raise SystemExit(f"sshd did not start: {log.read_text().strip()}; omit it with --subjects")
            yield Subject("sshd", Site(partners, {"sftp": [port], "scp": [port]}), [daemon.pid], [log])
        finally:
            daemon.kill()
