"""The patterns of temporary names: the value of the option upload.temporary_names."""

from __future__ import annotations

from dataclasses import dataclass
from fnmatch import fnmatchcase

MAX_PATTERNS = 100
MAYBE, EXCEPT, NONE = "maybe:", "!", "none"
_UUID = "????????-????-????-????-????????????"
DEFAULT = ", ".join((
    "*.filepart",  # WinSCP
    "*.partial",  # rclone
    "*.part",  # the action push, and many scripts
    "*.tmp",
    "*.writing",  # Spring Integration
    "*-restic-temp-*",
    ".in.*",  # lftp
    # NiFi prepends a dot and Cyberduck appends a UUID. Without an extension, that may be a real name: ".htaccess".
    ".*.*", f"*.*-{_UUID}", f"{MAYBE}.*", f"{MAYBE}*-{_UUID}"))


@dataclass(frozen=True, slots=True)
class TemporaryNames:
    """Shell patterns in lower case. The prefix "!" exempts names, and "maybe:" marks provisional ones."""

    patterns: tuple[str, ...]

    @classmethod
    def parse(cls, text: str) -> TemporaryNames:
        """Reads a list separated by commas or semicolons, or "none". Raises ValueError."""
        parts = [part.strip() for part in _lowered(text.encode()).replace(";", ",").split(",") if part.strip()]
        if not 0 < len(parts) <= MAX_PATTERNS or "/" in text:
            raise ValueError(text)
        return cls(() if parts == [NONE] else tuple(dict.fromkeys(parts)))

    def __str__(self) -> str:
        return ", ".join(self.patterns) or NONE

    def is_temporary(self, name: bytes) -> bool:
        """Whether a file of this name has certainly not arrived yet."""
        text = _lowered(name)
        return any(fnmatchcase(text, pattern) for pattern in self.patterns
                   if not pattern.startswith((MAYBE, EXCEPT))) and not self._matches(EXCEPT, text)

    def is_provisional(self, name: bytes) -> bool:
        """Whether the name may be temporary or real."""
        text = _lowered(name)
        return self._matches(MAYBE, text) and not self._matches(EXCEPT, text)

    def _matches(self, prefix: str, text: str) -> bool:
        return any(fnmatchcase(text, pattern[len(prefix):]) for pattern in self.patterns if pattern.startswith(prefix))


def _lowered(name: bytes) -> str:
    """Only A to Z: case mappings of other letters differ between Python versions, and members must agree."""
    return name.lower().decode("utf-8", "replace")
