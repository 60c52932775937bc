"""raftmft check, and the table of files that lack copies, which `raftmft file list` also prints."""

from __future__ import annotations

from typing import Any

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.exit_codes import FAILED
from raftmft.cli.common.output import print_json, print_table, progress, size_text
from raftmft.text.display import counted

MOST_SHOWN = 1000
MAX_REMEDIES = 20
WORSE = ("ok", "restoring", "degraded", "unknown", "lost")
Key = tuple[int, str, int]
"""Version, kind and id."""


@click.group(cls=NodeGroup, epilog="Example: raftmft check sync")
def check() -> None:
    """Check that stored content has enough copies."""


@check.command(epilog="Example: raftmft check sync -o json")
def sync(client: Client, output: str) -> int:
    """Check that every chunk is on the members that should store it.

    Every member is asked about every chunk of all stored content: files, partial uploads, files pending inspection,
    versions, trash, the files of waiting and failed events, and the audit log. A member that lacks a chunk fetches it
    from another member. To verify the bytes themselves, run 'raftmft scrub'.

    The exit code is 1 if any content is missing or has too few copies, or if the members' states are known to differ.
    """
    found = survey(client)
    if output == "json":
        print_json(found)
    else:
        damaged = len({row["version"] for row in found["lacking"]})  # a file and its events count once
        click.echo(
            f"{counted(found['files'], 'file')} with {counted(found['chunks'], 'chunk')}: "
            + (
                f"{damaged} of them " + ("lacks" if damaged == 1 else "lack") + " copies"
                if found["lacking"]
                else "each chunk is on all members that should store it"
            )
        )
        show(found)
        if found["differing"]:
            click.echo(
                f"the state of {', '.join(found['differing'])} differs from this member's, so this result may "
                "be wrong; see raftmft status"
            )
    return FAILED if found["lacking"] or found["differing"] else 0


def survey(client: Client, *, known: bool = False) -> dict[str, Any]:
    """Runs the check and merges its pages. With `known`, only covers files that are already known to lack copies."""
    files = 0
    chunks = 0
    silent = set[str]()
    lacking = dict[Key, dict[str, Any]]()
    position = None
    with progress("comparing") as shown:
        while True:
            page = client.get("/api/v1/check", known="true" if known else "false", **{"from": position})
            files, chunks, position = files + page["files"], chunks + page["chunks"], page["next"]
            silent.update(page["silent"])
            for row in page["lacking"]:
                _add(lacking, row)
            if position is None:
                return {
                    "files": files,
                    "chunks": chunks,
                    "silent": sorted(silent),
                    "lacking": list(lacking.values()),
                    "differing": page["differing"],
                }
            shown(f"{files} of {max(files, page['of'])} files, {counted(chunks, 'chunk')}")


def _add(lacking: dict[Key, dict[str, Any]], row: dict[str, Any]) -> None:
    """Merges the rows of one file: a very large file is reported in several parts."""
    before = lacking.setdefault((row["version"], row["kind"], row["id"]), row)
    if before is not row:
        before["health"] = max(before["health"], row["health"], key=WORSE.index)
        before["lacking"] += row["lacking"]
        before["missing_on"] = sorted({*before["missing_on"], *row["missing_on"]})
        if row["remedy"]:
            before["remedy"] = row["remedy"]


def show(found: dict[str, Any]) -> None:
    """Prints the table of content that lacks copies."""
    if found["silent"]:
        click.echo(f"no answer from {', '.join(found['silent'])}: copies there do not count")
    rows = found["lacking"]
    if rows:
        print_table(
            ("file", "health", "chunks", "missing on", "size"),
            [
                (_name(row), row["health"], row["lacking"], " ".join(row["missing_on"]), size_text(row["size"]))
                for row in rows[:MOST_SHOWN]
            ],
        )
    if len(rows) > MOST_SHOWN:
        click.echo(f"and {len(rows) - MOST_SHOWN} more; use -o json to list them all")
    if restoring := sum(row["health"] == "restoring" for row in rows):
        click.echo(
            f"{counted(restoring, 'item is', 'items are')} still being restored from the backup; see raftmft status"
        )
    remedies = dict.fromkeys(f"lost {row['what']}: {row['remedy']}" for row in rows if row["remedy"])
    for line in list(remedies)[:MAX_REMEDIES]:
        click.echo(line)
    if len(remedies) > MAX_REMEDIES:
        click.echo("use -o json to see the next step for the remaining files")


def _name(row: dict[str, Any]) -> str:
    """The path as raftmft file show takes it, and what the row is unless it is a file."""
    what = row["what"]
    return f"/{row['user']}{row['path']}" + ("" if what == "file" else f" ({what})")
