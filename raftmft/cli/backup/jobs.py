"""raftmft backup run, prune, jobs and cancel, and how a command follows a job."""

from __future__ import annotations

import time
from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.common.client import Client, NodeCommand
from raftmft.cli.common.output import exit_if_json, print_json, print_table, progress, say, size_text
from raftmft.errors import NodeUnreachable, NoQuorum, RaftmftError
from raftmft.text.display import counted

TARGETS = "/api/v1/backup-targets"
JOBS = "/api/v1/backup-jobs"
POLL_MS = 1000
PATIENCE_S = 30.0
"""How long a command keeps asking for its job during an election."""

no_wait = click.option("--no-wait", is_flag=True, help="Return as soon as the job is queued.")


def route_of(name: str) -> str:
    """Returns the route of a target."""
    if not name or "/" in name or name in (".", ".."):
        raise click.UsageError(f"{name!r} is not the name of a backup target; see raftmft backup target list.")
    return f"{TARGETS}/{quote(name, safe='', errors='replace')}"


def diverged_note(count: int) -> str:
    """Explains how to delete diverged snapshots."""
    return (
        f"{counted(count, 'diverged snapshot')} will never be pruned automatically. If you no longer need those "
        "files, run raftmft backup prune with --forget ID or --forget-diverged."
    )


def job_text(job: dict[str, Any]) -> str:
    """Describes what an unfinished job is doing."""
    if job["state"] == "waiting":
        return "waiting for an earlier job"
    if not (now := job["progress"]):
        return f"on {job['member']}"
    amount = size_text if now["unit"] == "bytes" else str
    share = f", {amount(now['done'])} of {amount(now['total'])}" if now["total"] else ""
    return f"{now['phase']}{share}, on {job['member']}"


def perform(
    client: Client, output: str, name: str, kind: str, body: dict[str, Any], no_wait: bool
) -> dict[str, Any] | None:
    """Starts a job and follows it. Returns its result if the caller still has to print that as text.

    Raises RaftmftError if the job fails. The job continues if this command is interrupted.
    """
    job = client.call("POST", f"{route_of(name)}/{kind}", body or None)
    if no_wait:
        say(output, job, f"Job {job['id']} is {job['state']}; follow it with: raftmft backup jobs {name}")
        return None
    try:
        job = _followed(client, job)
    except KeyboardInterrupt:
        click.echo(f"The job continues; to stop it, run: raftmft backup cancel {name}", err=True)
        raise
    if output == "json":
        print_json(job)
    else:
        for warning in job["result"].get("warnings", ()):
            click.echo(f"Warning: {warning}", err=True)
    if job["state"] != "done":
        problems = job["result"].get("problems", ())
        if len(problems) > 1 and output != "json":
            click.echo("\n".join(problems))
            raise RaftmftError(f"the backup target {name} has the problems listed above")
        raise RaftmftError(f"the job was cancelled: {job['error']}" if job["state"] == "cancelled" else job["error"])
    return None if output == "json" else dict(job["result"])


def _followed(client: Client, job: dict[str, Any]) -> dict[str, Any]:
    answered_s = time.monotonic()
    with progress(f"backup {job['kind']} {job['target']}") as tell:
        while job["ended"] is None:
            tell(job_text(job))
            try:
                job = client.get(f"{JOBS}/{job['id']}", wait_ms=POLL_MS)
                answered_s = time.monotonic()
            except (NoQuorum, NodeUnreachable) as error:
                if isinstance(error, NodeUnreachable) or time.monotonic() - answered_s > PATIENCE_S:
                    raise type(error)(
                        f"job {job['id']} continues (see raftmft backup jobs {job['target']}), but {error}"
                    ) from None
                time.sleep(POLL_MS / 1000)
    return job


@click.command(cls=NodeCommand, epilog="Example: raftmft backup run offsite")
@click.argument("name")
@no_wait
def run(client: Client, output: str, name: str, no_wait: bool) -> None:
    """Back up the state and all content to the target NAME.

    The snapshot contains everything that was acknowledged before this command. Only chunks that the target lacks are
    sent. The run continues if a node fails or this command is interrupted. If a member cannot reach the target, the
    others send its share, and the run prints a warning. A job fails after 100 interruptions by elections or outages.

    A request gets up to 6 attempts after a lost connection, a stall (60 s, or below 4 KiB/s with S3), or the status
    408, 429, 500, 502, 503 or 504. Other errors fail at once, such as a full target, or clocks that differ by over 15
    minutes with S3. An interrupted upload leaves no partial object, and day-old .raftmft-tmp-* files are deleted.
    """
    if (made := perform(client, output, name, "run", {}, no_wait)) is not None:
        click.echo(
            f"Saved snapshot {made['snapshot']} on {name}: {counted(made['users'], 'user')}, "
            f"{counted(made['files'], 'file')}, {size_text(made['file_bytes'])}; sent "
            f"{size_text(made['sent_bytes'])}."
        )


@click.command(cls=NodeCommand, epilog="Example: raftmft backup prune offsite --dry-run")
@click.argument("name")
@click.option("--dry-run", is_flag=True, help="Only show what would be deleted.")
@click.option(
    "--forget",
    metavar="ID",
    multiple=True,
    help="Also delete this snapshot, for example a damaged one. Can be repeated.",
)
@click.option("--forget-diverged", is_flag=True, help="Also delete all diverged snapshots.")
@no_wait
def prune(
    client: Client, output: str, name: str, dry_run: bool, forget: tuple[str, ...], forget_diverged: bool, no_wait: bool
) -> None:
    """Delete old snapshots from the target NAME.

    Data that no other snapshot needs is deleted too. The target's --keep options decide which snapshots remain; see
    'raftmft backup target set'. The newest good snapshot is always kept, and so are the damaged ones while none is
    good. A prune is safe to interrupt. A target with a schedule is pruned automatically, at most once an hour.

    A snapshot is diverged if it is newer than the state that this cluster was restored or recovered from, or if another
    cluster made it. It may have the only copy of some files, so only --forget and --forget-diverged delete it.
    """
    body = {"dry_run": dry_run, "forget": list(forget), "forget_diverged": forget_diverged}
    if (pruned := perform(client, output, name, "prune", body, no_wait)) is not None:
        if older := pruned["removed"] - len(pruned["removed_snapshots"]):
            click.echo(f"({counted(older, 'older snapshot')})")
        for snapshot in pruned["removed_snapshots"]:
            click.echo(snapshot)
        click.echo(
            f"{'Would delete' if dry_run else 'Deleted'} {counted(pruned['removed'], 'snapshot')} and "
            f"{size_text(max(0, pruned['freed_bytes']))}, leaving {counted(pruned['kept'], 'snapshot')} in "
            f"{size_text(pruned['stored_bytes'])}."
        )
        for one in pruned["diverged_snapshots"]:
            click.echo(f"Keeping {one['id']}: {one['reason']}.")
        if pruned["diverged"]:
            click.echo(diverged_note(pruned["diverged"]))


@click.command(cls=NodeCommand, epilog="Example: raftmft backup jobs offsite")
@click.argument("name")
def jobs(client: Client, output: str, name: str) -> None:
    """List the current and recent jobs of the target NAME."""
    listed = client.get(f"{route_of(name)}/jobs")
    exit_if_json(output, listed)
    if not listed["jobs"]:
        return click.echo(f"The backup target {name} has had no jobs; start one with raftmft backup run {name}.")
    print_table(
        ["JOB", "KIND", "STATE", "BEGAN", "BY", "DETAIL"],
        [
            [
                job["id"],
                job["kind"],
                job["state"],
                job["began"],
                job["actor"] or "schedule",
                job["error"] or job["result"].get("snapshot", "") if job["ended"] else job_text(job),
            ]
            for job in listed["jobs"]
        ],
    )


@click.command(cls=NodeCommand, epilog="Example: raftmft backup cancel offsite")
@click.argument("name")
def cancel(client: Client, output: str, name: str) -> None:
    """Cancel the unfinished jobs of the target NAME.

    No snapshot is damaged, and the next run uses what has been sent.
    """
    cancelled = client.call("POST", f"{route_of(name)}/cancel")
    say(output, cancelled, f"Cancelled {counted(len(cancelled['jobs']), 'job')} of the backup target {name}.")
