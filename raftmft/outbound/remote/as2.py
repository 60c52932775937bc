"""Posts an AS2 message or an MDN. Each request has its own connection, so none is lost on one that has gone stale."""

from __future__ import annotations

import base64
import socket
from collections.abc import Iterator, Mapping
from contextlib import closing

from raftmft.outbound import network
from raftmft.outbound.buckets.http_client import HttpClient, Limits, NotHttp, Response, ResponseTooLarge
from raftmft.outbound.client_usage import missing_usage
from raftmft.outbound.remote import dialing
from raftmft.outbound.remote.base import ConnectionStep, FileError, LoginRefused, OnPassed, RemoteError
from raftmft.outbound.remote.endpoint import Endpoint
from raftmft.text.display import clipped

MAX_REPLY_BYTES = 1 << 20


class Connector:
    """Opens the connections of one process. It keeps the TLS settings for as long as the endpoint stays the same.

    With a client certificate or legacy algorithms, building them loads the system's CAs, which costs as much as the
    rest of a message. Each connection still verifies the server in a full handshake.
    """

    def __init__(self) -> None:
        self._endpoint: Endpoint | None = None
        self._trust: dialing.Trust | None = None

    def connect(self, endpoint: Endpoint, on_passed: OnPassed = lambda step, detail: None) -> socket.socket:
        """Connects, and verifies the server. Raises RemoteError."""
        if endpoint != self._endpoint:
            self._trust = dialing.Trust(endpoint) if endpoint.uses_tls else None
            self._endpoint = endpoint
        sock = dialing.dial(endpoint, on_passed)
        return self._trust.secure(sock, on_passed) if self._trust else sock


def post(
    endpoint: Endpoint,
    sock: socket.socket,
    headers: Mapping[str, str],
    body: bytes | Iterator[network.Buffer],
    stall_s: float | None = None,
) -> Response:
    """Sends a request whose headers include Content-Length, and closes the socket. Raises RemoteError."""
    server = dialing.server_of(endpoint)
    headers = {
        "Host": server.removesuffix(":443" if endpoint.uses_tls else ":80"),
        "User-Agent": "raftmft",
        "Connection": "close",
        **headers,
    }
    if endpoint.user:
        headers["Authorization"] = "Basic " + base64.b64encode(f"{endpoint.user}:{endpoint.password}".encode()).decode()
    client = HttpClient(endpoint.host, endpoint.port, lambda: sock, network.unpaced, endpoint.stall_limit_s)
    try:
        with closing(client):
            return client.request(
                "POST", endpoint.directory, headers, body, Limits(MAX_REPLY_BYTES, stall_s, allows_early_reply=True)
            )
    except NotHttp as error:
        raise RemoteError(
            ConnectionStep.REQUEST, f"{error}; check the port, and whether the URL needs https://"
        ) from None
    except network.TransientError as error:
        is_alert = "_ALERT_" in str(error)  # with TLS 1.3, a server refuses a client only after the handshake
        advice = missing_usage(endpoint.client_certificate) or "check --client-certificate-file"
        raise RemoteError(ConnectionStep.REQUEST, f"{error}; {advice}" if is_alert else str(error)) from None
    except ResponseTooLarge:
        raise FileError("the reply is too large to be an MDN; check the URL") from None


def summary_of(response: Response) -> str:
    """Returns the status, and the beginning of a body that is plain text or JSON."""
    is_text = response.headers.get_content_type() in ("text/plain", "application/json")
    text = " ".join(response.body[:1000].decode(errors="replace").split()) if is_text else ""
    return f"HTTP {response.status}" + (text and f" ({clipped(text, 200)})")


def check_status(response: Response, advice: str = "ask the partner for the cause") -> None:
    """Raises RemoteError unless the request was accepted. That is a FileError if only this message was refused."""
    status = response.status
    answer = f"the server answered {summary_of(response)}"
    if status == 401:
        raise LoginRefused(ConnectionStep.REQUEST, f"{answer}; check the user in the URL, and the password")
    if 300 <= status < 400:
        raise RemoteError(
            ConnectionStep.REQUEST, f"{answer}, and redirects are not followed; ask the partner for the exact URL"
        )
    if status in (403, 404, 405, 410, 501):
        raise RemoteError(
            ConnectionStep.REQUEST, f"{answer}; check the URL, both AS2 IDs, and that the partner allows this host"
        )
    if status in (408, 429) or status >= 500:
        raise RemoteError(ConnectionStep.REQUEST, f"{answer}; if this lasts, {advice}")
    if not 200 <= status < 300:
        raise FileError(f"{answer}; {advice}")
