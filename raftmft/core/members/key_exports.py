"""Records which cluster key was exported, so that every member can warn when a rotation has outdated the export.

Only the names of the keys are stored. Exports have been recorded since feature level 9, so a cluster that existed
before that level may have an export that the state does not know.
"""

from __future__ import annotations

from raftmft.core.audit.log import AuditWriter
from raftmft.core.command import FULL_BACKUPS, Handlers
from raftmft.core.members.certificates import MAX_TIME_MS
from raftmft.core.members.commands import KeyExported
from raftmft.core.outcome import Code
from raftmft.core.settings import ClusterSettings
from raftmft.core.state import Refuse
from raftmft.core.values import NoValue

NONE = "none"
CURRENT = "current"
OUTDATED = "outdated"
UNKNOWN = "unknown"
FIRST_KEY = "first"
"""The name under which the key that the cluster was created with is recorded. Its name in the state is empty."""
MAX_KEYS = 8
MAX_NAME_CHARS = 64
_KEYS = "key_export.keys"
_MADE = "key_export.made_ms"
_UNRECORDED = "key_export.unrecorded"


def export_state(settings: ClusterSettings) -> str:
    """Returns NONE if the key was never exported, UNKNOWN if that is not recorded, and otherwise CURRENT or OUTDATED.

    An export is outdated as soon as a rotation is due.
    """
    if exported_ms(settings):
        return CURRENT if _has_current_key(settings) and not settings.owes_rotation else OUTDATED
    return UNKNOWN if settings.level < FULL_BACKUPS or settings.get(_UNRECORDED, 0) else NONE


def exported_ms(settings: ClusterSettings) -> int:
    """Returns when the recorded export was made, by the clock of the host that made it, or 0."""
    return settings.get(_MADE, 0)


def _has_current_key(settings: ClusterSettings) -> bool:
    return (settings.key or FIRST_KEY) in settings.get(_KEYS, "").split()


class KeyExports:
    """Applies KeyExported."""

    def __init__(self, settings: ClusterSettings, audit: AuditWriter) -> None:
        self._settings = settings
        self._audit = audit
        self.handlers: Handlers = {KeyExported: self.record}

    def record(self, command: KeyExported) -> NoValue:
        """Audits an export, and records it unless it is outdated and a better one is already recorded."""
        settings = self._settings
        are_names = all(name.isascii() and name.isalnum() and len(name) <= MAX_NAME_CHARS for name in command.keys)
        if not are_names or not 1 <= len(command.keys) <= MAX_KEYS or not 0 < command.made_ms < MAX_TIME_MS:
            raise Refuse(Code.INVALID, f"a key export has a time and the names of 1 to {MAX_KEYS} keys")
        keys = " ".join(command.keys)
        if (keys, command.made_ms) == (settings.get(_KEYS, ""), exported_ms(settings)):
            return {}
        is_current = (settings.key or FIRST_KEY) in command.keys
        if is_current or not (_has_current_key(settings) or command.made_ms < exported_ms(settings)):
            settings.put(_KEYS, keys)
            settings.put(_MADE, command.made_ms)
        self._audit.admin(f"key export: {keys}{'' if is_current else ' (outdated)'}", member=command.member)
        return {}
