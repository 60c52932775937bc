"""What the delivery matrix puts between a client and the cluster: a network that fails once, and nginx."""

from __future__ import annotations

import asyncio
import re
import shutil
import socket
import struct
import subprocess
import sys
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.support.cluster.harness import Cluster, wait_for
from tests.support.manual.fences import blocks

NGINX = shutil.which("nginx", path=f"{sys.prefix}/nginx/usr/sbin:/usr/sbin")
NGINX_PORT = 8443
BUFFER_BYTES = 64 << 10
"""Small, so that most of what was forwarded before a cut has reached the server."""


class FailingNetwork:
    """Forwards ports of `address` to the same ports of `server`, and connects from `address`.

    Once the client has sent `cut_after_bytes`, all its connections are reset at both ends. New connections work,
    unless `stays_down` is set.
    Up to `ignored_bytes` of its first connection do not count.
    """

    def __init__(
        self, address: str, server: str, ports: Iterable[int], cut_after_bytes: int, ignored_bytes: int
    ) -> None:
        self._ignored_bytes = ignored_bytes
        self._address = address
        self._server = server
        self._ports = ports
        self._cut_after_bytes = cut_after_bytes
        self._connections: list[asyncio.StreamWriter] = []
        self._stop = asyncio.Event()
        self.has_cut = self.stays_down = False
        self.sent_bytes = 0
        """What the client has sent so far, or since the cut."""

    def __enter__(self) -> FailingNetwork:
        listeners = [socket.create_server((self._address, port)) for port in self._ports]
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_until_complete, args=(self._serve(listeners),))
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()
        self._loop.close()

    async def _serve(self, listeners: list[socket.socket]) -> None:
        servers = [await asyncio.start_server(self._forward, sock=listener) for listener in listeners]
        await self._stop.wait()
        for server in servers:
            server.close()
        _reset(*self._connections)
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

    async def _forward(self, from_client: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        if self.has_cut and self.stays_down:
            _reset(client)
            return
        ignored_bytes = 0 if self._connections else self._ignored_bytes
        self._connections.append(client)
        port = client.get_extra_info("sockname")[1]
        try:
            from_server, server = await asyncio.open_connection(self._server, port, local_addr=(self._address, 0))
        except OSError:
            _reset(client)
            return
        self._connections.append(server)
        server.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BUFFER_BYTES)
        await asyncio.gather(
            self._pump(from_client, server, ignored_bytes), self._pump(from_server, client, sys.maxsize)
        )
        client.close()
        server.close()

    async def _pump(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter, ignored_bytes: int) -> None:
        try:
            while (data := await source.read(BUFFER_BYTES)) and not sink.is_closing():
                sink.write(data)
                self.sent_bytes += max(0, len(data) - ignored_bytes)
                ignored_bytes = max(0, ignored_bytes - len(data))
                if not self.has_cut and self.sent_bytes >= self._cut_after_bytes:
                    self.has_cut = True
                    self.sent_bytes = 0
                    _reset(*reversed(self._connections))  # FTP's control connection gives no advance warning
                await sink.drain()
            sink.write_eof()
        except OSError:
            _reset(sink)


def _reset(*connections: asyncio.StreamWriter) -> None:
    for connection in connections:
        with suppress(OSError):  # already closed
            connection.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            connection.transport.abort()


def is_listening(host: str, port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0


@contextmanager
def nginx(cluster: Cluster, address: str, certificate: Path) -> Iterator[None]:
    """Runs the configuration of the manual, which terminates TLS. nginx listens at `address` and connects from it."""
    (site,) = [block.text for block in blocks("docs/operations/https.md") if "proxy_pass" in block.text]
    nodes = (cluster.https_url(name).removeprefix("https://") for name in cluster.names)
    site = re.sub(r"server [\d.]+:\d+", lambda _: f"server {next(nodes)}", site)
    site = re.sub(r"listen \d+", f"listen {address}:{NGINX_PORT}", site)
    site = re.sub(r"/etc/nginx/\w+\.pem", str(certificate), site).replace("/etc/nginx/https-ca.crt", cluster.ca)
    temporary = " ".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    folder = cluster.folder / "nginx"
    folder.mkdir()
    (folder / "nginx.conf").write_text(
        "daemon off; master_process off; pid nginx.pid; events {}\n"
        f"http {{ access_log off; proxy_bind {address}; {temporary}\n{site}\n}}"
    )
    with subprocess.Popen([NGINX, "-p", folder, "-e", "error.log", "-c", "nginx.conf"]) as process:
        try:
            wait_for("nginx", lambda: is_listening(address, NGINX_PORT))
            yield
        finally:
            process.kill()
