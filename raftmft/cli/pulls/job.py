"""raftmft job: the settings of pull jobs. job_runs.py has the commands for their runs and files."""

from __future__ import annotations

from typing import Any

import click

from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import DurationOrNone, combined
from raftmft.cli.common.output import exit_if_json, print_table, print_warnings, progress, say, second, size_text
from raftmft.cli.common.terms import given, print_problems, print_terms
from raftmft.cli.pulls import job_runs
from raftmft.cli.pulls.job_runs import DRY_RUN_LIMIT_S, JOBS, print_failures, route_of
from raftmft.text.amounts import duration_text
from raftmft.text.display import counted
from raftmft.text.schedules import FORMS

SKIP_LIMIT_S = DRY_RUN_LIMIT_S + 300
_options = combined(
    click.option("--connection", metavar="NAME", help="The partner's server; see 'raftmft connection list'."),
    click.option(
        "--from",
        "--path",
        "from",
        metavar="DIRECTORY",
        help="The directory on that server. A relative path begins at the connection's directory.  [default: .]",
    ),
    click.option(
        "--names",
        "--pattern",
        metavar="PATTERNS",
        help="The file names, such as '*.xml,!test*' (! excludes files, but not directories). Temporary "
        "names are never taken.  [default: any name]",
    ),
    click.option(
        "--exclude",
        multiple=True,
        metavar="PATTERN",
        help="Leave out the files and whole directories with this name or path, such as archive, '.*' or "
        "/eu/old. Repeat it for several. It replaces the list; 'none' clears it. Nothing excluded is deleted or "
        "moved, even if it was taken earlier. An excluded marker still works.",
    ),
    click.option(
        "--recursive/--no-recursive",
        default=None,
        help="Whether to take the files of subdirectories too.  [default: no]",
    ),
    click.option(
        "--user",
        metavar="NAME",
        help="The user whose uploads the files become. That user's rights, quota and rules apply.",
    ),
    click.option("--to", metavar="DIRECTORY", help="The target directory, as that user sees it.  [default: /]"),
    click.option(
        "--every", metavar="DURATION", help="Run at this interval, such as 5m. Short for --schedule 'every 5m'."
    ),
    click.option(
        "--schedule", metavar="WHEN", help=f"When to run: {FORMS}; 'none' to run only with 'raftmft job run'."
    ),
    click.option(
        "--stable-for",
        "stable_for_s",
        type=DurationOrNone(),
        metavar="DURATION",
        help="Take a file once it has not changed for this time, at most 1h; 0 to take it at once.  [default: 30s]",
    ),
    click.option(
        "--marker",
        metavar="NAME",
        help="Take a file only once this file exists beside it, such as '{{name}}.done' or '{{stem}}.ok'; "
        "'none' for no marker.",
    ),
    click.option(
        "--max-wait",
        "max_wait_s",
        type=DurationOrNone(),
        metavar="DURATION",
        help="Report a file that is still not ready after this time; 'none' for no limit.  [default: 6h]",
    ),
    click.option(
        "--after",
        type=click.Choice(["keep", "delete", "move"], case_sensitive=False),
        help="What to do with the remote file once it is stored here.  [default: keep]",
    ),
    click.option("--move-to", metavar="DIRECTORY", help="With --after move: a remote directory, written like --from."),
    click.option(
        "--former-archive",
        "former_archives",
        multiple=True,
        metavar="DIRECTORY",
        help="An earlier --move-to, which a recursive job does not enter. Changing --move-to adds one. Repeat "
        "it for several. It replaces the list; 'none' clears it.",
    ),
    click.option(
        "--if-exists",
        type=click.Choice(["rename", "replace", "skip"], case_sensitive=False),
        help="What to do if the target directory has a file of that name. rename keeps both.  [default: rename]",
    ),
    click.option(
        "--if-unchanged",
        type=click.Choice(["skip", "take"], case_sensitive=False),
        help="What to do if a taken file gets a new time or path on the server, but keeps its content.  "
        "[default: skip]",
    ),
    click.option("--enabled/--disabled", default=None, help="Whether the job runs on its schedule."),
)

_HEADINGS = {
    "Which files to take": "--names --exclude --recursive --if-unchanged --skip-existing",
    "When a file is ready": "--stable-for --marker --max-wait",
    "After the download": "--after --move-to --former-archive --if-exists",
}


@click.group(cls=NodeGroup, epilog="Example: raftmft job add statements --connection bank --user acme --every 5m")
def job() -> None:
    """Fetch files from partners' servers on a schedule.

    A pull job takes each remote file exactly once, or reports why it could not. It stores the file as an upload of a
    user, and only then deletes or moves the remote file, if you ask for that. Add the server first, with
    'raftmft connection add'.

    The job checks the user's rights and quota before it opens a file. A download counts only if it reaches the end of
    the file, and the server then reports no other size, time or ETag. A mailbox server may remove or empty the file at
    that point.
    """


@job.command(
    headings=_HEADINGS,
    epilog="Example: raftmft job add statements --connection bank --from out --names '*.xml' --user acme "
    "--to /statements --every 5m --after delete",
)
@click.argument("name")
@_options
@click.option("--skip-existing", is_flag=True, help="Never take the files that are on the server now.")
def add(client: Client, output: str, name: str, skip_existing: bool, **fields: Any) -> None:
    """Add a pull job.

    NAME is the name of the new job. It needs --connection and --user. Without --every or --schedule, it runs only with
    'raftmft job run'. To check it before it takes anything, add it with --disabled and use 'raftmft job run --dry-run'.
    On a mount, the job omits directories such as #recycle, .snapshot, @eaDir and lost+found.
    """
    body = {"name": name, **_body(fields)}
    if not skip_existing:
        return _report(output, client.call("POST", JOBS, body), name, "added")
    with progress(f"job {name}: listing the remote files"):
        value = client.call("POST", JOBS, body | {"skip_existing": True}, timeout_s=SKIP_LIMIT_S)
    return _report(output, value, name, "added", f", and skips {counted(value['skipped'], 'existing file')}")


@job.command("skip-existing", epilog="Example: raftmft job skip-existing statements")
@click.argument("name")
def skip_existing_files(client: Client, output: str, name: str) -> None:
    """Make a pull job skip the files that are on the server now.

    NAME is the job, which must not be running. Use this for files that another system has already fetched. The job
    neither takes nor removes them until they change. To take one after all, use 'raftmft job forget'.
    """
    with progress(f"job {name}: listing the remote files"):
        value = client.call("POST", f"{route_of(name)}/skip-existing", timeout_s=SKIP_LIMIT_S)
    say(output, value, f"job {name} skips {counted(value['files'], 'existing file')}")


@job.command("set", headings=_HEADINGS, epilog="Example: raftmft job set statements --after move --move-to done")
@click.argument("name")
@_options
def set_job(client: Client, output: str, name: str, **fields: Any) -> None:
    """Change a pull job.

    NAME is the job. Settings that you omit are kept, and so are its runs and the records of the files that it has
    taken. The change also applies to a run in progress.
    """
    _report(output, client.call("PATCH", route_of(name), _body(fields, needed=True)), name, "changed")


@job.command(epilog="Example: raftmft job enable statements")
@click.argument("name")
def enable(client: Client, output: str, name: str) -> None:
    """Let the pull job NAME run on its schedule."""
    _report(output, client.call("PATCH", route_of(name), {"enabled": True}), name, "enabled")


@job.command(epilog="Example: raftmft job disable statements")
@click.argument("name")
def disable(client: Client, output: str, name: str) -> None:
    """Stop the scheduled runs of the pull job NAME.

    A run in progress is cancelled. The job keeps its records, so it takes no file twice when you enable it again.
    """
    _report(output, client.call("PATCH", route_of(name), {"enabled": False}), name, "disabled")


@job.command("list", epilog="Example: raftmft job list")
@click.option("--user", metavar="NAME", help="Only jobs that store their files as this user.")
def list_jobs(client: Client, output: str, user: str | None) -> None:
    """List the pull jobs with their last and next runs."""
    jobs = client.get(JOBS, user=user)["jobs"]
    exit_if_json(output, jobs)
    if not jobs:
        click.echo(f"{'This user has' if user else 'There are'} no pull jobs; add one with raftmft job add.")
        return
    print_table(
        ("name", "state", "last run", "next run", "connection", "result"),
        [
            (
                one["name"],
                one["state"],
                second(one["last_run"] and one["last_run"]["began"]),
                "running" if one["running"] else second(one["next_run"]),
                one["connection"],
                one["last_run"] and one["last_run"]["text"],
            )
            for one in jobs
        ],
    )
    print_problems("job", "cannot run", *jobs)


@job.command(epilog="Example: raftmft job show statements")
@click.argument("name")
def show(client: Client, output: str, name: str) -> None:
    """Show the settings and the last run of the pull job NAME.

    The command warns if a recursive job enters another job's archive, a directory that a ! pattern matches, or trash or
    snapshots in which it would delete or move files.
    """
    one = client.get(route_of(name))
    exit_if_json(output, one)
    last = one["last_run"]
    running = one["running"]
    print_terms(
        {
            "name": one["name"],
            "state": one["state"],
            "connection": one["connection"],
            "from": (one["from"] or ".") + ", with subdirectories" * one["recursive"],
            "names": one["names"],
            "exclude": ", ".join(one["exclude"]) or "none",
            "user": one["user"],
            "to": one["to"] + (one["location"] and f" ({one['location']})"),
            "schedule": one["schedule"] or "none",
            "takes_a_file": _readiness(one),
            "afterwards": f"move to {one['move_to']}" if one["after"] == "move" else one["after"],
            **({"former_archives": ", ".join(one["former_archives"])} if one["former_archives"] else {}),
            "if_exists": one["if_exists"],
            "if_unchanged": one["if_unchanged"],
            "max_wait": duration_text(one["max_wait_s"]) if one["max_wait_s"] else "none",
            "running": running and f"run {running['id']} on {running['member']}: {running['text']}",
            "last_run": last and f"{second(last['began'])}, {last['state']}: {last['text']}",
            "last_success": second(one["last_success"]),
            "next_run": second(one["next_run"]),
            "taken_in_total": f"{counted(one['files'], 'file')}, {size_text(one['bytes'])}",
        }
    )
    if last:
        print_failures(last)
    if one["lost_files"]:
        click.echo(f"lost: {job_runs.loss_text(name, one['lost_files'])}")
    print_problems("job", "cannot run", one)
    print_warnings(one["warnings"])


@job.command(cls=PreviewedCommand, epilog="Example: raftmft job remove statements")
@click.argument("name")
def remove(client: Client, output: str, preview: Preview, name: str) -> None:
    """Remove a pull job and its runs.

    NAME is the job. The files that it has fetched are kept. A new job with the same connection and directory takes over
    its records, and does not fetch those files again.
    """
    route = route_of(name)
    preview.confirm("job remove", f"Remove the job {name}?", name=name)
    say(output, client.call("DELETE", route), f"job {name} removed")


for _command in job_runs.COMMANDS:
    job.add_command(_command)


def _body(fields: dict[str, Any], *, needed: bool = False) -> dict[str, Any]:
    """An empty value is usually an unset shell variable, which must not select another directory."""
    if empty := [name for name, value in fields.items() if value == ""]:
        raise click.UsageError(f"--{empty[0].replace('_', '-')} is empty; give it a value.")
    if (every := fields.pop("every")) is not None:
        if fields["schedule"] is not None:
            raise click.UsageError("give --every or --schedule, not both.")
        fields["schedule"] = every
    return given(fields, needed=needed)


def _report(output: str, value: dict[str, Any], name: str, deed: str, addition: str = "") -> None:
    if value["next_run"]:
        outlook = f"; its {'first' if deed == 'added' else 'next'} run is at {second(value['next_run'])}"
    elif not value["enabled"]:
        outlook = "" if deed == "disabled" else f"; it is disabled until you run: raftmft job enable {name}"
    elif value["schedule"]:
        outlook = "; it does not run while the cluster is paused (see raftmft status)"
    else:
        outlook = f"; it has no schedule, so start it with: raftmft job run {name}"
    say(output, value, f"job {name} {deed}{addition}{outlook}")
    print_warnings(value["warnings"])


def _readiness(one: dict[str, Any]) -> str:
    if one["marker"]:
        return f"when {one['marker']} exists"
    return f"when it has not changed for {duration_text(one['stable_for_s'])}" if one["stable_for_s"] else "at once"
