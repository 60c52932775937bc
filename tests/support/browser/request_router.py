"""A reverse proxy with which a test decides the member that serves each request of a browser."""

from __future__ import annotations

import http.client
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.support.cluster.harness import Cluster


class RequestRouter(ThreadingHTTPServer):
    """Serves plain HTTP, because Chromium caches nothing from a site with an untrusted certificate.

    `choose` gets the path of each request, and returns a member's name, or None for the status 502.
    """

    request_queue_size = 64

    def __init__(self, cluster: Cluster, port: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.choose: Callable[[str], str | None] = lambda _: cluster.names[0]
        self.added_headers: dict[str, str] = {}
        self.responses: list[tuple[str, int]] = []
        self._urls = {name: cluster.node(name)[port] for name in cluster.names}
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.check_hostname = False
        self._tls.verify_mode = ssl.CERT_NONE

    def connect(self, member: str) -> http.client.HTTPConnection:
        scheme, _, address = self._urls[member].partition("://")
        if scheme == "https":
            return http.client.HTTPSConnection(address, context=self._tls)
        return http.client.HTTPConnection(address)


class _Handler(BaseHTTPRequestHandler):
    server: RequestRouter

    def handle(self) -> None:
        with suppress(OSError, http.client.HTTPException):  # the tab was closed, or the member has stopped
            super().handle()

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        path = self.path.partition("?")[0]
        member = self.server.choose(path)
        if member is None:
            self.send_error(502)
            return
        with closing(self.server.connect(member)) as connection:
            connection.request(self.command, self.path, body or None, dict(self.headers))
            with connection.getresponse() as response:
                self.server.responses.append((path, response.status))
                self.send_response_only(response.status)
                for name, value in [*response.getheaders(), *self.server.added_headers.items()]:
                    if name.lower() not in ("connection", "transfer-encoding"):
                        self.send_header(name, value)
                self.end_headers()
                while data := response.read1():
                    self.wfile.write(data)

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = forward

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def request_router(cluster: Cluster, port: str) -> Iterator[RequestRouter]:
    """Runs a proxy for the members' port "https" or "admin"."""
    with RequestRouter(cluster, port) as router:
        threading.Thread(target=router.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield router
        finally:
            router.shutdown()
