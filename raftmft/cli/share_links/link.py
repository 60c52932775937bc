"""raftmft link"""

from __future__ import annotations

from typing import Any

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.output import exit_if_json, print_table, say, size_text
from raftmft.text.display import counted, one_line, visitor_text

PAGE_LINKS = 1000
DEFAULT_LIMIT = 100
_ID = click.argument("number", metavar="ID", type=click.IntRange(min=1))


@click.group(cls=NodeGroup, epilog="Example: raftmft link list --user acme")
def link() -> None:
    """List and revoke share links and request links.

    Users create links in the web client. To allow that, use 'raftmft group set GROUP --links share,request'.

    A link gets a warning if its owner has allowed networks or login hours or expires before it, if its URL has a
    private address or internal name, if the port has the cluster's own certificate and no reverse proxy, or if it needs
    codes and there is no mail server. A request link also gets one if its quota is used up, if others can read its
    folder, or if it is private and an upload rule has the path Received. The warnings that a manager sees name no other
    user.

    A link lasts 7 days by default, or links.max_days if that is less, and can be extended up to that many days after
    its creation. Its message has at most 2,000 characters. Its owner is notified at most every five minutes, and of
    an inspected file only after the verdict. A user can have 100 unsent drafts.
    """


@link.command("list", epilog="Example: raftmft link list --search lawyer@example.org")
@click.option("--user", help="Only this user's links.")
@click.option("--all", "has_ended", is_flag=True, help="Include the links that have ended.")
@click.option("--search", metavar="TEXT", help="Only links with this text in an address or in a file's name.")
@click.option("--before", metavar="ID", type=click.IntRange(min=1), help="Only links that are older than this one.")
@click.option("--limit", type=click.IntRange(min=1), help=f"The maximum number of links. Default: {DEFAULT_LIMIT}.")
def list_links(
    client: Client,
    output: str,
    user: str | None,
    has_ended: bool,
    search: str | None,
    before: int | None,
    limit: int | None,
) -> None:
    """List the active links, oldest first.

    With --all, --search, --before or --limit, the list includes ended links, and begins with the newest. --search also
    finds the names that uploaders have entered.
    """
    if has_ended or search or before or limit:
        _list_history(client, output, before, limit or DEFAULT_LIMIT, user=user, search=search)
        return
    links: list[dict[str, Any]] = []
    while True:
        page = client.get("/api/v1/links", user=user, after=links[-1]["id"] if links else 0, limit=PAGE_LINKS)["links"]
        links += page
        if len(page) < PAGE_LINKS:
            break
    exit_if_json(output, links)
    print_table(
        ("id", "user", "kind", "path", "expires", "protection", "used", "problem"),
        [
            (
                one["id"],
                one["user"],
                one["kind"],
                one["path"],
                one["expires"],
                _protection(one),
                _use(one),
                one["problem"],
            )
            for one in links
        ],
    )
    affected: dict[str, list[int]] = {}
    for one in links:
        for warning in one["warnings"]:
            affected.setdefault(warning, []).append(one["id"])
    for warning, (first, *others) in affected.items():
        more = f" and {len(others)} more" if others else ""
        click.echo(f"warning: link {first}{more}: {one_line(warning)}", err=True)


def _list_history(client: Client, output: str, before: int | None, limit: int, **filters: str | None) -> None:
    links: list[dict[str, Any]] = []
    while len(links) < limit:
        page = client.get("/api/v1/link-history", before=before, limit=min(PAGE_LINKS, limit - len(links)), **filters)
        links += page["links"]
        if (before := page["next"]) is None:
            break
    if before:
        click.echo(f"note: there may be older links; add --before {before}", err=True)
    exit_if_json(output, links)
    print_table(
        ("id", "user", "kind", "files", "created", "recipients", "used", "state"),
        [
            (
                one["id"],
                _owner(one),
                one["kind"],
                _subject(one),
                one["created"],
                ", ".join(recipient["email"] for recipient in one["recipients"]),
                _use(one),
                (one["end_reason"] or "active").replace("_", " "),
            )
            for one in links
        ],
    )


@link.command(epilog="Example: raftmft link show 4711")
@_ID
@click.option("--page", type=click.IntRange(min=1), help="The page of a long list of files and uses.")
def show(client: Client, output: str, number: int, page: int | None) -> None:
    """Show an active or ended link, with its files and uses.

    ID is a number from 'raftmft link list'. The link's URL cannot be shown, because only a hash of it is stored.
    Managers cannot see the links of removed users, and neither can a later user of the same name.
    """
    one = client.get(f"/api/v1/links/{number}", page=page)
    facts = {
        "link": f"{one['id']} ({one['kind']})",
        "user": _owner(one),
        one["type"]: one["path"],
        "selected": one["selected"] and counted(one["selected"], "entry", "entries"),
        "size limit": one["max_bytes"] and size_text(one["max_bytes"]),
        "location": one["location"],
        "created": one["created"],
        "expires": one["expires"],
        "protection": _protection(one),
        "addresses": ", ".join(one["emails"]),
        "used": _use(one),
        "last used": one["last_used"] or "never",
        "ended": one["ended"],
        "problem": one["problem"],
    }
    recipients = [("recipient", _recipient(recipient)) for recipient in one["recipients"]]
    lines = [*facts.items(), *recipients, *(("warning", warning) for warning in one["warnings"])]
    if one["kind"] == "share":
        lines += [("offered", f"{file['path']} ({size_text(file['size'])})") for file in one["files"]]
    lines += [
        (
            "downloaded" if one["kind"] == "share" else "uploaded",
            f"{use['time']} {use['path']} by {visitor_text(use['email'], use['name'])}",
        )
        for use in one["uses"]
    ]
    lines += [
        ("note", one["files_truncated"] and "not all files of this link are on record"),
        ("note", one["more"] and f"there are more files or uses; add --page {(page or 1) + 1}"),
    ]
    say(output, one, "\n".join(f"{label:<12}{one_line(value)}" for label, value in lines if value))


@link.command(cls=PreviewedCommand, epilog="Example: raftmft link revoke 4711")
@_ID
def revoke(client: Client, output: str, preview: Preview, number: int) -> None:
    """Revoke a link.

    ID is a number from 'raftmft link list'. The link stops working on all nodes, and its transfers are cut. Its
    unfinished uploads are discarded.
    """
    preview.confirm("link revoke", f"Revoke link {number}?", id=number)
    done = client.call("DELETE", f"/api/v1/links/{number}")
    say(output, done, f"link {number} revoked; {counted(len(done['sessions']), 'session')} ended")


@link.command(epilog="Example: raftmft link exposed")
def exposed(client: Client, output: str) -> None:
    """List the Sent and Received directories that others can read.

    Before release 0.5.0, the web client stored sent and requested files in these directories, even in a shared folder.
    At most 1,000 are listed.

    The cluster never moves or deletes them. Have the owners do that, or change the grants; deleted files may remain in
    the folder's trash. If the files are meant to be shared, rename the directory once its links are no longer needed.
    """
    directories = client.get("/api/v1/exposed-sendings")["directories"]
    exit_if_json(output, directories)
    print_table(
        ("location", "owners", "readable by"),
        [(one["location"], ", ".join(one["owners"]), one["readers"]) for one in directories],
    )
    if directories:
        click.echo(
            "Ask the owners to move or delete these files, or change the grants. 'raftmft transfer list' shows "
            "who has downloaded them.",
            err=True,
        )


def _subject(one: dict[str, Any]) -> str:
    more = one["selected"] - len(one["names"])
    return ", ".join(one["names"]) + f" and {more} more" * bool(more) or str(one["path"])


def _owner(one: dict[str, Any]) -> str:
    return f"{one['user']}{' (removed)' if one.get('owner_removed') else ''}"


def _protection(one: dict[str, Any]) -> str:
    return ", ".join(["password"] * one["has_password"] + ["code"] * bool(one["emails"])) or "none"


def _recipient(one: dict[str, Any]) -> str:
    mail = "accepted by the mail server" if one["mail"] == "sent" else f"mail {one['mail']}"
    state = "withdrawn" if one["withdrawn"] else mail
    started = f", {counted(one['downloads'], 'download')} started" if one["downloads"] else ""
    return f"{one['email']} ({state}{started}, {counted(one['files'], 'file')} transferred)"


def _use(one: dict[str, Any]) -> str:
    if one["kind"] == "request":
        return counted(one["uploads"], "upload")
    each = f" (limit {most} per file and recipient)" if (most := one["max_downloads_per_recipient"]) else ""
    if one["max_downloads"]:
        return f"{one['downloads']} of {counted(one['max_downloads'], 'download')}{each}"
    return counted(one["downloads"], "download") + each
