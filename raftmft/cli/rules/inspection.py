"""raftmft inspection"""

from __future__ import annotations

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.output import print_list, say

_ID = click.argument("number", metavar="ID", type=click.IntRange(1, 1 << 53))


@click.group(cls=NodeGroup, epilog="Example: raftmft inspection list")
def inspection() -> None:
    """Manage uploads that are pending inspection.

    An inspection rule can keep an upload from being published until a scanner has accepted it. The files that pull
    jobs have rescued are listed and dropped here too, and 'raftmft job run' delivers them.

    A pending file is replicated, counts toward quotas, and is deleted with its home or folder. It is not listed, but
    its name is reserved, and an open waits up to 10 seconds for the verdict. Its uploader can check it, set its times
    and mode, remove it, and rename it unless it replaces a file. Removing the uploader does not skip the inspection.
    """


@inspection.command("list", epilog="Example: raftmft inspection list -o json")
@click.option(
    "--limit", type=click.IntRange(1, 10_000), default=100, show_default=True, help="Maximum number of files to list."
)
def list_pending(client: Client, output: str, limit: int) -> None:
    """List the files that are pending inspection, oldest first."""
    found = client.get(f"/api/v1/inspections?limit={limit}")
    print_list(
        output,
        found["held"],
        ("id", "since", "user", "file", "bytes", "rules", "error"),
        lambda one: (
            one["id"],
            one["since"],
            one["user"],
            one["file"],
            one["size"],
            ",".join(one["rules"]),
            one["error"],
        ),
    )
    if found["total"] > limit:
        click.echo(f"{found['total']} files are pending; raise --limit to see more", err=True)


@inspection.command(epilog="Example: raftmft inspection release 4711")
@_ID
def release(client: Client, output: str, number: int) -> None:
    """Publish a pending file without waiting for a verdict.

    ID is a number from 'raftmft inspection list'.
    """
    done = client.call("POST", "/api/v1/inspections/release", {"id": number})
    say(output, done, f"pending file {number} published")


@inspection.command(cls=PreviewedCommand, epilog="Example: raftmft inspection drop 4711")
@_ID
def drop(client: Client, output: str, preview: Preview, number: int) -> None:
    """Delete a pending file.

    ID is a number from 'raftmft inspection list'. The uploader is not notified.
    """
    preview.confirm("inspection drop", f"Delete pending file {number}?", id=number)
    done = client.call("POST", "/api/v1/inspections/drop", {"id": number})
    say(output, done, f"pending file {number} deleted")
