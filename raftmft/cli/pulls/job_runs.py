"""raftmft job run, cancel, runs, files, forget and acknowledge."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Any
from urllib.parse import quote

import click

from raftmft.cli.common.client import Client, Conflict, NodeCommand, NotFound
from raftmft.cli.common.output import (
    exit_if_json,
    print_json,
    print_list,
    print_table,
    print_warnings,
    progress,
    say,
    second,
)
from raftmft.core.pulls.files import STATES
from raftmft.errors import RaftmftError
from raftmft.text.amounts import size_text
from raftmft.text.display import counted, one_line

JOBS = "/api/v1/jobs"
POLL_MS = 500
PATIENCE_S = 30.0
"""How long the command keeps asking for its run during an election, or while its node restarts."""
DRY_RUN_LIMIT_S = 150.0
MAX_STARTS = 5
"""How often the command waits for a run that has started before its own."""
_PLANNED = {
    "wait": "not ready yet",
    "remove": "to remove from the server",
    "done": "taken earlier",
    "skip": "to skip",
    "problem": "with problems",
    "ignore": "ignored",
}
Run = dict[str, Any]


def route_of(name: str) -> str:
    """Returns the route of a job."""
    if not name or "/" in name or name in (".", ".."):
        raise click.UsageError(f"{name!r} is not the name of a job; see raftmft job list.")
    return f"{JOBS}/{quote(name, safe='', errors='replace')}"


def print_failures(run: Run) -> None:
    """Prints a line for each file that has failed in a run."""
    for failure in run["failures"]:
        click.echo(one_line(f"failed: {failure['path']}: {failure['reason']}"))
    if unnamed := run["failed"] - len(run["failures"]):
        click.echo(f"failed: {counted(unnamed, 'other file')}")


def loss_text(name: str, count: int) -> str:
    """Returns a line about a job's lost files."""
    return (
        f"{counted(count, 'file')} left the server without being stored; see raftmft job files {name} --state "
        f"lost, contact the partner, and run raftmft job acknowledge {name}"
    )


@click.command("run", cls=NodeCommand, epilog="Example: raftmft job run statements --dry-run")
@click.argument("name")
@click.option(
    "--dry-run", is_flag=True, help="Only list the remote files, and what a run would do with each of them and why."
)
@click.option(
    "--limit",
    type=click.IntRange(1, 10_000),
    metavar="N",
    help="With --dry-run: the maximum number of files to list.  [default: 1000]",
)
@click.option("--no-wait", is_flag=True, help="Return as soon as the run has started.")
def run_job(client: Client, output: str, name: str, dry_run: bool, limit: int | None, no_wait: bool) -> None:
    """Run the pull job NAME now, and wait for the result.

    The run also retries the files that have failed before. It continues on another member if its node fails, and also
    if this command is interrupted. The exit code is 1 if the run or any of its files has failed, or a file
    is found to be lost.
    """
    if dry_run and no_wait:
        raise click.UsageError("give --dry-run or --no-wait, not both.")
    if limit and not dry_run:
        raise click.UsageError("--limit applies only to --dry-run; a run takes all files that are ready.")
    if dry_run:
        _dry_run(client, output, name, limit)
    elif no_wait:
        run = client.call("POST", f"{route_of(name)}/run")
        say(output, run, f"run {run['id']} has started on {run['member']}; follow it with: raftmft job runs {name}")
    else:
        try:
            run = _followed(client, name, _started(client, name))
        except KeyboardInterrupt:
            click.echo(f"The run continues; to stop it, run: raftmft job cancel {name}", err=True)
            raise
        print_warnings(run["warnings"])
        _report(output, name, run)


def _started(client: Client, name: str) -> Run:
    """Starts a run. A run that is already in progress may have missed newer files, so this waits for its end."""
    route = route_of(name)
    for _ in range(MAX_STARTS - 1):
        with suppress(Conflict):
            return dict(client.call("POST", f"{route}/run"))
        if earlier := client.get(route)["running"]:
            click.echo(f"waiting for run {earlier['id']}, which is in progress", err=True)
            with suppress(NotFound):  # the history folds runs that found nothing
                _followed(client, name, earlier)
    return dict(client.call("POST", f"{route}/run"))


def _followed(client: Client, name: str, run: Run) -> Run:
    answered_s = time.monotonic()
    with progress(f"job {name}") as tell:
        while run["ended"] is None:
            tell(one_line(f"{run['text']}, on {run['member']}"))
            try:
                run = client.get(f"{route_of(name)}/runs/{run['id']}", wait_ms=POLL_MS)
                answered_s = time.monotonic()
            except NotFound:
                raise
            except RaftmftError as error:
                if time.monotonic() - answered_s > PATIENCE_S:
                    raise type(error)(
                        f"run {run['id']} continues (see raftmft job runs {name} on another member), but {error}"
                    ) from None
                time.sleep(POLL_MS / 1000)
    return run


def _report(output: str, name: str, run: Run) -> None:
    if output == "json":
        print_json(run)
    else:
        if not run["error"]:
            click.echo(one_line(f"job {name} {run['text']}"))
        print_failures(run)
    if run["error"]:
        verb = "was cancelled" if run["state"] == "cancelled" else "failed"
        raise RaftmftError(one_line(f"run {run['id']} {verb}: {run['text']}"))
    if run["lost"]:
        raise RaftmftError(loss_text(name, run["lost"]))
    if run["failed"]:
        raise RaftmftError(f"{counted(run['failed'], 'file')} failed; fix the cause, and run the job again")


def _dry_run(client: Client, output: str, name: str, limit: int | None) -> None:
    with progress(f"job {name}: listing the remote files"):
        plan = client.call(
            "POST", f"{route_of(name)}/dry-run" + (f"?limit={limit}" if limit else ""), timeout_s=DRY_RUN_LIMIT_S
        )
    exit_if_json(output, plan)
    files = plan["files"]
    counts = plan["counts"]
    if files:
        print_table(
            ("action", "size", "remote file", "detail"),
            [
                (
                    file["action"],
                    "" if file["size"] is None else size_text(file["size"]),
                    file["path"],
                    "; ".join(filter(None, [file["action"] == "take" and f"to {file['target']}", file["reason"]])),
                )
                for file in files
            ],
        )
    if unlisted := sum(counts.values()) - len(files):
        click.echo(f"({unlisted} more; raise --limit to list them)")
    others = [f"{counts[action]} {words}" for action, words in _PLANNED.items() if counts[action]]
    click.echo(f"Would take {', '.join([counted(counts['take'], 'file'), *others])}. Dry run: nothing was changed.")
    print_warnings(plan["warnings"])


@click.command(cls=NodeCommand, epilog="Example: raftmft job cancel statements")
@click.argument("name")
def cancel(client: Client, output: str, name: str) -> None:
    """Cancel the current run of the pull job NAME.

    The files that it has taken are kept, and the next run continues a partly fetched file.
    """
    value = client.call("POST", f"{route_of(name)}/cancel")
    say(output, value, f"run {value['run']} of job {name} cancelled" if value["run"] else f"job {name} is not running")


@click.command(cls=NodeCommand, epilog="Example: raftmft job runs statements")
@click.argument("name")
def runs(client: Client, output: str, name: str) -> None:
    """List the recent runs of the pull job NAME, newest first.

    The last 50 are kept. Consecutive scheduled runs that changed nothing and had the same result count as one.
    """
    found = client.get(f"{route_of(name)}/runs")["runs"]
    exit_if_json(output, found)
    if not found:
        click.echo(f"The job {name} has not run yet; start it with raftmft job run {name}.")
    else:
        print_table(
            ("run", "began", "state", "by", "member", "result"),
            [
                (
                    run["id"],
                    second(run["began"]),
                    run["state"],
                    run["actor"] or "schedule",
                    run["member"],
                    run["text"] + f" ({run['repeats'] + 1} runs)" * bool(run["repeats"]),
                )
                for run in found
            ],
        )


@click.command(cls=NodeCommand, epilog="Example: raftmft job files statements --state failed")
@click.argument("name")
@click.argument("path", required=False)
@click.option("--state", type=click.Choice(STATES), help="Only files in this state.")
@click.option("--before", type=click.IntRange(min=1), metavar="ID", help="Only records older than this one.")
@click.option(
    "--limit", type=click.IntRange(1, 10_000), default=100, show_default=True, help="Maximum number of files to list."
)
def files(client: Client, output: str, name: str, **query: Any) -> None:
    """List the remote files that a pull job has handled.

    NAME is the job. With PATH, only the versions of that remote file are listed. The newest come first.
    """
    value = client.get(f"{route_of(name)}/files", **query)
    print_list(
        output,
        value["files"],
        ("id", "time", "state", "size", "remote file", "detail"),
        lambda file: (
            file["id"],
            second(file["time"]),
            file["state"],
            size_text(file["size"]),
            file["path"],
            _detail(file),
        ),
    )
    if value["more"]:
        click.echo(f"there are more: add --before {value['files'][-1]['id']}", err=True)


def _detail(file: dict[str, Any]) -> str:
    return "; ".join(
        filter(
            None,
            [
                file["target"] and f"stored as {file['target']}",
                file.get("transfer") and f"see raftmft transfer show {file['transfer']}",
                file["detail"],
                file["retry"] and f"no scheduled retry before {second(file['retry'])}",
            ],
        )
    )


@click.command(cls=NodeCommand, epilog="Example: raftmft job forget statements out/2027-03-01.xml")
@click.argument("name")
@click.argument("path")
def forget(client: Client, output: str, name: str, path: str) -> None:
    """Make a pull job take a remote file again.

    NAME is the job, and PATH is a remote file from 'raftmft job files'. The job's records of that file are deleted. If
    it is still on the server, the next run fetches it as a new upload, which triggers rules again.
    """
    value = client.call("POST", f"{route_of(name)}/forget", {"path": path})
    effect = "if it is still on the server, the job takes it again, and rules deliver it again"
    say(output, value, one_line(f"job {name} has forgotten {path}; {effect}"))


@click.command(cls=NodeCommand, epilog="Example: raftmft job acknowledge statements")
@click.argument("name")
@click.argument("path", required=False)
def acknowledge(client: Client, output: str, name: str, path: str | None) -> None:
    """Acknowledge the lost files of a pull job.

    NAME is the job. A file is lost if it has left the partner's server before it was stored, and 'raftmft status'
    reports it until it is acknowledged. With PATH, only that remote file is acknowledged. List them first with 'raftmft
    job files NAME --state lost'. A file that the partner replaces after it was ready is lost too. A lost file that
    appears again is fetched.
    """
    value = client.call("POST", f"{route_of(name)}/acknowledge", {} if path is None else {"path": path})
    say(
        output,
        value,
        f"{counted(value['files'], 'lost file')} of job {name} acknowledged"
        if value["files"]
        else f"job {name} has no lost files",
    )


COMMANDS = (run_job, cancel, runs, files, forget, acknowledge)
