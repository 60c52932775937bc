"""raftmft gc"""

from __future__ import annotations

import time
from typing import Any

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.exit_codes import FAILED
from raftmft.cli.common.output import print_json, print_table, progress, size_text
from raftmft.errors import RaftmftError
from raftmft.text.ages import age_text
from raftmft.text.display import counted

POLL_S = 0.25
_BUSY = ("building", "auditing")
_member = click.option("--member", metavar="NAME", help="Only this member.")
_no_wait = click.option("--no-wait", is_flag=True, help="Return once it has started.")


@click.group(cls=NodeGroup, epilog="Example: raftmft gc status")
def gc() -> None:
    """Show and check the deletion of unneeded content.

    Each member counts the references to every chunk, and deletes its copies of those that have none. This garbage
    collection is automatic. The deletion queue has the chunks that lost a reference, and those of abandoned and running
    uploads. Damaged counts are rebuilt automatically.
    """


@gc.command(epilog="Example: raftmft gc status")
def status(client: Client, output: str) -> int:
    """Show each member's deletion queue and last audit.

    The exit code is 1 if a member has found wrong reference counts.
    """
    return _show(output, client.get("/api/v1/gc"))


@gc.command(epilog="Example: raftmft gc audit --member n2")
@_member
@_no_wait
def audit(client: Client, output: str, member: str | None, no_wait: bool) -> int:
    """Compare the reference counts with all files.

    An audit also runs automatically, at the interval of the option gc.audit_days, and uses about a fifth of a core. It
    continues if this command is interrupted. The exit code is 1 if it finds a disagreement or does not complete.
    """
    before = {row["name"]: row["audited"] for row in client.get("/api/v1/gc")["members"]}
    value = _perform(client, "audit", member, waits=not no_wait)
    code = _show(output, value)
    _require(
        "audit",
        [
            row
            for row in value["members"]
            if row["audited"] in (None, before.get(row["name"])) and not (no_wait and row["state"] in _BUSY)
        ],
    )
    return code


@gc.command(epilog="Example: raftmft gc cancel")
@_member
def cancel(client: Client, output: str, member: str | None) -> None:
    """Cancel the audit in progress.

    The next automatic audit is due a whole interval later.
    """
    value = _perform(client, "cancel", member, waits=False)
    _show(output, value)
    _require("cancellation", [row for row in value["members"] if row["state"] == "silent"])


@gc.command(epilog="Example: raftmft gc rebuild --member n2")
@_member
@_no_wait
def rebuild(client: Client, output: str, member: str | None, no_wait: bool) -> None:
    """Count all references again.

    Run this after an audit has found a disagreement. The member continues to serve clients, but frees no space until
    it has finished.
    """
    value = _perform(client, "rebuild", member, waits=not no_wait)
    _show(output, value)
    _require("rebuild", [row for row in value["members"] if row["state"] in ("silent", "sweeping")])


def _perform(client: Client, action: str, member: str | None, *, waits: bool) -> dict[str, Any]:
    value: dict[str, Any] = client.call("POST", f"/api/v1/gc/{action}", {} if member is None else {"member": member})
    with progress("counting") as shown:
        while waits and (busy := {row["name"]: row for row in value["members"] if row["state"] in _BUSY}):
            shown(", ".join(f"{name} {row['counted']:,}" for name, row in busy.items()))
            time.sleep(POLL_S)
            latest = {row["name"]: row for row in client.get("/api/v1/gc")["members"]}
            for name, row in busy.items():
                row.update(latest.get(name, {"state": "silent"}))
    return value


def _require(what: str, failed: list[dict[str, Any]]) -> None:
    if failed:
        raise RaftmftError(
            f"the {what} did not complete on {', '.join(row['name'] for row in failed)}; see raftmft gc status"
        )


def _show(output: str, value: dict[str, Any]) -> int:
    members = value["members"]
    days = value["audit_days"]
    if output == "json":
        print_json(value)
    else:
        click.echo(f"reference counts are audited {'every ' + counted(days, 'day') if days else 'only on request'}")
        print_table(
            ("name", "state", "queued", "oldest", "deleted", "last audit", "disagreements"),
            [
                (row["name"], row["state"], *[""] * 5)
                if row["state"] == "silent"
                else (
                    row["name"],
                    row["state"],
                    row["queued"],
                    age_text(row["queue_age_s"]) if row["queue_age_s"] else "",
                    size_text(row["deleted_bytes"]),
                    (row["audited"] or "never")[:16],
                    row["disagreements"],
                )
                for row in members
            ],
        )
        for row in members:
            if row["problem"]:
                click.echo(f"{row['name']}: {row['problem']}")
    return FAILED if any(row["disagreements"] for row in members) else 0
