"""raftmft backup list and verify, which work on a cluster's target, or on a location without any cluster."""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from raftmft.cli.backup.jobs import diverged_note, no_wait, perform, route_of
from raftmft.cli.backup.location import (
    LOCATION_HEADINGS,
    location_options,
    named_target,
    opened,
    warn_of_location_options,
)
from raftmft.cli.common.client import Client, OptionalNodeCommand
from raftmft.cli.common.inputs import Percent
from raftmft.cli.common.output import print_json, print_table, progress, size_text, warn_of_unused
from raftmft.core.backup.targets import NAME
from raftmft.errors import ConfigError, RaftmftError
from raftmft.text.display import counted

if TYPE_CHECKING:
    from raftmft.repository.storage.locations import StorageLocation

LIST_LIMIT_S = 200.0
NO_NODE = "give --data-dir or --admin for the name of a cluster's backup target, or --passphrase-file for a location."

passphrase_option = click.option(
    "--passphrase-file",
    envvar="RAFTMFT_PASSPHRASE_FILE",
    type=click.Path(),
    help="File with the passphrase, to read a location without a cluster.  [env: RAFTMFT_PASSPHRASE_FILE]",
)


def _is_name(text: str, passphrase_file: str | None) -> bool:
    """Whether a member reads the target. With a passphrase on the command line, this command reads it itself."""
    source = click.get_current_context().get_parameter_source("passphrase_file")
    return bool(NAME.fullmatch(text)) and (passphrase_file is None or source != ParameterSource.COMMANDLINE)


def _warn_of_options_for_target(name: str, *unused: str) -> None:
    warn_of_location_options(f"for the target {name}, which a member reads with its own settings and proxy", *unused)


def _required(passphrase_file: str | None) -> str:
    if passphrase_file is None:
        raise click.UsageError("a location needs --passphrase-file; or give the name of a backup target.")
    return passphrase_file


@click.command(
    "list", cls=OptionalNodeCommand, headings=LOCATION_HEADINGS, epilog="Example: raftmft backup list offsite"
)
@click.argument("target")
@click.option(
    "--limit",
    type=click.IntRange(1, 10_000),
    default=1000,
    show_default=True,
    help="List at most this many of the newest snapshots.",
)
@click.option("--quick", is_flag=True, help="For a location: do not check the packs, and list snapshots as unchecked.")
@passphrase_option
@location_options
def list_(
    client: Client | None,
    output: str,
    target: str,
    limit: int,
    quick: bool,
    passphrase_file: str | None,
    locate: Callable[..., StorageLocation],
) -> None:
    """List the snapshots on a backup target, oldest first.

    TARGET is the name of a cluster's backup target, or a location with --passphrase-file, which needs no cluster. The
    --proxy, --s3-*, --azure-* and --sftp-* options are for a location. With a name and --passphrase-file, this command
    reads the target's location itself.

    A snapshot is good, incomplete (the cluster could not supply all of its content), or damaged (according to the
    latest verification in this cluster). For a location, a snapshot is damaged if a pack that it needs is missing,
    truncated or unreadable.
    """
    if not _is_name(target, passphrase_file):
        location = locate(*named_target(client, target))
        with progress("reading snapshots") as tell:
            listed = _list_location(location, _required(passphrase_file), limit, quick, tell)
    elif client is None:
        raise click.UsageError(NO_NODE)
    else:
        _warn_of_options_for_target(target, "quick")
        with progress("reading snapshots"):
            listed = client.get(f"{route_of(target)}/snapshots", LIST_LIMIT_S, limit=limit)
    if output == "json":
        print_json(listed)
    elif not listed["total"]:
        click.echo(f"{target} has no snapshots; create one with raftmft backup run.")
    else:
        diverged = sum(bool(one["diverged"]) for one in listed["snapshots"])
        print_table(
            ["SNAPSHOT", "TIME", "STATE", "USERS", "FILES", "SIZE", "CLUSTER"] + ["KEPT"] * bool(diverged),
            [
                [
                    one["id"],
                    one["time"],
                    one["state"],
                    one["users"],
                    one["files"],
                    size_text(one["file_bytes"]),
                    f"{one['cluster']} ({one['cluster_id']})",
                ]
                + [one["diverged"]] * bool(diverged)
                for one in listed["snapshots"]
            ],
        )
        if diverged:
            click.echo(diverged_note(diverged), err=True)
        if lossy := [one["id"] for one in listed["snapshots"] if one["lost_chunks"]]:
            click.echo(
                f"Versions or other content that the cluster had lost are absent from "
                f"{counted(len(lossy), 'snapshot')}, first from {lossy[0]}. No current file is affected.",
                err=True,
            )
        if listed["total"] > limit:
            click.echo(f"These are the newest {limit} of {listed['total']} snapshots; see --limit.", err=True)
    _raise_for(listed["problems"], target, output)


def _list_location(
    location: StorageLocation, passphrase_file: str, limit: int, quick: bool, tell: Callable[[str], None]
) -> dict[str, Any]:
    from raftmft.repository import reports
    from raftmft.repository.restorable import PackCheck
    from raftmft.repository.usage import progress_text

    with opened(location, passphrase_file) as repository:
        listed = reports.listing(
            repository,
            limit,
            check=None if quick else (lambda snapshots: PackCheck(repository, progress_text(tell)).damaged(snapshots)),
        )
    for one in listed["snapshots"]:
        if quick and one["state"] == "good":
            one["state"] = "unchecked"
    return listed


@click.command(
    cls=OptionalNodeCommand, headings=LOCATION_HEADINGS, epilog="Example: raftmft backup verify offsite --read-data 10%"
)
@click.argument("file", metavar="BACKUP", type=click.Path())
@click.option(
    "--read-data",
    type=Percent(),
    metavar="PERCENT",
    help="Also read and check this share of the content, chosen at random, such as 10% or 100%.",
)
@no_wait
@passphrase_option
@location_options
def verify(
    client: Client | None,
    output: str,
    file: str,
    read_data: int | None,
    no_wait: bool,
    passphrase_file: str | None,
    locate: Callable[..., StorageLocation],
) -> None:
    """Verify a backup target, or a backup file.

    BACKUP is the name of a cluster's backup target, a location with --passphrase-file, or a file from 'raftmft backup
    create'.

    For a target or a location, this reads the state and lists of every snapshot, and checks that its content is in
    objects of the right size. Only --read-data finds damage within content. If a target is given by name, its next run
    sends damaged data again.

    For a file, this checks every hash, the database, and the whole hash chain of the audit log, without contacting a
    node. The state is unpacked into the temporary directory (TMPDIR) for this.
    """
    is_file = os.path.exists(file) and not os.path.isdir(file)
    if not is_file and client is not None and _is_name(file, passphrase_file):
        _warn_of_options_for_target(file)
        report = perform(client, output, file, "verify", {"read_percent": read_data or 0}, no_wait)
    elif not is_file and (os.path.isdir(file) or re.match(r"[^/]+:", file) or (client and NAME.fullmatch(file))):
        warn_of_unused("for a location, which this command reads itself", "no_wait")
        location = locate(*named_target(client, file))
        report = _verify_location(location, _required(passphrase_file), read_data or 0, output)
    elif not is_file and NAME.fullmatch(file):
        raise ConfigError(f"{file}: No such file or directory; for a backup target, give --data-dir or --admin")
    else:
        from raftmft.cli.backup.file import verify_file

        if is_file:
            warn_of_location_options("for a backup file", "passphrase_file", "read_data", "no_wait")
        return verify_file(file, output)
    if report is not None:
        read = (
            f"{size_text(report['read_bytes'])} of it was read and is intact"
            if report["read_bytes"]
            else "the state was read, but no content (see --read-data)"
        )
        incomplete = f" Snapshots that were saved incomplete: {report['incomplete']}." if report["incomplete"] else ""
        click.echo(
            f"{file} has no damage: {counted(report['snapshots'], 'snapshot')} in "
            f"{size_text(report['stored_bytes'])}; {read}.{incomplete}"
        )


def _verify_location(
    location: StorageLocation, passphrase_file: str, percent: int, output: str
) -> dict[str, Any] | None:
    from raftmft.repository import reports
    from raftmft.repository.verify import verify as verify_repository

    with progress("verifying") as tell, opened(location, passphrase_file) as repository:
        report = reports.of_verification(
            verify_repository(
                repository,
                read_share=percent / 100,
                progress=lambda phase, done, total: tell(f"{phase}, {done} of {total}"),
            )
        )
    if output == "json":
        print_json(report)
    _raise_for(report["problems"], str(location), output)
    return None if output == "json" else report


def _raise_for(problems: list[str], where: str, output: str) -> None:
    if len(problems) > 1 and output != "json":
        click.echo("\n".join(problems))
        raise RaftmftError(f"{where} has the problems listed above")
    if problems:
        raise RaftmftError(problems[0])
