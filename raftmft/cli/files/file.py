"""raftmft file"""

from __future__ import annotations

from typing import Any

import click

from raftmft.cli.backup.recreation import restore_removed_folder
from raftmft.cli.cluster import check
from raftmft.cli.common.client import Client, NodeGroup
from raftmft.cli.common.exit_codes import FAILED
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import Moment, as_text
from raftmft.cli.common.output import exit_if_json, print_json, print_list, print_table, say, size_text
from raftmft.cli.files.importing import import_files
from raftmft.cli.files.recall import erase, move, remove
from raftmft.cli.files.trash import describe_tree, restore_all
from raftmft.cli.retention.file_restore import restore_as_of
from raftmft.text.display import counted

_KEPT_COLUMNS = ("version", "state", "since", "until", "size", "path")


@click.group(cls=NodeGroup, epilog="Example: raftmft file show /acme/reports/may.csv")
def file() -> None:
    """List, import, move, remove, erase and restore files.

    Paths are written as /USER/path for a user's home and /:FOLDER/path for a shared folder.
    """


file.add_command(import_files)
file.add_command(erase)
file.add_command(move)
file.add_command(remove)


@file.command(epilog="Example: raftmft file show /acme/reports/may.csv --limit 20")
@click.argument("path")
@click.option(
    "--first", type=click.IntRange(min=0), default=0, show_default=True, help="The number of the first chunk to show."
)
@click.option(
    "--limit", type=click.IntRange(0, 1000), default=100, show_default=True, help="Maximum number of chunks to show."
)
def show(client: Client, output: str, path: str, first: int, limit: int) -> None:
    """Show a file's health and the members that store its chunks.

    PATH is /USER/path or /:FOLDER/path, escaped as in the audit log: a backslash is doubled, and a byte that is not
    valid UTF-8 is written as \\xNN.

    The health of the file is ok, degraded (copies are missing), lost (no member has one of its chunks) or unknown (some
    members did not respond).
    """
    value = client.get("/api/v1/file", path=as_text(path), first=first, limit=limit)
    exit_if_json(output, value)
    _tell(value)


@file.command("list", epilog="Example: raftmft file list /acme/reports")
@click.argument("folder", required=False)
@click.option(
    "--damaged", is_flag=True, help="List all content that is known to lack copies. The exit code is 1 if there is any."
)
@click.option("--uploading", is_flag=True, help="List the uploads that are in progress, for all users.")
@click.option("--partials", is_flag=True, help="List only the partial uploads in and below FOLDER.")
@click.option(
    "--blocked-symlinks", is_flag=True, help="List the symbolic links that are not followed, in all homes and folders."
)
def list_files(
    client: Client,
    output: str,
    folder: str | None,
    damaged: bool,
    uploading: bool,
    partials: bool,
    blocked_symlinks: bool,
) -> int:
    """List files, uploads in progress or damaged content.

    Give one of FOLDER, --uploading, --damaged and --blocked-symlinks. FOLDER is a directory, written as /USER/path or
    /:FOLDER/path.

    A second table lists the partial uploads in and below FOLDER. They count toward its quota but are not files yet, so
    JSON output includes them only with --partials.
    """
    if partials and not folder:
        raise click.UsageError("--partials needs a folder, like /acme or /:inbox.")
    if bool(folder) + damaged + uploading + blocked_symlinks != 1:
        raise click.UsageError(
            "give exactly one of a folder (such as /acme), --damaged, --uploading and --blocked-symlinks."
        )
    if blocked_symlinks:
        _list_blocked_symlinks(client, output)
        return 0
    if folder and partials:
        rows = _all(client, "partials", "id", path=as_text(folder))
        print_json(rows) if output == "json" else _print_partials(rows)
        return 0
    if not damaged:
        rows = _all(client, "files", "name", path=as_text(folder)) if folder else _all(client, "uploads", "id")
        keys = ("kind", "size", "mtime", "name") if folder else ("session", "user", "saved_bytes", "path")
        print_list(output, rows, keys)
        if folder and output != "json" and (rows := _all(client, "partials", "id", path=as_text(folder))):
            click.echo("\npartial uploads, which count in the quota:")
            _print_partials(rows)
        return 0
    found = check.survey(client, known=True)
    if output == "json":
        print_json(found["lacking"])
    elif found["lacking"]:
        check.show(found)
    else:
        click.echo("no file lacks copies")
    return FAILED if found["lacking"] else 0


@file.command(epilog="Example: raftmft file unfinished /acme")
@click.argument("path")
def unfinished(client: Client, output: str, path: str) -> None:
    """List the unfinished uploads that count toward a quota.

    PATH is a home (/USER) or a shared folder (/:FOLDER). The state is uploading, interrupted or pending (awaiting
    inspection). The size is what an upload has stored or reserved. An upload reserves ahead by up to 8 MiB, or 0.4% of
    the free space if that is more, until it or its session ends. Its first 64 KiB count only after a second. If a user
    sends a file again and the quota is too small for both attempts, the earlier one fails.
    """
    rows = _all(client, "unfinished", "id", path=as_text(path))
    print_list(
        output,
        rows,
        ("id", "state", "size", "user", "sender", "path"),
        lambda row: (str(row["id"]), row["state"], row["size"], row["user"], row["sender"], row["path"]),
    )


@file.command(epilog="Example: raftmft file discard 4711")
@click.argument("number", metavar="ID", type=click.IntRange(min=1))
def discard(client: Client, output: str, number: int) -> None:
    """Discard an unfinished upload, and free its quota.

    ID is a number from 'raftmft file unfinished'. An upload in progress fails, and its sender has to start again. No
    published file is changed. The sender of an interrupted overwrite gets the size of the published file again. Users
    discard their own in the web client, including those of links and pull jobs.
    """
    say(output, client.call("DELETE", f"/api/v1/unfinished/{number}"), f"upload {number} discarded")


@file.command(epilog="Example: raftmft file versions /:inbox/may.csv")
@click.argument("path")
def versions(client: Client, output: str, path: str) -> None:
    """List the earlier versions of a file.

    PATH is /USER/path or /:FOLDER/path. Entries in the trash with this path are listed too. Versions are kept only if a
    policy enables them; see 'raftmft retention set'.
    """
    _print_kept(output, _all(client, "versions", "version", path=as_text(path)))


@file.command(epilog="Example: raftmft file trash /:inbox")
@click.argument("path")
def trash(client: Client, output: str, path: str) -> None:
    """List the files in the trash.

    Lists the trash at and below PATH, which is a home (/USER), a shared folder (/:FOLDER) or a path in one. The
    trash of a removed user or folder has a path like /acme:removed:17, and is restored with --to.
    """
    _print_kept(output, _all(client, "trash", "version", path=as_text(path)))
    describe_tree(client, as_text(path))


@file.command(cls=PreviewedCommand, epilog="Example: raftmft file drop 4711")
@click.argument("version", type=click.IntRange(min=1))
def drop(client: Client, output: str, preview: Preview, version: int) -> None:
    """Give up a lost version, or a lost file in the trash.

    VERSION is a number from 'raftmft file list --damaged'. The command is refused if any member has or may have the
    content, while the home or folder has a legal hold, and during a write-once period.

    A backup may still have the content, until its snapshots are pruned. To get it from there first, run 'raftmft backup
    extract' with --versions and --trash.
    """
    preview.confirm("file drop", f"Give up version {version}?", version=version)
    dropped = client.call("DELETE", f"/api/v1/versions/{version}")
    say(output, dropped, f"the lost version {version} of {dropped['path']} is dropped")


@file.command(
    cls=PreviewedCommand, epilog="Example: raftmft file restore /:inbox --all --as-of 2027-03-01T08:00:00Z --dry-run"
)
@click.argument("path")
@click.option(
    "--version",
    type=click.IntRange(min=1),
    help="The version to restore, from 'raftmft file versions'.  [default: the one most recently deleted or replaced]",
)
@click.option(
    "--as-of",
    type=Moment(back=True),
    metavar="TIME",
    help="Put PATH back as it was at this time, like 2027-03-01T08:00:00Z or 2h (ago). Without an offset, "
    "the time is in UTC. A date alone means the start of that day.",
)
@click.option(
    "--from",
    "backup",
    metavar="NAME",
    help="Restore from this backup target: the newest snapshot that contains PATH, or the last one at or "
    "before --as-of.",
)
@click.option("--snapshot", metavar="ID", help="With --from, restore from this snapshot.")
@click.option(
    "--to",
    metavar="PATH",
    default="",
    help="Restore to this path instead. In a whole home or folder, a file keeps its path.",
)
@click.option(
    "--overwrite",
    is_flag=True,
    help="Replace an existing file, which goes to the trash if there is one. "
    "With --as-of or --from, this is needed only if it would not be kept, or exists at --to.",
)
@click.option(
    "--all",
    "every",
    is_flag=True,
    help="With --as-of or --from, restore a whole directory, home or folder. Otherwise, restore every "
    "deleted file below PATH whose path is not in use.",
)
@click.option(
    "--removed",
    is_flag=True,
    help="With --all, restore the files that administrators have removed or moved, instead of the others.",
)
@click.option(
    "--delete-newer",
    is_flag=True,
    help="With --all and --as-of or --from, permanently delete newer files if there is no trash for them.",
)
def restore(
    client: Client,
    output: str,
    preview: Preview,
    path: str,
    version: int | None,
    as_of: str | None,
    backup: str | None,
    snapshot: str | None,
    to: str,
    overwrite: bool,
    every: bool,
    removed: bool,
    delete_newer: bool,
) -> None:
    """Restore a file or a tree from versions, trash or a backup.

    PATH is /USER/path or /:FOLDER/path. Missing parent directories are created.

    With --as-of or --from, overwritten, renamed and deleted files come back, unchanged files are left alone, and newer
    files go to the trash. --dry-run lists every step. The exit code is 1 if any entry cannot be restored. It is safe to
    run the command again. Symbolic links are restored, but never followed. A file fails if its content is unavailable,
    a quota, hold or write-once period prevents it, or a client is changing it. The start and end are audited.

    With --from and --all, a shared folder that has been removed is recreated with its settings and grants. For a
    removed user, see 'raftmft user restore'. If a new folder or user has taken the name, give --to. Only chunks that
    no member has are downloaded.
    """
    if backup == "" or snapshot == "":
        raise click.UsageError("--from and --snapshot cannot be empty.")
    if snapshot and (as_of or not backup):
        raise click.UsageError("--snapshot needs --from, and cannot be combined with --as-of.")
    if delete_newer and (to or not every or not (as_of or backup)):
        raise click.UsageError("--delete-newer needs --all with --as-of or --from, and cannot be combined with --to.")
    if removed and (as_of or backup or not every):
        raise click.UsageError("--removed needs --all, and cannot be combined with --as-of or --from.")
    if not (as_of or backup):
        path, to = as_text(path), as_text(to)
        _restore_kept(client, output, preview, path, version, to, overwrite=overwrite, every=every, removed=removed)
        return
    if version:
        raise click.UsageError("--version cannot be combined with --as-of or --from.")
    body = {
        "path": as_text(path),
        "as_of": as_of,
        "from": backup,
        "snapshot": snapshot,
        "to": as_text(to),
        "all": every,
        "overwrite": overwrite,
        "delete_newer": delete_newer,
    }
    given = {key: value for key, value in body.items() if value is not None}
    if not restore_removed_folder(client, output, given, dry_run=preview.dry_run):
        restore_as_of(client, output, preview, given)


def _restore_kept(
    client: Client,
    output: str,
    preview: Preview,
    path: str,
    version: int | None,
    to: str,
    *,
    overwrite: bool,
    every: bool,
    removed: bool,
) -> None:
    if every and (version or overwrite):
        raise click.UsageError(
            "--all cannot be combined with --version or --overwrite, unless --as-of or --from is given."
        )
    preview.confirm("file restore", "Replace the file?", path=path, to=to, overwrite=overwrite)
    if every:
        restore_all(client, output, path, to, _all(client, "trash", "version", path=path), recalled=removed)
        return
    body = {"path": path, "version": version or 0, "to": to, "overwrite": overwrite}
    done = client.call("POST", "/api/v1/file/restore", body)
    say(output, done, f"version {done['version']} is restored as {done['path']}")


def _list_blocked_symlinks(client: Client, output: str) -> None:
    rows: list[dict[str, Any]] = []
    after = 0
    is_scanning = False
    while after is not None:
        page = client.get("/api/v1/blocked-symlinks", after=after)
        rows += page["symlinks"]
        is_scanning |= page["scanning"]
        after = page["next"]
    if is_scanning:
        click.echo(
            "Note: the cluster is still looking for links from before the upgrade; run this again in a few minutes.",
            err=True,
        )
    exit_if_json(output, rows)
    if rows:
        print_table(
            ("reason", "creator", "path", "target"),
            [(row["reason"], row["creator"] or "(removed)", row["path"], row["target"]) for row in rows],
        )
    else:
        click.echo("no symbolic link is blocked")


def _print_kept(output: str, rows: list[dict[str, Any]]) -> None:
    used = [column for column in ("kept_because", "removed_by", "reason") if any(row[column] for row in rows)]
    print_list(output, rows, (*_KEPT_COLUMNS, *used))


def _print_partials(rows: list[dict[str, Any]]) -> None:
    print_table(
        ("kind", "size", "uploader", "expires", "path"),
        [("partial", row["partial_bytes"], row["user"], row["expires"] or "(uploading)", row["path"]) for row in rows],
    )


def _all(client: Client, what: str, key: str, **query: str) -> list[dict[str, Any]]:
    rows: list[dict[str, Any]] = []
    while page := client.get(f"/api/v1/{what}", **query, after=rows[-1][key] if rows else None)[what]:
        rows += page
    return rows


def _tell(value: dict[str, Any]) -> None:
    lacking = f"; too few copies of {counted(value['lacking'], 'chunk')}" if value["lacking"] else ""
    silent = f"; no answer from {', '.join(value['silent'])}" if value["silent"] else ""
    for name, text in (
        ("file", f"{value['path']} of {value['user']}" + (", a partial upload" if value["partial"] else "")),
        (
            "size",
            f"{size_text(value['size'])} ({value['size']} bytes), {counted(value['chunk_count'], 'chunk')}, "
            f"manifest depth {value['depth']}",
        ),
        ("digest", value["digest"] or "-"),
        ("version", value["version"]),
        ("modified", value["mtime"]),
        ("mode", value["mode"]),
        ("health", f"{value['health']}, {counted(value['replicas'], 'copy', 'copies')} wanted{lacking}{silent}"),
    ):
        click.echo(f"{name + ':':10}{text}")
    print_table(
        ("chunk", "id", "size", "owners", "held by"),
        [
            (
                "index" if chunk["number"] is None else str(chunk["number"]),
                chunk["id"][:16],
                "" if chunk["size"] is None else chunk["size"],
                " ".join(chunk["owners"]),
                " ".join(chunk["holders"]) or "nobody",
            )
            for chunk in value["chunks"]
        ],
    )
