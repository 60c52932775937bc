"""The cookies and error statuses of the account routes."""

from __future__ import annotations

from raftmft.core.identity.credentials.password_policy import CANNOT_CHANGE, MUST_CHANGE
from raftmft.core.outcome import Code
from raftmft.files.errors import Refused
from raftmft.protocols.https.access import SIGN_IN_COOKIE
from raftmft.protocols.https.common.errors import RETRY_AFTER
from raftmft.protocols.https.common.site import Site
from raftmft.protocols.https.http.messages import HttpError
from raftmft.text.wording import reworded
from raftmft.wire.worker.accounts import MUST_ENROLL, OIDC_LIMIT_S, WRONG_CODE, WRONG_PASSWORD
from raftmft.wire.worker.https_logins import UNAUTHENTICATED, UNAVAILABLE
from raftmft.wire.worker.message import WorkerRequest

OIDC_COOKIE = "__Host-raftmft-user-oidc"
_ERRORS: dict[str, tuple[int, str]] = {
    UNAUTHENTICATED: (401, UNAUTHENTICATED),
    UNAVAILABLE: (503, UNAVAILABLE),
    MUST_CHANGE: (403, MUST_CHANGE),
    CANNOT_CHANGE: (403, CANNOT_CHANGE),
    WRONG_PASSWORD: (403, WRONG_PASSWORD),
    WRONG_CODE: (403, WRONG_CODE),
    MUST_ENROLL: (403, MUST_ENROLL),
    Code.STALE_CREDENTIAL: (403, "confirmation_required"),
    Code.PERMISSION: (403, "permission"),
    Code.INVALID: (400, "invalid"),
    Code.NOT_FOUND: (404, "not_found"),
    Code.EXISTS: (409, "exists"),
    Code.CONFLICT: (409, "conflict"),
    Code.LIMIT: (429, "limit"),
}
_HEADERS = {401: {"www-authenticate": 'Bearer realm="raftmft"'}, 429: RETRY_AFTER, 503: RETRY_AFTER}


async def ask[Reply](site: Site, message: WorkerRequest[Reply]) -> Reply:
    """Returns the node's reply. Raises HttpError if the node refuses, or a RaftmftError that is not about accounts."""
    try:
        return await site.ask(message)
    except Refused as refusal:
        if refusal.code not in _ERRORS:
            raise
        status, code = _ERRORS[refusal.code]
        raise HttpError(status, reworded(str(refusal)), code, _HEADERS.get(status)) from None


def sign_in_cookie(value: str) -> str:
    """Returns the Set-Cookie value for a sign-in, or for deleting it if `value` is empty."""
    return f"{SIGN_IN_COOKIE}={value}; Path=/; Secure; HttpOnly; SameSite=Strict{'' if value else '; Max-Age=0'}"


def oidc_cookie(value: str) -> str:
    """Like `sign_in_cookie`, for single sign-on in progress. It must accompany the redirect from the provider."""
    return f"{OIDC_COOKIE}={value}; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age={OIDC_LIMIT_S if value else 0}"
