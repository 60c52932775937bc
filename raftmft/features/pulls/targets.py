"""Where a job's target directory leads, and whether the job's user may write there.

The answers depend only on the configuration, so they are also available for one that a change would produce.
"""

from __future__ import annotations

from typing import NamedTuple

from raftmft.core.identity.access import rights
from raftmft.core.identity.access.divisions import USER_PLACEHOLDER
from raftmft.core.identity.access.fields import GROUP, SUBDIRECTORY, USER, Fields, path_of
from raftmft.core.identity.access.private_storage import RESERVED
from raftmft.core.identity.access.views import AccessRule, Mount, View
from raftmft.core.machine.state_machine import Machine
from raftmft.core.pulls.jobs import REPLACE, JobSettings, StoredPullJob
from raftmft.core.pulls.locations import location_of
from raftmft.features.base import Lookup


class PullTarget(NamedTuple):
    """A target directory. `location` is like "/:inbox/bank" or "/acme/in", and `problem` is "" if it is writable."""

    location: str
    rights: int
    problem: str


def target_of(settings: JobSettings, lookup: Lookup) -> PullTarget | None:
    """Returns the target of a job in any configuration, or None if its user does not exist there."""
    if (account := lookup(USER, settings.user)) is None:
        return None
    return _target(settings, view_of(settings.user, account, lookup), account["read_only"])


def current_target(machine: Machine, settings: JobSettings) -> PullTarget | None:
    """Like `target_of` for the current configuration, but faster."""
    if (profile := machine.profiles.peek(settings.user)) is None:
        return None
    is_read_only = bool(machine.catalog.rows("SELECT 1 FROM users WHERE name = ? AND read_only", settings.user))
    return _target(settings, profile.view, is_read_only)


def _target(settings: JobSettings, view: View, is_read_only: bool) -> PullTarget:
    user = settings.user
    path = settings.target_path
    rule = view.rule(path)
    needed = rights.WRITE | (rights.OVERWRITE if settings.if_exists == REPLACE else 0)
    location = location_of(settings, view)
    problem = ""
    if is_read_only:
        problem = f"the user {user} is read-only; choose another user, or change that with raftmft user set"
    elif view.is_private(path):
        problem = RESERVED
    elif lacking := rights.words_of(needed & ~rule.rights):
        problem = (
            f"the user {user} has no {' or '.join(lacking)} right in {settings.target} ({location}); choose "
            "another directory, or add the right with raftmft folder grant"
        )
    return PullTarget(location, rule.rights, problem)


def is_retargeted(before: StoredPullJob | None, settings: JobSettings) -> bool:
    """Returns whether a job is new, or gets another value for a setting that decides which rights it needs."""
    return before is None or any(
        getattr(before.settings, name) != getattr(settings, name) for name in ("user", "target", "if_exists")
    )


def view_of(user: str, account: Fields, lookup: Lookup) -> View:
    """Like the view of the user's profile, but its trees have no ids."""
    holders = [((), account), *(((group,), lookup(GROUP, group)) for group in sorted(account["groups"]))]
    rules = []
    for groups, holder in holders:
        for grant in holder["grants"] if holder else ():
            at = path_of(grant["at"])
            below = grant.get(SUBDIRECTORY, "").replace(USER_PLACEHOLDER, user)
            mount = Mount(at, 0, 0, grant["folder"], tuple(below.encode().split(b"/")[1:]))
            rules.append(AccessRule(mount, at + path_of(grant["path"]), rights.rights_of(grant["rights"]), groups))
    return View(0, 0, rules)
