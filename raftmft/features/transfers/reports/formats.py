"""Formats reports as HTML, CSV and plain text. The functions take a report in the form of the API (REPORT)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from raftmft.core.audit.formats import BOM, csv_text
from raftmft.features.transfers.reports import pages
from raftmft.features.transfers.reports.pages import Html, tag
from raftmft.text.amounts import size_text
from raftmft.text.display import counted, one_line, visitor_text

Report = dict[str, Any]

COUNTS = ("uploads", "upload_bytes", "failed_uploads", "downloads", "download_bytes", "failed_downloads", "pending")
_COUNTS = dict.fromkeys(COUNTS, int)
REPORT = {
    "cluster": str,
    "period": str,
    "zone": str,
    "first_day": str,
    "last_day": str,
    "since": str,
    "until": str,
    "complete": bool,
    "connection": ({"name": str, "files": [{"time": str, "file": str, "state": str}]}, None),
    "partners": [
        {
            "user": str,
            **_COUNTS,
            "days": [{"date": str, **_COUNTS}],
            "visitors": [{"email": (str, None), "name": (str, None), **_COUNTS}],
            "failures": [{"kind": str, "reason": str, "count": int}],
            "misses": [{"id": int, "deadline": str, "text": str, "state": str, "resolved": (str, None)}],
        }
    ],
}
FILE_COLUMNS = ("time", "file", "state")
_STATES = {"open": "still open", "resolved": "resolved late", "dismissed": "dismissed"}


def title_of(report: Report) -> str:
    """Returns a title like "Weekly transfer report, 2026-01-05 to 2026-01-11"."""
    if report["period"] == "day":
        return f"Daily transfer report, {report['first_day']}"
    return f"{report['period'].capitalize()}ly transfer report, {report['first_day']} to {report['last_day']}"


def filename_of(report: Report, about: str, extension: str) -> str:
    """Returns a name under which the report about a user or a group can be saved."""
    return pages.filename("transfers", report["period"], report["first_day"], about, extension=extension)


def failures_text(partner: Report) -> str:
    """Returns a partner's failures like "2 uploads: quota; 1 download: not found"."""
    return "; ".join(f"{counted(one['count'], one['kind'])}: {one['reason']}" for one in partner["failures"])


def visitor_lines(partner: Report) -> list[str]:
    """Returns a line like "eve@example.org: 2 downloads" for each visitor of a partner's links."""
    nouns = {
        "uploads": "upload",
        "downloads": "download",
        "failed_uploads": "failed upload",
        "failed_downloads": "failed download",
        "pending": "pending transfer",
    }
    return [
        f"{visitor_text(one['email'], one['name'])}: "
        + ", ".join(counted(one[key], noun) for key, noun in nouns.items() if one[key])
        for one in partner.get("visitors", ())
    ]


def file_rows(report: Report) -> list[list[str]]:
    """Returns the FILE_COLUMNS of the report on a connection."""
    return [[one[name] for name in FILE_COLUMNS] for one in report["connection"]["files"]]


def as_csv(report: Report) -> str:
    """Returns one row for each partner. It begins with a byte order mark, without which Excel assumes a code page."""
    if report.get("connection"):
        return BOM + csv_text([FILE_COLUMNS, *file_rows(report)])
    period = ("first_day", "last_day", "zone", "complete")
    about = [str(report[name]).lower() if name == "complete" else report[name] for name in period]
    return BOM + csv_text(
        [
            ("user", *period, *COUNTS, "misses", "failures"),
            *(
                (
                    partner["user"],
                    *about,
                    *(partner[name] for name in COUNTS),
                    len(partner["misses"]),
                    failures_text(partner),
                )
                for partner in report["partners"]
            ),
        ]
    )


def as_text(report: Report) -> str:
    """Returns a summary for a mail program that does not show HTML."""
    lines = [title_of(report), _scope(report)]
    if report.get("connection"):
        lines += ["", *(f"{label}: {value}" for label, value in _push_totals(report))]
    for partner in report["partners"]:
        lines += ["", *(f"{label}: {value}" for label, value in _totals(partner))]
        lines += [f"Failures: {failures_text(partner)}"] * bool(partner["failures"])
        lines += [f"Through links, {line}" for line in visitor_lines(partner)]
        lines += [f"Missed at {_time(one['deadline'])}: {one['text']} ({_state(one)})" for one in partner["misses"]]
    return "".join(f"{one_line(line)}\n" for line in lines)


def as_html(report: Report, introduction: str = "") -> str:
    """Returns a page with one section for each partner. Each is printed on a sheet of its own."""
    above = [tag("p", line) for line in introduction.splitlines() if line.strip()]
    sections = [pages.block("section", _section(report, partner)) for partner in report["partners"]]
    heading = [tag("h1", title_of(report)), tag("p", _scope(report))]
    if report.get("connection"):
        sections = [*heading, pages.facts(_push_totals(report)), pages.table(FILE_COLUMNS, file_rows(report))]
    nothing = [*heading, tag("p", "There were no transfers or misses.")]
    return pages.page(title_of(report), [*above, *(sections or nothing)])


def _section(report: Report, partner: Report) -> list[Html]:
    parts = [tag("h1", title_of(report)), tag("p", _scope(report)), pages.facts(_totals(partner))]
    if len(partner["days"]) > 1:
        parts += [
            tag("h2", "By day"),
            pages.table(
                ("Date", "Uploads", "Uploaded", "Downloads", "Downloaded", "Failed"),
                [
                    (
                        day["date"],
                        f"{day['uploads']:,}",
                        size_text(day["upload_bytes"]),
                        f"{day['downloads']:,}",
                        size_text(day["download_bytes"]),
                        f"{day['failed_uploads'] + day['failed_downloads']:,}",
                    )
                    for day in partner["days"]
                ],
                numbers=range(1, 6),
            ),
        ]
    if visitors := visitor_lines(partner):
        parts += [tag("h2", "Visitors of links"), *(tag("p", line) for line in visitors)]
    if partner["failures"]:
        parts += [
            tag("h2", "Failures by reason"),
            pages.table(
                ("Transfer", "Reason", "Count"),
                [(one["kind"], one["reason"], f"{one['count']:,}") for one in partner["failures"]],
                numbers=[2],
            ),
        ]
    if partner["misses"]:
        parts += [
            tag("h2", "Missed deadlines"),
            pages.table(
                ("Deadline", "What was missed", "State"),
                [(_time(one["deadline"]), one["text"], _state(one)) for one in partner["misses"]],
            ),
        ]
    return parts


def _scope(report: Report) -> str:
    return (
        f"From the file transfer service {report['cluster']}. Dates and times are in {report['zone']}."
        + " The period has not ended yet, so the numbers are incomplete." * (not report["complete"])
    )


def _totals(partner: Report) -> Sequence[tuple[str, str]]:
    def volume(kind: str) -> str:
        visits = sum(one[f"{kind}s"] for one in partner.get("visitors", ()))
        return (
            f"{counted(partner[f'{kind}s'], 'file')}, {size_text(partner[f'{kind}_bytes'])}"
            + f" ({counted(visits, 'file')} by visitors of links)" * bool(visits)
        )

    return [
        ("Partner", partner["user"]),
        ("Uploaded", volume("upload")),
        ("Downloaded", volume("download")),
        ("Failed uploads", f"{partner['failed_uploads']:,}"),
        ("Failed downloads", f"{partner['failed_downloads']:,}"),
        *[("Pending transfers", f"{partner['pending']:,}")] * bool(partner["pending"]),
        ("Missed deadlines", f"{len(partner['misses']):,}"),
    ]


def _push_totals(report: Report) -> Sequence[tuple[str, str]]:
    states = [one["state"] for one in report["connection"]["files"]]
    counts = [(state.capitalize(), counted(states.count(state), "file")) for state in ("pushed", "undelivered")]
    return [("Connection", report["connection"]["name"]), *counts]


def _state(miss: Report) -> str:
    state = _STATES.get(miss["state"]) or str(miss["state"])
    return f"{state}, at {_time(miss['resolved'])}" if miss["state"] == "resolved" else state


def _time(local: str) -> str:
    return f"{local[:10]} {local[11:16]}"
