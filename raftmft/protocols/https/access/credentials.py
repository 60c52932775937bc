"""Reads the credential that a request presents: Basic (RFC 7617), Bearer (RFC 6750), or the sign-in cookie."""

from __future__ import annotations

import base64
from dataclasses import field

from raftmft.core.identity.credentials.api_key_format import is_api_key
from raftmft.core.identity.credentials.saslprep import composed
from raftmft.immutable import immutable
from raftmft.wire.worker.https_logins import API_KEY, PASSWORD

SIGN_IN_COOKIE = "__Host-raftmft-user"
MAX_AUTHORIZATION_CHARS = 2048
"""Enough for the longest user name and password in Base64."""


@immutable
class Credential:
    """What a client presents.

    `kind` is one of wire/worker/https_logins.py, and `user` may be "" unless for a password.
    """

    kind: str
    user: str
    secret: str = field(repr=False)


def parse_authorization(header: str) -> Credential | None:
    """Returns the credential in an Authorization header, or None if the header is malformed or of another scheme."""
    scheme, _, value = header.partition(" ")
    scheme = scheme.lower()
    value = value.strip(" ")
    if len(header) > MAX_AUTHORIZATION_CHARS or not value.isascii():
        return None
    if scheme == "bearer":
        return Credential(API_KEY, "", value) if value else None
    if scheme != "basic":
        return None
    try:
        raw = base64.b64decode(value, validate=True)
    except ValueError:
        return None
    user, colon, secret = raw.partition(b":")
    if not colon:
        return None
    name = composed(_text(user))
    password = _text(secret)
    if is_api_key(name):  # a common convention elsewhere; as a user name, the key would end up in the audit log
        return Credential(API_KEY, "", name)
    return Credential(API_KEY if is_api_key(password) else PASSWORD, name, password)


def _text(raw: bytes) -> str:
    """Browsers and curl send UTF-8, but Python's requests and older Java clients send Latin-1."""
    try:
        return raw.decode()
    except UnicodeDecodeError:
        return raw.decode("latin-1")
