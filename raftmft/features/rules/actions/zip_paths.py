"""Turns the names in a zip archive into paths below a directory. One name that has no such path refuses the archive."""

from __future__ import annotations

import re
import stat
from dataclasses import dataclass, field

from raftmft.cluster.walks import Walk
from raftmft.core.names import check_path
from raftmft.core.state import Refuse
from raftmft.features.rules.actions.zip_reader import BadArchive, ZipEntry, too_many_entries

_DRIVE = re.compile(rb"[A-Za-z]:")


@dataclass(slots=True)
class ZipListing:
    """What an archive unpacks to, by relative path. Each directory follows its parent, even if it has no entry."""

    files: dict[bytes, ZipEntry] = field(default_factory=dict)
    directories: dict[bytes, None] = field(default_factory=dict)
    metadata_files: int = 0
    """The number of macOS's own files, which are omitted."""


async def listing_of(entries: list[ZipEntry], encoding: str, most: int) -> ZipListing:
    """Returns at most `most` paths. Raises BadArchive.

    macOS and Info-ZIP write UTF-8 without saying so. A single name in a code page can be valid UTF-8 by chance, so
    `encoding` applies to all undeclared names as soon as one of them is not.
    """
    listing = ZipListing()
    walk = Walk()
    is_utf8 = all([_is_utf8(entry.raw_name) async for entry in walk.over(entries) if entry.utf8_name is None])
    async for entry in walk.over(entries, 4):
        name = entry.utf8_name or (entry.raw_name if is_utf8 else _decoded(entry, encoding))
        name = name.replace(b"\\", b"/")  # only now, because a double-byte character may contain this byte
        is_directory = not entry.size and (name.endswith(b"/") or entry.file_type == stat.S_IFDIR)
        steps = [step for step in name.split(b"/") if step not in (b"", b".")]
        if is_directory and not steps:
            continue
        _check(entry, name, steps, is_directory)
        if steps[0] == b"__MACOSX" or steps[-1] == b".DS_Store":
            listing.metadata_files += not is_directory
            continue
        _add(listing, entry, b"/".join(steps), is_directory)
        if len(listing.files) + len(listing.directories) > most:
            raise too_many_entries(most)
    return listing


def _check(entry: ZipEntry, name: bytes, steps: list[bytes], is_directory: bool) -> None:
    if name.startswith(b"/") or b".." in steps or (steps and _DRIVE.match(steps[0])):
        raise _refused(entry, "would be outside the target directory")
    if entry.file_type == stat.S_IFLNK:
        raise _refused(entry, "is a symbolic link")
    if not steps or (name.endswith(b"/") and not is_directory):
        raise _refused(entry, "has no file name")
    try:
        check_path(tuple(steps))
    except Refuse:
        raise _refused(entry, "has a name that is too long or contains a null byte") from None


def _add(listing: ZipListing, entry: ZipEntry, path: bytes, is_directory: bool) -> None:
    if not is_directory:
        if path in listing.files or path in listing.directories:
            raise _refused(entry, "has the same name as another entry")
        listing.files[path] = entry
        path = path.rpartition(b"/")[0]
    missing = []
    while path and path not in listing.directories:
        if path in listing.files:
            raise _refused(listing.files[path], "is both a file and a directory")
        missing.append(path)
        path = path.rpartition(b"/")[0]
    listing.directories.update(dict.fromkeys(reversed(missing)))


def _refused(entry: ZipEntry, problem: str) -> BadArchive:
    return BadArchive(f"the entry '{entry.shown}' {problem}; ask the sender for an archive without it")


def _is_utf8(name: bytes) -> bool:
    return name.decode(errors="ignore").encode() == name


def _decoded(entry: ZipEntry, encoding: str) -> bytes:
    try:
        return entry.raw_name.decode(encoding).encode()
    except UnicodeError:
        raise BadArchive(
            f"the name {entry.shown} is not valid {encoding}; set encoding= to the sender's code page"
        ) from None
