"""Reads the cluster's options for AS2."""

from __future__ import annotations

from raftmft.core.option_store import Options
from raftmft.core.options import (
    AS2_ENABLED_KEY,
    AS2_KEEP_CONTENT_KEY,
    AS2_KEEP_MESSAGES_KEY,
    AS2_URL_KEY,
    ON,
    OPTIONS,
    PUBLIC_URL_KEY,
)
from raftmft.core.retention.enforcement.policies import period_text

PATH = "/as2"


def is_enabled(options: Options) -> bool:
    """Returns whether the HTTPS port accepts messages and asynchronous MDNs."""
    return bool(options.get(AS2_ENABLED_KEY) == ON)


def public_url(options: Options) -> str:
    """Returns the URL to which partners send, or "" if the cluster has no public address."""
    origin = options.get(PUBLIC_URL_KEY)
    return str(options.get(AS2_URL_KEY) or (origin and origin + PATH))


def evidence_losses(key: str, before: str, after: str) -> list[str]:
    """Describes what is deleted if an option changes. "" stands for its default. Raises ValueError."""
    what = {
        AS2_KEEP_CONTENT_KEY: "the content that is kept as evidence of AS2 messages is",
        AS2_KEEP_MESSAGES_KEY: "the records, signatures and receipts of AS2 messages are",
    }.get(key)
    if what is None:
        return []
    before_s, after_s = (OPTIONS[key].parse(text or OPTIONS[key].default) for text in (before, after))
    when = f"after {period_text(after_s)}" if after_s else "now"
    return [f"{what} deleted permanently {when}"] if after_s < before_s else []
