"""raftmft scrub"""

from __future__ import annotations

import time
from typing import Any

import click

from raftmft.cli.common.client import Client, NodeCommand
from raftmft.cli.common.exit_codes import FAILED
from raftmft.cli.common.output import print_json, print_table, progress, size_text
from raftmft.errors import RaftmftError
from raftmft.text.display import counted

POLL_S = 0.25
MAX_SILENT_S = 30.0


@click.command(cls=NodeCommand, epilog="Example: raftmft scrub --now --member n2")
@click.option("--now", is_flag=True, help="Check all content now, and wait until that is done.")
@click.option("--member", metavar="NAME", help="Only this member.")
def scrub(client: Client, output: str, now: bool, member: str | None) -> int:
    """Show or start the checking of content on disk.

    Shows each member's progress, and what it found and repaired. A scrub reads every stored copy and compares it with
    its hash, once in the number of days set by the option scrub.days. Damaged copies are replaced from other members.
    Each member also reads and repairs its Raft log, in every scrub and, unless scrub.days is 0, once an hour.

    The exit code is 1 if damage remains because no reachable member has a good copy.
    """
    value = _run_now(client, member) if now else client.get("/api/v1/scrub")
    members = [row for row in value["members"] if member in (None, row["name"])]
    if not members:
        raise RaftmftError(f"no member {member!r} stores content; see raftmft member list")
    if output == "json":
        print_json({**value, "members": members})
    else:
        _show(value["days"], members)
    silent = [row["name"] for row in members if row["now"] is None]
    if now and silent:
        raise RaftmftError(
            f"{', '.join(silent)} was not checked: it may be down, or run a version without scrubbing; "
            "see raftmft status"
        )
    return FAILED if any(row["missing"] for row in members) else 0


def _run_now(client: Client, member: str | None) -> dict[str, Any]:
    """Starts a scrub, and returns the status once it has finished on every member that responds."""
    value = client.call("POST", "/api/v1/scrub", {} if member is None else {"member": member})
    began = {row["name"]: row["now"]["began"] for row in value["members"] if row["now"] is not None}
    heard = dict.fromkeys(began, time.monotonic())
    with progress("reading") as shown:
        while True:
            value = client.get("/api/v1/scrub")
            left = [
                row
                for row in value["members"]
                if row["name"] in began and (row["last"] is None or row["last"]["began"] < began[row["name"]])
            ]
            for row in left:
                if row["now"] is not None:
                    heard[row["name"]] = time.monotonic()
            if all(time.monotonic() - heard[row["name"]] > MAX_SILENT_S for row in left):
                return value
            shown(", ".join(f"{row['name']} {_part(row)}" for row in left))
            time.sleep(POLL_S)


def _part(row: dict[str, Any]) -> str:
    """Returns the progress of the current scrub."""
    return f"{100 * row['done_bytes'] // max(1, row['all_bytes'])} % of {size_text(row['all_bytes'])}"


def _show(days: int, members: list[dict[str, Any]]) -> None:
    click.echo(
        f"each copy is checked once every {counted(days, 'day')}"
        if days
        else "copies are checked only on request: run raftmft scrub --now, or raftmft config set scrub.days 14"
    )
    rows = []
    for row in members:
        last = row["last"]
        now = row["now"]
        found = {key: sum(one[key] for one in (last, now) if one) for key in ("bad", "repaired")}
        rows.append(
            (
                row["name"],
                row["state"],
                _part(row) if now else "",
                last["ended"][:16] if last else "never",
                found["bad"],
                found["repaired"],
                row["missing"],
            )
        )
    print_table(("name", "state", "this round", "last ended", "bad", "repaired", "missing"), rows)
    for row in members:
        if (raft_log := row.get("log")) and raft_log["bad"]:
            click.echo(
                f"{row['name']}: {counted(raft_log['bad'], 'damaged file')} of the Raft log since the node "
                f"started, {raft_log['repaired']} repaired; check its disk"
            )
