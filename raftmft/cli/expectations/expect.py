"""raftmft expect"""

from __future__ import annotations

import posixpath
import re
from datetime import date
from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import WHOLE_DAY, DurationOrNone, Moment, Size, combined, read_bytes
from raftmft.cli.common.output import exit_if_json, print_list, print_table, print_warnings, say, second
from raftmft.cli.common.terms import given, print_problems, print_terms
from raftmft.cli.rules.rule import selection_options
from raftmft.core.expectations.records import MAX_COUNT, MISS_STATES
from raftmft.errors import ConfigError
from raftmft.text.amounts import duration_text, size_text
from raftmft.text.display import counted, one_line
from raftmft.text.encodings import text_of_bytes
from raftmft.text.holidays import is_date
from raftmft.text.schedules import FORMS

ROUTE = "/api/v1/expectations"
MAX_HOLIDAY_FILE_BYTES = 2 << 20
MAX_LISTED_HOLIDAYS = 30
_ID = click.IntRange(min=1)


_options = combined(
    click.option(
        "--names",
        "--pattern",
        metavar="PATTERNS",
        help="The file names, such as 'orders-*.csv'. {{date}}, {{yyyy}}, {{yy}}, {{mm}} and {{dd}} stand for "
        "the deadline's date.  [default: any name]",
    ),
    click.option(
        "--folder",
        metavar="FOLDER",
        help="Where the files arrive, including subdirectories: a shared folder, /:FOLDER/path or /USER/path; "
        "'none' for anywhere.",
    ),
    selection_options,
    click.option("--user", metavar="NAME", help="The user who uploads the files; 'none' for anyone."),
    click.option("--by", metavar="HH:MM", help="The deadline as a time of day. Separate several with commas."),
    click.option("--days", metavar="DAYS", help="With --by: the days of the week, such as mon-fri.  [default: daily]"),
    click.option("--schedule", metavar="WHEN", help=f"Instead of --by: the deadlines as {FORMS}."),
    click.option("--zone", metavar="ZONE", help="The time zone, such as Europe/Berlin.  [default: UTC]"),
    click.option(
        "--notify",
        multiple=True,
        metavar="ADDRESS",
        help="Mail this address when a deadline is missed, and again when the file follows. Repeat it to give the "
        "whole list; 'none' for nobody.",
    ),
    click.option(
        "--holiday",
        "--holidays",
        "holidays",
        multiple=True,
        metavar="DAY",
        help="A day without deadlines, such as 2027-12-24, 12-25 (every year), 12-24..12-31, easter+1 or "
        "05-last-mon. Repeat it to give the whole list; 'none' for no holidays.",
    ),
    click.option(
        "--holiday-file",
        metavar="FILE",
        help="Read the holidays from an iCalendar file, or from a file with one on each line. Together with "
        "any --holiday, they replace the whole list.",
    ),
    click.option(
        "--holiday-include",
        multiple=True,
        metavar="TEXT",
        help="Take only the file's entries that contain this text, in any case. To search one field, begin "
        "with summary:, description:, category:, location: or kind:. Can be repeated.",
    ),
    click.option(
        "--holiday-exclude",
        multiple=True,
        metavar="TEXT",
        help="Leave out the file's entries that contain this text. Written like --holiday-include.",
    ),
    click.option(
        "--window",
        "window_s",
        type=DurationOrNone(),
        metavar="DURATION",
        help="Count only files that arrive within this time before a deadline, such as 6h; 'none' to count "
        "all since the previous deadline.  [default: none]",
    ),
    click.option(
        "--min-count",
        type=click.IntRange(1, MAX_COUNT),
        metavar="N",
        help="The number of different paths that must arrive for each deadline.  [default: 1]",
    ),
    click.option("--min-size", "min_bytes", type=Size(), metavar="SIZE", help="Do not count smaller files."),
    click.option(
        "--date-offset",
        type=click.IntRange(-366, 366),
        metavar="DAYS",
        help="Days to add to the deadline's date in the names; -1 for the day before.  [default: 0]",
    ),
    click.option(
        "--offset-days",
        metavar="DAYS",
        help="The days that --date-offset counts: calendar, business, or days of the week such as sun-thu. "
        "The last two skip holidays.  [default: calendar]",
    ),
    click.option(
        "--collect-within",
        "collect_s",
        type=DurationOrNone(),
        metavar="DURATION",
        help="Instead of deadlines: report each file that nobody has completely downloaded within this time, "
        "such as 4h.",
    ),
    click.option("--enabled/--disabled", default=None, help="Whether the expectation is checked."),
    click.option("--note", metavar="TEXT", help="A note for other administrators."),
    click.option(
        "--dry-run",
        is_flag=True,
        default=None,
        help="Show the next deadline and all entries of the holiday file, without changing anything.",
    ),
)

_HEADINGS = {
    "Which files count": "--path --exclude --window --min-*",
    "Dates in names": "--date-offset --offset-days",
    "Holidays": "--holiday*",
}


@click.group(cls=NodeGroup, epilog="Example: raftmft expect add orders --user acme --names '*.csv' --by 06:00")
def expect() -> None:
    """Report files that do not arrive or are not collected.

    An expectation says which files must arrive by a deadline, or must be downloaded within a time. A miss appears in
    'raftmft status', is mailed to the addresses of --notify, and triggers the rules on file-missed. A late file
    resolves it.

    Misses that occur together, or while the previous mail is waiting, share one mail, even across expectations. Beyond
    mail.per_address mails an hour, the next one is delayed.
    """


@expect.command(
    headings=_HEADINGS,
    epilog="Example: raftmft expect add orders --folder inbox --names 'orders-{{date}}.csv' --by 06:00 "
    "--days mon-fri --zone Europe/Berlin --notify ops@example.com",
)
@click.argument("name")
@_options
def add(client: Client, output: str, name: str, **fields: Any) -> None:
    """Add an expectation.

    NAME is the name of the new expectation. Give at least one of --path, --folder and --user, and one of --by,
    --schedule and --collect-within. The command warns if nobody would be told of a miss, or if one year's holidays
    exceed four working weeks.
    """
    _report(output, client.call("POST", ROUTE, {"name": name, **_body(fields)}), name, "added", fields["dry_run"])


@expect.command(
    "set",
    headings=_HEADINGS,
    epilog="Example: raftmft expect set orders --holiday-file us.ics "
    "--holiday-include 'kind:Federal Holiday' --dry-run",
)
@click.argument("name")
@_options
def set_expectation(client: Client, output: str, name: str, **fields: Any) -> None:
    """Change an expectation.

    NAME is the expectation. Settings that you omit are kept, and so are its misses. A new schedule applies from now on.
    """
    _report(output, client.call("PATCH", _route(name), _body(fields, needed=True)), name, "changed", fields["dry_run"])


@expect.command("list", epilog="Example: raftmft expect list")
@click.option("--user", metavar="NAME", help="Only expectations of this user, and of the user's directories.")
def list_expectations(client: Client, output: str, user: str | None) -> None:
    """List the expectations, their states and their next deadlines.

    An expectation is shown as broken while its user or folder does not exist. The command warns if more files were
    waiting for collection than an expectation can track.
    """
    found = client.get(ROUTE, user=user)["expectations"]
    exit_if_json(output, found)
    print_table(
        ("name", "state", "progress", "next deadline", "open misses", "files"),
        [
            (one["name"], one["state"], _progress(one), one["deadline_local"], one["open_misses"], _files(one))
            for one in found
        ],
    )
    print_problems("expectation", "is broken", *found)


@expect.command(epilog="Example: raftmft expect show orders")
@click.argument("name")
def show(client: Client, output: str, name: str) -> None:
    """Show an expectation's settings, progress and next deadlines.

    NAME is the expectation.
    """
    one = client.get(_route(name))
    exit_if_json(output, one)
    holidays = sorted(one["holidays"], key=_is_past)
    more = len(one["holidays"]) - MAX_LISTED_HOLIDAYS
    business_days = ", ".join(one["business_days"])
    print_terms(
        {
            "name": one["name"],
            "state": one["state"],
            "files": _files(one),
            "when": one["when"],
            "holidays": ", ".join(holidays[:MAX_LISTED_HOLIDAYS]) + f" and {more} more" * (more > 0),
            "window": one["window_s"] and duration_text(one["window_s"]),
            "minimum_size_bytes": one["min_bytes"],
            "date_offset": one["date_offset"],
            "offset_days": business_days and f"{business_days}, except holidays",
            "notify": ", ".join(one["notify"]),
            "note": one["note"],
            "disabled": not one["enabled"],
            "progress": _progress(one),
            "expected_next": one["expected_names"] != one["names"] and one["expected_names"],
            "last_file": one["last_file"] and f"{one['last_file']} at {second(one['last_arrival'])}",
            "misses": f"{one['open_misses']} open, {one['missed']} in total",
        }
    )
    for file in one["current_files"]:
        when = f"to be collected by {second(file['time'])}" if one["collect_s"] else f"at {second(file['time'])}"
        click.echo(
            one_line(
                f"{'waiting' if one['collect_s'] else 'arrived'}: {file['file']} ({size_text(file['size'])}) {when}"
            )
        )
    if one["next_deadlines"]:
        click.echo("\n  ".join(["next deadlines:", *(deadline["local"] for deadline in one["next_deadlines"])]))
    print_problems("expectation", "is broken", one)
    print_warnings(one["warnings"])


@expect.command(cls=PreviewedCommand, epilog="Example: raftmft expect remove orders")
@click.argument("name")
def remove(client: Client, output: str, preview: Preview, name: str) -> None:
    """Remove an expectation and its misses.

    NAME is the expectation. To keep its history, disable it with 'raftmft expect set' instead.
    """
    preview.confirm("expect remove", f"Remove the expectation {name}?", name=name)
    say(output, client.call("DELETE", _route(name)), f"expectation {name} removed")


@expect.command(epilog="Example: raftmft expect misses --state open")
@click.argument("name", required=False)
@click.option("--state", type=click.Choice(MISS_STATES), help="Only misses in this state.")
@click.option("--open", "only_open", is_flag=True, help="The same as --state open.")
@click.option("--user", metavar="NAME", help="Only misses that concern this user.")
@click.option(
    "--since",
    type=Moment(back=True),
    metavar="TIME",
    help="Only deadlines from this time on, such as 2027-03-01, yesterday or 7d.",
)
@click.option("--until", type=Moment(WHOLE_DAY, back=True), metavar="TIME", help="Only deadlines before this time.")
@click.option("--before", type=_ID, metavar="ID", help="Only misses older than the one with this ID.")
@click.option(
    "--limit", type=click.IntRange(1, 10_000), default=100, show_default=True, help="Maximum number of misses to list."
)
def misses(client: Client, output: str, only_open: bool, **query: Any) -> None:
    """List misses, newest first.

    With NAME, only those of that expectation. The last 500 misses of each expectation are kept. Closed ones are deleted
    first, and the audit log keeps all as records of the kind expectation.
    """
    value = client.get("/api/v1/misses", **query | ({"state": "open"} if only_open else {}))
    print_list(
        output,
        value["misses"],
        ("id", "deadline", "expectation", "state", "what happened"),
        lambda one: (
            one["id"],
            second(one["deadline"]),
            one["name"],
            one["state"],
            "; ".join(filter(None, (one["text"], one["resolution"]))),
        ),
    )
    if value["more"]:
        click.echo(f"there are more: add --before {value['misses'][-1]['id']}", err=True)


@expect.command(epilog="Example: raftmft expect dismiss 17")
@click.argument("number", metavar="[ID]", type=_ID, required=False)
@click.option("--all", "name", metavar="NAME", help="Instead of ID: dismiss all open misses of this expectation.")
def dismiss(client: Client, output: str, number: int | None, name: str | None) -> None:
    """Close a miss whose file is no longer expected.

    ID is a number from 'raftmft expect misses'. The miss stays in the history, and the next file counts for the next
    deadline.
    """
    if (number is None) == (name is None):
        raise click.UsageError("give either an ID or --all NAME.")
    value = client.call("POST", "/api/v1/misses/dismiss", given({"id": number, "name": name}))
    nothing = f"miss {number} is already closed" if number else f"expectation {name} has no open misses"
    say(output, value, f"{counted(value['dismissed'], 'miss', 'misses')} dismissed" if value["dismissed"] else nothing)


def _body(fields: dict[str, Any], *, needed: bool = False) -> dict[str, Any]:
    if empty := [name for name, value in fields.items() if value == "" and name != "note"]:
        raise click.UsageError(f"--{empty[0].replace('_', '-')} is empty; give it a value, or write none to remove it.")
    if (file := fields["holiday_file"]) is not None:
        fields |= {"holiday_file": _holiday_text(file) or "\n", "holidays": fields["holidays"] or ("none",)}
    return given(fields, needed=needed)


def _holiday_text(file: str) -> str:
    data = read_bytes(file, "the holiday file", most_bytes=MAX_HOLIDAY_FILE_BYTES)
    # iCalendar permits folding a line inside a UTF-8 character.
    data = re.sub(rb"(?<=[\x80-\xf4])\r?\n[ \t](?=[\x80-\xbf])", b"", data)
    try:
        return text_of_bytes(data)
    except ValueError as error:
        raise ConfigError(f"the holiday file {file}: {error}") from None


def _report(output: str, value: dict[str, Any], name: str, done: str, is_dry_run: bool) -> None:
    deadline = value["deadline_local"] and f"; its next deadline is {value['deadline_local']}"
    names = f", for {value['expected_names']}" if is_dry_run and deadline else ""
    say(output, value, one_line(f"expectation {name} {'would be ' * bool(is_dry_run)}{done}{deadline}{names}"))
    if output != "json" and value.get("holiday_import"):
        _print_import(value["holiday_import"], is_complete=is_dry_run)
    print_warnings(value["warnings"])


def _print_import(imported: dict[str, Any], *, is_complete: bool) -> None:
    click.echo("\n".join(map(one_line, imported["summary"])))
    is_cut = False
    for key, columns in (("taken", ("holiday", "name", "kind")), ("left_out", ("left out", "name", "kind", "reason"))):
        rows = imported[key]
        if not is_complete and len(rows) > MAX_LISTED_HOLIDAYS:
            rows = sorted(rows, key=lambda row: _is_past(row["day"]))[:MAX_LISTED_HOLIDAYS]
            is_cut = True
        if rows:
            click.echo()
            print_table(columns, [[row[field] for field in ("day", *columns[1:])] for row in rows])
    if is_cut:
        click.echo("\nthere are more: repeat the import with raftmft expect set --dry-run to list all")


def _is_past(holiday: str) -> bool:
    return is_date(holiday) and holiday < date.today().isoformat()


def _files(one: dict[str, Any]) -> str:
    where = posixpath.join(one["folder"], one["path"]) if one["path"] else one["folder"]
    parts = {"from": one["user"], "in": where, "except": ", ".join(one["exclude"])}
    return " ".join([one["names"], *(f"{word} {text}" for word, text in parts.items() if text)])


def _progress(one: dict[str, Any]) -> str:
    if not one["enabled"]:
        return ""
    return f"{one['files']} to collect" if one["collect_s"] else f"{one['files']} of {one['min_count']} arrived"


def _route(name: str) -> str:
    if "/" in name:
        raise click.UsageError("an expectation's name has no slash; see raftmft expect list.")
    return f"{ROUTE}/{quote(name or ' ', safe='')}"
