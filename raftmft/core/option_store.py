"""The values of the cluster options (options.py) in the replicated state."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from raftmft.core.audit.kinds import CONFIG_SET
from raftmft.core.audit.log import AuditWriter
from raftmft.core.identity.credentials.host_keys import ALGORITHMS_KEY, check_algorithms, check_users, listed
from raftmft.core.levels import RELEASE_0_4, RELEASE_0_5, RELEASE_0_7, SMALL_FILES
from raftmft.core.machine.commands import ConfigSet
from raftmft.core.option_types import MAX_VALUE_CHARS
from raftmft.core.options import (
    CHOSEN_LENGTH_KEY,
    FTP_UPLOAD_WAIT_KEY,
    INLINE_KEY,
    JOURNALED,
    LEASED,
    ON,
    OPENS_KEY,
    OPTIONS,
    PASSWORD_CACHE_KEY,
    READS_KEY,
    STRICT,
    TEMPORARY_KEY,
    TOTP_KEY,
    TRASH_KEY,
    VOTERS_KEY,
)
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse, State
from raftmft.immutable import immutable
from raftmft.text.display import clipped
from raftmft.text.temporary_names import FORMER_DEFAULT

OPENS_SINCE = "opens_since"
_LEVEL_15_DEFAULTS = {
    FTP_UPLOAD_WAIT_KEY: "10",
    TEMPORARY_KEY: FORMER_DEFAULT,
    TRASH_KEY: "0",
}
"""The defaults that feature level 16 has changed. Older logs are replayed with these."""


@immutable
class OptionRow:
    """An option's current `value` and its `default`, as text. `is_set` is False while the default applies."""

    key: str
    value: str
    default: str
    is_set: bool
    kind: str
    allowed: str
    help: str


class Options:
    """Reads the cluster options and applies ConfigSet."""

    def __init__(self, state: State, settings: ClusterSettings, audit: AuditWriter) -> None:
        self._state = state
        self._settings = settings
        self._audit = audit
        self._values: dict[str, Any] = {}
        self.guards: dict[str, Callable[[Any, str], bool]] = {}
        """Called with an option's new value and the actor. False means that the change awaits a second keeper."""
        self.observers: dict[str, Callable[[], dict[str, Any]]] = {}
        """Called after an option was set. The result is added to the command's value."""

    def get(self, key: str) -> Any:
        """Returns an option's typed value, or its default if it is not set. Values are cached, so this is cheap."""
        if key in self._values:
            return self._values[key]
        value = OPTIONS[key].parse(self._text(key))
        if self._settings.is_bootstrapped:  # the default of `replicas` is not known before the bootstrap
            self._values[key] = value
        return value

    @property
    def opens_are_deferred(self) -> bool:
        """Whether opens for reading are committed after the response instead of before it."""
        return bool(self.get(OPENS_KEY) != STRICT)

    @property
    def opens_are_journaled(self) -> bool:
        """Whether a deferred open must be in a local journal before the response."""
        return bool(self.get(OPENS_KEY) == JOURNALED)

    @property
    def uploads_are_inline(self) -> bool:
        """Whether a small upload may be a single log entry (fs/inline_uploads.py)."""
        return self._settings.level >= SMALL_FILES and self.get(INLINE_KEY) == ON

    @property
    def voter_limit(self) -> int:
        """The number of members that should vote, or 0 for all.

        An inline upload is acknowledged when a majority of the voters has it. The limit is therefore raised until that
        majority is as large as the write quorum of `replicas`.
        """
        limit = self.get(VOTERS_KEY) if self._settings.level >= RELEASE_0_4 else 0
        return int(max(limit, self.get("replicas") // 2 * 2 + 1)) if limit else 0

    @property
    def reads_are_leased(self) -> bool:
        """Whether members answer reads under a lease instead of asking the leader."""
        return bool(self.get(READS_KEY) == LEASED)

    @property
    def opens_since(self) -> int:
        """The Raft index at which `audit.opens` was last set, or 0 if it never was."""
        return self._settings.get(OPENS_SINCE, 0)

    def requires_totp(self) -> bool:
        """Returns whether users need a second factor by default."""
        return bool(self.get(TOTP_KEY) == ON)

    def is_set(self, key: str) -> bool:
        """Returns whether an administrator has set an option, even if to its default value."""
        return self._stored(key) is not None

    def row(self, key: str) -> OptionRow | None:
        """Returns an option's current value and description, or None for an unknown key."""
        option = OPTIONS.get(key)
        if option is None:
            return None
        return OptionRow(
            key,
            self._text(key),
            self._default(key),
            self.is_set(key),
            option.kind,
            option.allowed,
            option.help,
        )

    def list(self) -> tuple[OptionRow, ...]:
        """Returns the current values and descriptions of all options, in the order of OPTIONS."""
        return tuple(row for row in map(self.row, OPTIONS) if row is not None)

    def forget(self) -> None:
        """Drops the cached values. Called after a rollback or a change of the feature level."""
        self._values.clear()

    # --- apply ---------------------------------------------------------------------------------------------------
    def set(self, command: ConfigSet) -> dict[str, Any]:
        """Sets an option, or resets it to its default if the value is ""."""
        key = command.key
        text = command.value
        if not self._settings.is_bootstrapped:
            raise Refuse(Code.INVALID, "the cluster is not made yet; try again in a moment")
        # Below its level, an option must get the same rejection as from older programs, because members compare
        # outcomes.
        known = {option.key: option for option in OPTIONS.values() if option.level <= self._settings.level}
        option = known.get(key)
        if option is None:
            raise Refuse(Code.NOT_FOUND, f"there is no option '{clipped(key, 64)}'; known are {', '.join(known)}")
        before = self.get("replicas")
        if text:
            try:
                if len(text) > option.max_chars or option.level_of(text) > self._settings.level:
                    raise ValueError(text)
                text = option.render(option.parse(text))
            except ValueError:
                allowed = option.allowed_at(self._settings.level)
                raise Refuse(Code.INVALID, f"{key} must be {allowed}, not '{clipped(text, 64)}'") from None
        if key in self.guards and not self.guards[key](option.parse(text or option.default), command.actor):
            return {"value": self._text(key), "done": False}
        self._state.db.execute("DELETE FROM settings WHERE key = ?", (_row_key(key),))
        if text:
            self._state.db.execute("INSERT INTO settings VALUES (?, ?)", (_row_key(key), text))
        self._values.clear()
        if key == ALGORITHMS_KEY:
            check_algorithms(listed(self._state), self.get(key))
            check_users(self._state, self.get(key))
        if self.get("replicas") != before:
            self._settings.replicas_changed(self.get("replicas"))
        if key == OPENS_KEY:
            self._settings.put(OPENS_SINCE, self._state.index)
        if self.opens_are_deferred:
            # From this entry on, members may serve reads that are not in the log yet. Each reports its progress later.
            self._state.db.execute(
                "UPDATE members SET reads_from = ? WHERE reads_from = 0 AND epoch > 0 AND epoch = nonce_epoch",
                (self._state.index,),
            )
        self._audit.admin(clipped(f"{CONFIG_SET}{key}={option.shown(text)}", MAX_VALUE_CHARS), actor=command.actor)
        return {"value": self._text(key)} | self.observers.get(key, dict)()

    def _text(self, key: str) -> str:
        stored = self._stored(key)
        return self._default(key) if stored is None else stored

    def _stored(self, key: str) -> str | None:
        return self._settings.get(_row_key(key), "") or None

    def _default(self, key: str) -> str:
        if key == "replicas":
            return str(self._settings.first_replicas)
        if key == CHOSEN_LENGTH_KEY and self._settings.level < RELEASE_0_5:
            return "1"  # as on the members that are not upgraded yet
        if key == PASSWORD_CACHE_KEY and self._settings.level < RELEASE_0_5:
            return "0"  # nobody could turn it off yet
        if key in _LEVEL_15_DEFAULTS and self._settings.level < RELEASE_0_7:
            return _LEVEL_15_DEFAULTS[key]
        # see "default.*" in the tables.py files
        return self._settings.get(f"default.{key}", "") or OPTIONS[key].default


def _row_key(key: str) -> str:
    return f"config.{key}"
