"""raftmft scrub"""

from __future__ import annotations

import time
from typing import Any

import click

from raftmft.cli.client import Client, node_options
from raftmft.cli.output import print_json, print_table, progress, size_text
from raftmft.errors import RaftmftError
from raftmft.text.display import counted

FAILED, POLL_S, MAX_SILENT_S = 1, 0.25, 30.0


@click.command(epilog="Example: raftmft scrub --now --member n2")
@click.option("--now", is_flag=True, help="Check everything now, and return when that is done.")
@click.option("--member", metavar="NAME", help="This member alone.")
@node_options
def scrub(client: Client, output: str, now: bool, member: str | None) -> int:
    """Show how each member checks the content on its disk, and what it found and repaired.

    Every copy is read and compared with its hash once in scrub.days (raftmft config). What is damaged is copied anew
    from other members. Exit code 1: damage is left, since no reachable member has a good copy.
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
        raise RaftmftError(f"{', '.join(silent)} was not checked: is it alive, and of a version that knows this? See "
                           "raftmft status")
    return FAILED if any(row["missing"] for row in members) else 0


def _run_now(client: Client, member: str | None) -> dict[str, Any]:
    """Begins a round, and returns what is told once it is over on each member that answers."""
    value = client.call("POST", "/api/v1/scrub", {} if member is None else {"member": member})
    began = {row["name"]: row["now"]["began"] for row in value["members"] if row["now"] is not None}
    heard = dict.fromkeys(began, time.monotonic())
    with progress("reading") as shown:
        while True:
            value = client.get("/api/v1/scrub")
            left = [row for row in value["members"] if row["name"] in began
                    and (row["last"] is None or row["last"]["began"] < began[row["name"]])]
            for row in left:
                if row["now"] is not None:
                    heard[row["name"]] = time.monotonic()
            if all(time.monotonic() - heard[row["name"]] > MAX_SILENT_S for row in left):
                return value
            shown(", ".join(f"{row['name']} {_part(row)}" for row in left))
            time.sleep(POLL_S)


def _part(row: dict[str, Any]) -> str:
    """How far the present round is."""
    return f"{100 * row['done_bytes'] // max(1, row['all_bytes'])} % of {size_text(row['all_bytes'])}"


def _show(days: int, members: list[dict[str, Any]]) -> None:
    click.echo(f"every copy is checked once in {counted(days, 'day')}" if days else
               "copies are checked only when asked: raftmft scrub --now, or raftmft config set scrub.days 14")
    rows = []
    for row in members:
        last, now = row["last"], row["now"]
        found = {key: sum(one[key] for one in (last, now) if one) for key in ("bad", "repaired")}
        rows.append((row["name"], row["state"], _part(row) if now else "", last["ended"][:16] if last else "never",
                     found["bad"], found["repaired"], row["missing"]))
    print_table(("name", "state", "this round", "last ended", "bad", "repaired", "missing"), rows)
