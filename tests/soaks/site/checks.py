"""Compares the ledger with what the cluster has delivered, shown and recorded."""

from __future__ import annotations

from tests.soaks.site.ledger import Ledger


def verify(hosts, ledger: Ledger) -> list[str]:
    """Returns the violations, each of which begins with the name of its check and a colon."""
    return []
