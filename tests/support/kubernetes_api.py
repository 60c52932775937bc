"""A stand-in for the Kubernetes API server, on loopback."""

from __future__ import annotations

import json
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import trustme

STATEFUL_SET = "/apis/apps/v1/namespaces/mft/statefulsets/files"


@contextmanager
def api_server(answer: Callable[[str, str], tuple[int, object]], tls: ssl.SSLContext | None = None) -> Iterator[int]:
    """Yields its port. `answer` maps the path and Authorization header of a GET to a status and a JSON document."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            status, document = answer(self.path.partition("?")[0], self.headers.get("Authorization", ""))
            body = json.dumps(document).encode()
            self.wfile.write(
                b"HTTP/1.0 %d -\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s"
                % (status, len(body), body)
            )

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


@dataclass
class Wanted:
    """The state of the StatefulSet mft/files, which a test may change while it is served."""

    replicas: int
    status: int = 200
    is_being_deleted: bool = False

    def answer(self, path: str, authorization: str) -> tuple[int, object]:
        if authorization != "Bearer the-token":
            return 401, {}
        metadata = {"deletionTimestamp": "2026-01-01T00:00:00Z"} if self.is_being_deleted else {}
        return self.status, {
            STATEFUL_SET: {"kind": "StatefulSet", "metadata": metadata},
            f"{STATEFUL_SET}/scale": {"kind": "Scale", "spec": {"replicas": self.replicas} if self.replicas else {}},
        }[path]


@contextmanager
def stateful_set_api(account: Path, wanted: Wanted) -> Iterator[dict[str, str]]:
    """Writes the files of a service account, and yields the variables by which a pod finds the server."""
    authority = trustme.CA()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(tls)
    authority.cert_pem.write_to_path(account / "ca.crt")
    (account / "token").write_text("the-token")
    (account / "namespace").write_text("mft")
    with api_server(wanted.answer, tls) as port:
        yield {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(port)}
