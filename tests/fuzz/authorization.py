"""The Authorization header of the HTTPS port."""

from __future__ import annotations

import base64

from raftmft.core.identity.credentials.api_key_format import is_api_key, parse_api_key, render_api_key
from raftmft.protocols.https.access.credentials import parse_authorization
from tests.fuzz.target import Target

KEY = render_api_key(17, "x" * 43)


def _authorization(data: bytes) -> None:
    # Mutations of Base64 rarely give an interesting value, so the input also serves as the decoded credentials.
    for header in (data.decode("latin-1"), "Basic " + base64.b64encode(data).decode()):
        if (credential := parse_authorization(header)) is not None:
            (credential.user + credential.secret).encode()  # it is sent to the node as UTF-8
            assert not is_api_key(credential.user), "user names are audited"
            assert 0 <= parse_api_key(credential.secret)[0] < 1 << 63


def _seeds() -> list[bytes]:
    return [
        b"Basic YW5uOnB3",
        f"Bearer {KEY}".encode(),
        f"ann:{KEY}".encode(),
        f"{KEY}:".encode(),
        b"j\xf6rg:p\xc3\xa4",
    ]


TARGETS = [Target("authorization", "the Authorization header of an HTTPS request", _authorization, _seeds)]
