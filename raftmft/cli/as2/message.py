"""raftmft as2 message"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import click

from raftmft.cli.audit.export import READ_LIMIT_S
from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.output import exit_if_json, print_table, print_warnings, progress, say, second, size_text
from raftmft.core.as2.messages import CONTENT_STATES, IN, KEPT, OUT, STATES
from raftmft.errors import RaftmftError
from raftmft.text.display import clipped, one_line

ROUTE = "/api/v1/as2/messages"


@click.group(cls=NodeGroup, epilog="Example: raftmft as2 message list --partner acme")
def message() -> None:
    """Find messages and export their evidence."""


@message.command("list", epilog="Example: raftmft as2 message list --partner acme --state failed")
@click.option("--partner", metavar="NAME", help="Only messages from or to this partner.")
@click.option("--message-id", metavar="TEXT", help="Only messages with this Message-ID.")
@click.option("--direction", type=click.Choice([IN, OUT]), help="Only received or only sent messages.")
@click.option("--state", type=click.Choice(STATES), help="Only messages in this state.")
@click.option("--name", metavar="GLOB", help="Only files whose name matches, such as '*.edi'.")
@click.option("--before", type=click.IntRange(1), metavar="ID", help="Only messages that are older than this one.")
@click.option(
    "--limit", type=click.IntRange(1, 1000), default=100, show_default=True, help="The maximum number of messages."
)
def list_messages(client: Client, output: str, before: int | None, limit: int, **filters: str | None) -> None:
    """List received and sent messages, newest first.

    Messages that this cluster has refused are not listed; see 'raftmft as2 partner show'. A file that a partner has
    sent again is marked as a repeat. Each change of a message's state has an audit record of the kind as2.
    """
    found: list[Any] = []
    while len(found) < limit:
        page = client.get(ROUTE, before=before, limit=limit - len(found), **filters)
        found += page["messages"]
        if (before := page["next"]) is None:
            break
    exit_if_json(output, {"messages": found, "next": before})
    print_table(
        ("id", "time", "direction", "partner", "name", "size", "state", "outcome", "message-id"),
        [
            (
                one["id"],
                second(one["time"]),
                one["direction"],
                one["partner"],
                one["name"],
                size_text(one["size"]),
                one["state"] + (f": {one['detail']}" if one["direction"] == IN and one["detail"] else ""),
                one["outcome"] or "",
                one["message_id"],
            )
            for one in found
        ],
    )
    if before:
        click.echo(f"there may be older messages: continue with --before {before}", err=True)


@message.command(epilog="Example: raftmft as2 message show 1234")
@click.argument("id_", metavar="ID")
def show(client: Client, output: str, id_: str) -> None:
    """Show a message and the state of its receipt.

    ID is from 'raftmft as2 message list', or is a Message-ID.
    """
    one = _find(client, id_)
    exit_if_json(output, one)
    ours = one["our_id"]
    theirs = f"{one['their_id']} (partner {one['partner']})"
    sender, recipient = (theirs, ours) if one["direction"] == IN else (ours, theirs)
    facts = {
        "message": one["id"],
        "state": one["state"] + (one["detail"] and f": {one['detail']}"),
        "outcome": one["outcome"],
        "reason": one["reason"],
        "time": one["time"],
        "from": sender,
        "to": recipient,
        "Message-ID": f"<{one['message_id']}>",
        "file": f"{one['name']} ({size_text(one['size'])})",
        "protection": one["protection"],
        "MIC": one["mic"],
        "MDN": one["state_time"] if one["has_mdn"] else "none",
        "repeats": one["repeats"],
        "content": CONTENT_STATES[one["content"]],
        "transfer": one["transfer"],
        "event": one["event"],
    }
    for label, value in facts.items():
        if value:
            click.echo(f"{label + ':':<12}{one_line(str(value))}")


@message.command(epilog="Example: raftmft as2 message settle 1234 missing")
@click.argument("id_", metavar="ID")
@click.argument("file", type=click.Choice(["arrived", "missing"]))
def settle(client: Client, output: str, id_: str, file: str) -> None:
    """Record whether the partner has the file.

    ID is a message whose outcome is unknown, and FILE is what the partner has told you. A retry of its event then
    continues with the next action if the file has arrived, and sends a new message if it is missing.
    """
    one = client.call("POST", f"{ROUTE}/{_find(client, id_)['id']}/settle", {"file": file})
    remedy = f"to continue, run raftmft event retry {one['event']}"
    if file == "missing":
        remedy += "; if that event is done, raftmft as2 message export has the file"
    say(output, one, f"the outcome is {one['outcome']}; {remedy}")


@message.command(epilog="Example: raftmft as2 message export 1234 --file evidence.zip")
@click.argument("id_", metavar="ID")
@click.option(
    "--file",
    "target",
    type=click.Path(dir_okay=False),
    help="The ZIP archive to create.  [default: as2-message-ID.zip]",
)
@click.option("--no-content", is_flag=True, help="Omit the file's content.")
def export(client: Client, output: str, id_: str, target: str | None, no_content: bool) -> None:
    """Export a message, its receipt and both signatures.

    The archive's README.txt has the openssl commands that check them. ID is from 'raftmft as2 message list', or is a
    Message-ID. This needs the role admin, and is recorded in the audit log.

    The signed bytes are in message.mime and mdn.mime, the signatures in .p7s files, and the signers' certificates in
    .pem files. mdn.eml is the receipt as it was transferred. Without the content, message.head replaces message.mime.
    """
    one = _find(client, id_)
    path = Path(target or f"as2-message-{one['id']}.zip")
    route = f"{ROUTE}/{one['id']}/export" + "?no_content=true" * no_content
    try:
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file, progress("exporting"):
            try:
                file.writelines(client.download(route, READ_LIMIT_S))
                file.flush()
            except BaseException:
                path.unlink()
                raise
    except OSError as error:
        raise RaftmftError(f"cannot write {path}: {error.strerror}; choose another --file") from None
    if one["content"] != KEPT and not no_content:
        print_warnings([f"the content is {CONTENT_STATES[one['content']]}, so the export does not have it"])
    say(
        output,
        {"file": str(path), "has_content": one["content"] == KEPT and not no_content},
        f"the evidence of message {one['id']} is in {path}; to check it, unpack it and see README.txt",
    )


def _find(client: Client, text: str) -> Any:
    if text.isascii() and text.isdigit():
        return client.get(f"{ROUTE}/{text}")
    found = client.get(ROUTE, message_id=text)["messages"] if text else []
    if len(found) != 1:
        raise RaftmftError(
            f"{'several messages have' if found else 'no message has'} the Message-ID "
            f"'{clipped(text)}'; give an ID from raftmft as2 message list"
        )
    return client.get(f"{ROUTE}/{found[0]['id']}")
