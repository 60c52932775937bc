"""The names of the protocols through which users reach their files, as they appear in settings and records."""

from collections.abc import Iterable

SFTP, HTTPS = "sftp", "https"
PROTOCOLS = (SFTP, HTTPS)
"""SFTP includes scp, because both use the same SSH login."""
ALL = "all"
"""In a list of allowed protocols, this stands for every protocol, including those that later versions add."""
NOT_ALLOWED = "protocol not allowed"


def parse_protocols(text: str) -> tuple[str, ...]:
    """Returns the names in a list like "https, sftp" in canonical order, or (ALL,). Raises ValueError."""
    names = {name.strip() for name in text.split(",")}
    if not names <= {ALL, *PROTOCOLS}:
        raise ValueError(text)
    return (ALL,) if ALL in names else tuple(name for name in PROTOCOLS if name in names)


def is_allowed(protocol: str, lists: Iterable[tuple[str, ...]]) -> bool:
    """Returns whether each of the lists from `parse_protocols` includes the protocol."""
    return all(ALL in names or protocol in names for names in lists)
