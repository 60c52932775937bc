"""Gets the access tokens for XOAUTH2 (RFC 6749): with the client's credentials, or with a refresh token."""

from __future__ import annotations

import json
import re
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit

import trio

from raftmft.core.machine.state_machine import Machine
from raftmft.node.egress import http
from raftmft.node.egress.answers import without_secrets
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.text.display import clipped

MICROSOFT_URL = "https://login.microsoftonline.com/{tenant}/oauth2/v2.0/token"
MICROSOFT_SCOPE = "https://outlook.office365.com/.default"
MAX_ANSWER_BYTES = 64 << 10
MAX_CACHED_S = 3600
RENEW_BEFORE_S = 120
_HEADERS = {"content-type": "application/x-www-form-urlencoded", "accept": "application/json"}


class Grant(NamedTuple):
    """A provider's answer. `refresh_token` is "" unless it has issued one."""

    access_token: str
    lifetime_s: int
    refresh_token: str


Options = Mapping[str, Any]
Request = Callable[[Options], Awaitable[Grant]]


def token_url_of(options: Mapping[str, Any]) -> str:
    """Returns the token endpoint, or "" if the server does not use OAuth."""
    return MICROSOFT_URL.format(tenant=options["tenant"]) if options.get("tenant") else options.get("token_url", "")


class AccessTokens:
    """Keeps the latest token in memory, until shortly before it expires or the settings change.

    `exchange` wraps each request (refresh_tokens.py).
    """

    def __init__(
        self,
        machine: Machine,
        settings: Settings,
        exchange: Callable[[Options, Request], Awaitable[Grant]] | None = None,
    ) -> None:
        self._machine = machine
        self._settings = settings
        self._exchange = exchange
        self._lock = trio.Lock()
        self._options: Mapping[str, Any] = {}
        self._token = ""
        self._until_s = 0.0

    def cached(self, options: Mapping[str, Any]) -> str:
        """Returns the token for these settings and secrets, or "" if a new one is needed."""
        is_same_login = {**options, "from": ""} == {**self._options, "from": ""}  # rules have their own senders
        return self._token if is_same_login and trio.current_time() < self._until_s else ""

    def forget(self, token: str) -> None:
        """Discards a token that the mail server has refused."""
        if token == self._token:
            self._token = ""

    async def get(self, options: Mapping[str, Any]) -> str:
        """Returns a token. Raises Failed, which is never final, or RaftmftError."""
        async with self._lock:
            if token := self.cached(options):
                return token
            began_s = trio.current_time()
            self._token, lifetime_s, _ = await (
                self._exchange(options, self._request) if self._exchange else self._request(options)
            )
            self._options = options
            self._until_s = began_s + min(lifetime_s, MAX_CACHED_S) - RENEW_BEFORE_S
            return self._token

    async def _request(self, options: Mapping[str, Any]) -> Grant:
        url = token_url_of(options)
        refresh_token = options.get("refresh_token", "")
        form = {
            "grant_type": "refresh_token" if refresh_token else "client_credentials",
            "client_id": options["client_id"],
            "client_secret": options["client_secret"],
            "refresh_token": refresh_token,
            "scope": options["scope"] or (MICROSOFT_SCOPE if options["tenant"] else ""),
        }
        body = urlencode({name: value for name, value in form.items() if value}).encode()
        answer = await http.request(
            self._machine, self._settings, "POST", url, _HEADERS, body, ca=options["ca"], most_bytes=MAX_ANSWER_BYTES
        )
        fields = _object_in(answer.body)
        token = fields.get("access_token")
        lifetime = str(fields.get("expires_in"))
        if answer.status == 200 and isinstance(token, str) and re.fullmatch(r"[!-~]+", token):
            rotated = fields.get("refresh_token")
            return Grant(
                token,
                int(lifetime) if re.fullmatch(r"[0-9]{1,9}", lifetime) else MAX_CACHED_S,
                rotated if isinstance(rotated, str) and re.fullmatch(r"[ -~]+", rotated) else "",
            )
        reason = ": ".join(str(fields[name]) for name in ("error", "error_description") if fields.get(name))
        reason = without_secrets(" ".join(reason.split()), [options["client_secret"], refresh_token])
        raise Failed(
            f"{urlsplit(url).netloc} issued no access token ({clipped(reason, 240) or answer.status_text}); "
            "check the OAuth settings with raftmft mail show",
            retry_after_s=answer.retry_after_s,
        )


def _object_in(body: bytes) -> dict[str, Any]:
    try:
        value = json.loads(body)
    except (ValueError, RecursionError):
        return {}
    return value if isinstance(value, dict) else {}
