"""Explains the reasons of refused logins. The audit log keeps their short forms, because programs match them."""

from __future__ import annotations

import shlex
from typing import Any

from raftmft.core.audit.formats import iso
from raftmft.core.gateways.session_reuse import NO_LONGER_REUSED, NOT_REUSED
from raftmft.core.identity import ftp_logins, refusals
from raftmft.core.identity.access.profiles import ACCOUNT_EXPIRED, OTHER_NETWORK
from raftmft.core.identity.credentials.key_authorization import EXPIRED_KEY, KEY_FROM_ELSEWHERE, UNKNOWN_KEY
from raftmft.core.identity.credentials.password_policy import EXPIRED_PASSWORD, MUST_CHANGE
from raftmft.core.identity.credentials.totp import NOT_ENROLLED, NOT_ENROLLED_FOR_CLUSTER
from raftmft.core.outcome import Code
from raftmft.core.protocols import NOT_ALLOWED
from raftmft.core.web_accounts.provider import BOUND_TO_USER
from raftmft.node.auth.failed_logins import MALFORMED_CODE, NO_SECOND_FACTOR, WRONG_SECRET
from raftmft.text.wording import reworded

REFUSAL = {
    "user": str,
    "protocol": str,
    "address": str,
    "name_sent": (str, None),
    "cause": str,
    "count": int,
    "first": str,
    "last": str,
}
_CAUSES = {
    refusals.NO_PASSWORD: "the client sent a password, but the user had none",
    refusals.OTHER_CASE: "the user name was in the wrong letter case",
    refusals.ADDRESS_AS_NAME: "the client sent the email address instead of the user name",
    refusals.FORMER_NAME: "the client sent a former name of the user",
    refusals.KEY_WITHOUT_CODE: "the client sent no one-time code after its SSH key",
    UNKNOWN_KEY: "the client offered only SSH keys that the user does not have",
    EXPIRED_KEY: "the client offered an expired SSH key",
    KEY_FROM_ELSEWHERE: "the SSH key is not accepted from this address",
    refusals.NO_ANSWER: "the login was interrupted before the server had checked it",
    "disabled": "the account was disabled",
    ACCOUNT_EXPIRED: "the account had expired",
    OTHER_NETWORK: "logins are not allowed from this address",
    NOT_ALLOWED: "the user may not use this protocol",
    Code.LIMIT: "a session limit was reached",
    MUST_CHANGE: "the password had to be changed first",
    EXPIRED_PASSWORD: "the password had expired",
    NOT_ENROLLED: "a required second factor was not set up",
    NOT_ENROLLED_FOR_CLUSTER: "a required second factor was not set up",
    NO_SECOND_FACTOR: "the client sent no one-time code",
    MALFORMED_CODE: "the client sent no one-time code",
    NOT_REUSED: "a transfer was refused, because it did not reuse the TLS session of its login",
    NO_LONGER_REUSED: "a transfer through a gateway was refused, because it did not reuse the TLS session as earlier "
    "ones did",
    ftp_logins.NO_TLS: "the client used FTP without TLS",
    f"{WRONG_SECRET}api-key": "wrong or revoked API key",
}


def described_refusal(row: refusals.RefusalRow, *, is_for_manager: bool) -> dict[str, Any]:
    """Returns a refusal in the shape REFUSAL."""
    cause = _CAUSES.get(row.reason) or reworded(row.reason)
    if row.reason in (NOT_REUSED, NO_LONGER_REUSED):
        cause += f"; if the client cannot, run: raftmft user set {shlex.quote(row.user)} --ftp-session-reuse-exempt"
    if is_for_manager and BOUND_TO_USER in row.reason:
        cause = "single sign-on: the identity is bound to another user"
    return {
        "user": row.user,
        "protocol": row.protocol,
        "address": row.address.strip("[]"),
        "name_sent": row.typed or None,
        "cause": cause,
        "count": row.times,
        "first": iso(min(row.first_ms, row.last_ms)),
        "last": iso(row.last_ms),
    }
