"""Where a job's target directory really is.

The target is a path in a user's view, so a change of grants can make it lead into another tree. A job therefore records
its *location*, like "/:inbox/bank" or "/acme/in", and stops while the path leads elsewhere. A location consists of
names, so it is the same in a restored cluster.
"""

from __future__ import annotations

import shlex

from raftmft.core.identity.access.profiles import Profiles
from raftmft.core.identity.access.views import View
from raftmft.core.names import path_text
from raftmft.core.pulls.jobs import JobSettings, StoredPullJob


def location_of(settings: JobSettings, view: View) -> str:
    """Returns where the target leads in a view of the job's user."""
    return (view.label(settings.target_path) or f"/{settings.user}{path_text(settings.target_path)}").rstrip("/")


def has_other_target(old: JobSettings, new: JobSettings) -> bool:
    """Returns whether new settings choose a target, and thereby a new location."""
    return (old.user, old.target_path) != (new.user, new.target_path)


def location_problem(job: StoredPullJob, profiles: Profiles) -> str:
    """Returns the error message if the target has left its location. It is "" otherwise, and for a missing user."""
    profile = profiles.get(job.settings.user)
    return moved_text(job, location_of(job.settings, profile.view)) if profile is not None else ""


def moved_text(job: StoredPullJob, location: str) -> str:
    """Returns the error message for a job whose target leads to `location`, or "" if that is the recorded one."""
    if location == job.location:
        return ""
    return (
        f"the target {job.settings.target} now leads to {location} instead of {job.location}; restore the grants "
        f"of {job.settings.user}, or confirm the target with raftmft job set {job.name} --to "
        f"{shlex.quote(job.settings.target)}"
    )
