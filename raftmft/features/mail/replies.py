"""Classifies a negative SMTP reply by its stage, its code and its enhanced status code (RFC 3463), never by its words.

The stage alone is not enough: Postfix refuses a sender or its host only at RCPT, and Exchange after DATA. Nor is the
status: 5.2.2 is the recipient's full mailbox at RCPT, and the sender's after DATA.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from raftmft.core.mail.outbox import ADDRESS, NEEDS_UTF8, UNEXPLAINED

CONNECT = "connect"
AUTH = "AUTH"
MAIL = "MAIL"
RCPT = "RCPT"
DATA = "DATA"
ACCOUNT = "account"
_STATUS = re.compile(r"\s*#?[45]\.(\d{1,3}\.\d{1,3})(?!\.?\d)")
_ACCOUNT_CODES = (421, 432, 530, 534, 535, 538)
_OF_ACCOUNT = {
    # The sender's address, and a system that accepts nothing.
    "1.7",
    "1.8",
    "3.1",
    "3.2",
    # Gmail's daily quota.
    "4.5",
    # Microsoft's quotas and Send As.
    "1.90",
    "2.251",
    "2.252",
    "2.253",
    "2.254",
    "2.255",
    "7.60",
    "7.232",
    "7.233",
    # Microsoft's further limits of a whole tenant.
    "7.236",
    "7.705",
    "7.708",
    "7.750",
}
_OF_ADDRESS = {"1.1", "1.2", "1.3", "1.4", "1.6", "1.10"}
_OF_ADDRESS_AT_RCPT = {"2.1", "2.2", "4.4"}
_MAILBOX_CODES = (450, 501, 556)
_MAILBOX_OR_POLICY_CODES = (550, 551, 553)


class ReplyVerdict(NamedTuple):
    """`cause` is ACCOUNT if every message of the sender would fail, a cause of core/mail/outbox.py, or ""."""

    cause: str
    is_final: bool


def classify(stage: str, code: int, text: str, address: str = "") -> ReplyVerdict:
    """Returns what a reply is about, and whether a retry is pointless. `address` is that of RCPT."""
    status, is_permanent = found[1] if (found := _STATUS.match(text)) else "", 500 <= code <= 599
    is_quota = is_permanent and (status == "2.0" or (status == "2.2" and stage != RCPT))
    if status in _OF_ACCOUNT or is_quota or (code, status) == (454, ""):  # the last is the quota of Amazon SES
        return ReplyVerdict(ACCOUNT, False)
    if stage not in (RCPT, DATA) or code in _ACCOUNT_CODES:
        return ReplyVerdict(ACCOUNT, is_permanent)
    if status == "6.7":
        return ReplyVerdict(NEEDS_UTF8, is_permanent)
    if stage == RCPT and not status and code in _MAILBOX_OR_POLICY_CODES:
        return ReplyVerdict(UNEXPLAINED, True)
    if status in _OF_ADDRESS or (stage == RCPT and _is_about_mailbox(code, status, address)):
        return ReplyVerdict(ADDRESS, is_permanent)
    # Any other status at RCPT is a policy, such as a refusal to relay, which an administrator can change.
    return ReplyVerdict("", is_permanent and not (stage == RCPT and status))


def _is_about_mailbox(code: int, status: str, address: str) -> bool:
    if not status:
        return code in _MAILBOX_CODES
    if status == "5.2":  # Postfix's reply to any name that is not fully qualified, also to the client's
        return "." not in address.rpartition("@")[2]
    return status in _OF_ADDRESS_AT_RCPT or (code, status) in ((450, "2.0"), (550, "4.1"))  # greylisting; Microsoft
