"""raftmft task"""

from __future__ import annotations

import time
from datetime import datetime
from typing import Any

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.exit_codes import FAILED
from raftmft.cli.common.output import print_json, print_table
from raftmft.text.ages import age_text

FAILING = "failing"
STANDBY = "standby"
Reports = dict[str, dict[str, Any]]
"""The reports about one task, by the name of the member."""


@click.group(cls=NodeGroup, epilog="Example: raftmft task list")
def task() -> None:
    """Show the background work of the members.

    Each member runs a fixed set of tasks, such as repair, garbage collection, and the schedules of rules, pull jobs and
    backups.
    """


@task.command("list", epilog="Example: raftmft task list --member n2")
@click.option("--member", metavar="NAME", help="Only this member.")
def list_tasks(client: Client, output: str, member: str | None) -> int:
    """List the background tasks, with their last run and last error.

    The table has one row for each task, with the latest run and the latest error on any member. A task is running,
    failing (it is being restarted after an internal error), on standby (only the leader runs it), or finished. It has
    no last run if it serves requests continuously, or has had nothing to do since the node started. A failing task is
    restarted at intervals that double from a second to a minute, and recovers after a complete round or 5 minutes. An
    internal error in a pull run, backup job, file restore, event or inspection fails only that item. A node stops only
    if an essential part fails, such as Raft, the state, the chunk store or a listener.

    The exit code is 1 if a task is failing.
    """
    value = client.get("/api/v1/tasks", member=member)
    tasks: dict[str, Reports] = {}
    for row in value["members"]:
        for report in row["tasks"]:
            tasks.setdefault(report["name"], {})[row["name"]] = report
    if output == "json":
        print_json(value)
    else:
        print_table(
            ("task", "state", "last run", "failures", "last error"),
            [
                (
                    name,
                    _state(reports),
                    _ago(max(one["last_run"] or "" for one in reports.values())),
                    sum(one["failures"] for one in reports.values()),
                    _last_error(reports),
                )
                for name, reports in sorted(tasks.items())
            ],
        )
        for row in value["members"]:
            if row["problem"]:
                click.echo(f"{row['name']}: {row['problem']}")
    return FAILED if any(one["state"] == FAILING for reports in tasks.values() for one in reports.values()) else 0


def _state(reports: Reports) -> str:
    """Returns the state that matters most, and names its members unless all have it."""
    state = min((one["state"] for one in reports.values()), key=lambda one: (one != FAILING, one == STANDBY, one))
    members = [name for name, one in reports.items() if one["state"] == state]
    return state if len(members) == len(reports) else f"{state} on {', '.join(members)}"


def _last_error(reports: Reports) -> str:
    name, latest = max(
        reports.items(), key=lambda item: (item[1]["state"] == FAILING, item[1]["last_error_time"] or "")
    )
    return f"{_ago(latest['last_error_time'])} on {name}: {latest['last_error']}" if latest["last_error"] else ""


def _ago(moment: str) -> str:
    if not moment:
        return ""
    return f"{age_text(max(0, int(time.time() - datetime.fromisoformat(moment).timestamp())))} ago"
