"""The settings of the cluster's mail server.

The state keeps the fields and the names of the secrets as a *spec*, and the secrets sealed. A stored secret is reused
only while the fields in _RECEIVER are unchanged, so that nobody can send it elsewhere without knowing it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Annotated, ClassVar, Literal

from pydantic import AfterValidator, Field

from raftmft.cluster.certificates import SealBroken
from raftmft.core.mail.server import StoredServer
from raftmft.features.mail.oauth import token_url_of
from raftmft.features.mail.smtp import SmtpServer
from raftmft.node.config.common import values
from raftmft.node.config.common.model import Fields, Resource
from raftmft.node.config.common.values import Line, Secret
from raftmft.node.egress import allowed_addresses, http
from raftmft.node.keys.vault import Sealer
from raftmft.outbound import tls
from raftmft.text.mail_addresses import address_of

SEALED_AS = "secrets of the mail server"
MAX_PEM_CHARS = 64 << 10
MAX_SECRET_CHARS = 4096
SECRETS = {
    "password": "the user's password",
    "client_secret": "OAuth: the client secret",
    "refresh_token": "OAuth: a refresh token, which Google requires",
}
NO_SECRETS = "the secrets of the mail server are not available; give them with raftmft mail set"
_OAUTH = ("tenant", "token_url", "client_id", "scope")
_RECEIVER = ("server", "tls", "ca", "user", "tenant", "token_url", "client_id")


def _certificates(text: str) -> str:
    """Only the certificates are kept, because the text may also contain a private key."""
    if text.lower() in ("", "none"):
        return ""
    tls.client_context(text)
    return tls.certificates_in(text)


def _printable(text: str) -> str:
    if not text.isprintable():
        raise ValueError("it contains a line break or another invalid character; copy it again")
    return text


_Word = Annotated[Line, AfterValidator(_printable)]


class MailServer(Resource):
    """The server through which the cluster sends mail."""

    unknown: ClassVar[str] = "the mail server has no field"

    server: _Word = Field("", description="the SMTP server, as HOST or HOST:PORT")
    sender: Annotated[Line, AfterValidator(lambda text: text and address_of(text))] = Field(
        "", alias="from", description="the sender's address, like files@example.org"
    )
    tls: Literal["starttls", "implicit", "no"] = Field(
        "starttls", description="the encryption: starttls (port 587, the default), implicit (465) or no (25)"
    )
    ca: Annotated[str, Field(max_length=MAX_PEM_CHARS), values.from_text(_certificates)] = Field(
        "", description="the only trusted CAs for the server and the token URL, in PEM format; default: the system's"
    )
    user: _Word = Field("", description="the user for the login; default with OAuth: the sender's address")
    tenant: _Word = Field("", description="OAuth with Microsoft 365: the ID or domain of the tenant")
    token_url: _Word = Field("", description="OAuth with another provider: the URL of its token endpoint")
    client_id: _Word = Field("", description="OAuth: the client ID")
    scope: _Word = Field("", description="OAuth: the scope; default with a tenant: that of Exchange Online")


class MailServerInFile(MailServer):
    """The mail server with references to its secrets."""

    password: Secret = Field(None, description=SECRETS["password"])
    client_secret: Secret = Field(None, description=SECRETS["client_secret"])
    refresh_token: Secret = Field(None, description=SECRETS["refresh_token"])


def changed(before: Fields, fields: Fields, secrets: Mapping[str, str | None]) -> Fields:
    """Returns the spec `before` with these canonical fields and secrets. Raises ValueError.

    A secret is removed by "", and is None if its value is not available. One kind of login replaces the other.
    """
    kept = {name: before.get(name, default) for name, default in MailServer.defaults().items()}
    given = {name for name, value in secrets.items() if value != ""}
    if "password" in given:
        kept |= dict.fromkeys(_OAUTH, "")
    if fields.get("tenant") or fields.get("token_url"):
        kept |= {"tenant": "", "token_url": ""}
    spec = kept | fields
    _check(spec)
    allowed = _possible_secrets(spec)
    if spec["tenant"] and "refresh_token" in given:
        raise ValueError(
            "a refresh token of Microsoft 365 would expire after 90 days; omit it, and give the "
            "application the permission SMTP.SendAsApp"
        )
    if surplus := sorted(given - set(allowed)):
        raise ValueError(
            "a password needs a user, and cannot be combined with OAuth"
            if "password" in surplus
            else f"{_words(surplus[0])} is only for OAuth; also give a tenant or a token URL"
        )
    reused = [name for name in allowed if name in before.get("secrets", ()) and name not in secrets]
    if reused and not has_same_receiver(before, spec):
        raise ValueError(
            f"give {' and '.join(map(_words, reused))} again when you change the server, its encryption or the login"
        )
    if allowed and allowed[0] not in (*given, *reused):
        raise ValueError(f"the login needs {_words(allowed[0])} (--{allowed[0].replace('_', '-')}-file)")
    return spec | {"secrets": sorted([*given, *reused])}


def has_same_receiver(before: Fields, spec: Fields) -> bool:
    """Whether the secrets of `before` may be used with `spec`."""
    return all(before.get(name) == spec[name] for name in _RECEIVER)


def read_secret(name: str, text: str) -> str:
    """Returns a secret without what editors add. Raises ValueError, which does not repeat it."""
    text = text.removeprefix("\ufeff").strip("\r\n" if name == "password" else None)
    if len(text) > MAX_SECRET_CHARS or re.search(r"[\x00-\x1f\x7f]", text):
        raise ValueError(f"{_words(name)} is too long, or contains a line break; copy it again")
    return text


def secrets_of(stored: StoredServer, vault: Sealer) -> dict[str, str]:
    """Returns the secrets by name. Raises SealBroken, and as Vault.open."""
    if not stored.spec["secrets"]:
        return {}
    try:
        return dict(json.loads(vault.open(SEALED_AS, stored.sealed)))
    except SealBroken:
        raise SealBroken(NO_SECRETS) from None


def _possible_secrets(spec: Fields) -> tuple[str, ...]:
    """Returns the names of the secrets that this kind of login can have. The first is required."""
    if spec["tenant"]:
        return ("client_secret",)
    if spec["token_url"]:
        return ("client_secret", "refresh_token")
    return ("password",) if spec["user"] else ()


def _check(spec: Fields) -> None:
    if not spec["server"] or not spec["from"]:
        raise ValueError("give the server (--server) and the sender's address (--from)")
    _ = SmtpServer.of(spec).endpoint
    allowed_addresses.check_ca(spec["ca"], spec["tls"] != "no")
    if any(spec[name] for name in _OAUTH):
        _check_oauth(spec)
    if spec["tls"] == "no" and (spec["user"] or spec["client_id"]):
        raise ValueError("a login needs TLS; use starttls or implicit, or remove the login")


def _check_oauth(spec: Fields) -> None:
    if bool(spec["tenant"]) == bool(spec["token_url"]) or not spec["client_id"]:
        raise ValueError("OAuth needs a client ID, and either a tenant or a token URL")
    if spec["tenant"] and not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9.-]{0,252}", spec["tenant"]):
        raise ValueError("tenant must be the directory's ID, or a domain like example.onmicrosoft.com")
    try:
        is_secure = http.check_url(token_url_of(spec)).scheme == "https"
    except ValueError:
        is_secure = False
    if not is_secure:
        raise ValueError("the token URL must look like https://HOST/path")


def _words(secret: str) -> str:
    return f"the {secret.replace('_', ' ')}"
