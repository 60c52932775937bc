"""The action `webhook`: one POST, signed as the Standard Webhooks specification says. Any 2xx is success."""

from __future__ import annotations

import base64
import hmac
import re
import time
from functools import partial
from urllib.parse import quote, urlsplit

from raftmft.node.actions import bodies, http, reach
from raftmft.node.actions.base import Facts, Failed, Job, Kind, Options, check_template, fill

_HEADER = re.compile(r"([A-Za-z0-9_-]+):([ -~]*)")
_OWN_HEADERS = re.compile(r"host|connection|upgrade|transfer-encoding|content-(length|type)|idempotency-key|webhook-.*")


def _signing_key(secret: str) -> bytes:
    if not secret.startswith("whsec_"):
        return secret.encode()
    text = secret.removeprefix("whsec_")
    try:
        return base64.b64decode(text + "=" * (-len(text) % 4), validate=True)
    except ValueError:
        raise ValueError("a secret that begins with whsec_ goes on in base64; copy it again") from None


def headers_of(text: str) -> dict[str, str]:
    """Of the option `headers`. ValueError."""
    found = {}
    for line in filter(None, map(str.strip, text.splitlines())):
        if not (match := _HEADER.fullmatch(line)):
            raise ValueError("headers has a line like 'Authorization: Bearer TOKEN' for each, in ASCII")
        if _OWN_HEADERS.fullmatch(match[1].lower()):
            raise ValueError(f"the webhook sets {match[1]} itself; take it out of headers")
        found[match[1]] = match[2]
    return found


def _url(options: Options, facts: Facts) -> str:
    url = fill(options["url"], facts, partial(quote, safe=""))
    if {".", ".."} & set(urlsplit(url).path.split("/")):  # receivers resolve these, however they are encoded
        raise Failed("the url's path has a name that is only dots; put the placeholder into the query", final=True)
    return url


def _check(options: Options) -> None:
    http.check_url(options["url"])
    for template in (options["url"], *headers_of(options["headers"]).values()):
        check_template(template)
    _signing_key(options["secret"].strip())
    bodies.check(options)
    reach.check_ca(options["ca"], options["url"].lower().startswith("https:"))


def _describe(options: Options, facts: Facts) -> str:
    return f"POST to {_url(options, facts)}: {bodies.body(options, facts).decode()}"


async def _perform(options: Options, job: Job) -> None:
    url, body = _url(options, job.facts), bodies.body(options, job.facts)
    key, now = http.header_text(job.key), str(int(time.time()))
    headers = {name: fill(value, job.facts, http.header_text).strip()
               for name, value in headers_of(options["headers"]).items()}
    headers |= {"content-type": options["type"], "idempotency-key": key, "webhook-id": key, "webhook-timestamp": now}
    if secret := options["secret"].strip():
        mac = hmac.digest(_signing_key(secret), f"{key}.{now}.".encode() + body, "sha256")
        headers["webhook-signature"] = "v1," + base64.b64encode(mac).decode()
    # The answer's body is not read: a rule is no way to look at the pages of a private network.
    answer = await http.request(job.machine, job.settings, "POST", url, headers, body, ca=options["ca"], most_bytes=0)
    if answer.status // 100 != 2:
        hint = "redirects are not followed, so give the final url" if answer.status // 100 == 3 else "see its log"
        raise Failed(f"{urlsplit(url).netloc} answered {answer.status}; {hint}", final=answer.status == 410)


KIND = Kind({"url": None, "secret": "", "headers": "", "ca": "", **bodies.OPTIONS}, _check, _describe, _perform,
            secrets=("secret", "headers"))
