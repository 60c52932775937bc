"""Requests an access token from an OAuth token endpoint (RFC 6749)."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit

from raftmft.core.machine.state_machine import Machine
from raftmft.node.egress import http
from raftmft.node.egress.answers import without_secrets
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings
from raftmft.text.display import clipped

MAX_ANSWER_BYTES = 64 << 10
MAX_CACHED_S = 3600
_HEADERS = {"content-type": "application/x-www-form-urlencoded", "accept": "application/json"}


class Grant(NamedTuple):
    """A provider's answer. `refresh_token` is "" unless it has issued one."""

    access_token: str
    lifetime_s: int
    refresh_token: str


async def request_grant(
    machine: Machine | None, settings: Settings, url: str, form: Mapping[str, str], ca: str, advice: str
) -> Grant:
    """Sends the fields of `form` that are not empty. Raises Failed, which ends with `advice` after a refusal."""
    body = urlencode({name: value for name, value in form.items() if value}).encode()
    answer = await http.request(machine, settings, "POST", url, _HEADERS, body, ca=ca, most_bytes=MAX_ANSWER_BYTES)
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
    reason = without_secrets(" ".join(reason.split()), [form["client_secret"], form.get("refresh_token", "")])
    raise Failed(
        f"{urlsplit(url).netloc} issued no access token ({clipped(reason, 240) or answer.status_text}); {advice}",
        retry_after_s=answer.retry_after_s,
    )


def _object_in(body: bytes) -> dict[str, Any]:
    try:
        value = json.loads(body)
    except ValueError, RecursionError:
        return {}
    return value if isinstance(value, dict) else {}
