"""Decides whose download collects a file. Requires feature level 15.

A partner's *own directory* is its home, or a subdirectory that it has through {user} or a personal grant. A file
there is for that partner, unless the partner has sent it or cannot read it, as in an inbox. Other accounts that have
the same directory mounted collect for the partner. Those who see it from above do not, nor do the visitors of links.
"""

from __future__ import annotations

from raftmft.core.command import Path
from raftmft.core.expectations.records import Arrival
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.identity.access.rights import READ, WRITE
from raftmft.core.identity.access.views import View
from raftmft.core.rules.selection import split


def is_for_another(profiles: Profiles, download: Arrival, uploader: str, sender: int, *, by_visitor: bool) -> bool:
    """Returns whether a downloaded file still awaits a partner. `uploader` and `sender` are as in `uncollected`."""
    if not download.file.startswith("/:"):
        owner = profiles.get(download.user)
        return by_visitor and owner is not None and sender != owner.view.uid
    if not profiles.has_subdirectories():
        return False
    folder, _, rest = download.file[2:].partition("/")
    path = split(rest)
    division = profiles.division(folder)
    own = max((one for one in division.mounted_above(path[:-1]) if one in division.owners), default=())
    if not own or uploader in division.owners[own]:
        return False
    partner = profiles.of(min(division.owners[own])).view
    rights = _rights(partner, folder, own, path)
    # A rule's result is the partner's own file, such as a decrypted upload, only where the partner can upload.
    if not rights & READ or (sender == partner.uid and rights & WRITE):
        return False
    downloader = profiles.get(download.user)
    return by_visitor or downloader is None or not _rights(downloader.view, folder, own, path) & READ


def _rights(view: View, folder: str, own: Path, path: Path) -> int:
    """Returns the rights to a file of a folder through mounts at or below the directory `own`."""
    rights = 0
    for mount in view.mounts.values():
        if mount.folder == folder and len(mount.below) >= len(own) and path[: len(mount.below)] == mount.below:
            rule = view.rule(mount.at + path[len(mount.below) :])
            rights |= rule.rights if rule.mount == mount else 0
    return rights
