"""Warnings about subdirectories that a recursive job enters, although its administrator probably does not want that."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping

from raftmft.core.identity.access.patterns import name_fits
from raftmft.core.identity.access.selector import Selector
from raftmft.core.pulls.jobs import KEEP, JobSettings, ancestors, below
from raftmft.core.pulls.runs import MAX_WARNINGS
from raftmft.features.pulls.directories import Directories
from raftmft.features.pulls.listing import PullListing, sliced
from raftmft.outbound.remote.checks import shown

_NO_DELIVERIES = re.compile(
    rb"(?i)\.trash(es|-\d+)?|[#.@]recycle|\$recycle\.bin|recycler|[#.~]snapshots?|\.snap|\.zfs|@recently-snapshot|"
    rb"\.stversions|\.rsync-partial|\.~tmp~|lost\+found"
)
_LIKE_A_DIRECTORY = re.compile(r"!(\.[^.]*|[^.*?]+)")
"""A hidden name, or an exact name without an extension."""


def of_names(settings: JobSettings) -> list[str]:
    """Returns a line for each negative pattern that looks like the name of a directory."""
    selector = Selector(exclude=settings.exclude)
    return [
        _only_files(settings, one)
        for one in settings.patterns.split(",")
        if settings.recursive and _LIKE_A_DIRECTORY.fullmatch(one) and not selector.excludes((one[1:].encode(),))
    ]


def of_archives(jobs: Mapping[str, JobSettings]) -> Iterator[tuple[str, str, str]]:
    """Yields a job, another job whose archive it enters, and a line. Only a listing also finds other spellings."""
    recursive: dict[tuple[str, bytes], list[str]] = {}
    for name, settings in jobs.items():
        if settings.recursive:
            recursive.setdefault((settings.connection, settings.source_path), []).append(name)
    for owner, settings in jobs.items():
        for archive in settings.archive_paths:
            for above in ancestors(archive):
                for name in recursive.get((settings.connection, above), [])[:MAX_WARNINGS]:
                    other = jobs[name]
                    is_own = {archive, *ancestors(archive)} & set(other.archive_paths)
                    if not is_own and not Selector(exclude=other.exclude).excludes(below(above, archive) or ()):
                        yield name, owner, _entered(name, other, archive, f"the archive of the job {owner}")


async def of_listing(name: str, settings: JobSettings, listing: PullListing, directories: Directories) -> list[str]:
    """Returns lines about the subdirectories that a job has listed."""
    owners = {directories.own_path(path): one.job.name for one in directories.neighbors for path in one.archives}
    negative = [one for one in settings.patterns.split(",") if one.startswith("!")]
    lines = set[str]()
    async for path in sliced(listing.directories):
        last = path.rpartition(b"/")[2]
        lines.update(_only_files(settings, one) for one in negative if not name_fits(one, last))
        if path in owners:
            lines.add(_entered(name, settings, path, f"the archive of the job {owners[path]}"))
        elif settings.after != KEEP and _NO_DELIVERIES.fullmatch(last):
            lines.add(_entered(name, settings, path, "a directory for trash, snapshots or unfinished files"))
    return sorted(lines)[:MAX_WARNINGS]


def _only_files(settings: JobSettings, pattern: str) -> str:
    return (
        f"{pattern} in --names applies only to files, so the job still enters directories with such a name; to "
        f"leave them out, {_advice(settings, pattern[1:])}"
    )


def _entered(name: str, settings: JobSettings, path: bytes, what: str) -> str:
    verb = "takes" if settings.after == KEEP else f"takes and {settings.after}s"
    relative = b"/".join(below(settings.source_path, path) or ()).decode(errors="surrogateescape")
    pattern = "/" + "".join(one if one.isprintable() and one not in "*[,\\" else "?" for one in relative)
    return (
        f"the job {name} {verb} the files in {shown(path)}, which is {what}; to leave it out, "
        f"{_advice(settings, pattern)}"
    )


def _advice(settings: JobSettings, pattern: str) -> str:
    """The option replaces the list, so giving only the new pattern would lift the other exclusions."""
    verb = "repeat the job's exclusions and add" if settings.exclude else "use"
    return f"{verb} --exclude {shlex.quote(pattern)}"
