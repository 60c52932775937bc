"""raftmft audit"""

from __future__ import annotations

import sys
import time
from typing import Any

import click

from raftmft.cli.audit_export import FORMATS, ask, export_to
from raftmft.cli.audit_proofs import checkpoint, key, prove, verify
from raftmft.cli.audit_syslog import syslog
from raftmft.cli.client import Client, node_options
from raftmft.cli.output import print_json, print_table, progress
from raftmft.cli.people import WHOLE_DAY, Moment
from raftmft.cli.suggestions import CommandGroup
from raftmft.core.audit.log import KINDS, MAX_QUERY_RECORDS
from raftmft.errors import NoQuorum
from raftmft.text.display import counted

POLL_S = 0.5
COLUMNS = ("index", "time", "kind", "user", "path", "target", "member", "address", "size", "outcome")


@click.group(cls=CommandGroup, epilog="Example: raftmft audit query --user acme --kind publish")
def audit() -> None:
    """Ask who transferred what."""


def _filters(command: Any) -> Any:
    for option in (
        click.option("--path", help="Only this path in the user's home, like reports/may.csv."),
        click.option("--kind", type=click.Choice(KINDS), metavar="KIND", help=f"Only this kind: {', '.join(KINDS)}."),
        click.option("--user", help="Only this user's records."),
    ):
        command = option(command)
    return command


def _times(command: Any) -> Any:
    until = click.option("--until", type=Moment(WHOLE_DAY, back=True), metavar="TIME",
                         help="Before this time; 2026-01-31 and yesterday are to the end of that day.")
    since = click.option("--since", type=Moment(back=True), metavar="TIME",
                         help="Not before this time (UTC), like 2026-01-31T08:00:00Z, yesterday, or 2h (ago).")
    return since(until(command))


def _rooted(path: str | None) -> str | None:
    return path if path is None or path.startswith("/") else f"/{path}"


@audit.command(epilog="Example: raftmft audit query --user acme --since 2026-01-31T08:00:00Z -o json")
@_filters
@_times
@click.option("--after", type=click.IntRange(min=0), help="The first records after this index; 0 is the beginning.")
@click.option("--before", type=click.IntRange(min=0), help="Only records before this index.")
@click.option("--limit", type=click.IntRange(1, MAX_QUERY_RECORDS), default=1000, show_default=True)
@node_options
def query(
    client: Client,
    output: str,
    user: str | None,
    kind: str | None,
    path: str | None,
    since: str | None,
    until: str | None,
    after: int | None,
    before: int | None,
    limit: int,
) -> None:
    """Print the newest audit records, oldest first, and say if there are more; as JSON, one record a line."""
    wanted = {"user": user, "kind": kind, "path": _rooted(path), "since": since, "until": until, "before": before}
    page = ask(client, "", **wanted, after=after, limit=limit, newest="true" if after is None else None)
    if after is None and page.get("more"):
        page = _with_whole_index(client, page, wanted)
    records = page["records"]
    if output == "json":
        for record in records:
            print_json(record)
    else:
        print_table(COLUMNS, [[record[column] for column in COLUMNS] for record in records])
    if page.get("more"):
        click.echo(f"there are older records: go on with --before {records[0]['index']}" if after is None else
                   f"there are more records: go on with --after {records[-1]['index']}", err=True)


def _with_whole_index(client: Client, page: dict[str, Any], wanted: dict[str, Any]) -> dict[str, Any]:
    """The newest records may begin within an index, whose rest --before would pass over."""
    index = page["records"][0]["index"]
    records = ask(client, "", **{**wanted, "after": index - 1, "before": index + 1})["records"]
    records += [record for record in page["records"] if record["index"] > index]
    if len(records) == len(page["records"]):
        return page
    older = ask(client, "", **{**wanted, "before": index}, limit=1, newest="true")["records"]
    return {"records": records, "more": bool(older)}


@audit.command(epilog="Example: raftmft audit tail --follow --kind publish")
@_filters
@click.option("-n", "--lines", type=click.IntRange(0, MAX_QUERY_RECORDS), default=10, show_default=True,
              help="How many of the last records to print first.")
@click.option("-f", "--follow", is_flag=True, help="Go on with new records until Ctrl-C.")
@node_options
def tail(
    client: Client, output: str, user: str | None, kind: str | None, path: str | None, lines: int, follow: bool
) -> None:
    """Print the last audit records, one a line, and with --follow those that come."""
    wanted = {"user": user, "kind": kind, "path": _rooted(path)}
    try:
        last = client.get("/api/v1/audit", limit=1, newest="true")["records"]  # of any kind: from there on it is new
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
    """What came after index `at`; waits POLL_S first. Without a quorum there is nothing new."""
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
        click.echo("  ".join(str(record[column]) for column in COLUMNS if record[column] is not None))


@audit.command(epilog="Example: raftmft audit export --file audit.jsonl")
@click.option("--file", "target", type=click.Path(dir_okay=False), help="Where to; standard output unless given.")
@click.option("--after", type=click.IntRange(min=0), default=0, show_default=True, help="Only after this index.")
@_times
@click.option("--format", "form", type=click.Choice(list(FORMATS)), default="jsonl", show_default=True,
              help="csv is safe to open in a spreadsheet, cef is for a SIEM; only jsonl can be verified.")
@node_options
def export(client: Client, output: str, target: str | None, after: int, since: str | None, until: str | None,
           form: str) -> None:
    """Write the audit log as it is hashed, one JSON record a line: times in milliseconds, members by id.

    FILE stands only when all is in it. `raftmft audit verify --file FILE` checks it anywhere, without a cluster.
    """
    done = export_to(client, target, after, form, since=since, until=until)
    if target is None:
        return
    print_json(done) if output == "json" else click.echo(
        f"{counted(done['records'], 'record')} in {target}, through index {done['last_index']}")


@audit.command(epilog="Example: raftmft audit access inbox --since 90d")
@click.argument("folder")
@_times
@node_options
def access(client: Client, output: str, folder: str, since: str | None, until: str | None) -> None:
    """Show who may read the shared FOLDER now, and who opened files in it to read."""
    with progress("going through the audit log"):
        report = ask(client, "/access", folder=folder.strip("/:"), since=since, until=until)
    if output == "json":
        print_json(report)
        return
    print_table(("user", "account", "may read", "except", "groups", "opens", "in place", "first", "last"), [
        [one["user"], one["account"], *(", ".join(one[name]) or None for name in ("may_read", "except", "groups")),
         one["opens"], one["in_place"], one["first"], one["last"]] for one in report["users"]])


for _command in (key, checkpoint, prove, verify, syslog):
    audit.add_command(_command)
