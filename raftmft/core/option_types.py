"""The definition of a cluster option, and the parsers of values. options.py lists the options.

A parser returns the typed value of a text, or raises ValueError.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable
from typing import Any

from raftmft.core.levels import BASELINE
from raftmft.core.names import user_name_problem
from raftmft.core.protocols import level_of_protocols
from raftmft.immutable import immutable
from raftmft.text import certificate_lists
from raftmft.text.amounts import size_of

MAX_VALUE_CHARS = 4096
MAX_NETWORKS = 256
MAX_VOTERS = 63
MAX_SITE_NAME_CHARS = 80

ON_OR_OFF = "on or off"
"""The `allowed` of a switch. It is part of the replicated format, and cannot be reworded."""
Network = ipaddress.IPv4Network | ipaddress.IPv6Network


@immutable
class Option:
    """The definition of an option, which can be set from feature `level` on.

    `parse` returns the typed value or raises ValueError. `allowed` completes the rejection "<key> must be ...", so it
    is part of the replicated format. `help` is only displayed.
    """

    key: str
    kind: str
    default: str
    allowed: str
    help: str
    parse: Callable[[str], Any]
    render: Callable[[Any], str] = str
    level: int = BASELINE
    max_chars: int = MAX_VALUE_CHARS

    def shown(self, text: str) -> str:
        """Returns a valid value as audit records and plans show it: in one line, and certificates by fingerprint."""
        if self.kind == "lines":
            return text.replace("\n", "\\n")
        if self.kind != "certificates":
            return text
        return ",".join(map(certificate_lists.fingerprint_of, self.parse(text)))

    def level_of(self, text: str) -> int:
        """Returns the feature level from which the option can have this value."""
        return max(self.level, level_of_protocols(text) if self.kind == "protocols" else 0)

    def allowed_at(self, level: int) -> str:
        """Returns `allowed` as the rejections at a feature level word it."""
        return self.allowed


def number_option(key: str, default: str, bounds: tuple[int, int], help: str, level: int = BASELINE) -> Option:
    """Defines an option whose value is a whole number within `bounds`, which are inclusive."""
    low, high = bounds
    return Option(key, "int", default, f"a whole number, {low} to {high}", help, whole_number(low, high), level=level)


def switch_option(key: str, default: str, help: str, level: int) -> Option:
    """Defines an option that is on or off."""
    return Option(key, "word", default, ON_OR_OFF, help, one_of("on", "off"), level=level)


def whole_number(low: int, high: int) -> Callable[[str], int]:
    """Returns a parser for the numbers from `low` to `high`, inclusive."""

    def parse(text: str) -> int:
        if not text.isascii() or not text.isdigit() or len(text) > 18 or not low <= int(text) <= high:
            raise ValueError(text)
        return int(text)

    return parse


def one_of(*words: str) -> Callable[[str], str]:
    """Returns a parser that accepts only these words."""

    def parse(text: str) -> str:
        if text not in words:
            raise ValueError(text)
        return text

    return parse


def parse_voters(text: str) -> int:
    """Parses a number of voters: an odd number from 3 on, or 0 for all members."""
    count = whole_number(0, MAX_VOTERS)(text)
    if count and (count < 3 or count % 2 == 0):
        raise ValueError(text)
    return count


def parse_size(text: str) -> int:
    """Parses a number of bytes, like 50GB."""
    if not text.isascii():
        raise ValueError(text)
    return whole_number(0, 1 << 50)(str(size_of(text)))


def parse_rate(text: str) -> int:
    """Parses a number of bytes per second, like 100MB or 100MB/s."""
    return parse_size(text.removesuffix("/s"))


def parse_networks(text: str) -> tuple[Network, ...]:
    """Parses networks with commas between them, and drops duplicates."""
    parts = [part.strip() for part in text.split(",") if part.strip()]
    if len(parts) > MAX_NETWORKS or any(not part.isascii() or "%" in part for part in parts):
        raise ValueError(text)
    return tuple(dict.fromkeys(ipaddress.ip_network(part) for part in parts))


def parse_proxies(text: str) -> tuple[Network, ...]:
    """Parses the networks of trusted proxies, none of which may contain every address."""
    networks = parse_networks(text)
    if any(not network.prefixlen for network in networks):  # every client could choose its own address
        raise ValueError(text)
    return networks


def parse_site_name(text: str) -> str:
    """Parses one line without control characters, and strips the spaces around it."""
    # The characters are listed, because str.isprintable() differs between versions of Python.
    if len(text) > MAX_SITE_NAME_CHARS or re.search(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]", text):
        raise ValueError(text)
    return text.strip(" ")


def parse_lines(text: str) -> str:
    """Parses lines without control characters, and removes trailing spaces and the empty lines around them."""
    lines = re.split(r"\r\n|[\r\n\f\u2028\u2029]", text.removeprefix("\ufeff"))
    text = "\n".join(line.rstrip(" \t") for line in lines).strip("\n")
    if len(text) > MAX_VALUE_CHARS or re.search(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]", text):
        raise ValueError(text)
    return text


def parse_name(text: str) -> str:
    """Parses a name that follows the rules for user names, or is empty."""
    if text and user_name_problem(text):
        raise ValueError(text)
    return text
