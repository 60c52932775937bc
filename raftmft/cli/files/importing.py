"""raftmft file import"""

from __future__ import annotations

import json
import os
from contextlib import closing
from typing import TYPE_CHECKING, Any

import click

from raftmft.cli.common.client import Client, NodeCommand, NotFound
from raftmft.cli.common.exit_codes import FAILED
from raftmft.cli.common.inputs import as_text
from raftmft.cli.common.output import print_warnings, progress, size_text
from raftmft.errors import RaftmftError
from raftmft.text.display import counted, one_line

if TYPE_CHECKING:
    from raftmft.cli.files.importer import Importer

_RESULTS = ("new", "changed", "unchanged", "superseded")


@click.command("import", cls=NodeCommand, epilog="Example: raftmft file import /srv/sftp/acme /acme --dry-run")
@click.argument("directory", type=click.Path(readable=False))
@click.argument("path")
@click.option("--exclude", metavar="PATTERN", multiple=True,
              help="Skip the names that match, such as .ssh or '*.tmp'. A pattern with a slash matches the path below "
                   "DIRECTORY. Can be repeated.")
@click.option("--restore-deleted", is_flag=True,
              help="Also copy what was imported before and has since been deleted in the cluster.")
@click.option("--dry-run", is_flag=True, help="Show what would be copied and left out, without changing anything.")
def import_files(client: Client, output: str, directory: str, path: str, exclude: tuple[str, ...],
                 restore_deleted: bool, dry_run: bool) -> int:
    """Copy a directory of this host into the cluster.

    The entries of DIRECTORY are copied into PATH, which is /USER/path or /:FOLDER/path, with their times, modes and
    symbolic links. No rules are triggered, but quotas, retention and inspection apply.

    Run the command again to resume, or to copy what has changed. It replaces only what an import has copied, and
    deletes nothing. It lists what it left out, and the exit code is then 1.
    """
    from raftmft.cli.files.importer import ROUTE, Importer, Notes
    from raftmft.cli.files.source import Source

    left_out = Notes()
    try:
        source = Source(directory, exclude, left_out.add)
    except OSError as error:
        raise click.UsageError(f"cannot read the directory {as_text(directory)}: {error.strerror}.") from None
    with closing(source):
        importer = Importer(client, source, as_text(path), left_out, is_dry=dry_run, restores=restore_deleted)
        try:
            started = importer.start(as_text(os.path.abspath(directory)))
        except NotFound as error:
            if ROUTE not in str(error):
                raise
            raise RaftmftError("this node runs an older version and cannot import files; upgrade it first") from None
        print_warnings(started["warnings"])
        try:
            with progress("comparing" if dry_run else "importing") as show:
                importer.run(lambda: show(f"{_summary(importer)}; {size_text(importer.counts['read_bytes'])} read"))
        except RaftmftError as error:
            raise type(error)(f"the import stopped; run it again to resume: {error}") from None
    shortages = _shortages(importer, started) if dry_run else []
    print_warnings(shortages)
    if output == "json":
        _print_json(importer, dry_run, started["warnings"] + shortages)
    else:
        _print_text(importer, dry_run)
    if left_out.count:
        click.echo(f"raftmft: {counted(left_out.count, 'entry', 'entries')} {'would be ' * dry_run}left out; fix the "
                   "causes and run the command again, or use --exclude", err=True)
    return FAILED if left_out.count or shortages else 0


def _summary(importer: Importer) -> str:
    counts = importer.counts
    return ", ".join([*(f"{counts[result]} {result}" for result in _RESULTS), f"{importer.left_out.count} left out"])


def _shortages(importer: Importer, started: dict[str, Any]) -> list[str]:
    """Returns what a dry run misses by checking each file against the quota alone."""
    return [f"the quota has space for {text(free)}, but the new files need {text(needed)}; raise it first"
            for free, needed, text in (
                (started["free_bytes"], importer.counts["new_bytes"], size_text),
                (started["free_files"], importer.counts["new_files"], lambda count: counted(count, "file")))
            if free is not None and needed > free]


def _print_text(importer: Importer, dry_run: bool) -> None:
    for word, notes in (("note", importer.noted), ("left out", importer.left_out)):
        for note in notes.drain():
            click.echo(one_line(f"{word}: {note['path']}: {note['reason']}"))
    counts = importer.counts
    click.echo(f"{_summary(importer)}; {counted(counts['files'], 'file')} with {size_text(counts['bytes'])} "
               f"{'would be ' * dry_run}imported")
    if counts["superseded"]:
        click.echo("Superseded entries were deleted or replaced in the cluster, and stay so; see --restore-deleted.")
    if dry_run:
        click.echo("Dry run: nothing was changed.")


def _print_json(importer: Importer, dry_run: bool, warnings: list[str]) -> None:
    """Prints one object, without holding its lists in memory."""
    totals = {key: importer.counts[key] for key in (*_RESULTS, "files", "bytes")}
    click.echo(json.dumps({"dry_run": dry_run, **totals, "warnings": warnings})[:-1], nl=False)
    for key, notes in (("notes", importer.noted), ("left_out", importer.left_out)):
        click.echo(f', "{key}": [', nl=False)
        for number, note in enumerate(notes.drain()):
            click.echo(f"{',' * bool(number)}\n  {json.dumps(note)}", nl=False)
        click.echo("]", nl=False)
    click.echo("}")
