"""raftmft audit"""

from __future__ import annotations

import sys
import time
from typing import Any

import click

from raftmft.cli.audit.export import FORMATS, ask, export_to
from raftmft.cli.audit.proofs import checkpoint, key, prove, verify
from raftmft.cli.audit.syslog import syslog
from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.inputs import WHOLE_DAY, Moment, any_holder_option, combined
from raftmft.cli.common.output import exit_if_json, note_holders, note_removed, print_json, print_table, progress, say
from raftmft.core.audit.kinds import KINDS
from raftmft.core.audit.log import KIND_CHOICES, KIND_WORDS, MAX_QUERY_RECORDS, stored_kind
from raftmft.errors import NoQuorum
from raftmft.text.amounts import duration_text
from raftmft.text.display import counted

POLL_S = 0.5
COLUMNS = ("index", "time", "kind", "user", "path", "target", "member", "address", "size", "outcome", "protocol")


class _Kind(click.Choice):
    """A kind of record, or the panel's word for it. Its value is the stored kind."""

    def __init__(self) -> None:
        super().__init__((*KINDS, *KIND_WORDS))

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Returns the stored kind."""
        word = str(value).lower()
        return stored_kind(word if word in KIND_CHOICES else super().convert(value, param, ctx))


@click.group(cls=NodeGroup, epilog="Example: raftmft audit query --user acme --kind upload")
def audit() -> None:
    """Search, export and verify the audit log."""


_filters = combined(
    click.option("--user", help="Only records of this user, also under former names."),
    any_holder_option,
    click.option(
        "--kind",
        type=_Kind(),
        metavar="KIND",
        help=f"Only records of this kind: {', '.join(KINDS)}. The panel's words are accepted too: "
        f"{', '.join(KIND_WORDS)}.",
    ),
    click.option("--path", help="Only records for this path, such as reports/may.csv or /:FOLDER/may.csv."),
)
_times = combined(
    click.option(
        "--since",
        type=Moment(back=True),
        metavar="TIME",
        help="Only records from this time (UTC) on, such as 2026-01-31T08:00:00Z, yesterday, or 2h for two hours ago.",
    ),
    click.option(
        "--until",
        type=Moment(WHOLE_DAY, back=True),
        metavar="TIME",
        help="Only records before this time (UTC). A day, such as 2026-01-31 or yesterday, is included to its end.",
    ),
)


def _rooted(path: str | None) -> str | None:
    return path if path is None or path.startswith("/") else f"/{path}"


@audit.command(epilog="Example: raftmft audit query --user acme --since 2026-01-31T08:00:00Z -o json")
@_filters
@_times
@click.option(
    "--after",
    type=click.IntRange(min=0),
    help="Print the first records after this index instead of the newest. 0 starts at the beginning of the log.",
)
@click.option("--before", type=click.IntRange(min=0), help="Only records before this index.")
@click.option(
    "--limit",
    type=click.IntRange(1, MAX_QUERY_RECORDS),
    default=1000,
    show_default=True,
    help="Maximum number of records to print.",
)
def query(client: Client, output: str, path: str | None, after: int | None, limit: int, **filters: Any) -> None:
    """Search the audit log.

    Prints the newest matching records, oldest first. If more records match, a note on standard error shows how to get
    them. JSON output has one record per line.
    """
    wanted = {**filters, "path": _rooted(path)}
    page = ask(client, "", **wanted, after=after, limit=limit, newest="true" if after is None else None)
    if after is None and page["more"]:
        page |= _with_whole_index(client, page, wanted)
    records = page["records"]
    if output == "json":
        for record in records:
            print_json(record)
    else:
        print_table(COLUMNS, [[record.get(column) for column in COLUMNS] for record in records])
    note_holders(page)
    if after is not None or not page["more"]:
        note_removed(page)
    if page["more"]:
        click.echo(
            f"there are older records: continue with --before {records[0]['index']}"
            if after is None
            else f"there are more records: continue with --after {records[-1]['index']}",
            err=True,
        )


def _with_whole_index(client: Client, page: dict[str, Any], wanted: dict[str, Any]) -> dict[str, Any]:
    """Completes the oldest index of the page. Otherwise the next query, with --before, would skip its other records."""
    index = page["records"][0]["index"]
    records = ask(client, "", **{**wanted, "after": index - 1, "before": index + 1})["records"]
    records += [record for record in page["records"] if record["index"] > index]
    if len(records) == len(page["records"]):
        return page
    older = ask(client, "", **{**wanted, "before": index}, limit=1, newest="true")["records"]
    return {"records": records, "more": bool(older)}


@audit.command(epilog="Example: raftmft audit tail --follow --kind publish")
@_filters
@click.option(
    "-n",
    "--lines",
    type=click.IntRange(0, MAX_QUERY_RECORDS),
    default=10,
    show_default=True,
    help="Number of recent records to print first.",
)
@click.option("-f", "--follow", is_flag=True, help="Keep printing new records until Ctrl-C.")
def tail(client: Client, output: str, path: str | None, lines: int, follow: bool, **filters: Any) -> None:
    """Print the latest audit records, one per line."""
    wanted = {**filters, "path": _rooted(path)}
    try:
        last = client.get("/api/v1/audit", limit=1, newest="true")["records"]  # unfiltered: later records are new
        records = client.get("/api/v1/audit", **wanted, limit=lines, newest="true")["records"] if lines else []
        at = max(record["index"] for record in [*last, *records]) if last else 0
        while True:
            for record in records:
                _print_line(record, output)
            sys.stdout.flush()
            if not follow:
                return
            records = _next(client, at, wanted)
            at = records[-1]["index"] if records else at
    except KeyboardInterrupt:
        return


def _next(client: Client, at: int, wanted: dict[str, str | None]) -> list[dict[str, Any]]:
    """Waits POLL_S and returns the records after index `at`. Returns none while there is no quorum."""
    time.sleep(POLL_S)
    try:
        records: list[dict[str, Any]] = client.get("/api/v1/audit", **wanted, after=at)["records"]
        return records
    except NoQuorum:
        return []


def _print_line(record: dict[str, Any], output: str) -> None:
    if output == "json":
        print_json(record)
    else:
        click.echo("  ".join(str(record[column]) for column in COLUMNS if record.get(column) is not None))


@audit.command(epilog="Example: raftmft audit export --file audit.jsonl")
@click.option(
    "--file", "target", type=click.Path(dir_okay=False), help="The file to write.  [default: standard output]"
)
@click.option(
    "--after", type=click.IntRange(min=0), default=0, show_default=True, help="Only records after this index."
)
@_filters
@_times
@click.option(
    "--format",
    "form",
    type=click.Choice(list(FORMATS)),
    default="jsonl",
    show_default=True,
    help="jsonl: one JSON record per line, and the only format that can be verified. csv: safe to open in a "
    "spreadsheet. cef: for a SIEM.",
)
def export(
    client: Client,
    output: str,
    target: str | None,
    after: int,
    since: str | None,
    until: str | None,
    form: str,
    user: str | None,
    any_holder: str | None,
    kind: str | None,
    path: str | None,
) -> None:
    """Export the audit log.

    The jsonl format has the records exactly as they are hashed, with times in milliseconds and members by ID. It can be
    checked without a cluster by 'raftmft audit verify --file FILE'. The file appears only once it is complete. With
    --user, --kind or --path, the export has gaps, so it cannot be checked. csv is UTF-8 with a byte order mark, and
    puts an apostrophe before values that look like formulas.
    """
    done = export_to(
        client,
        target,
        after,
        form,
        since=since,
        until=until,
        user=user,
        kind=kind,
        path=_rooted(path),
        any_holder=any_holder,
    )
    if form == "jsonl" and (user, kind, path) != (None, None, None):
        click.echo("this export has only some records, so raftmft audit verify --file cannot check it", err=True)
    if target is not None:
        say(output, done, f"{counted(done['records'], 'record')} in {target}, through index {done['last_index']}")


@audit.command(epilog="Example: raftmft audit access inbox --since 90d")
@click.argument("folder")
@_times
def access(client: Client, output: str, folder: str, since: str | None, until: str | None) -> None:
    """Show who can read a shared folder, and who did.

    Lists the users who currently have read access to the shared folder FOLDER, and those who opened files in it for
    reading. Each row has the account's state, the paths that it may read, the groups that give that right, and the
    times of its first and last open.
    """
    with progress("searching the audit log"):
        report = ask(client, "/access", folder=folder.strip("/:"), since=since, until=until)
    note_removed(report)
    exit_if_json(output, report)
    print_table(
        ("user", "account", "may read", "except", "groups", "opens", "in place", "first", "last"),
        [
            [
                one["user"],
                one["account"],
                *(", ".join(one[name]) or None for name in ("may_read", "except", "groups")),
                one["opens"],
                one["in_place"],
                one["first"],
                one["last"],
            ]
            for one in report["users"]
        ],
    )


@audit.command(epilog="Example: raftmft audit retention")
def retention(client: Client, output: str) -> None:
    """Show how long audit records are kept.

    Also shows which records were removed, and why a removal is delayed. To set the period, two keepers run 'raftmft
    config set audit.delete_after_s PERIOD'. Until they have, 'raftmft apply' refuses a new or shorter period. Records
    from before the period was set count from their recorded times. Write-once periods do not delay a removal.
    """
    state = ask(client, "/retention")
    period = f"for {duration_text(state['delete_after_s'])}" if state["delete_after_s"] else "forever"
    say(
        output,
        state,
        "\n".join(
            filter(
                None,
                (
                    f"audit records and transfers are kept {period}",
                    state["removed"] and state["removed"]["notice"],
                    state["delay"] and f"removal is delayed, because {state['delay']}",
                ),
            )
        ),
    )


for _command in (key, checkpoint, prove, verify, syslog):
    audit.add_command(_command)
