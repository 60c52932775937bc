"""raftmft transfer"""

from __future__ import annotations

import shlex
import time
from datetime import datetime
from itertools import batched
from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import LIMIT_S, Preview, PreviewedCommand
from raftmft.cli.common.inputs import WHOLE_DAY, Moment, any_holder_option, combined
from raftmft.cli.common.output import exit_if_json, note_holders, note_removed, print_table, progress, say, size_text
from raftmft.cli.transfers.documents import COMMANDS
from raftmft.core.audit import transfer_csv
from raftmft.errors import RaftmftError
from raftmft.features.transfers.model import DEFAULT_LIMIT, FAILED, KINDS, MAX_LIMIT, OK, RESULTS, parse_id
from raftmft.text.display import actor_text, clipped, counted, one_line

POLL_S = 0.5
RESEND_PAGE = 500
MAX_REASON_CHARS = 120


@click.group(cls=NodeGroup, epilog="Example: raftmft transfer list --user acme --failed")
def transfer() -> None:
    """Find transfers, and see what happened to a file."""


def _check_id(text: str | None) -> None:
    if text is not None and parse_id(text) is None:
        raise click.UsageError(
            f"'{clipped(text, 64)}' is not the ID of a transfer, such as 1234 or 1234.2; find it "
            "with raftmft transfer list --name NAME"
        )


_HEADINGS = {
    "Filters": "--user --any-holder --visitor --name --kind --result --folder --since --until",
    "Deliveries": "--rule --connection --undelivered --failed",
}
_filter_options = combined(
    click.option("--user", help="Only transfers of this user, also under former names, or through this user's links."),
    any_holder_option,
    click.option(
        "--visitor",
        metavar="TEXT",
        help="Only transfers through links by a recipient or uploader whose address or name contains this text.",
    ),
    click.option(
        "--name",
        metavar="GLOB",
        help="Only files whose name matches, such as 'orders-*.csv'. A pattern with a slash matches the path. "
        "Case is ignored. An upload is also found by later names, by files that rules made from it, and by "
        "their remote names.",
    ),
    click.option("--kind", type=click.Choice(KINDS), help="Only uploads or only downloads."),
    click.option(
        "--failed", is_flag=True, help="Only transfers that have failed, or whose delivery has failed or is unknown."
    ),
    click.option("--rule", metavar="NAME", help="Only transfers that this rule has handled or is going to handle."),
    click.option(
        "--connection", metavar="NAME", help="Only transfers that a rule has pushed or is going to push there."
    ),
    click.option(
        "--undelivered",
        is_flag=True,
        help="Only transfers whose delivery is waiting, retrying, held, unknown or failed. With --rule or "
        "--connection, only that delivery counts.",
    ),
    click.option("--result", type=click.Choice(RESULTS), help="Only transfers with this result."),
    click.option("--folder", help="Only transfers in this shared folder."),
    click.option(
        "--since",
        type=Moment(back=True),
        metavar="TIME",
        help="Only transfers from this time (UTC) on, such as 2026-01-31T08:00:00Z, yesterday, or 2h for 2 hours ago.",
    ),
    click.option(
        "--until",
        type=Moment(WHOLE_DAY, back=True),
        metavar="TIME",
        help="Only transfers before this time (UTC). A day, such as 2026-01-31 or yesterday, is included to its end.",
    ),
    click.option("--before", metavar="ID", help="Only transfers that are older than this one."),
)


@transfer.command(
    "list",
    more_formats=("csv",),
    headings=_HEADINGS,
    epilog="Example: raftmft transfer list --user acme --name '*.csv' --since yesterday",
)
@_filter_options
@click.option(
    "--limit",
    type=click.IntRange(1, MAX_LIMIT),
    help=f"Maximum number of transfers to print.  [default: {DEFAULT_LIMIT}, or all with -o csv]",
)
def list_transfers(client: Client, output: str, failed: bool, undelivered: bool, **filters: Any) -> None:
    """List uploads and downloads with their results, newest first.

    A transfer is listed when it has ended. DELIVERY is the worst state among its rules, or none if no rule matched.
    That includes chained rules, and a dropped event counts as failed. Every node gives the same rows and
    IDs, and a pending upload keeps its ID. With -o csv, the output is UTF-8 that is safe to open in a spreadsheet.
    """
    _check_id(filters["before"])
    filters["failed"] = "true" if failed else None
    filters["undelivered"] = "true" if undelivered else None
    if output == "csv":
        _print_csv(client, filters)
        return
    page = _complete(client, "/api/v1/transfers", accepts_recent=output != "json", **filters)
    if not page["next"]:
        note_removed(page)
    note_holders(page)
    exit_if_json(output, page)
    print_table(
        ("id", "time", "kind", "protocol", "user", "path", "size", "result", "delivery", "reason"),
        [
            [
                one["id"],
                one["time"],
                one["kind"],
                one.get("protocol") or None,
                _user(one),
                _path(one),
                _size(one),
                _result(one),
                _delivery(one) or None,
                clipped(_reason(one) or _cause(one), MAX_REASON_CHARS) or None,
            ]
            for one in page["transfers"]
        ],
    )
    if page["next"]:
        click.echo(f"there are older transfers: continue with --before {page['next']}", err=True)
    elif not page["transfers"] and filters["name"] and not set("*?[") & set(filters["name"]):
        click.echo(
            f"no file has exactly this name; to search for a part of a name, use --name "
            f"'*{one_line(filters['name'])}*'",
            err=True,
        )


def _print_csv(client: Client, filters: dict[str, Any]) -> None:
    """Prints all matching transfers page by page, or only the first page if the filters have a limit."""
    query: dict[str, Any] = filters | {"limit": filters["limit"] or transfer_csv.PAGE_ROWS}
    page = _complete(client, "/api/v1/transfers", **query)
    note_holders(page)
    click.echo((transfer_csv.CSV_HEADER + transfer_csv.csv_rows(page["transfers"])).encode(), nl=False)
    while page["next"] and not filters["limit"]:
        page = _complete(client, "/api/v1/transfers", warns=False, **query | {"before": page["next"]})
        click.echo(transfer_csv.csv_rows(page["transfers"]).encode(), nl=False)
    if page["next"]:
        click.echo(f"there are older transfers: omit --limit, or continue with --before {page['next']}", err=True)
    else:
        note_removed(page)


@transfer.command(epilog="Example: raftmft transfer show 1234")
@click.argument("id_", metavar="ID")
@click.option(
    "--name",
    metavar="GLOB",
    help="Only the steps of the files that match, such as one entry of an archive, and of their copies.",
)
def show(client: Client, output: str, id_: str, name: str | None) -> None:
    """Show a transfer and everything that happened to its file.

    ID is from 'raftmft transfer list'. The timeline follows the file across renames, links and rules. For a download,
    it is the timeline of the upload that was downloaded.
    """
    _check_id(id_)
    _complete(client, "/api/v1/transfers", warns=False, limit=1)
    one = _complete(client, f"/api/v1/transfers/{quote(id_)}", name=name)
    note_removed(one)
    exit_if_json(output, one)
    first = one["timeline"][0]["transfer"]
    is_whole = not one["more"] and not name and not one["limited"]
    facts = {
        "transfer": f"{one['id']} ({one['kind']})",
        "result": ": ".join(filter(None, (_result(one), _reason(one)))),
        "delivery": _delivery(one),
        "time": one["time"],
        "user": _user(one),
        "path": one["path"],
        "size": _size(one),
        "digest": one["digest"],
        "from": one["address"],
        "protocol": one.get("protocol"),
        "client": one["client"],
        "member": one["member"],
        "upload": first if first != one["id"] else None,
        "now at": ", ".join(one["locations"])
        or ("nowhere" if one["timeline"][0]["step"] == "uploaded" and one["result"] == OK and is_whole else ""),
    }
    for label, value in facts.items():
        if value:
            click.echo(f"{label + ':':<10}{one_line(value)}")
    for delivery in one["deliveries"]:
        click.echo(f"{'rule:':<10}{one_line(_rule_text(delivery))}")
    click.echo()
    print_table(
        ("time", "step", "state", "what happened"),
        [[step["time"], step["step"], step["state"], _text(step, one["id"])] for step in one["timeline"]],
    )
    if one["limited"]:
        click.echo("note: a manager sees only what their own users did with the file", err=True)
    if one["more"]:
        click.echo(
            "the timeline is too long to show in full; select files with --name, or see raftmft audit query "
            "--path for all records",
            err=True,
        )
    elif (
        name
        and not one["limited"]
        and not one["locations"]
        and {step["step"] for step in one["timeline"][1:]} <= {"unmatched"}
    ):
        click.echo(f"no file of this transfer matches '{one_line(name)}'; omit --name to see all", err=True)


@transfer.command(
    cls=PreviewedCommand,
    headings=_HEADINGS,
    epilog="Example: raftmft transfer resend --connection erp --since yesterday",
)
@click.argument("id_", metavar="[ID]", required=False)
@_filter_options
@click.option(
    "--resume",
    type=click.IntRange(1),
    metavar="RUN",
    help="Continue an interrupted resend by filter, without the files that it has sent.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Send the file as the newest version, even if a correction has followed. This does not override "
    "overwrite=no. To undo it, resend the correction with --force.",
)
def resend(client: Client, output: str, preview: Preview, id_: str | None, force: bool, **filters: Any) -> None:
    """Send one file again, or all uploads that match the filters.

    For the ID of an upload, the rule that has handled it runs again on the same content, or on its whole batch. For a
    download, the file is put back so that it can be fetched again. The content must still exist in a file, a version or
    the trash. It may have been moved, renamed or copied. A file that is put back needs a free name, and triggers no
    rules.

    With an ID, --rule chooses the rule, which can be a later one of a chain. This is needed if several rules have
    handled the file, unless only one of them pushes. With --connection, the rule delivers only to that connection: its
    other pushes, copies and notifications are not repeated. Filters select up to 20,000 uploads, which are sent in the
    order of their arrival. The preview counts those that cannot be sent, and the others are sent without them.

    The resend is refused if the upload failed, the rule is disabled, the file has a waiting or failed event, or a new
    user has the name of its removed sender. A resent file never joins another batch.

    The event has a new idempotency key. Its move makes a copy, and its delete removes only what the resend has made. If
    a target has the same content, the action succeeds. Other content that may not be replaced fails the event at once.
    PGP gives other content each time, so the partner must have removed the first file.
    """
    _check_id(id_)
    given = {name: value for name, value in {**filters, "force": force}.items() if value}
    if id_ and given.keys() - {"rule", "connection", "force"}:
        raise click.UsageError("give either an ID or filters; an ID takes only --rule, --connection and --force.")
    _complete(client, "/api/v1/transfers", limit=1)
    if not id_:
        _resend_all(client, output, preview, given)
        return
    preview.confirm("transfer resend", f"Send transfer {id_} again?", id=id_, **given)
    value = client.call("POST", f"/api/v1/transfers/{quote(id_)}/resend", {"force": force, **given}, timeout_s=LIMIT_S)
    queued = f"{counted(value['files'], 'file')} queued for rule {value['rule']}; see raftmft transfer show {id_}"
    say(output, value, queued if value["rule"] else one_line(f"{value['path']} can be downloaded again"))


def _resend_all(client: Client, output: str, preview: Preview, query: dict[str, Any]) -> None:
    (plan,) = preview.confirm_all("transfer resend-all", "Send these files again?", [query])
    if plan["refusal"]:
        raise RaftmftError(plan["refusal"])
    body = {
        name: value for name, value in (query | plan).items() if name in ("connection", "force", "run", "previewed")
    }
    # The options have absolute times, so that the command selects the same transfers later.
    options = " ".join(
        f"--{name.replace('_', '-')}" + ("" if value is True else f"={shlex.quote(str(value))}")
        for name, value in (query | {"resume": plan["run"]}).items()
    )
    click.echo(f"if this is interrupted, continue without duplicates: raftmft transfer resend {options}", err=True)
    left = len(plan["deliveries"])
    total: dict[str, Any] = {"files": 0, "skipped": []}
    try:
        with progress("resending") as show:
            for page in batched(plan["deliveries"], RESEND_PAGE, strict=False):
                show(f"{counted(total['files'], 'file')} queued, {left:,} left")
                value = client.call("POST", "/api/v1/transfers/resend", body | {"deliveries": page}, timeout_s=LIMIT_S)
                total = {name: total[name] + value[name] for name in total}
                left -= len(page)
    finally:
        for one in total["skipped"]:
            click.echo(one_line("skipped transfer {transfer}: {reason}".format(**one)), err=True)
        if left:
            queued = counted(total["files"], "file")
            click.echo(f"stopped with at least {queued} queued; continue with the command above", err=True)
    say(output, total, f"{counted(total['files'], 'file')} queued; see raftmft event list")


def _complete(client: Client, path: str, *, warns: bool = True, accepts_recent: bool = False, **query: Any) -> Any:
    """Returns an answer of the node, after waiting until its index has all records. Prints the answer's warnings.

    With `accepts_recent`, it does not wait for records that are older than the whole page.
    """

    def must_wait() -> bool:
        if not accepts_recent or not (indexed := answer.get("indexed_since")):
            return bool(answer["indexing"])
        since = query.get("since")
        return not (answer["next"] or (since and datetime.fromisoformat(since) > datetime.fromisoformat(indexed)))

    answer = client.get(path, **query)
    if must_wait():
        click.echo("waiting for this node to index the audit log; Ctrl-C does not stop the indexing", err=True)
        with progress("indexing") as tell:
            while must_wait():
                counts = "{done:,} of {total:,} audit records".format(**answer["indexing"])
                if answer["indexing"]["error"]:
                    raise RaftmftError(
                        f"the transfer index of this node has only {counts}, and cannot be updated: "
                        f"{answer['indexing']['error']}; fix this, or ask another node"
                    )
                tell(counts)
                time.sleep(POLL_S)
                answer = client.get(path, **query)
    if answer["indexing"]:
        click.echo(
            f"warning: this node is still indexing the audit records before {answer['indexed_since']}, so "
            "details of transfers that began earlier may be missing",
            err=True,
        )
    for warning in answer["warnings"] if warns else ():
        click.echo(f"warning: {warning}", err=True)
    return answer


def _user(one: dict[str, Any]) -> str | None:
    user = one["user"] if one.get("account") in (None, one["user"]) else f"{one['account']} (as {one['user']})"
    return actor_text(user, one.get("link"), one.get("visitor_email"), one.get("visitor_name")) or None


def _path(one: dict[str, Any]) -> str | None:
    if matched := one.get("matched"):
        return f"{one['path']} -> {matched[0]}" + " and others" * (len(matched) > 1)
    return one["path"] or None


def _size(one: dict[str, Any]) -> str | None:
    return None if one["size"] is None else size_text(one["size"])


def _result(one: dict[str, Any]) -> str:
    return str(one["result"]) + (f" ({one['times']} times)" if one["times"] > 1 else "")


def _reason(one: dict[str, Any]) -> str:
    return ": ".join(filter(None, (one["reason"], one["detail"])))


def _delivery(one: dict[str, Any]) -> str:
    resends = sorted({delivery["resend"] for delivery in one["deliveries"]} - {"", "done"})
    return str(one["delivery"]) + (f" (resend {', '.join(resends)})" if resends else "")


def _cause(one: dict[str, Any]) -> str:
    """Returns the cause of the worst delivery, if it has one."""
    worst = (delivery for delivery in one["deliveries"] if delivery["state"] == one["delivery"])
    return next((f"rule {delivery['rule']}: {delivery['cause']}" for delivery in worst if delivery["cause"]), "")


def _rule_text(delivery: dict[str, Any]) -> str:
    connections = f" to {', '.join(delivery['connections'])}" if delivery["connections"] else ""
    resend = delivery["resend"] and f", resend {delivery['resend']}"
    cause = delivery["cause"] and f": {delivery['cause']}"
    return f"{delivery['rule']}{connections}: {delivery['state']}{resend} [event {delivery['event']}]{cause}"


def _text(step: dict[str, Any], shown_id: str) -> str:
    """Returns a step's sentence, with the ID of the transfer or failed event that it refers to."""
    if step["transfer"] not in (None, shown_id):
        return f"{step['text']} [transfer {step['transfer']}]"
    return f"{step['text']} [event {step['event']}]" if step["event"] and step["state"] == FAILED else str(step["text"])


for _command in COMMANDS:
    transfer.add_command(_command)
