"""Settings of a job that are valid, but probably not meant."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from itertools import islice

from raftmft.core.identity.access import rights
from raftmft.core.identity.access.fields import FOLDER
from raftmft.core.identity.access.patterns import name_fits
from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import bytes_of, text_of
from raftmft.core.pulls.jobs import DELETE, KEEP, REPLACE, JobSettings, below
from raftmft.core.state import Refuse
from raftmft.features.connections.urls import server_of
from raftmft.features.pulls.directories import account_of, whole_path
from raftmft.features.pulls.targets import PullTarget
from raftmft.node.config.view import ConfigView, plain_part, read_view
from raftmft.outbound.remote.endpoint import DIRECTORY, Endpoint

MAX_OVERLAPS = 5


async def warnings_of(machine: Machine, name: str, settings: JobSettings, target: PullTarget | None) -> list[str]:
    """Returns one line for each doubtful setting of the job with this name."""
    return [
        *_of_settings(machine, settings),
        *(_of_target(machine, settings, target) if target else ()),
        *await read_view(machine.path, lambda view: list(islice(_overlaps(view, name, settings), MAX_OVERLAPS))),
    ]


def of_home(settings: JobSettings, target: PullTarget, is_folder: Callable[[str], bool]) -> Iterator[str]:
    """Yields a line if the target has the name of a shared folder, but leads into the user's home."""
    path = settings.target_path
    if path and not target.location.startswith("/:") and is_folder(folder := text_of(path[0])):
        yield (
            f"the files go to {target.location} in the home of {settings.user}, not to the shared folder {folder}; "
            "to change that, use raftmft folder grant, and then give --to again"
        )


def _of_settings(machine: Machine, settings: JobSettings) -> Iterator[str]:
    for pattern in wanted_patterns(settings.patterns):
        if "\\" not in pattern and machine.namespace.fresh.is_temporary(bytes_of(pattern)):
            yield f"{pattern} is a temporary name (see the option upload.temporary_names), so such files are not taken"
    if settings.after != KEEP and not settings.marker and not settings.stable_for_s:
        yield (
            f"the job may take and {settings.after} a file that the partner is still writing; unless files appear "
            "there complete, give --stable-for or --marker"
        )
    if settings.after == DELETE and settings.if_exists == REPLACE:
        yield (
            "a file replaces an earlier one of the same name, which is also deleted on the server; to keep both, "
            "use --if-exists rename"
        )


def _of_target(machine: Machine, settings: JobSettings, target: PullTarget) -> Iterator[str]:
    user = settings.user
    yield from of_home(settings, target, partial(machine.catalog.has, FOLDER))
    if not target.rights & rights.MKDIR:
        if not _exists(machine, settings):
            yield (
                f"{settings.target} does not exist, and {user} has no mkdir right there; create the directory, or "
                "add the right with raftmft folder grant"
            )
        elif settings.recursive:
            yield f"{user} has no mkdir right in {settings.target}, so files in new subdirectories will fail"


def _exists(machine: Machine, settings: JobSettings) -> bool:
    try:
        return not settings.target_path or machine.namespace.find(settings.user, settings.target_path).kind is not None
    except Refuse:
        return False


def _overlaps(view: ConfigView, name: str, settings: JobSettings) -> Iterator[str]:
    """Yields a line for each other job that may take the same files, if either of them deletes or moves files."""
    if not (rows := view.rows("SELECT spec FROM connections WHERE name = ?", settings.connection)):
        return
    own = _pinned(rows[0][0])
    servers = same_servers(view, own) | {settings.connection: own}
    directory = whole_path(own, settings.source_path)
    for job in sorted((job for one in servers for job in view.pulls.using(one)), key=lambda job: job.name):
        other = job.settings
        if job.name == name or (settings.after, other.after) == (KEEP, KEEP) or not _may_share_names(settings, other):
            continue
        other_directory = whole_path(servers[other.connection], other.source_path)
        if not (
            directory == other_directory
            or (settings.recursive and below(directory, other_directory))
            or (other.recursive and below(other_directory, directory))
        ):
            continue
        verb = "takes" if other.after == KEEP else f"takes and {other.after}s"
        if account_of(servers[other.connection]) != account_of(own):
            yield (
                f"the job {job.name} {verb} the same files if the connection {other.connection} leads to the same "
                "server, so one job may remove a file before the other has taken it; let both use one connection"
            )
        else:
            yield (
                f"the job {job.name}{' (disabled)' * (not other.enabled)} {verb} the same files; each job stores "
                "its own copy, and a file stays on the server until both have taken it"
            )


def same_servers(view: ConfigView, own: Endpoint) -> dict[str, Endpoint]:
    """Returns the connections that have this account, or its user and host key."""
    part = json.dumps(own.directory)[1:-1] if own.kind == DIRECTORY else plain_part(own.bucket or own.user)
    rows = view.rows("SELECT name, spec FROM connections WHERE instr(lower(spec), ?) OR instr(spec, '%')", part.lower())
    if own.kind == DIRECTORY:  # the connections to the directories above it
        rows += view.rows(
            "SELECT name, spec FROM connections "
            "WHERE instr(?, replace(json_extract(spec, '$.url'), 'file://', '')) = 1",
            own.directory,
        )
    return {
        name: server
        for name, spec in rows
        if account_of(server := _pinned(spec)) == account_of(own)
        or (server.user == own.user and set(server.host_keys) & set(own.host_keys))
    }


def _pinned(text: str) -> Endpoint:
    return replace(server_of(spec := json.loads(text)), host_keys=spec.get("host_key", "").splitlines())


def wanted_patterns(patterns: str) -> list[str]:
    """Returns the patterns of a list that are not negated."""
    return [pattern for pattern in patterns.split(",") if not pattern.startswith("!")] or ["*"]


def merged_patterns(first: str, patterns: str) -> list[str]:
    """Returns names that are likely to match both a pattern and a list, if any does."""
    return list(
        dict.fromkeys(
            name
            for second in wanted_patterns(patterns)
            for name in (first.replace("*", second), second.replace("*", first), first, second)
        )
    )


def _may_share_names(one: JobSettings, other: JobSettings) -> bool:
    """An estimate: it tries names that are made from one pattern of each job."""
    return any(
        name_fits(one.patterns, name.encode()) and name_fits(other.patterns, name.encode())
        for first in wanted_patterns(one.patterns)
        for name in merged_patterns(first, other.patterns)
    )
