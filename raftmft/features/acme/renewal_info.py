"""Asks the CA when it wants a certificate renewed (RFC 9773)."""

from __future__ import annotations

import re

from pydantic import ValidationError

from raftmft.core.acme.state import AcmeCertificate
from raftmft.features.acme import certificates
from raftmft.features.acme.client import AcmeError, RenewalInfo, Send, fetch, read_directory
from raftmft.features.acme.egress import LocalError
from raftmft.features.acme.poller import Reading
from raftmft.node.egress.errors import Failed

_URL = re.compile(r"https?://[!-~]{1,400}")
_ADVICE = "ask the CA's operator"
_INVALID = f"the CA's response has no valid window; {_ADVICE}"


async def read(send: Send, certificate: AcmeCertificate) -> Reading:
    """Raises Failed if this member cannot reach the CA."""
    try:
        base = (await read_directory(send, certificate.directory)).renewalInfo
        if not base or not (name := certificates.renewal_id(certificate.chain)):
            return Reading()
        answer = await fetch(send, f"{base.rstrip('/')}/{name}", "the request", _ADVICE)
        info = RenewalInfo.model_validate_json(answer.body)
    except LocalError as error:
        raise Failed(error.line, is_local=True) from None
    except AcmeError as error:
        return Reading(
            error=error.line, is_temporary=error.status >= 500 or error.status == 429, retry_after_s=error.retry_after_s
        )
    except ValidationError:
        return Reading(error=_INVALID)
    if info.suggestedWindow.end <= info.suggestedWindow.start:
        return Reading(error=_INVALID)
    start_ms, end_ms = (
        min(max(int(moment.timestamp() * 1000), 0), certificate.end_ms)
        for moment in (info.suggestedWindow.start, info.suggestedWindow.end)
    )
    url = info.explanationURL or ""
    return Reading(
        certificates.begin_ms(certificate.chain),
        start_ms,
        max(end_ms, start_ms + 1),
        url if _URL.fullmatch(url) else "",
        retry_after_s=answer.retry_after_s,
    )
