"""Restores everything that was deleted below a path: raftmft file restore --all"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import batched
from shlex import quote
from typing import Any

import click

from raftmft.cli.common.client import Client, Conflict
from raftmft.cli.common.output import progress, say
from raftmft.text.display import counted

Entry = dict[str, Any]
RESTORED_AT_ONCE = 256
REQUEST_LIMIT_S = 3600.0
"""The node reads the index chunks of large files before it restores them."""
_STORAGE = ".raftmft-sendings"
_SKIPPED = {
    "recalled": "that an administrator has removed or moved. To restore those, add --removed",
    "private": f"of sendings and private requests. Restore them from their directory in {_STORAGE}, with --to",
    "superseded": "that had been moved, renamed or replaced. To go back to a point in time, add --as-of TIME",
    "temporary": "with a temporary name. To restore one, give its path",
    "earlier": "that had been deleted before the removal. To restore one, give its path",
    "exists": "whose destination exists. To replace one, give its path and --overwrite",
}


def describe_tree(client: Client, path: str) -> dict[str, Any]:
    """Returns the facts about a path's trash, and points to that of removed users or folders of the same name."""
    tree: dict[str, Any] = client.get("/api/v1/trash", path=path, limit=1)["tree"]
    for address in tree["namesakes"]:
        _note(f"a removed user or folder of this name has its own trash; see raftmft file trash {quote(address)}")
    return tree


def restore_all(client: Client, output: str, path: str, to: str, trash: Sequence[Entry], *, recalled: bool) -> None:
    """Restores the last content of each free path of `trash`. With `to`, that takes the place of `path`."""
    tree = describe_tree(client, path)
    depth = len([name for name in path.split("/") if name])
    latest = {entry["path"]: entry for entry in sorted(trash, key=lambda entry: entry["index"])}
    free = [entry for _, entry in sorted(latest.items()) if not entry["replaced"]]
    if recalled:
        free = [entry for entry in free if entry["removed_by"]]
    has_final_files = tree["removed"] and any(entry["cause"] == "removed" for entry in free)
    reasons = [_reason_to_skip(entry, depth, recalled=recalled, has_final_files=has_final_files) for entry in free]
    chosen = [entry for entry, reason in zip(free, reasons, strict=True) if not reason]
    skipped = Counter(filter(None, reasons))
    restored = []
    errors = []
    with progress("restoring") as show:
        for number, entries in enumerate(batched(chosen, RESTORED_AT_ONCE, strict=False)):
            show(f"{number * RESTORED_AT_ONCE} of {counted(len(chosen), 'file')}")
            body = {"files": [_to_restore(entry, to, depth) for entry in entries]}
            done = client.call("POST", "/api/v1/trash/restore", body, timeout_s=REQUEST_LIMIT_S)
            restored += done["restored"]
            skipped.update("exists" for file in done["refused"] if file["code"] == "exists")
            errors += [file["error"] for file in done["refused"] if file["code"] != "exists"]
    for reason, count in skipped.items():
        _note(f"--all skips {counted(count, 'file')} {_SKIPPED[reason]}.")
    if tree["versions"] or any(entry["replaced"] for entry in trash):
        _note(
            "--all skips overwritten files, and restores the last content of deleted ones. To go back to a point in "
            "time, add --as-of TIME."
        )
    if errors:
        raise Conflict(f"{len(errors)} of {counted(len(chosen), 'file')} not restored: {errors[0]}")
    say(output, restored, f"{counted(len(restored), 'file')} restored")


def _to_restore(entry: Entry, to: str, depth: int) -> dict[str, Any]:
    target = to and "/".join((to.rstrip("/"), *entry["path"].split("/")[1 + depth :]))
    return {"path": entry["path"], "version": entry["version"], "to": target}


def _reason_to_skip(entry: Entry, depth: int, *, recalled: bool, has_final_files: bool) -> str:
    """Returns a key of _SKIPPED, or "". `has_final_files` means that a removal has put files below the path."""
    _, root, first, *_ = entry["path"].split("/")
    if entry["removed_by"] and not recalled:
        return "recalled"
    if first == _STORAGE and depth == 1 and not root.startswith(":"):
        return "private"
    if recalled or entry["cause"] == "removed":
        return ""
    if has_final_files:
        return "earlier"
    return entry["cause"] if entry["cause"] in _SKIPPED else ""


def _note(text: str) -> None:
    click.echo(f"Note: {text}", err=True)
