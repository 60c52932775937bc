"""Finds the expectations that concern a user. Call this in a thread."""

from __future__ import annotations

from raftmft.core.expectations.tables import PLACE, SENDER
from raftmft.node.config import user_places as why
from raftmft.node.config.user_places import UserPlaces
from raftmft.node.config.view import ConfigView


def expectations_of(view: ConfigView, user: str) -> dict[str, str]:
    """Returns the reason for each expectation that names the user, or that watches a place of the user for any sender.

    One that watches a whole folder does not concern those who have only a subdirectory of it.
    """

    def names(condition: str, *values: str) -> list[str]:
        return [name for (name,) in view.rows(f"SELECT name FROM expectations WHERE {condition}", *values)]

    places = UserPlaces(view, user)
    reasons = {}
    for location in places.locations:
        below = f"{PLACE} >= ?1 || '/' AND {PLACE} < ?1 || '0'"  # "0" follows "/"
        if places.is_home(location):
            reasons.update(dict.fromkeys(names(below, location), why.BY_USER))
        else:
            reasons.update(dict.fromkeys(names(f"{below} AND +{SENDER} = ''", location), why.BY_FOLDER))
    return why.most_specific_first(reasons | dict.fromkeys(names(f"{SENDER} = ?", user), why.BY_USER))
