"""The part of `raftmft file restore` that goes back to a point in time."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import click

from raftmft.cli.common.client import Client
from raftmft.cli.common.impact import Preview
from raftmft.cli.common.inputs import is_interactive
from raftmft.cli.common.output import print_json, progress
from raftmft.errors import YES, NodeUnreachable, OutcomeUnknown, RaftmftError
from raftmft.text.display import counted, one_line

ROUTE = "/api/v1/file/restores"
_WORDS = {
    "create": ("to create", "created"),
    "replace": ("to replace", "replaced"),
    "attributes": ("to get their mode or time back", "with their mode or time restored"),
    "repair": ("to repair", "repaired"),
    "remove": ("to remove", "removed"),
    "unchanged": ("unchanged", "unchanged"),
    "leave": ("newer to leave in place", "newer left in place"),
    "omit": ("erased or removed to leave out", "erased or removed left out"),
    "problems": ("that cannot be restored", "not restored"),
}
"""The counts of a restore, as they are worded before and after it."""
_REPEAT = "run the same command again to do the rest"

Restore = dict[str, Any]


def restore_as_of(client: Client, output: str, preview: Preview, body: dict[str, Any]) -> None:
    """Runs a restore and prints its result. Raises RaftmftError unless everything is, or would be, restored."""
    report(output, run_restore(client, body, dry_run=preview.dry_run, may_ask=not preview.yes))


def run_restore(client: Client, body: dict[str, Any], *, dry_run: bool, may_ask: bool) -> Restore:
    """Plans a restore and, unless this is a dry run, carries it out. Ctrl-C stops it.

    Returns its description with "dry_run" and "steps": all steps of a dry run, and otherwise those that were not
    carried out. Raises RaftmftError if there is no plan, or if the node stops answering.
    """
    restore: Restore = client.call("POST", ROUTE, body)
    route = f"{ROUTE}/{restore['id']}"
    try:
        restore = _follow(client, restore)
        if restore["error"]:
            raise RaftmftError(restore["error"])
        for note in restore["notes"]:
            click.echo(one_line(f"Warning: {note}."), err=True)
        if not dry_run:
            if may_ask:
                _confirm(client, restore)
            restore = _follow(client, client.call("POST", f"{route}/start"))
        return {**restore, "dry_run": dry_run, "steps": list(_steps(client, route, undone=not dry_run))}
    except NodeUnreachable as error:
        raise NodeUnreachable(f"{error} The restore may be incomplete; {_REPEAT}, on any node") from None
    except OutcomeUnknown:
        raise OutcomeUnknown(
            f"the node at {client.where} stopped responding, so the restore may be incomplete; {_REPEAT}, on any node"
        ) from None
    finally:
        with suppress(RaftmftError):
            client.call("DELETE", route)


def report(output: str, restore: Restore) -> None:
    """Prints the result of `run_restore`. Raises RaftmftError if the restore is, or would be, incomplete."""
    print_json(restore) if output == "json" else print_restore(restore)
    require_complete(restore)


def print_restore(restore: Restore) -> None:
    """Prints the result of `run_restore` as text."""
    for step in restore["steps"]:
        click.echo(_line(step))
    click.echo(_summary(restore, is_past=not restore["dry_run"]))
    if restore["counts"]["leave"]:
        click.echo("Newer entries stay because there is no trash; --delete-newer deletes them permanently.")
    if restore["dry_run"]:
        click.echo("Dry run: nothing was changed.")


def require_complete(restore: Restore) -> None:
    """Raises RaftmftError if the restore is, or would be, incomplete."""
    counts = restore["counts"]
    is_dry_run = restore["dry_run"]
    if restore["error"]:
        raise RaftmftError(f"the restore has stopped: {restore['error']}; {_REPEAT}")
    if counts["problems"]:
        first = next(step for step in restore["steps"] if step["problem"])
        entries = counted(counts["problems"], "entry", "entries")
        verb = "cannot" if is_dry_run else "could not"
        raise RaftmftError(f"{entries} {verb} be restored; {first['path']}: {first['problem']}")


def _follow(client: Client, restore: Restore) -> Restore:
    is_planning = restore["state"] == "planning"
    with progress("planning" if is_planning else "restoring") as show:
        while restore["state"] in ("planning", "running"):
            show(f"{restore['done']} entries read" if is_planning else f"{restore['done']} of {restore['total']} steps")
            restore = client.get(f"{ROUTE}/{restore['id']}")
    return restore


def _confirm(client: Client, restore: Restore) -> None:
    """Asks at a terminal if existing entries would be replaced or removed."""
    if is_interactive() and (restore["counts"]["replace"] or restore["counts"]["remove"]):
        click.echo(_summary(restore, is_past=False), err=True)
        click.confirm("Restore?", abort=True, err=True)
        client.confirm(YES)  # the plan cannot grow


def _steps(client: Client, route: str, *, undone: bool) -> Iterator[dict[str, Any]]:
    after = 0
    while page := client.get(f"{route}/steps", after=after, undone=str(undone).lower())["steps"]:
        yield from page
        after = page[-1]["number"]


def _line(step: dict[str, Any]) -> str:
    path = step["path"] + ("/" if step["kind"] == "dir" else "")
    if step["problem"]:
        return f"{'problem':11}{path}: {step['problem']}"
    remarks = [
        text
        for key, text in (
            ("permanent", " (what is there cannot be recovered)"),
            ("inspected", " (if inspection accepts it)"),
        )
        if step[key]
    ]
    return f"{step['action']:11}{path}{''.join(remarks)}"


def _summary(restore: Restore, *, is_past: bool) -> str:
    counts = restore["counts"]
    parts = ", ".join(f"{counts[key]} {words[is_past]}" for key, words in _WORDS.items() if counts[key])
    where = restore["path"] + (f" to {restore['to']}" if restore["to"] != restore["path"] else "")
    text = f"{where} as of {restore['as_of']}, from {restore['source']}: {parts or 'nothing changed'}."
    if counts["permanent"]:
        return f"{text} {counts['permanent']} of the replaced or removed entries cannot be recovered."
    if counts["replace"] or counts["remove"]:
        return f"{text} Replaced and removed files are kept as versions or trash."
    return text
