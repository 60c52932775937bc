"""Shows how a restored cluster differs from the lost one, and asks whether to apply later revocations."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import click

from raftmft.cli.common.inputs import is_interactive
from raftmft.cli.common.output import exit_if_json
from raftmft.text.display import counted, one_line

if TYPE_CHECKING:
    from raftmft.server.offline.comparison.report import Differences
    from raftmft.server.offline.target_restore import Prepared

MAX_LISTED = 200


@dataclass(slots=True)
class Review:
    """The decision about the revocations. `apply` is None until an option or the administrator has made it."""

    output: str
    apply: bool | None
    dry_run: bool
    is_shown: bool = False

    def decide(self, prepared: Prepared) -> bool:
        """Returns whether to apply the revocations. Raises click's Exit after a dry run, and Abort for Ctrl-C."""
        differences = prepared.differences
        if self.dry_run:
            snapshot = prepared.snapshot.id
            time = time_text(prepared)
            exit_if_json(
                self.output,
                {
                    "dry_run": True,
                    "snapshot": snapshot,
                    "time": time,
                    "missing_chunks": prepared.missing,
                    **describe(differences, False),
                },
            )
            lacking = f", without {counted(prepared.missing, 'chunk')}" if prepared.missing else ""
            click.echo(
                "\n".join(
                    [
                        f"Snapshot {snapshot} of {time} can be restored{lacking}.",
                        *difference_lines(differences),
                        "Dry run: no cluster was created.",
                    ]
                )
            )
            raise click.exceptions.Exit(0)
        # A script that reads the output must not wait for an answer, even if it was started from a terminal.
        may_ask = self.output != "json" and is_interactive() and sys.stdout.isatty()
        if self.apply is None and differences.applicable and may_ask:
            click.echo("\n".join(difference_lines(differences)))
            self.is_shown = True
            self.apply = click.confirm(f"Apply {counted(differences.applicable, 'revocation')}?", default=None)
        self.apply = self.apply is not False
        return self.apply

    def closing_lines(self, differences: Differences) -> list[str]:
        """Returns what has not been shown yet, and what was done about the revocations."""
        lines = [] if self.is_shown else difference_lines(differences)
        applied = differences.applicable if self.apply else 0
        if applied:
            lines.append(f"The node applies {counted(applied, 'revocation')} before any client can log in.")
        if left := len(differences.revocations) - applied:
            again = ", or empty the data directory and restore with --apply-revocations" * (
                differences.applicable > applied
            )
            lines.append(
                f"Warning: this access works again ({counted(left, 'revocation')} not applied). Revoke it "
                f"before clients can connect{again}."
            )
        return lines


def time_text(prepared: Prepared) -> str:
    """Returns the time of the snapshot."""
    return f"{datetime.fromtimestamp(prepared.snapshot.info.time_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"


def difference_lines(differences: Differences) -> list[str]:
    """Returns the differences as text."""
    revocations = [str(one) for one in differences.revocations[:MAX_LISTED]]
    if more := len(differences.revocations) - len(revocations):
        revocations.append(f"{more} more; --dry-run -o json lists all")
    sections = {
        "Secrets that only a key export can restore:": differences.secrets,
        "How clients reach the cluster:": differences.clients,
        "Who can log in:": differences.logins,
        "Files that an administrator erased or removed later:": [*differences.files.done, *differences.files.left],
        f"Access that was revoked by the time of snapshot {differences.compared}:": revocations,
    }
    lines = [
        line
        for title, items in sections.items()
        if items
        for line in (title, *(f"  - {one_line(item)}" for item in items))
    ]
    if differences.newer:
        lines.append(
            f"The location has {counted(differences.newer, 'newer snapshot')}, which the restored cluster "
            "never prunes automatically."
        )
    return lines


def describe(differences: Differences, apply: bool | None) -> dict[str, Any]:
    """Returns the differences for `-o json`."""
    return {
        "differences": {"clients": differences.clients, "logins": differences.logins},
        "lost_secrets": differences.secrets,
        "erased_files": {"repeated": differences.files.done, "manual": differences.files.left},
        "newer_snapshots": differences.newer,
        "revocations_from": differences.compared or None,
        "revocations": [
            {
                "kind": one.kind,
                "name": one.name,
                "change": one.change,
                "action": one.action,
                "manual": not one.commands,
                "applied": bool(apply and one.commands),
            }
            for one in differences.revocations
        ],
    }
