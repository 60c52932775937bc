"""What the replies of an AS2 server mean for a delivery."""

from __future__ import annotations

import http.client
import socket
import ssl
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, replace
from email.header import decode_header, make_header
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from raftmft.as2.algorithms import KeyPair
from raftmft.as2.headers import MdnRequest, MessageHeaders
from raftmft.as2.mdn import DUPLICATE, build_mdn
from raftmft.core.as2.agreement import Agreement
from raftmft.features.connections.urls import web_server_of
from raftmft.outbound.as2 import sender
from raftmft.outbound.as2.result import Result
from raftmft.outbound.remote.endpoint import Endpoint
from tests.support.as2.cms import key_pair

Reply = Callable[[str], bytes]


def status(code: int, head: str = "") -> Reply:
    return lambda _: f"HTTP/1.1 {code} X\r\n{head}\r\n".encode()


def mdn(signer: str = "them", message_id: str = "<1@us>", code: int = 200, **fields: Any) -> Reply:
    return lambda mic: (
        f"HTTP/1.1 {code} X\r\n".encode()
        + build_mdn(
            MessageHeaders("US", "THEM", message_id, MdnRequest(True)),
            key_pair(signer) if signer else None,
            **{"mic": mic} | fields,
        ).to_bytes()
    )


def order_for(endpoint: Endpoint, mdn_url: str = "", name: str = "a.edi", **terms: Any) -> dict[str, Any]:
    ours, theirs = (key_pair(name).certificate.public_bytes(Encoding.DER) for name in ("us", "them"))
    key = key_pair("us").key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
    agreement = dict.fromkeys(Agreement.__slots__, "") | {
        "our_id": "US",
        "their_id": "THEM",
        "our_certificates": [ours],
        "our_keys": [key],
        "their_certificates": [theirs],
        "encrypt_to": theirs,
    }
    return {
        "sender": {"terms": terms, "agreement": agreement, "mdn_url": mdn_url},
        "endpoint": asdict(endpoint),
        "message_id": "<1@us>",
        "name": name,
    }


class Exchange:
    """Acts as the node and as the server for one message."""

    def __init__(self, reply: Reply, *, is_early: bool = False, name: str = "a.edi", **terms: Any) -> None:
        self.kinds: list[str] = []
        content = [[bytes(1 << 20)]] * 16 * is_early + [[b"order"], [b""]]
        with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
            url = f"http://127.0.0.1:{listener.getsockname()[1]}"
            endpoint = replace(web_server_of(f"{url}/in box?a=1"), addresses=["127.0.0.1"], user="u", password="p")
            order = order_for(endpoint, url, name, **terms)
            self.receive = iter([[order], *content, [b""], *content]).__next__
            served = pool.submit(self._serve, listener, reply, is_early)
            sender.main(self)
            served.result()

    def send(self, kind: str, *values: Any) -> None:
        self.kinds.append(kind)
        if kind == "begin":
            self._mic = values[0]
        elif kind == "end":
            self.result = Result(*values)
            self.receive = list

    def _serve(self, listener: socket.socket, reply: Reply, is_early: bool) -> None:
        with listener.accept()[0] as sock, sock.makefile("rb") as stream:
            self.line, self.headers = stream.readline(), http.client.parse_headers(stream)
            stream.read(0 if is_early else int(self.headers["Content-Length"]))
            sock.sendall(reply(self._mic))


@pytest.mark.parametrize(
    ("reply", "terms", "state"),
    [
        (mdn(), {}, "confirmed"),
        (mdn(warning=DUPLICATE), {}, "confirmed"),
        (mdn(), {"mdn": "async"}, "confirmed"),
        (lambda mic: status(102)(mic) + mdn()(mic), {}, "confirmed"),
        (mdn(""), {"unsigned_mdn": True}, "sent"),
        (mdn(mic=None), {"signing": "none"}, "sent"),
        (mdn("", mic=None), {"unsigned_mdn": True}, "sent"),
        (mdn(warning=DUPLICATE, mic=None), {"trust_duplicates": True}, "sent"),
        (status(200), {"mdn": "none"}, "sent"),
        (status(204), {"mdn": "async"}, "awaiting"),
    ],
)
def test_only_a_signed_mdn_with_the_mic_confirms(reply: Reply, terms: dict[str, Any], state: str) -> None:
    assert Exchange(reply, **terms).result.state == state


@pytest.mark.parametrize(
    ("reply", "fault", "cause"),
    [
        (mdn(""), "final", "sign its MDNs"),
        (mdn("us"), "final", "certificates"),
        (mdn(message_id="<2@us>"), "final", "another message"),
        (mdn(mic="AAAA, sha256"), "final", "instead of"),
        (mdn(mic=None), "final", "no MIC"),
        (mdn(warning=DUPLICATE, mic=None), "final", "reports a duplicate"),
        (mdn(code=400, error="decryption-failed"), "final", "current certificate"),
        (mdn(code=503, error="busy"), "server", "503"),
        (status(200), "final", "without a valid MDN"),
        (status(200, "Content-Length: 9999999\r\n"), "final", "too large"),
        (status(401), "login", "password"),
        (status(307, "Location: /other\r\n"), "server", "redirects"),
        (status(413), "final", "413"),
        (lambda _: b"", "server", "lost"),
        (lambda _: b"SSH-2.0\r\n", "server", "check the port"),
    ],
)
def test_any_other_reply_fails_with_its_cause(reply: Reply, fault: str, cause: str) -> None:
    result = Exchange(reply).result
    assert (result.state, result.fault) == ("failed", fault) and cause in result.detail


@pytest.mark.parametrize(("code", "cause"), [(200, "before it had the whole message"), (413, "413")])
def test_a_reply_before_the_end_of_the_request_fails_the_delivery(code: int, cause: str) -> None:
    result = Exchange(status(code, "Content-Length: 0\r\n"), is_early=True, mdn="none", signing="none").result
    assert result.state == "failed" and cause in result.detail


@pytest.mark.parametrize(
    ("reply", "outcome", "forbids_repeat"),
    [
        (mdn(error="decryption-failed"), "refused", False),
        (mdn("", error="unknown-trading-partner"), "unknown", False),
        (mdn(""), "unknown", True),
        (mdn("us", error="decryption-failed"), "unknown", True),
        (mdn(mic=None), "unknown", True),
        (status(403), "not_made", False),
        *((status(code), "unknown", False) for code in (200, 303, 400, 409, 500, 503, 504)),
        (lambda _: b"", "unknown", False),
    ],
)
def test_what_a_failure_proves(reply: Reply, outcome: str, forbids_repeat: bool) -> None:
    result = Exchange(reply).result
    assert (result.outcome, result.forbids_repeat) == (outcome, forbids_repeat)


def test_the_text_of_an_error_status_is_kept_in_full() -> None:
    assert Exchange(lambda mic: status(400)(mic) + b"why " * 500).result.reason == "why " * 500


def test_the_request_has_the_query_and_the_login() -> None:
    exchange = Exchange(mdn())
    assert (exchange.line, exchange.headers["Authorization"]) == (b"POST /in%20box?a=1 HTTP/1.1\r\n", "Basic dTpw")


@pytest.mark.parametrize("name", ["a.edi", "Größe" * 30, "a\r\nX-Other: b", "{{password}}", "=?utf-8?q?a=0Ab?="])
def test_the_subject_and_headers_carry_any_file_name_as_text(name: str) -> None:
    headers = Exchange(mdn(), name=name, subject="Order {{name}}", headers=["X-Key: k {{password}}"]).headers
    assert headers["Subject"].isascii() and str(make_header(decode_header(headers["Subject"]))) == f"Order {name}"
    assert headers["X-Key"] == "k p" and "X-Other" not in headers


def test_the_node_learns_of_progress_only_while_the_message_is_sent() -> None:
    kinds = Exchange(mdn()).kinds
    assert kinds.index("heartbeat") > kinds.index("begin")


def test_a_requested_delay_is_passed_on() -> None:
    assert Exchange(status(503, "Retry-After: 90\r\n")).result.retry_after_s == 90


@pytest.fixture
def refusing_endpoint() -> Iterator[Endpoint]:
    """Trusts the system's CAs, but cannot share their context. Its port refuses connections."""
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        endpoint = web_server_of(f"https://127.0.0.1:{unused.getsockname()[1]}/")
        yield replace(endpoint, addresses=["127.0.0.1"], allows_legacy_algorithms=True)


def send_to_each(*endpoints: Endpoint) -> None:
    """Lets one process write a message for each endpoint, and try to connect."""
    messages = [message for one in endpoints for message in ([order_for(one)], [b"order"], [b""])]
    sender.main(SimpleNamespace(receive=iter([*messages, []]).__next__, send=lambda *_: None))


def test_a_process_loads_the_cas_again_only_for_a_changed_endpoint(refusing_endpoint: Endpoint) -> None:
    changed = replace(refusing_endpoint, directory="/other")
    with patch.object(ssl.SSLContext, "load_default_certs") as load:
        send_to_each(*[refusing_endpoint] * 3, *[changed] * 3)
    assert load.call_count == 2


def test_a_process_loads_its_signing_key_once(refusing_endpoint: Endpoint) -> None:
    KeyPair.load.cache_clear()
    with patch.object(serialization, "load_der_private_key", wraps=serialization.load_der_private_key) as load:
        send_to_each(*[refusing_endpoint] * 3)
    assert load.call_count == 1
