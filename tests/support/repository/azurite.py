"""Microsoft's emulator of Azure Blob Storage on loopback, and a token endpoint for its service principals."""

from __future__ import annotations

import base64
import hmac
import http.client
import json
import os
import secrets
import shutil
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Mapping
from contextlib import closing, suppress
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, quote, urlencode

import pytest
import trustme

from raftmft.cli.server.dev import free_ports
from raftmft.outbound.buckets.azure import VERSION, shared_key
from raftmft.repository.storage.locations import StorageLocation
from tests.support.cluster.harness import wait_for
from tests.support.repository.servers import HOST, Target, private_file

NODE = shutil.which("node")
AZURITE = Path(sys.prefix) / "azurite/node_modules/azurite/dist/src/blob/main.js"
ACCOUNT = "acme"
KEY = base64.b64encode(bytes(range(190, 254))).decode()
CLIENT_ID = "00000000-0000-0000-0000-000000000001"
CLIENT_SECRET = "client~secret+nobody&must=see"


def sas(container: str, permissions: str = "rwdl", expiry: str = "2099-01-01T00:00:00Z") -> str:
    """Returns a SAS for a container."""
    resource = f"/blob/{ACCOUNT}/{container}"
    signed = "\n".join([permissions, "", expiry, resource, "", "", "", VERSION, "c", *[""] * 7])
    signature = base64.b64encode(hmac.digest(base64.b64decode(KEY), signed.encode(), "sha256")).decode()
    return urlencode({"sp": permissions, "se": expiry, "sv": VERSION, "sr": "c", "sig": signature})


class Azurite:
    """Runs inside `with`. With a `ca`, it uses TLS and also accepts the tokens of a TokenEndpoint."""

    def __init__(self, folder: Path, ca: trustme.CA | None = None) -> None:
        if NODE is None or not AZURITE.exists():
            pytest.skip("Azurite is missing: ./scripts/setup test-all")
        folder.mkdir(parents=True, exist_ok=True)
        self.folder = folder
        (self.port,) = free_ports(1)
        self.address = f"{HOST}:{self.port}"
        self.key_file = private_file(folder / "key", f"{KEY}\n")
        self._ca = ca

    def __enter__(self) -> Azurite:
        options = ["--disableTelemetry", "--inMemoryPersistence", "--disableProductStyleUrl", "--silent"]
        if self._ca:
            self._ca.issue_cert(HOST).private_key_and_cert_chain_pem.write_to_path(pem := self.folder / "server.pem")
            options += ["--oauth", "basic", "--cert", str(pem), "--key", str(pem)]
        with open(self.folder / "log", "ab") as log:
            self.process = subprocess.Popen(
                [str(NODE), AZURITE, "--blobHost", HOST, "--blobPort", str(self.port), *options],
                env={"PATH": os.defpath, "AZURITE_ACCOUNTS": f"{ACCOUNT}:{KEY}"},
                cwd=self.folder,
                stdout=log,
                stderr=log,
            )
        try:
            wait_for("Azurite", self._is_ready)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def request(
        self, method: str, name: str, body: bytes = b"", headers: Mapping[str, str] | None = None, **query: str
    ) -> bytes:
        """Sends a request about CONTAINER or CONTAINER/BLOB with the account's key. It must succeed."""
        path = quote(f"/{ACCOUNT}/{name}")
        own = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": VERSION, "Content-Length": str(len(body))}
        own |= headers or {}
        own["Authorization"] = shared_key(ACCOUNT, KEY, method, path, query, own)
        connection = http.client.HTTPConnection(HOST, self.port)
        if self._ca:
            self._ca.configure_trust(context := ssl.create_default_context())
            connection = http.client.HTTPSConnection(HOST, self.port, context=context)
        with closing(connection):
            connection.request(method, f"{path}?{urlencode(query, quote_via=quote)}", body, own)
            response = connection.getresponse()
            answer = response.read()
        assert response.status < 300, answer
        return answer

    def container(self) -> str:
        """Creates a container."""
        self.request("PUT", name := f"container-{secrets.token_hex(4)}", restype="container")
        return name

    def url(self, path: str, port: int | None = None) -> str:
        """`port` is that of a proxy."""
        return f"azure:{'https' if self._ca else 'http'}://{HOST}:{port or self.port}/{ACCOUNT}/{path}"

    def target(self, *, locked: bool = False, port: int | None = None) -> Target:
        """Returns a prefix in a new container."""
        assert not locked, "Azurite has no immutability policies"
        url = self.url(f"{self.container()}/backups", port)
        arguments = (url, "--azure-secret-file", str(self.key_file))
        return Target(StorageLocation(url, {}, {"secret": KEY}), arguments, f"{HOST}:{port or self.port}")

    def _is_ready(self) -> bool:
        assert self.process.poll() is None, (self.folder / "log").read_text()
        with suppress(OSError):
            return bool(self.container())
        return False


class TokenEndpoint(ThreadingHTTPServer):
    """Runs inside `with`. `issued` has its tokens."""

    def __init__(self, ca: trustme.CA) -> None:
        super().__init__((HOST, 0), _TokenHandler)
        ca.issue_cert(HOST).configure_cert(context := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.address = f"{HOST}:{self.server_port}"
        self.tenant = f"https://{self.address}/tenant"
        self.issued: list[str] = []

    def __enter__(self) -> TokenEndpoint:
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class _TokenHandler(BaseHTTPRequestHandler):
    server: TokenEndpoint

    def log_message(self, format: str, *args: object) -> None:
        pass

    def do_POST(self) -> None:
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        is_valid = self.path == "/tenant/oauth2/v2.0/token" and form == {
            "grant_type": "client_credentials",
            "client_id": CLIENT_ID,
            "client_secret": CLIENT_SECRET,
            "scope": "https://storage.azure.com/.default",
        }
        answer = {"error": "invalid_client", "error_description": f"AADSTS7000215: {form['client_secret']} is invalid"}
        if is_valid:
            self.server.issued.append(token := _token())
            answer = {"access_token": token, "expires_in": "3599"}
        body = json.dumps(answer).encode()
        self.send_response(200 if is_valid else 401)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def _token() -> str:
    """Azurite checks the claims, but not the signature."""
    now = int(time.time())
    claims = {"aud": "https://storage.azure.com", "iss": "https://sts.windows.net/tenant/"}
    parts = [{"alg": "RS256", "typ": "JWT"}, claims | {"iat": now - 60, "nbf": now - 60, "exp": now + 3599}]
    encoded = [base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") for part in parts]
    return ".".join([*encoded, secrets.token_hex(16)])
