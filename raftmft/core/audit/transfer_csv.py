"""Formats the rows of `GET /transfers` as CSV, for `transfer list -o csv` and the panel's export."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from raftmft.core.audit.formats import BOM, csv_text

PAGE_ROWS = 1000
_OWN_COLUMNS = (
    *("id", "time", "kind", "protocol", "user", "account", "visitor_email", "visitor_name", "address"),
    *("location", "size", "digest", "result", "reason", "detail", "times", "delivery"),
)
CSV_HEADER = BOM + csv_text([(*_OWN_COLUMNS, "matched", "rules", "connections", "causes")])


def csv_rows(transfers: Iterable[dict[str, Any]]) -> str:
    """Returns one row for each transfer. A cell with several values, such as `rules`, has one on each line."""
    return csv_text(map(_row, transfers))


def _row(transfer: dict[str, Any]) -> list[Any]:
    deliveries = transfer.get("deliveries", ())  # the previous release lacks them
    lists = (
        transfer["matched"],
        [f"{one['rule']}: {one['state']}" + (one["resend"] and f", resend {one['resend']}") for one in deliveries],
        sorted({name for one in deliveries for name in one["connections"]}),
        [f"{one['rule']}: {one['cause']}" for one in deliveries if one["cause"]],
    )
    return [*(transfer[column] for column in _OWN_COLUMNS), *map("\n".join, lists)]
