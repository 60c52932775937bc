"""raftmft retention, raftmft hold"""

from __future__ import annotations

from typing import Any
from urllib.parse import quote, urlencode

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import Duration, ParsedType, Size, as_text
from raftmft.cli.common.output import exit_if_json, print_list, print_table, say, size_text
from raftmft.core.retention.enforcement.policies import FOREVER_S, MAX_VERSIONS, NO_TRASH, period_text
from raftmft.text.amounts import unambiguous
from raftmft.text.display import counted

ROUTE = "/api/v1/retention"
WAITS = "requested, but nothing has changed yet: a second keeper must run the same command within 7 days"


class RetentionPeriod(ParsedType):
    """A duration, "forever" or "off", in seconds."""

    name = "period"

    def read(self, text: str) -> int:
        """Returns the period in seconds."""
        words = {"off": 0, "forever": FOREVER_S}
        return words[text] if text in words else Duration(FOREVER_S // 86_400, 0).read(unambiguous(text))


class OwnTrashPeriod(ParsedType):
    """The `trash_s` of a policy."""

    name = "period"

    def read(self, text: str) -> int:
        """Returns 0 for "default", NO_TRASH for "off", and otherwise the period in seconds."""
        return 0 if text == "default" else RetentionPeriod().read(text) or NO_TRASH


@click.group(cls=NodeGroup, epilog="Example: raftmft retention set /:inbox --delete-after 90d --trash 14d")
def retention() -> None:
    """Manage expiry, versions, trash and write-once.

    Each shared folder and home can have a retention policy. Weakening write-once protection requires two keepers; see
    'raftmft retention keepers'.
    """


@retention.command(
    "set", cls=PreviewedCommand, epilog="Example: raftmft retention set /:inbox --archive-after 30d --to /:archive"
)
@click.argument("path", type=as_text)
@click.option("--delete-after", type=RetentionPeriod(), help="Delete files this long after they were published.")
@click.option(
    "--archive-after",
    type=RetentionPeriod(),
    help="Move files to the folder given by --to this long after they were published.",
)
@click.option("--to", type=as_text, metavar="/:FOLDER", help="The destination folder for --archive-after.")
@click.option(
    "--versions", type=click.IntRange(0, MAX_VERSIONS), help="Number of earlier versions to keep of each file."
)
@click.option(
    "--trash",
    "trash_s",
    type=OwnTrashPeriod(),
    help="How long deleted and replaced files are kept, or 'off', or 'default'.",
)
@click.option(
    "--max-kept",
    "max_kept_bytes",
    type=Size(),
    help="Delete the oldest trash early, within a minute, if more than this is kept; 0 for no limit.",
)
@click.option(
    "--write-once",
    "write_once_s",
    type=RetentionPeriod(),
    help="Prevent files from being changed or deleted for this long. Shortening the period requires two keepers.",
)
def set_policy(
    client: Client,
    output: str,
    preview: Preview,
    path: str,
    delete_after: int | None,
    archive_after: int | None,
    to: str | None,
    **terms: Any,
) -> None:
    """Set the retention policy of a folder or home.

    PATH is /:FOLDER or /USER. Settings that you omit are kept. The policy also applies to existing files, and the
    command first prints how many would expire immediately.

    A PERIOD is a duration such as 90min, 30d, 6mo or 7y, or forever, or off. The ambiguous 6m is rejected.
    Months count as the longest run of that many calendar months, and years as 365.25 days, rounded up. Renames and
    clients' timestamps do not affect a file's age.

    What a shorter period or fewer versions would delete stays restorable for 24 hours.
    """
    if bool(archive_after) != bool(to) or None not in (delete_after, archive_after):
        raise click.UsageError("give either --delete-after, or --archive-after with --to.")
    if (expire_s := archive_after if delete_after is None else delete_after) is not None:
        terms |= {"expire_s": expire_s, "archive": to or ""}
    given = {term: value for term, value in terms.items() if value is not None}
    preview.confirm("retention set", f"Change the policy of {path}?", path=path, **given)
    _tell(output, client.call("PATCH", ROUTE, {"path": path, **given}), f"the policy of {path} is set")


@retention.command("list", epilog="Example: raftmft retention list")
def list_policies(client: Client, output: str) -> None:
    """List the retention policies and the space they use.

    A path like /acme:removed:17 is the trash of a removed user or folder. To see why files are overdue, run
    'raftmft audit query --kind retention'.
    """
    answer = client.get(ROUTE)
    found = answer["policies"]
    exit_if_json(output, found)
    print_table(
        ("path", "expiry", "versions", "trash", "write-once", "holds", "kept", "overdue"),
        [
            (
                one["path"],
                period_text(one["expire_s"]) + (one["archive"] and f" to {one['archive']}"),
                one["versions"],
                _trash_text(one),
                period_text(one["write_once_s"]),
                one["holds"],
                size_text(one["kept_bytes"])
                + (f" of {size_text(one['max_kept_bytes'])}" if one["max_kept_bytes"] else ""),
                one["overdue"],
            )
            for one in found
        ],
    )
    if (others := answer["unlisted"])["trees"]:
        click.echo(
            f"Without a policy: {counted(others['trees'], 'home or folder', 'homes and folders')}, with "
            f"{counted(others['kept_files'], 'file')} ({size_text(others['kept_bytes'])}) in the trash."
        )


def _trash_text(policy: dict[str, Any]) -> str:
    if not policy["trash_s"] and (default_s := policy["default_trash_s"]):
        return f"{period_text(default_s)} (default)"
    return period_text(policy["trash_s"])


@retention.command(cls=PreviewedCommand, epilog="Example: raftmft retention remove /:inbox")
@click.argument("path", type=as_text)
def remove(client: Client, output: str, preview: Preview, path: str) -> None:
    """Remove a retention policy with its versions.

    PATH is /:FOLDER or /USER. The default trash then applies. Removing a write-once policy requires two keepers.
    """
    preview.confirm("retention remove", f"Remove the policy of {path}?", path=path)
    _tell(output, client.call("DELETE", f"{ROUTE}?{urlencode({'path': path})}"), f"the policy of {path} is removed")


@retention.command(epilog="Example: raftmft retention keepers ann bob token:legal")
@click.argument("names", nargs=-1)
def keepers(client: Client, output: str, names: tuple[str, ...]) -> None:
    """Show or set the keepers.

    Keepers are approvers under the two-person rule: two of them must agree to release a legal hold, shorten
    write-once protection or have old audit records deleted. NAMES replaces the list, and each name is an administrator
    account or token:NAME for an admin token. Without NAMES, the current keepers are listed.

    While anything is protected, changing the list also requires two keepers. Name at least three, because a keeper who
    is reset, removed or revoked no longer counts. New accounts and tokens, and a host's local socket or token, are not
    keepers.
    """
    if names:
        _tell(output, client.call("PUT", f"{ROUTE}/keepers", {"keepers": names}), f"the keepers are {', '.join(names)}")
    else:
        _show(output, client.get(f"{ROUTE}/keepers")["keepers"], "name", "counts")


@retention.command(epilog="Example: raftmft retention requests")
def requests(client: Client, output: str) -> None:
    """List the requests that are waiting for a second keeper.

    A second keeper approves a request by running the same command as the first.
    """
    _show(output, client.get(f"{ROUTE}/requests")["requests"], "id", "by", "since", "what")


@retention.command(epilog="Example: raftmft retention cancel 4711")
@click.argument("request", type=click.IntRange(min=0))
def cancel(client: Client, output: str, request: int) -> None:
    """Cancel a keeper's request.

    REQUEST is an ID from 'raftmft retention requests'.
    """
    say(output, client.call("DELETE", f"{ROUTE}/requests/{request}"), f"request {request} is canceled")


@click.group(cls=NodeGroup, epilog="Example: raftmft hold add case-17 /:inbox/acme")
def hold() -> None:
    """Place and release legal holds.

    Files under a legal hold cannot be changed or deleted until two keepers release the hold; see 'raftmft retention
    keepers'.
    """


@hold.command(epilog="Example: raftmft hold add case-17 /:inbox/acme --reason 'letter of 3 May'")
@click.argument("name")
@click.argument("path", type=as_text)
@click.option("--reason", default="", help="The reason for the hold. SFTP users do not see it.")
def add(client: Client, output: str, name: str, path: str, reason: str) -> None:
    """Place a legal hold.

    NAME identifies the hold. PATH is a file, directory, shared folder or home, written as /USER/path or /:FOLDER/path.
    The hold also covers files that are added below PATH later.
    """
    who = ", ".join(one["name"] for one in client.get(f"{ROUTE}/keepers")["keepers"] if one["counts"])
    note = "\nThe hold does not cover the files that users send or request privately; for those, hold /USER."
    say(
        output,
        client.call("POST", "/api/v1/holds", {"name": name, "path": path, "reason": reason}),
        f"{path} is under a legal hold until two of these keepers release it: {who}"
        + (note if path.lstrip("/").startswith(":") else ""),
    )


@hold.command("list", epilog="Example: raftmft hold list")
def list_holds(client: Client, output: str) -> None:
    """List the legal holds."""
    _show(output, client.get("/api/v1/holds")["holds"], "name", "path", "since", "by", "reason")


@hold.command(cls=PreviewedCommand, epilog="Example: raftmft hold release case-17")
@click.argument("name", type=as_text)
def release(client: Client, output: str, preview: Preview, name: str) -> None:
    """Release a legal hold.

    The hold NAME is released once two keepers have run this command, each with --admin and their own token.
    """
    preview.confirm("hold release", f"Release the hold {name}?", name=name)
    _tell(output, client.call("DELETE", f"/api/v1/holds/{quote(name, safe='')}"), f"the hold {name} is released")


def _tell(output: str, value: dict[str, Any], done: str) -> None:
    say(output, value, done if value["done"] else WAITS)


def _show(output: str, rows: list[dict[str, Any]], *keys: str) -> None:
    print_list(
        output,
        rows,
        keys,
        lambda row: [("no", "yes")[row[key]] if isinstance(row[key], bool) else row[key] for key in keys],
    )
