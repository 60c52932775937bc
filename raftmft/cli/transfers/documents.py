"""raftmft transfer receipt, verify and report"""

from __future__ import annotations

import json
from typing import IO, Any
from urllib.parse import quote

import click

from raftmft.cli.audit.export import READ_LIMIT_S
from raftmft.cli.common.client import Client, NodeCommand
from raftmft.cli.common.inputs import public_key, read_bytes
from raftmft.cli.common.output import output_option, print_json, print_table, progress, say, size_text
from raftmft.errors import RaftmftError
from raftmft.text.display import actor_text, counted, one_line

MAX_RECEIPT_BYTES = 4 << 20
_file_option = click.option(
    "--file", "target", type=click.Path(dir_okay=False), help="The file to write.  [default: standard output]"
)


@click.command(cls=NodeCommand, epilog="Example: raftmft transfer receipt 1042 --file receipt.html")
@click.argument("transfer_id", metavar="ID")
@click.option("--connection", metavar="NAME", help="Prove the file's last push to this connection instead.")
@_file_option
def receipt(client: Client, output: str, transfer_id: str, connection: str | None, target: str | None) -> None:
    """Write a signed receipt for a transfer.

    ID is a successful upload or download from 'raftmft transfer list'. The receipt is an HTML page that a partner can
    keep, print, and check with 'raftmft transfer verify'. With -o json, it is a JSON document instead. The page has no
    scripts or external resources, and shows the fingerprint of the audit key.
    """
    with progress("signing the receipt"):
        issued = client.get(
            f"/api/v1/transfers/{quote(transfer_id, safe='')}/receipt", READ_LIMIT_S, connection=connection
        )
    _write(target, json.dumps(issued["receipt"]) + "\n" if output == "json" else issued["html"])
    if target is not None:
        transfer = issued["receipt"]["transfer"]
        say(output, {"file": target}, f"the receipt for the {transfer['kind']} of {transfer['name']} is in {target}")


@click.command(epilog="Example: raftmft transfer verify receipt.html --key audit.pub --file orders.csv")
@click.argument("source", metavar="RECEIPT")
@click.option(
    "--key",
    "key_file",
    metavar="FILE",
    required=True,
    help="File with the issuer's public key, as 'raftmft audit key' prints it.",
)
@click.option(
    "--file",
    "content",
    type=click.File("rb"),
    help="Also check that this file has the size and the digest in the receipt.",
)
@output_option
def verify(source: str, key_file: str, content: IO[bytes] | None, output: str) -> None:
    """Verify a receipt, without contacting a node.

    RECEIPT is the page or the JSON document that 'raftmft transfer receipt' wrote. The exit code is 1 if its text or
    its proof was changed, if another key has signed it, or if it does not prove the content of --file. Changed line
    endings and a byte order mark are tolerated.
    """
    from raftmft.features.transfers.reports import receipts

    proven = receipts.verified(read_bytes(source, "the receipt", most_bytes=MAX_RECEIPT_BYTES), public_key(key_file))
    if content is not None:
        receipts.check_file(proven, content)
    transfer = proven["transfer"]
    checkpoint = proven["checkpoint"]
    size = "size not recorded" if transfer["size"] is None else counted(transfer["size"], "byte")
    who = actor_text(transfer["user"], *map(transfer.get, ("link", "visitor_email", "visitor_name")))
    origin = transfer.get("pulled_from")
    pulled = [f"the job {origin['job']} fetched it from {origin['path']} on {origin['connection']}"] if origin else []
    lines = [
        f"the receipt is genuine: {checkpoint['cluster']} signed it at {checkpoint['time']}",
        f"{who} {transfer['kind']}ed {transfer['path']} ({size}) at {transfer['time']}",
        *pulled,
        *(["connection {connection}: {confirmation}".format(**push)] if (push := transfer.get("pushed_to")) else []),
        f"{transfer['algorithm']} digest: {transfer['digest'] or 'not recorded'}",
        *["your file has this size and digest"] * (content is not None),
    ]
    say(
        output,
        {"ok": True, "transfer": transfer, "checkpoint": checkpoint, "file_checked": content is not None},
        "\n".join(map(one_line, lines)),
    )


@click.command(
    cls=NodeCommand, epilog="Example: raftmft transfer report --user acme --period week --zone Europe/Berlin"
)
@click.option("--user", metavar="NAME", help="Report on this partner.")
@click.option("--group", metavar="NAME", help="Report on each user of this group.")
@click.option(
    "--connection", metavar="NAME", help="List the files pushed to this connection, and the undelivered ones."
)
@click.option(
    "--period",
    type=click.Choice(["day", "week", "month"]),
    default="day",
    show_default=True,
    help="A calendar day or month, or a week from Monday to Sunday.",
)
@click.option(
    "--date",
    metavar="DATE",
    help="A day in the period, such as 2026-01-31 or today, or the month, such as 2026-01.  [default: the last "
    "complete period]",
)
@click.option(
    "--zone",
    metavar="ZONE",
    default="UTC",
    show_default=True,
    help="The time zone in which days begin, such as Europe/Berlin.",
)
@click.option(
    "--format",
    "form",
    type=click.Choice(["table", "csv", "html", "json"]),
    help="csv: one row for each partner. html: a page to print or send.  [default: by the extension of "
    "--file, or else as -o]",
)
@_file_option
def report(client: Client, output: str, form: str | None, target: str | None, **query: str | None) -> None:
    """Report each partner's volumes, failures and misses.

    Without --user or --group, the report has every user who had a transfer or a miss in the period. To mail a report
    regularly, add a rule with a schedule and the action 'report', which waits while a member is indexing. Failures are
    counted by reason. Misses that concern no particular user are omitted, and so are the names of visitors of a removed
    user's links. The current period is marked as incomplete.
    """
    from raftmft.features.transfers.reports import formats

    if query["user"] is not None and query["group"] is not None:
        raise click.UsageError("give --user or --group, not both.")
    extension = (target or "").rpartition(".")[2].lower()
    form = form or (extension if extension in ("csv", "html", "json") else output)
    if query["period"] == "month" and form in ("table", "csv"):  # a node that lacks the flag lacks months too
        query["totals_only"] = "true"
    with progress("computing the report"):
        value = client.get("/api/v1/reports/transfers", READ_LIMIT_S, **query)
    if form == "table" and target is None:
        _print_report(value)
    elif form == "json" and target is None:
        print_json(value)
    else:
        formatters = {
            "csv": formats.as_csv,
            "html": formats.as_html,
            "table": formats.as_text,
            "json": lambda document: json.dumps(document) + "\n",
        }
        _write(target, formatters[form](value))
    if target is not None:
        count = len(value["partners"]) + bool(query["connection"])
        say(output, {"file": target, "partners": count}, f"the report on {counted(count, 'partner')} is in {target}")


def _print_report(value: dict[str, Any]) -> None:
    from raftmft.features.transfers.reports import formats

    click.echo(f"{formats.title_of(value)} ({value['zone']})" + ", so far" * (not value["complete"]))
    if value.get("connection"):
        print_table(formats.FILE_COLUMNS, formats.file_rows(value))
        return
    print_table(
        ("user", "uploads", "uploaded", "downloads", "downloaded", "pending", "misses", "failures"),
        [
            (
                one["user"],
                one["uploads"],
                size_text(one["upload_bytes"]),
                one["downloads"],
                size_text(one["download_bytes"]),
                one["pending"],
                len(one["misses"]),
                formats.failures_text(one) or None,
            )
            for one in value["partners"]
        ],
    )
    for one in value["partners"]:
        for line in formats.visitor_lines(one):
            click.echo(one_line(f"the numbers of {one['user']} include, through links, {line}"))


def _write(target: str | None, text: str) -> None:
    """Writes UTF-8, whatever the locale is."""
    if target is None:
        click.echo(text.encode(), nl=False)
        return
    try:
        with open(target, "wb") as stream:
            stream.write(text.encode())
    except OSError as error:
        raise RaftmftError(f"{target} cannot be written: {error.strerror}") from None


COMMANDS = (receipt, verify, report)
