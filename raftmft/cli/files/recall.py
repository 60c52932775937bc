"""raftmft file remove, raftmft file move, raftmft file erase"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from shlex import quote
from typing import Any

import click

from raftmft.cli.common.client import Client
from raftmft.cli.common.impact import Preview, PreviewedCommand
from raftmft.cli.common.inputs import as_text
from raftmft.cli.common.output import print_json, progress
from raftmft.errors import RaftmftError
from raftmft.text.display import counted, one_line

LIMIT_S = 3600.0
PROGRESS_EVERY_S = 1.0


def _common_options(function: Callable[..., None]) -> Callable[..., None]:
    for option in (
        click.option("--keep-events", is_flag=True, help="Let the unfinished events of rules still deliver it."),
        click.option("--recursive", is_flag=True, help="Allow directories, with everything in them."),
        click.option("--reason", default="", help="The reason, for the audit log and the file's timeline."),
    ):
        function = option(function)
    return function


@click.command(cls=PreviewedCommand, epilog="Example: raftmft file remove /acme/out/may.csv --reason 'wrong partner'")
@click.argument("paths", metavar="PATH...", nargs=-1, required=True)
@click.option(
    "--version",
    type=click.IntRange(min=1),
    help="Hide this former version or trash entry from users, and leave the current file alone. See "
    "'raftmft file versions'.",
)
@_common_options
def remove(
    client: Client, output: str, preview: Preview, paths: tuple[str, ...], version: int | None, **options: Any
) -> None:
    """Remove files that went to the wrong place.

    PATH is /USER/path or /:FOLDER/path. The preview says who has already downloaded a file, and what rules have done
    with it. Sessions that have it open are disconnected, and its unfinished events are held. The command is refused
    if a file was added or replaced after the preview. Unless audit.opens is strict, the preview lacks the last second's
    downloads.

    The file stays in the trash for at least 30 days, even without a retention policy. Users cannot see it there; an
    administrator gets it back with 'raftmft file restore'. Legal holds and write-once periods refuse the command.
    'raftmft transfer resend' does not put it back. Each file gets an audit record of the kind 'retention'.
    """
    if version and len(paths) > 1:
        raise click.UsageError("--version needs exactly one path.")
    _recall(client, output, preview, "remove", paths, version=version or 0, **options)


@click.command(cls=PreviewedCommand, epilog="Example: raftmft file move /acme/out/may.csv /globex/out/")
@click.argument("paths", metavar="PATH...", nargs=-1, required=True)
@click.argument("destination")
@_common_options
def move(
    client: Client, output: str, preview: Preview, paths: tuple[str, ...], destination: str, **options: Any
) -> None:
    """Move files, also to another home or folder.

    PATH is /USER/path or /:FOLDER/path, and DESTINATION is its new path. With a final slash or several paths, it is the
    directory to move them into. Missing directories are created, and no file is ever replaced.

    At the old path, the effect is that of 'raftmft file remove'. At the new one, quotas and inspection apply, but no
    other rule runs; see 'raftmft rule run'. A period for collecting an expected file ends at the old path, and starts
    at the new one.

    If an upload has kept a temporary name, a move to a final name in the same directory finishes it, and rules do run.
    """
    if len({path.rstrip("/").rpartition("/")[2] for path in paths}) < len(set(paths)):
        raise click.UsageError("two of the paths have the same name; move them separately.")
    _recall(client, output, preview, "move", paths, to=as_text(destination) + "/" * (len(paths) > 1), **options)


@click.command(
    cls=PreviewedCommand, epilog="Example: raftmft file erase /:scans/4711 --recursive --reason 'request 17'"
)
@click.argument("path")
@click.option("--reason", required=True, help="The reason, for the audit log.")
@click.option("--recursive", is_flag=True, help="Allow a directory, home or folder, with everything in it.")
@click.option("--version", type=click.IntRange(min=1), help="Erase only this former version or trash entry.")
def erase(client: Client, output: str, preview: Preview, path: str, reason: str, **fields: Any) -> None:
    """Erase a file or directory permanently.

    PATH is /USER/path or /:FOLDER/path. Its versions, trash, unfinished uploads and unfinished events are erased too.
    The preview names the copies, deliveries and backups that remain. Names stay in the audit log. Legal holds and
    write-once periods refuse the command, which needs the role admin. If it is interrupted, run it again.
    """
    request = {"path": as_text(path), **fields, "version": fields["version"] or 0}
    preview.confirm("file erase", "Erase this permanently?", **request)
    with _shown_progress(client, "Erasing", "/api/v1/file/erase", request["path"]):
        done = client.call("POST", "/api/v1/file/erase", {**request, "reason": as_text(reason)}, timeout_s=LIMIT_S)
    if output == "json":
        print_json(done)
    else:
        _print_result(done, request)


@contextmanager
def _shown_progress(client: Client, what: str, route: str, path: str) -> Iterator[None]:
    is_over = threading.Event()

    def follow(show: Callable[[str], None]) -> None:
        with suppress(RaftmftError):  # the command itself reports errors
            while not is_over.wait(PROGRESS_EVERY_S):
                show("{done:,} of {total:,} steps".format_map(client.get(route, path=path)))

    with progress(what) as show:
        threading.Thread(target=follow, args=(show,), daemon=True).start()
        try:
            yield
        finally:
            is_over.set()


def _recall(
    client: Client, output: str, preview: Preview, verb: str, paths: Sequence[str], reason: str, **fields: Any
) -> None:
    unique = dict.fromkeys("/" + as_text(path).strip("/") for path in paths)
    requests = [
        {"path": path, **fields}
        for path in unique
        if not any(path[:at] in unique for at, character in enumerate(path) if character == "/")
    ]
    impacts = preview.confirm_all(f"file {verb}", f"{verb.capitalize()} {counted(len(requests), 'path')}?", requests)
    results = []
    try:
        # A request that will be refused goes first: it is audited, and nothing has changed when it fails.
        for request, impact in sorted(zip(requests, impacts, strict=True), key=lambda pair: not pair[1]["refusal"]):
            body = {**request, "reason": as_text(reason), "fingerprint": impact["fingerprint"]}
            with _shown_progress(
                client, "Moving" if verb == "move" else "Removing", "/api/v1/file/remove", body["path"]
            ):
                done = client.call("POST", f"/api/v1/file/{verb}", body, timeout_s=LIMIT_S)
            results.append({**done, "downloads": impact["downloads"], "history_complete": impact["history_complete"]})
            if output != "json":
                _print_result(done, request)
    finally:
        if output == "json" and results:
            print_json(results)


def _print_result(done: dict[str, Any], request: dict[str, Any]) -> None:
    path = done["path"]
    files = counted(done["files"], "file")
    if "outcome" in done:
        line = done["outcome"]
    elif done["to"]:
        line = f"{path} is moved to {done['to']} ({files})"
    elif request["version"]:
        line = f"version {request['version']} of {path} is hidden from users"
    else:
        undo = f"; to undo this: raftmft file restore {quote(path)} --all --removed"
        line = f"{path} is removed ({files}){undo * bool(done['files'])}"
    click.echo(one_line(line))
    for warning in done["warnings"]:
        click.echo(one_line(f"Warning: {warning}"), err=True)
