"""The places that a user can reach, for finding the rules and expectations that concern the user."""

from __future__ import annotations

from raftmft.core.names import path_text
from raftmft.node.config.view import ConfigView

BY_USER, BY_TARGET, BY_GROUP, BY_FOLDER, BY_DEFAULT = REASONS = ("user", "target", "group", "folder", "everyone")
"""Why an item concerns a user, from the most specific reason to the least."""


class UserPlaces:
    """A user's groups, home and mounted directories. A location is /USER/path or /:FOLDER/path."""

    def __init__(self, view: ConfigView, user: str) -> None:
        self.user = user
        self.groups = view.catalog.groups_of(user)
        self.folders: set[str] = set()
        self.locations = {f"/{user}"}
        for rule in view.fs.namespace.profiles.of(user).view.rules.values():
            if rule.mount.folder and rule.rights:
                self.folders.add(rule.mount.folder)
                self.locations.add(f"/:{rule.mount.folder}{path_text(rule.mount.in_tree(rule.path))}".rstrip("/"))
        self._above = {above for location in self.locations for above in _at_and_above(location)}

    def is_home(self, location: str) -> bool:
        """Returns whether a location is in the user's home."""
        return f"{location}/".startswith(f"/{self.user}/")

    def contain(self, location: str) -> bool:
        """Returns whether a location is at or below one of the places."""
        return not self.locations.isdisjoint(_at_and_above(location))

    def overlap(self, location: str) -> bool:
        """Returns whether a file below a location can be in one of the places."""
        return location in self._above or self.contain(location)


def most_specific_first(reasons: dict[str, str]) -> dict[str, str]:
    """Sorts items by their reasons, and then by name."""
    return dict(sorted(reasons.items(), key=lambda item: (REASONS.index(item[1]), item[0])))


def _at_and_above(location: str) -> list[str]:
    names = location.split("/")
    return ["/".join(names[:depth]) for depth in range(2, len(names) + 1)]
