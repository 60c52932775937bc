"""Has passwords reviewed when they reach a stage (core/identity/password_ages.py), and finds who needs help."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator
from functools import cache
from typing import NamedTuple

from raftmft.core.identity.access.fields import EMAIL, GROUP, SELF_SERVICE_OFF, USER, Fields
from raftmft.core.identity.commands import Arrange, PasswordsReview, UserSet
from raftmft.core.identity.password_ages import EXPIRED, UNANNOUNCED, PasswordAges, max_age_days
from raftmft.core.machine.commands import ConfigSet
from raftmft.core.machine.state_machine import Machine
from raftmft.core.mail.server import stored_server
from raftmft.core.options import ON, PASSWORD_AGE_KEY, PROTOCOLS_KEY, SELF_SERVICE_KEY
from raftmft.core.protocols import HTTPS, SFTP, is_allowed, parse_protocols
from raftmft.core.validity import DAY_MS, SOON_MS
from raftmft.core.web_accounts.password_reviews import MAX_REVIEWED
from raftmft.features.base import Lookup
from raftmft.node.api.attention import command_for
from raftmft.node.api.expiries import Expiry, ExpirySearch
from raftmft.node.config.impact import Impact, some_of
from raftmft.node.config.view import ConfigView, read_view
from raftmft.node.host.clock import now_ms
from raftmft.node.runtime.epoch import Epoch
from raftmft.node.runtime.state import ReplicatedState
from raftmft.node.runtime.tasks import Task, every
from raftmft.text.display import counted

LOOK_EVERY_S = 5.0
MAX_PAUSE_MS = 15 * 60_000
"""The longest time between two searches. It must be well below EARLY_MS."""
RETRY_MS = 60_000


class PasswordReviewer:
    """Searches for passwords that need a review: when one is due, after a change, and after the clock has jumped."""

    def __init__(self, state: ReplicatedState, epoch: Epoch, member: str) -> None:
        self._machine = state.machine
        self._epoch = epoch
        self._member = member
        self._searched_ms = 0
        self._next_ms = 0
        state.subscribe(self._reset, (Arrange, ConfigSet, UserSet))

    def task(self) -> Task:
        """Returns the leader's task."""
        return Task("password-reviews", self.review, every(LOOK_EVERY_S), leader_only=True, on_standby=self._reset)

    def _reset(self, *_: object) -> None:
        self._next_ms = 0

    async def review(self) -> None:
        """Proposes the reviews that are due, unless the last search is still valid."""
        time_ms = now_ms()
        if self._searched_ms <= time_ms < self._next_ms:
            return
        self._searched_ms = time_ms
        self._next_ms = time_ms + RETRY_MS
        if self._machine.settings.is_paused:
            return
        names, next_ms = await read_view(self._machine.path, lambda view: _due(view, time_ms))
        for at in range(0, len(names), MAX_REVIEWED):
            command = PasswordsReview(tuple(names[at : at + MAX_REVIEWED]), self._member)
            if (await self._epoch.value(command))["postponed"]:
                return
        if self._next_ms:  # Otherwise, the configuration has changed meanwhile.
            # A review uses the cluster's time, so it does nothing while only this member's clock has advanced.
            pause_ms = RETRY_MS if names else MAX_PAUSE_MS
            self._next_ms = int(min(next_ms, time_ms + pause_ms))


def _ages(view: ConfigView) -> PasswordAges:
    return PasswordAges(view.catalog, view.context.options)


def _due(view: ConfigView, time_ms: int) -> tuple[list[str], float]:
    """Returns the users to review, and when the next one is due. Expiries come first, because they never wait."""
    due = []
    next_ms = math.inf
    for password in _ages(view).limited():
        if not password.is_usable(time_ms):
            continue
        age = password.age.reviewed(password.days, time_ms)
        if age != password.age:
            due.append((age.stage != EXPIRED, password.user))
        if password.days and age.stage != EXPIRED:
            next_ms = min(next_ms, age.next_review_ms(password.days, time_ms))
    return [name for _, name in sorted(due)], next_ms


class Obstacle(NamedTuple):
    """Why users need an administrator. `text` follows a number of users, and `fix` is about one password."""

    text: str
    fix: str


NO_SELF_SERVICE = Obstacle(
    "cannot change a password, because self-service is off", "Self-service is off, so set a new password."
)
NO_PROTOCOL = Obstacle(
    "cannot change a password without SFTP or the web client",
    "The user has neither SFTP nor the web client, so set a new password.",
)
NO_HTTPS_PORT = Obstacle(
    "cannot change a password without SFTP, because no member serves the web client",
    "No member serves the web client, so set a new password.",
)
ONLY_SSH = Obstacle(
    "can change a password only after it has expired, with an interactive SFTP client, and not in the web client",
    "Without the web client, the user can change it only after the expiry. For a script, set a new password.",
)
NO_MAIL = Obstacle(
    "cannot be warned, because the cluster has no mail server", "The cluster has no mail server, so tell the user."
)
NO_ADDRESS = Obstacle("cannot be warned without an email address", "The user has no email address, so tell them.")


def _obstacles(view: ConfigView, own: Fields, groups: Collection[Fields], has_https_port: bool) -> Iterator[Obstacle]:
    options = view.context.options
    holders = (own, *groups)
    lists = [parse_protocols(one["protocols"]) for one in holders if one.get("protocols")]
    has_sftp, has_https = (is_allowed(one, lists or [options.get(PROTOCOLS_KEY)]) for one in (SFTP, HTTPS))
    if options.get(SELF_SERVICE_KEY) != ON or any(one.get(SELF_SERVICE_OFF) for one in holders):
        yield NO_SELF_SERVICE
    elif not (has_https and has_https_port):
        yield ONLY_SSH if has_sftp else NO_HTTPS_PORT if has_https else NO_PROTOCOL
    if stored_server(view.context.settings) is None:
        yield NO_MAIL
    elif not own.get(EMAIL):
        yield NO_ADDRESS


def expiries(view: ConfigView, search: ExpirySearch, user: str) -> Iterator[Expiry]:
    """Yields the passwords of one user or of all. The status warns only of those that need an administrator."""
    for password in _ages(view).limited(user):
        if not password.days or not password.is_usable(search.now_ms):
            continue
        end_ms = password.expires_ms(search.now_ms)
        fixes = [one.fix for one in _obstacles(view, password.own, password.groups, search.has_https_port)]
        yield Expiry(
            "password",
            USER,
            password.user,
            "password",
            end_ms,
            " ".join(fixes) or "The user is warned by mail, and can change it in the web client.",
            f"{command_for('user set', password.user)} --password-stdin",
            end_ms - password.days * DAY_MS,
            is_quiet=not fixes or password.age.stage == UNANNOUNCED,  # Until it is announced, the date can move.
        )


def warnings(
    view: ConfigView, names: Iterable[str], lookup: Lookup, cluster_days: int, has_https_port: bool = True
) -> list[str]:
    """Returns who of these users would need help, in the configuration that `lookup` and `cluster_days` describe."""
    found: dict[Obstacle, list[str]] = {}
    for name in names:
        own = lookup(USER, name)
        if own is None or not own["enabled"] or not own["password_hash"]:
            continue
        groups = [lookup(GROUP, group) or {} for group in own["groups"]]
        if max_age_days(own, groups, cluster_days):
            for obstacle in _obstacles(view, own, groups, has_https_port):
                found.setdefault(obstacle, []).append(name)
    lines = [f"{counted(len(users), 'user')} {one.text}: {some_of(users)}" for one, users in sorted(found.items())]
    advice = "exempt automated accounts from the maximum age with raftmft user set NAME --password-age-exempt"
    return [*lines, advice] if lines else []


async def warnings_for_group(
    machine: Machine, group: str, has_https_port: bool, users: Iterable[str] = ()
) -> list[str]:
    """Returns the warnings about these users, or else about all members of the group."""

    def read(view: ConfigView) -> list[str]:
        days = view.context.options.get(PASSWORD_AGE_KEY)
        return warnings(view, users or view.catalog.members(group), cache(view.catalog.show), days, has_https_port)

    return await read_view(machine.path, read)


def preview(view: ConfigView, days: int, has_https_port: bool) -> Impact:
    """Previews a new maximum age for the cluster."""
    if not days or days == view.context.options.get(PASSWORD_AGE_KEY):
        return Impact()
    lines = warnings(view, view.catalog.names(USER), cache(view.catalog.show), days, has_https_port)
    return Impact(
        lines=[f"Passwords that are already too old remain valid for {SOON_MS // DAY_MS} more days."],
        warnings=[f"{line[0].upper()}{line[1:]}." for line in lines],
    )
