"""Decides whose download collects a file, for expectations and for download rules.

A partner's *own directory* is its home, or a subdirectory that it has through {user} or a personal grant. A file
there is for that partner, unless the partner has sent it or cannot read it, as in an inbox. Other accounts that have
the same directory mounted collect for the partner. Those who see it from above do not, nor do the visitors of links.
"""

from __future__ import annotations

from collections.abc import Callable

from raftmft.core.command import RELEASE_0_7, Path
from raftmft.core.fs.downloads import Downloads
from raftmft.core.fs.namespace import Namespace
from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.identity.access.rights import READ, WRITE
from raftmft.core.identity.access.views import View
from raftmft.core.rules.registry import Facts, RuleRegistry, StoredRule
from raftmft.core.rules.selection import split
from raftmft.core.rules.store import kind_of

TAKING_ACTIONS = ("move", "rename", "delete")


def awaited_partner(profiles: Profiles, file: str, user: str, uploader: str, sender: int, *, by_visitor: bool) -> str:
    """Returns the partner whom a file still awaits after this user's download, or "".

    `sender` is the ID of the user whose upload has led to the file. `uploader` is "" if a rule has delivered it.
    """
    downloader = profiles.get(user)
    if not file.startswith("/:"):
        return user if by_visitor and downloader is not None and sender != downloader.view.uid else ""
    if not profiles.has_subdirectories():
        return ""
    folder, _, rest = file[2:].partition("/")
    path = split(rest)
    division = profiles.division(folder)
    own = max((one for one in division.mounted_above(path[:-1]) if one in division.owners), default=())
    if not own or uploader in division.owners[own]:
        return ""
    partner = min(division.owners[own])
    view = profiles.of(partner).view
    rights = _rights(view, folder, own, path)
    # A rule's result is the partner's own file, such as a decrypted upload, only where the partner can upload.
    if not rights & READ or (sender == view.uid and rights & WRITE):
        return ""
    collects = not by_visitor and downloader is not None and _rights(downloader.view, folder, own, path) & READ
    return "" if collects else partner


class Recipients:
    """Keeps download rules from taking a file away before its recipient has it. Requires feature level 16."""

    def __init__(self, namespace: Namespace, downloads: Downloads, registry: RuleRegistry) -> None:
        self._namespace = namespace
        self._downloads = downloads
        self._registry = registry
        self.sender_at: Callable[[str], tuple[str, int]] = lambda location: ("", 0)

    def objection(self, rule: StoredRule, facts: Facts) -> str:
        """Returns why a download does not count for a rule whose conditions it matches, or "".

        A rule that leaves the file in place gets every download. One that is only for other users than the partner, or
        that lists the downloading user, gets those of its users.
        """
        profiles = self._namespace.profiles
        user = facts["user"]
        if profiles.catalog.level < RELEASE_0_7 or set(map(kind_of, rule.spec["actions"])).isdisjoint(TAKING_ACTIONS):
            return ""
        if self._downloads.visitor_of(facts.get("session", 0)):
            return "a link's visitor has downloaded the file"
        if user in rule.spec["users"] or not facts["folder"]:
            return ""
        uploader, sender = self.sender_at(facts["file"])
        if user == uploader:
            return f"{user} has uploaded the file"
        partner = awaited_partner(profiles, facts["file"], user, uploader, sender, by_visitor=False)
        is_awaited = partner and not self._registry.unmet(rule, facts | {"user": partner})
        return f"the file is for {partner}" if is_awaited else ""


def _rights(view: View, folder: str, own: Path, path: Path) -> int:
    """Returns the rights to a file of a folder through mounts at or below the directory `own`."""
    rights = 0
    for mount in view.mounts.values():
        if mount.folder == folder and len(mount.below) >= len(own) and path[: len(mount.below)] == mount.below:
            rule = view.rule(mount.at + path[len(mount.below) :])
            rights |= rule.rights if rule.mount == mount else 0
    return rights
