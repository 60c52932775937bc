"""A user's *profile*: the view and limits that result from the user's own settings and those of their groups.

The limits of the user and of every group apply together. Every command of a session needs the profile, so it is cached
in memory until the configuration changes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from raftmft.core.command import RELEASE_0_5, SAFE_TRASH
from raftmft.core.identity.access.catalog import Catalog
from raftmft.core.identity.access.divisions import GRANTS_QUERY, USER_PLACEHOLDER, USER_QUERY, Division, subdirectory_of
from raftmft.core.identity.access.fields import (
    GROUP,
    SELF_SERVICE_OFF,
    START_DIRECTORY,
    USER,
    Fields,
    moment_ms,
    path_of,
)
from raftmft.core.identity.access.private_storage import RESERVED, STORAGE_NAME, ViewWithStorage
from raftmft.core.identity.access.rights import rights_of
from raftmft.core.identity.access.views import AccessRule, Mount, View
from raftmft.core.identity.credentials.bans import parse_host
from raftmft.core.identity.credentials.key_restrictions import admits, parse_sources
from raftmft.core.option_store import Options
from raftmft.core.options import DOWNLOAD_KEY, PROTOCOLS_KEY, UPLOAD_KEY
from raftmft.core.outcome import Code
from raftmft.core.protocols import PROTOCOLS, PULL, is_allowed, level_of_protocols, parse_protocols
from raftmft.core.state import Refuse, State

MAX_KEPT_RULES = 200_000
ACCOUNT_EXPIRED = "account expired"
OTHER_NETWORK = "network not allowed"
"""These reasons are part of the stored format, and cannot be reworded."""
_STORAGE_TEXT = STORAGE_NAME.decode()


class Rate(NamedTuple):
    """A bandwidth limit in bytes per second, shared by all sessions with the same `key`. 0 means unlimited."""

    key: str
    upload: int
    download: int


class Profile:
    """One user's view and limits. `own` and the values of `groups` are fields as returned by `Catalog.terms`."""

    def __init__(self, view: View, own: Fields, groups: dict[str, Fields]) -> None:
        self.view = view
        self.own = own
        self.groups = groups
        self.max_upload_bytes: int = min(self.each("max_upload_bytes"), default=0)
        self.name_lists: list[str] = self.each("names")
        self.is_removed = False
        self._networks = [parse_sources(text) for text in self.each("networks")]
        self.protocol_lists = [parse_protocols(text) for text in self.each("protocols")]

    def each(self, field: str) -> list[Any]:
        """Returns all values that the user and their groups set for one limit."""
        return [terms[field] for terms in (self.own, *self.groups.values()) if terms.get(field)]

    def denial_reason(self, address: str, now_ms: int) -> str:
        """Returns why the user may not have a session from this address at this time, or "" if they may."""
        if self.own.get("expires") and now_ms >= moment_ms(self.own["expires"]):
            return ACCOUNT_EXPIRED
        return "" if all(admits(sources, parse_host(address)) for sources in self._networks) else OTHER_NETWORK


class Profiles:
    """Loads and caches the profiles of all users."""

    def __init__(self, state: State, catalog: Catalog, options: Options) -> None:
        self._state = state
        self.catalog = catalog
        self._options = options
        self._kept: dict[str, Profile] = {}
        self._rules = 0
        self._replaced: dict[str, Profile] = {}
        self._has_subdirectories: bool | None = None
        self._divisions: dict[str, Division] = {}

    def get(self, user: str) -> Profile | None:
        """Returns the user's profile, or None if the user does not exist."""
        if user in self._kept and not self._replaced:
            return self._kept[user]
        profile = self._replaced.get(user) or self._kept.get(user)
        if profile is None and (profile := self._read(user)) is not None:
            if self._rules > MAX_KEPT_RULES:
                self.forget()
            self._kept[user] = profile
            self._rules += len(profile.view.rules)
        return profile

    def of(self, user: str) -> Profile:
        """Returns the user's profile. Raises Refuse(NO_USER) if the user does not exist."""
        if user in self._kept and not self._replaced:
            return self._kept[user]
        profile = self.get(user)
        if profile is None:
            raise Refuse(Code.NO_USER, "there is no such user")
        return profile

    def groups_of(self, user: str) -> list[str]:
        """Returns the names of the user's groups; none for an unknown user."""
        return list(self._replaced[user].groups) if user in self._replaced else self.catalog.groups_of(user)

    def is_private(self, location: str) -> bool:
        """Returns whether a location like /USER/path is at or below a user's private storage."""
        if _STORAGE_TEXT not in location or (names := location.split("/", 3))[2:3] != [_STORAGE_TEXT]:
            return False
        return (profile := self.get(names[1])) is not None and profile.view.hidden is not None

    def check_not_private(self, location: str) -> None:
        """Raises Refuse(INVALID) if a location is private. Its names must be escaped as by `path_text`."""
        if self.is_private(location):
            raise Refuse(Code.INVALID, RESERVED)

    def has_subdirectories(self) -> bool:
        """Returns whether any grant mounts a subdirectory."""
        if self._has_subdirectories is None:
            self._has_subdirectories = self.catalog.level >= SAFE_TRASH and bool(
                self.catalog.rows("SELECT 1 FROM grants WHERE subdirectory != '' LIMIT 1")
            )
        return self._has_subdirectories

    def division(self, folder: str) -> Division:
        """Returns how grants divide a folder, or a home if `folder` is "". Requires feature level 7."""
        if folder not in self._divisions:
            self._divisions[folder] = Division(self.catalog.rows(GRANTS_QUERY, folder))
        division = self._divisions[folder]
        for user in division.changed_users:
            division.replace(user, self.catalog.rows(USER_QUERY, folder, user))
        division.changed_users.clear()
        return division

    @contextmanager
    def replaced(self, user: str, profile: Profile) -> Iterator[None]:
        """Overrides the user's profile within the `with` block. The user does not have to exist."""
        before = self._replaced
        self._replaced = {user: profile}
        try:
            yield
        finally:
            self._replaced = before

    def allows_protocol(self, user: str, protocol: str) -> bool:
        """Returns whether the user and all of their groups allow a protocol. If none sets any, the option decides."""
        if protocol == PULL and self.catalog.level >= level_of_protocols(PULL):
            return True
        profile = self.get(user)
        return is_allowed(protocol, (profile and profile.protocol_lists) or [self._options.get(PROTOCOLS_KEY)])

    def protocols(self, user: str) -> list[str]:
        """Returns the protocols that the user may log in with."""
        return [
            protocol
            for protocol in PROTOCOLS
            if level_of_protocols(protocol) <= self.catalog.level and self.allows_protocol(user, protocol)
        ]

    def allows_self_service(self, user: str) -> bool:
        """Returns False if the user or a group turns self-service off. The cluster's options apply in addition."""
        return not self.of(user).each(SELF_SERVICE_OFF)

    def start_directory(self, user: str) -> str:
        """Returns the user's own start directory, or else that of their first group by name that has one, or "/"."""
        settings: list[str] = self.of(user).each(START_DIRECTORY)
        return settings[0].replace(USER_PLACEHOLDER, user) if settings else "/"

    def rates(self, user: str) -> tuple[Rate, ...]:
        """Returns the bandwidth limits that apply to a user."""
        rates = [Rate("all", self._options.get(UPLOAD_KEY), self._options.get(DOWNLOAD_KEY))]
        if (profile := self.get(user)) is not None:
            named = {f"{USER} {user}": profile.own} | {f"{GROUP} {name}": one for name, one in profile.groups.items()}
            rates += [Rate(key, one.get("upload_rate", 0), one.get("download_rate", 0)) for key, one in named.items()]
        return tuple(rate for rate in rates if rate.upload or rate.download)

    def peek(self, user: str) -> Profile | None:
        """Like `get`, but adds nothing to the cache. For walks over all users."""
        return self._kept.get(user) or self._read(user)

    def forget(self, user: str | None = None) -> None:
        """Clears the cache, or one user's part of it. Must be called after every change to a user or group, even one
        that is rolled back.
        """
        if user is None:
            self._kept.clear()
            self._rules = 0
        elif (profile := self._kept.pop(user, None)) is not None:
            self._rules -= len(profile.view.rules)
        for folder, division in list(self._divisions.items()):
            if user is None or len(division.changed_users) >= len(division.mount_points) // 2:  # a rebuild is as fast
                del self._divisions[folder]
            else:
                division.changed_users.add(user)
        self._has_subdirectories = None

    def grant_rows(self, kind: str, name: str) -> list[Any]:
        """Returns the grants of a user or group, each with the tree of its folder."""
        return self.catalog.rows(
            f"SELECT id, folder, at, path, rights, {self.catalog.subdirectory_column} FROM grants g "
            "JOIN folders f ON f.name = folder WHERE kind = ? AND g.name = ? ORDER BY at, path",
            kind,
            name,
        )

    def _read(self, user: str) -> Profile | None:
        row = self._state.db.execute("SELECT uid, home FROM users WHERE name = ?", (user,)).fetchone()
        if row is None:
            return None
        groups = {name: self.catalog.terms(GROUP, name) for name in self.catalog.groups_of(user)}
        rules = rules_of(user, groups, self.grant_rows)
        has_storage = self.catalog.level >= RELEASE_0_5 and self.catalog.rows(
            "SELECT 1 FROM sending_owners WHERE uid = ?", row[0]
        )
        view = ViewWithStorage(self._state, row[0], row[1], rules) if has_storage else View(row[0], row[1], rules)
        return Profile(view, self.catalog.terms(USER, user), groups)


def rules_of(user: str, groups: Iterable[str], grant_rows: Callable[[str, str], list[Any]]) -> list[AccessRule]:
    """Returns the rules of a user in these groups. `grant_rows` works like that method of Profiles."""
    return [
        AccessRule(
            Mount(path_of(at), tree, tree, folder, subdirectory_of(subdirectory, user)),
            path_of(at) + path_of(path),
            rights_of(rights),
            (name,) if kind == GROUP else (),
        )
        for kind, name in [(USER, user), *((GROUP, group) for group in groups)]
        for tree, folder, at, path, rights, subdirectory in grant_rows(kind, name)
    ]
