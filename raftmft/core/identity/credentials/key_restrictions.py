"""Parses the options that restrict a key's source addresses and lifetime, in OpenSSH's authorized_keys format.

The supported options are `from`, `expiry-time`, and those that apply to every user anyway: no terminal, no forwarding
and SFTP only. Any other option is rejected by name, because ignoring it could silently remove a restriction.
"""

from __future__ import annotations

import fnmatch
import re
from dataclasses import replace
from datetime import UTC, datetime

from raftmft.core.identity.credentials.bans import MAX_UNTIL_MS, Address, covers, parse_network
from raftmft.core.identity.credentials.public_keys import KEY_TYPES, MAX_LINE_CHARS, parse_key
from raftmft.core.outcome import Code
from raftmft.core.state import Refuse
from raftmft.immutable import immutable
from raftmft.text.display import clipped

MAX_SOURCES = 256
MAX_WILD_CHARS = 64
HOLD_ANYWAY = ("restrict", "no-pty", "no-port-forwarding", "no-agent-forwarding", "no-x11-forwarding", "no-user-rc")
SFTP_ONLY = "internal-sftp"
"""The only accepted forced command, because every user gets it anyway."""
_OPTION = re.compile(r'([A-Za-z0-9-]+)(?:="((?:[^"\\]|\\.)*)")?(,(?=.)|$)', re.ASCII | re.DOTALL)
_WILD = re.compile(r"[0-9.*?]+|[0-9a-f:*?]+", re.ASCII)
_TIME = re.compile(r"([0-9]{8}(?:[0-9]{4}(?:[0-9]{2})?)?)(?:Z|UTC)?", re.ASCII | re.IGNORECASE)


@immutable
class KeyRestrictions:
    """`sources` has the patterns of `from`, or is () for any address. `expires_ms` is 0 if the key never expires."""

    sources: tuple[str, ...] = ()
    expires_ms: int = 0


def parse_key_line(line: str) -> tuple[str, str, KeyRestrictions]:
    """Returns the normalized key line without options, its fingerprint and its restrictions. Raises Refuse."""
    options, key = split_options(line) if len(line) <= MAX_LINE_CHARS else ("", line)
    return *parse_key(key), parse_limits(options)


def split_options(line: str) -> tuple[str, str]:
    """Splits a key line into its options, which end at the first unquoted space or tab, and the rest."""
    line = line.strip(" \t\r\n")
    if line.replace("\t", " ").partition(" ")[0] in KEY_TYPES:
        return "", line
    quoted = False
    for at, character in enumerate(line):
        if character == '"' and line[at - 1 : at] != "\\":
            quoted = not quoted
        elif character in " \t" and not quoted:
            return line[:at], line[at:]
    return "", line


def parse_limits(options: str) -> KeyRestrictions:
    """Parses a key's options. Raises Refuse(INVALID) if they are malformed or not supported."""
    given: dict[str, str | None] = {}
    at = 0
    while at < len(options):
        match = _OPTION.match(options, at)
        if match is None:
            raise Refuse(
                Code.INVALID,
                f"the key's options are damaged at '{clipped(options[at:], 64)}'; write them "
                'like from="10.0.0.0/8",expiry-time="20270301Z"',
            )
        name = match[1].lower()
        value = match[2]
        at = match.end()
        if name in given:
            raise Refuse(Code.INVALID, f"{clipped(name, 64)} is given twice for the key")
        given[name] = value if value is None else value.replace('\\"', '"')
    limits = KeyRestrictions()
    for name, value in given.items():
        if name == "from":
            limits = replace(limits, sources=parse_sources(value or ""))
        elif name == "expiry-time":
            limits = replace(limits, expires_ms=_time(value or ""))
        elif (name not in HOLD_ANYWAY or value is not None) and (name, value) != ("command", SFTP_ONLY):
            raise Refuse(
                Code.INVALID,
                f"the key's option {clipped(name, 64)} is not taken here; known are from, "
                f'expiry-time, {", ".join(HOLD_ANYWAY)}, command="{SFTP_ONLY}"',
            )
    return limits


def parse_sources(text: str) -> tuple[str, ...]:
    """Returns the normalized patterns in a list like "10.0.0.0/8,!10.1.2.3,192.0.2.*". Raises Refuse(INVALID)."""
    patterns = tuple(dict.fromkeys(map(_source, text.split(","))))
    if len(patterns) > MAX_SOURCES:
        raise Refuse(Code.INVALID, f"a key has at most {MAX_SOURCES} sources; name whole networks")
    if all(pattern.startswith("!") for pattern in patterns):
        raise Refuse(Code.INVALID, "from only says from where the key does not count; add where it does, like *")
    return patterns


def admits(sources: tuple[str, ...], address: Address | None) -> bool:
    """Returns whether some pattern matches the address and none with "!" does, like OpenSSH's addr_match_list.

    An empty list allows every address.
    """
    fitting = [pattern for pattern in sources if _fits(pattern.removeprefix("!"), address)]
    return not sources or bool(fitting) and not any(pattern.startswith("!") for pattern in fitting)


def with_limits(line: str, sources: str | None, expires_ms: int | None) -> str:
    """Returns the key line with these restrictions placed before its existing options. None omits a restriction.

    Invalid values, including empty `sources`, are reported when the line is parsed.
    """
    given = []
    if sources is not None:
        given.append('from="' + sources.replace('"', '\\"') + '"')
    if expires_ms is not None:
        moment = datetime.fromtimestamp(min(max(expires_ms, 0), MAX_UNTIL_MS) // 1000, UTC)
        given.append(f'expiry-time="{moment:%Y%m%d%H%M%S}Z"')
    options, key = split_options(line)
    return f"{','.join([*given, options] if options else given)} {key}".strip()


def _source(text: str) -> str:
    pattern = text.strip().lower()
    sign, what = ("!", pattern[1:]) if pattern.startswith("!") else ("", pattern)
    is_wild = "*" in what or "?" in what
    if is_wild and len(what) <= MAX_WILD_CHARS and _WILD.fullmatch(what):
        return sign + what
    if is_wild or re.search("[g-z]", what):
        raise Refuse(
            Code.INVALID,
            f"from: '{clipped(pattern, 64)}' is of host names, and those are not looked up; "
            "give addresses, networks or patterns like 192.0.2.*",
        )
    try:
        return sign + str(parse_network(what))
    except ValueError as error:
        raise Refuse(Code.INVALID, f"from: {error}") from None


def _fits(pattern: str, address: Address | None) -> bool:
    if "*" in pattern or "?" in pattern:
        return address is not None and fnmatch.fnmatchcase(str(address), pattern)
    return covers(parse_network(pattern), address)


def _time(text: str) -> int:
    match = _TIME.fullmatch(text)
    try:
        moment = datetime.strptime(match[1].ljust(14, "0") if match else "", "%Y%m%d%H%M%S").replace(tzinfo=UTC)
    except ValueError:
        raise Refuse(
            Code.INVALID, f"expiry-time must be a time (UTC) like 20270301Z or 202703011830Z, not '{clipped(text, 64)}'"
        ) from None
    return max(1, int(moment.timestamp()) * 1000)  # 0 would mean that the key never expires
