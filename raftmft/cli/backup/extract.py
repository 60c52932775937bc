"""raftmft backup extract"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftmft.cli.backup.location import LOCATION_HEADINGS, location_options, opened
from raftmft.cli.common.inputs import LAST_SECOND, Moment
from raftmft.cli.common.option_groups import GroupedCommand
from raftmft.cli.common.output import output_option, progress, say, size_text
from raftmft.core.names import bytes_of
from raftmft.errors import RaftmftError
from raftmft.node.host.cpu_limits import usable_cores
from raftmft.repository.storage.locations import StorageLocation, open_storage
from raftmft.text.display import counted

if TYPE_CHECKING:
    from raftmft.repository.excluded import Omissions
    from raftmft.repository.extract import ExtractReport
    from raftmft.repository.keys import RepositoryKeys

MAX_LISTED_FAILURES = 1000
"""The limit for `-o json`. Standard error has all of them."""
PROGRESS_INTERVAL_S = 0.2
STATE = "state.db"


@click.command(
    cls=GroupedCommand,
    headings=LOCATION_HEADINGS,
    epilog="Example: raftmft backup extract /mnt/backups/files --passphrase-file pass --to out --path /alice/reports",
)
@click.argument("location")
@click.option(
    "--passphrase-file",
    envvar="RAFTMFT_PASSPHRASE_FILE",
    type=click.Path(),
    required=True,
    help="File with the passphrase of the backup target, or - for standard input.  [env: RAFTMFT_PASSPHRASE_FILE]",
)
@click.option(
    "--to",
    metavar="DIR",
    type=click.Path(file_okay=False),
    required=True,
    help="The directory to write to. It is created with mode 0700 if it does not exist.",
)
@click.option(
    "--as-of",
    type=Moment(LAST_SECOND, back=True),
    help="Use the newest snapshot at or before this time (UTC), such as 2027-03-01T18:00 or 2h. A date means "
    "the end of that day.  [default: the newest snapshot]",
)
@click.option("--snapshot", "snapshot_id", metavar="ID", help="Use this snapshot.")
@click.option(
    "--path",
    "paths",
    metavar="PATH",
    multiple=True,
    help="Extract only this file or directory: /USER/path or /:FOLDER/path. May be repeated.",
)
@click.option("--versions", is_flag=True, help="Also write previous versions, below DIR/.versions.")
@click.option("--trash", is_flag=True, help="Also write the trash, below DIR/.trash.")
@click.option(
    "--incomplete",
    is_flag=True,
    help="Accept a snapshot that lacks some content, or whose later erasures are unknown because of damage.",
)
@location_options
@output_option
def extract(
    location: str,
    locate: Callable[[str], StorageLocation],
    passphrase_file: str,
    to: str,
    as_of: str | None,
    snapshot_id: str | None,
    paths: tuple[str, ...],
    versions: bool,
    trash: bool,
    incomplete: bool,
    output: str,
) -> None:
    """Write a backup's files to a directory.

    LOCATION is that of a backup target: a directory, s3://BUCKET/PREFIX, azure://ACCOUNT/CONTAINER/PREFIX or
    sftp://USER@HOST/PATH. It is only read,
    and no cluster is needed. Homes are written to DIR/USER and shared folders to DIR/:FOLDER, unencrypted. Deleted
    or overwritten files that an unfinished event still needs are written to DIR/.events/ID.

    Nothing is overwritten, and files that are already there are skipped, so an interrupted command can be repeated. A
    file that cannot be extracted is named, the others are still written, and the exit code is 1. The cluster's metadata
    is unpacked into the temporary directory (TMPDIR) meanwhile.
    """
    from raftmft.core.erasure.exclusions import EXCLUDED
    from raftmft.core.machine.old_state import raise_in_place
    from raftmft.repository.excluded import leave_out, omissions
    from raftmft.repository.extract import omitted_paths
    from raftmft.repository.snapshots import cluster_key_of, load_state, select_snapshot

    if as_of is not None and snapshot_id is not None:
        raise click.UsageError("give either --as-of or --snapshot.")
    if not to or "" in paths:
        raise click.UsageError(f"{'--path' if to else '--to'} is empty.")
    try:
        names = [tuple(name for name in bytes_of(path).split(b"/") if name) for path in paths]
    except ValueError as error:
        raise click.BadParameter(f"{error}; write a backslash as two.", param_hint="--path") from None
    as_of_ms = None if as_of is None else round(datetime.fromisoformat(as_of).timestamp() * 1000)
    failures: list[str] = []

    def on_failure(line: str) -> None:
        click.echo(f"not extracted: {line}", err=True)
        if len(failures) < MAX_LISTED_FAILURES:
            failures.append(line)

    place = locate(location)
    with tempfile.TemporaryDirectory(prefix="raftmft-") as folder:
        scratch = Path(folder).absolute()
        with opened(place, passphrase_file, scratch) as repository, progress("reading the metadata"):
            snapshot = select_snapshot(repository, as_of_ms=as_of_ms, snapshot_id=snapshot_id, incomplete=incomplete)
            load_state(repository, snapshot, scratch / STATE)
            raise_in_place(scratch / STATE)
            cluster_key = cluster_key_of(repository, snapshot)
            omitted = omissions(repository, snapshot, scratch / STATE)
        if omitted.unreadable and not incomplete:
            raise click.ClickException(
                f"the newer snapshot {omitted.unreadable[0]} cannot be read, so files that were erased or removed "
                "before it could be extracted; to accept that, add --incomplete"
            )
        leave_out(scratch / STATE, omitted.entries)
        left_out = omitted_paths(omitted, names, has_kept=versions or trash)
        for path in left_out:
            click.echo(f"left out: {path}: {EXCLUDED}", err=True)
        report = _extract(
            place, repository.keys, cluster_key, scratch, names, Path(to), versions, trash, omitted, on_failure
        )
    moment = f"{datetime.fromtimestamp(snapshot.info.time_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
    result = {
        "snapshot": snapshot.id,
        "time": moment,
        "cluster": snapshot.info.cluster,
        "to": click.format_filename(Path(to).absolute()),
        **asdict(report),
        "failures": failures,
        "left_out": len(left_out),
    }
    del result["total_bytes"]
    links = f" and {counted(report.links, 'symbolic link')}" if report.links else ""
    unchanged = f"; {report.unchanged} already there" if report.unchanged else ""
    of_events = (
        f" Unfinished events still need {counted(report.event_files, 'deleted or overwritten file')}; see .events."
        if report.event_files
        else ""
    )
    say(
        output,
        result,
        f"Extracted {counted(report.files, 'file')} ({size_text(report.file_bytes)}){links} to "
        f"{result['to']} from snapshot {snapshot.id} of {moment}{unchanged}.{of_events}",
    )
    if report.failed:
        raise RaftmftError(
            f"{counted(report.failed, 'path')} could not be extracted; for damaged data, try another "
            "snapshot with --as-of, and for names that are taken, an empty directory"
        )


def _extract(
    location: StorageLocation,
    keys: RepositoryKeys,
    cluster_key: bytes,
    scratch: Path,
    paths: list[tuple[bytes, ...]],
    to: Path,
    versions: bool,
    trash: bool,
    omitted: Omissions,
    on_failure: Callable[[str], None],
) -> ExtractReport:
    from raftmft.cluster.certificates import unseal
    from raftmft.repository import extract as extraction
    from raftmft.repository.repository import Repository
    from raftmft.repository.trees import StateTrees
    from raftmft.store.contentkeys import ContentKeys
    from raftmft.store.vaultkeys import VAULT, content_keys

    shown_at = 0.0

    def show_progress(report: ExtractReport) -> None:
        nonlocal shown_at
        if (now := time.monotonic()) - shown_at >= PROGRESS_INTERVAL_S:
            shown_at = now
            show(
                f"{counted(report.files + report.unchanged, 'file')}, {size_text(report.file_bytes)} of "
                f"{size_text(report.total_bytes)}"
            )

    @contextmanager
    def open_repository() -> Iterator[Repository]:
        with closing(open_storage(location)) as storage, closing(Repository(storage, keys, scratch)) as repository:
            yield repository

    with closing(StateTrees(scratch / STATE)) as state, progress("extracting") as show:
        selections = extraction.select(state, paths, versions=versions, trash=trash)
        content = ContentKeys()
        if sealed := state.sealed_vault():
            content.go_by(content_keys(unseal(cluster_key, VAULT, sealed)), encrypts=False)
        return extraction.extract(
            open_repository,
            state,
            content,
            selections,
            to,
            scratch=scratch,
            cores=usable_cores(),
            versions=versions,
            trash=trash,
            of_events=list(extraction.event_files(state, paths, omitted.event_files)),
            on_failure=on_failure,
            progress=show_progress,
        )
