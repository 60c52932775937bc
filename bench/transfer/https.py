"""Compares raftmft's HTTPS port with its own SFTP and with nginx over TLS, and measures its memory.

The clients are curl and OpenSSH's sftp. All use AES-256-GCM and one connection, and the subjects alternate in each
round. A round uploads and downloads one large file, and then files of 4 KiB. Timed downloads are discarded, so that
the client's disk does not hide differences between the servers; the large file is verified in a further download. The
CPU time is that of all server processes. nginx stores uploads through its WebDAV module, and neither encrypts, hashes
nor syncs them. `tus` sends the large file in PATCH requests of 64 MiB.

With --memory-gb, it also streams a file of that size to one node by PUT and fetches it as a zip, each after a tenth of
that size, and reports the peak resident memory (VmHWM) of the node and of its largest worker.
"""

from __future__ import annotations

import argparse
import base64
import filecmp
import json
import os
import secrets
import socket
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import trustme

from bench.common.servers import CHECKOUT, Server, dev_cluster, server_of
from bench.common.sftp import MIB, sessions, write_new
from bench.transfer import memory
from bench.transfer.workloads import SMALL, Figures, timed
from tests.support.clients.https import demo_login
from tests.support.cluster.harness import Cluster, wait_for

PATCH_BYTES = 64 * MIB
ROW = "{operation:11} {subject:6} {per_s:9.1f} per s {cpu_ms:8.3f} CPU ms each"
NGINX = CHECKOUT / ".venv/nginx/usr/sbin/nginx"
NGINX_CONFIG = """
daemon off; user root; worker_processes auto; pid {folder}/pid; error_log {folder}/error.log;
events {{}}
http {{
  access_log {folder}/access.log; keepalive_requests 1000000; client_max_body_size 0;
  client_body_temp_path {folder}/temp; proxy_temp_path {folder}/temp; fastcgi_temp_path {folder}/temp;
  uwsgi_temp_path {folder}/temp; scgi_temp_path {folder}/temp;
  server {{
    listen 127.0.0.1:{port} ssl; ssl_protocols TLSv1.3;
    ssl_certificate {folder}/site.pem; ssl_certificate_key {folder}/site.pem;
    root {folder}; dav_methods PUT;
  }}
}}
"""


@dataclass(frozen=True, slots=True)
class Web:
    """An HTTPS server whose files are below /files/. `options` are curl's."""

    server: Server
    url: str
    options: tuple[str, ...]

    def command(self, *words: str) -> list[str]:
        """Returns a command line of curl."""
        return ["curl", "-q", "--silent", "--show-error", "--fail", "--noproxy", "*", *self.options, *words]

    def curl(self, *words: str, config: Sequence[str] = ()) -> None:
        """Runs curl with these further lines of configuration, and discards what it receives."""
        subprocess.run(
            self.command(*words, *(("--config", "-") if config else ())),
            input="\n".join(config).encode(),
            stdout=subprocess.DEVNULL,
            check=True,
        )


def web_of(cluster: Cluster) -> Web:
    """Describes the HTTPS port of a running cluster."""
    return Web(
        server_of(cluster), cluster.https_url(), ("--cacert", cluster.ca, "--user", ":".join(demo_login(cluster)))
    )


@contextmanager
def nginx(folder: Path, like: Server) -> Iterator[Web]:
    """Runs nginx on loopback, with its default buffers."""
    if not NGINX.exists():
        raise SystemExit("nginx is missing; run this through ./scripts/bench, which unpacks it")
    (folder / "files").mkdir(parents=True)
    authority = trustme.CA()
    authority.cert_pem.write_to_path(folder / "ca.pem")
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(folder / "site.pem")
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    (folder / "config").write_text(NGINX_CONFIG.format(folder=folder, port=port))
    with subprocess.Popen([NGINX, "-e", folder / "error.log", "-c", folder / "config"]) as process:
        try:
            wait_for("nginx", (folder / "pid").exists)
            yield Web(
                replace(like, pids=[process.pid], cluster=None),
                f"https://127.0.0.1:{port}",
                ("--cacert", str(folder / "ca.pem")),
            )
        finally:
            process.terminate()


class Files:
    """The new files of one subject in one round."""

    def __init__(self, local: Path, mib: int, count: int) -> None:
        prefix = secrets.token_hex(4)
        self.large = local / f"{prefix}-large"
        self.back = local / "back"
        self.small = [local / f"{prefix}-{number}" for number in range(count)]
        self.mb = mib * MIB / 1e6
        write_new(self.large, mib * MIB)
        for path in self.small:
            write_new(path, SMALL)

    def verify_and_remove(self) -> None:
        """Compares the large file with its download."""
        if not filecmp.cmp(self.large, self.back, shallow=False):
            raise SystemExit("a downloaded file differs from the uploaded one")
        for path in (self.large, self.back, *self.small):
            path.unlink()


def by_https(web: Web, files: Files) -> Figures:
    """Transfers the files with PUT and GET."""

    def put(paths: list[Path]) -> None:
        web.curl(config=[f'upload-file = "{path}"\nurl = "{web.url}/files/{path.name}"' for path in paths])

    def get(paths: list[Path]) -> None:
        web.curl(config=[f'url = "{web.url}/files/{path.name}"' for path in paths])

    server = web.server
    count = len(files.small)
    found = {
        "put, MB": timed(server, files.mb, lambda: put([files.large])),
        "get, MB": timed(server, files.mb, lambda: get([files.large])),
        "put, files": timed(server, count, lambda: put(files.small)),
        "get, files": timed(server, count, lambda: get(files.small)),
    }
    web.curl("--output", str(files.back), f"{web.url}/files/{files.large.name}")
    return found


def by_tus(web: Web, files: Files) -> Figures:
    """Uploads the large file in several PATCH requests."""
    size = files.large.stat().st_size
    tus = ("--header", "Tus-Resumable: 1.0.0")
    parts = {offset: files.large.with_suffix(f".{offset}") for offset in range(0, size, PATCH_BYTES)}
    with open(files.large, "rb") as source:
        for part in parts.values():
            part.write_bytes(source.read(PATCH_BYTES))

    def upload() -> None:
        name = base64.b64encode(files.large.name.encode()).decode()
        location = subprocess.check_output(
            web.command(
                *tus,
                "--request",
                "POST",
                "--header",
                f"Upload-Length: {size}",
                "--header",
                f"Upload-Metadata: filename {name}",
                "--output",
                os.devnull,
                "--write-out",
                "%header{location}",
                f"{web.url}/uploads",
            ),
            text=True,
        )
        patches = [
            web.command(
                *tus,
                "--request",
                "PATCH",
                "--header",
                "Content-Type: application/offset+octet-stream",
                "--header",
                f"Upload-Offset: {offset}",
                "--upload-file",
                str(part),
                web.url + location,
            )
            for offset, part in parts.items()
        ]
        further = [word for patch in patches[1:] for word in ("--next", *patch[1:])]  # on the same connection
        subprocess.run([*patches[0], *further], check=True)

    found = {"put, MB": timed(web.server, files.mb, upload)}
    web.curl("--output", str(files.back), f"{web.url}/files/{files.large.name}")
    for part in parts.values():
        part.unlink()
    return found


def by_sftp(server: Server, files: Files) -> Figures:
    """Transfers the files with sftp."""
    with sessions(server, 1, files.large.parent, "aes256-gcm@openssh.com") as (session,):

        def transfer(command: str, paths: list[Path]) -> None:
            session.run([command.format(path.name) for path in paths])

        count = len(files.small)
        get = f"get {{}} {os.devnull}"
        found = {
            "put, MB": timed(server, files.mb, lambda: transfer("put {}", [files.large])),
            "get, MB": timed(server, files.mb, lambda: transfer(get, [files.large])),
            "put, files": timed(server, count, lambda: transfer("put {}", files.small)),
            "get, files": timed(server, count, lambda: transfer(get, files.small)),
        }
        transfer(f"get {{}} {files.back.name}", [files.large])
    return found


def compare(folder: Path, options: argparse.Namespace) -> list[dict[str, object]]:
    """Returns the median rate and CPU time of each subject and operation."""
    with ExitStack() as stack:
        web = web_of(stack.enter_context(dev_cluster(folder / "cluster", options.nodes)))
        peer = stack.enter_context(nginx(folder / "nginx", web.server))
        subjects = {
            "https": lambda files: by_https(web, files),
            "tus": lambda files: by_tus(web, files),
            "sftp": lambda files: by_sftp(web.server, files),
            "nginx": lambda files: by_https(peer, files),
        }
        return alternate(folder, options, subjects)


def alternate(
    folder: Path, options: argparse.Namespace, subjects: Mapping[str, Callable[[Files], Figures]]
) -> list[dict[str, object]]:
    """Runs each subject once in each round, and returns the medians."""
    (local := folder / "local").mkdir()
    figures = defaultdict(list)
    for number in range(options.rounds):
        print(f"round {number + 1} of {options.rounds}", file=sys.stderr)
        for subject, transfer in subjects.items():
            files = Files(local, options.mib, 0 if subject == "tus" else options.files)
            for operation, figure in transfer(files).items():
                figures[operation, subject].append(figure)
            files.verify_and_remove()
    return [
        {
            "operation": operation,
            "subject": subject,
            "per_s": round(statistics.median(figure.per_s for figure in found), 1),
            "cpu_ms": round(statistics.median(figure.cpu_ms for figure in found), 3),
        }
        for (operation, subject), found in sorted(figures.items())
    ]


def peak_memory(folder: Path, gb: float) -> list[dict[str, object]]:
    """Returns the peak memory during an upload and a zip download, for a tenth of the size and for all of it."""
    rows: list[dict[str, object]] = []
    with dev_cluster(folder / "memory", 1) as cluster:
        web = web_of(cluster)
        block = os.urandom(MIB - 16)
        (node,) = web.server.pids
        for mib in (max(1, round(gb * 1e8 / MIB)), max(2, round(gb * 1e9 / MIB))):
            memory.forget(node)
            with subprocess.Popen(
                web.command("--upload-file", "-", f"{web.url}/files/{mib}"),
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
            ) as curl:
                assert curl.stdin is not None
                curl.stdin.writelines(os.urandom(16) + block for _ in range(mib))
            if curl.returncode:
                raise SystemExit("the upload failed")
            rows.append({"operation": "put", "mib": mib, **memory.peaks(node)})
            memory.forget(node)
            received = subprocess.check_output(
                web.command(
                    "--output", os.devnull, "--write-out", "%{size_download}", f"{web.url}/zip?dir=/&name={mib}"
                )
            )
            if int(received) < mib * MIB:
                raise SystemExit("the zip is smaller than the file")
            rows.append({"operation": "zip", "mib": mib, **memory.peaks(node)})
    return rows


def add_options(parser: argparse.ArgumentParser) -> None:
    """Adds this benchmark's options."""
    parser.add_argument("--nodes", type=int, default=1, help="number of raftmft nodes")
    add_size_options(parser)
    parser.add_argument("--memory-gb", type=float, default=0, help="size of the file for measuring memory")


def add_size_options(parser: argparse.ArgumentParser) -> None:
    """Adds the options of `alternate`, and the directory."""
    parser.add_argument("--dir", type=Path, help="directory on the disk to measure")
    parser.add_argument("--rounds", type=int, default=5, help="number of rounds; 0 skips the comparison")
    parser.add_argument("--mib", type=int, default=512, help="size of the large file")
    parser.add_argument("--files", type=int, default=500, help="number of small files")


def run(options: argparse.Namespace) -> None:
    """Prints a table on standard error, and the figures as JSON."""
    with tempfile.TemporaryDirectory(dir=options.dir) as name:
        rows = compare(Path(name), options) if options.rounds else []
        peaks = peak_memory(Path(name), options.memory_gb) if options.memory_gb else []
    for row in rows:
        print(ROW.format(**row), file=sys.stderr)
    for row in peaks:
        print("{operation} of {mib:6} MiB: node {node_mib} MiB, worker {worker_mib} MiB".format(**row), file=sys.stderr)
    print(json.dumps({"nodes": options.nodes, "rows": rows, "memory": peaks}))
