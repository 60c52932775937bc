"""The fields of a directory: their defaults, their one form, and what is wrong with them. docs/directories.md says what
each means. The state keeps them as JSON, beside the field SEALED, which is never shown.
"""

from __future__ import annotations

import re
from dataclasses import asdict, dataclass, field
from typing import Any
from urllib.parse import urlsplit

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from raftmft import outbound_tls
from raftmft.core.amounts import duration_of
from raftmft.core.names import clipped

SEALED = "sealed_secret"
KINDS = ("ldap", "ad")
PORTS = {"ldap": 389, "ldaps": 636}
MAX_SERVERS = 8
MAX_TEXTS = 256
MAX_TEXT_CHARS, MAX_PEM_CHARS = 1024, 32 << 10
SECONDS = {"cache_seconds": (0, 86_400), "timeout_seconds": (1, 20)}
NOT_IN_TEMPLATE = ("password", "password_hash", "must_change_password", "keys", "directory")
_ATTRIBUTE = r"[A-Za-z][A-Za-z0-9-]*"
_PART = re.compile(rf"\s*({_ATTRIBUTE})\s*=((?:[^\\,]|\\.)+)(?:,(?=.)|$)")
_ESCAPE = re.compile(rb"\\(?:([0-9a-fA-F]{2})|(.))")

Dn = tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class Directory:
    """Tidy fields."""

    kind: str = "ldap"
    servers: list[str] = field(default_factory=list)
    plain: bool = False
    ca_certificate: str = ""
    bind_dn: str = ""
    bind_pattern: str = ""
    base: str = ""
    filter: str = ""
    name_attribute: str = ""
    key_attribute: str = "sshPublicKey"
    group_base: str = ""
    group_filter: str = ""
    group_map: list[str] = field(default_factory=list)
    require_group: bool = False
    template: dict[str, Any] = field(default_factory=dict)
    cache_seconds: int = 60
    timeout_seconds: int = 5
    note: str = ""

    @property
    def named_by(self) -> str:
        """The attribute that has the user's name."""
        return self.name_attribute or ("sAMAccountName" if self.kind == "ad" else "uid")

    @property
    def can_look_up(self) -> bool:
        """Whether an entry can be read without its user's password, which logins by key need."""
        return bool(self.bind_dn) or not self.bind_pattern

    @property
    def mapped(self) -> list[tuple[str, Dn]]:
        """(a group of the cluster, a group of the directory whose members are in it)."""
        return [(group, parts_of(dn)) for group, _, dn in (pair.partition("=") for pair in self.group_map)]


DEFAULTS: dict[str, Any] = asdict(Directory())


def tidy(fields: dict[str, Any]) -> dict[str, Any]:
    """All fields but SEALED, in their one form, with defaults for those not given. ValueError of one line. The values
    of `template` are a user's, and stay as they are: node/tenants judges those.
    """
    found = asdict(Directory())
    for name, value in fields.items():
        if name not in DEFAULTS and name != SEALED:
            raise ValueError(f"a directory has no field '{clipped(str(name), 64)}'; known are {', '.join(DEFAULTS)}")
        if name != SEALED and value is not None:
            try:
                found[name] = _one_form(name, _typed(name, value))
            except ValueError as error:
                raise ValueError(f"{name}: {error}") from None
    _check_together(Directory(**found))
    return found


def parts_of(dn: str) -> Dn:
    """A distinguished name (RFC 4514) to compare: without escapes, letter case and spare blanks. ValueError."""
    parts, at = [], 0
    while at < len(dn) or not dn:
        match = _PART.match(dn, at)
        if match is None:
            raise ValueError(f"'{clipped(dn, 64)}' is no distinguished name; write it like ou=people,dc=example,dc=com")
        value = _ESCAPE.sub(lambda escape: escape[2] or bytes.fromhex(escape[1].decode()), match[2].encode())
        parts.append((match[1].lower(), value.decode().strip(" ").lower()))
        at = match.end()
    return tuple(parts)


def _typed(name: str, value: Any) -> Any:
    kind = type(DEFAULTS[name])
    if kind is int and isinstance(value, str):
        value = int(value) if re.fullmatch("[0-9]{1,9}", value) else duration_of(value)
    if kind is list and isinstance(value, str):
        value = [value]
    if type(value) is not kind:
        raise ValueError("give " + {str: "text", int: "seconds", bool: "true or false", list: "a list of texts",
                                    dict: "a user's fields with their values"}[kind])
    if kind is list:
        if len(value) > MAX_TEXTS:
            raise ValueError(f"give at most {MAX_TEXTS}")
        return [text for text in map(_line, value) if text]
    return _line(value) if kind is str and name != "ca_certificate" else value


def _line(value: Any) -> str:
    if not isinstance(value, str) or len(value) > MAX_TEXT_CHARS or not value.strip().isprintable():
        raise ValueError(f"give one line of text, of at most {MAX_TEXT_CHARS} characters")
    return value.strip()


def _one_form(name: str, value: Any) -> Any:
    match name:
        case "kind" if value not in KINDS:
            raise ValueError("give ldap, or ad for Active Directory")
        case "servers":
            return list(dict.fromkeys(_server(url) for text in value for url in text.replace(",", " ").split()))
        case "ca_certificate" if value:
            return _certificates(value)
        case "base" | "group_base" if value:
            parts_of(value)
        case "filter" | "group_filter" if value:
            return _filter(value, ("{user}",) if name == "filter" else ("{user}", "{dn}"))
        case "name_attribute" | "key_attribute" if value and not re.fullmatch(_ATTRIBUTE, value):
            raise ValueError("give the name of one attribute, like uid")
        case "bind_pattern" if value and value.count("{user}") != 1:
            raise ValueError("put {user} in it once, like uid={user},ou=people,dc=example,dc=com or {user}@example.com")
        case "bind_pattern" if "=" in value:
            parts_of(value)
        case "group_map":
            return sorted(set(map(_pair, value)))
        case "template" if taken := [key for key in NOT_IN_TEMPLATE if key in value]:
            raise ValueError(f"leave out {taken[0]}: the directory decides that")
        case "cache_seconds" | "timeout_seconds" if not SECONDS[name][0] <= value <= SECONDS[name][1]:
            raise ValueError("give {} to {} seconds".format(*SECONDS[name]))
    return value


def _server(url: str) -> str:
    try:
        parts = urlsplit(url.lower())
        if (parts.scheme not in PORTS or not re.fullmatch(r"[a-z0-9_.:-]+", parts.hostname or "") or parts.port == 0
                or "@" in parts.netloc or parts.path.strip("/") or parts.query or parts.fragment):
            raise ValueError
    except ValueError:  # the text is not repeated: a password may be in it
        raise ValueError("write each as ldaps://HOST[:PORT], or ldap://HOST[:PORT] for StartTLS") from None
    return f"{parts.scheme}://{parts.netloc}"


def _certificates(pem: str) -> str:
    if len(pem) > MAX_PEM_CHARS:
        raise ValueError(f"this has over {MAX_PEM_CHARS} characters; give only the authority of the servers")
    try:
        found = x509.load_pem_x509_certificates(outbound_tls.certificates_in(pem).encode())
    except (ValueError, x509.InvalidVersion):
        raise ValueError("give the text of a certificate in PEM, from -----BEGIN CERTIFICATE----- on") from None
    return "".join(certificate.public_bytes(Encoding.PEM).decode() for certificate in found)


def _filter(text: str, places: tuple[str, ...]) -> str:
    from ldap3.core.exceptions import LDAPException
    from ldap3.operation.search import parse_filter

    text = text if text.startswith("(") else f"({text})"
    for place in re.findall(r"\{\w*\}|%s|%u\w*%?", text):
        if place not in places:
            raise ValueError(f"{place} stands for nothing here; write {' or '.join(places)}")
    try:
        if text.count("(") != text.count(")"):
            raise ValueError
        parse_filter(text, None, False, False, None, False)
    except (LDAPException, ValueError, AttributeError):
        raise ValueError(f"'{clipped(text, 64)}' is no LDAP filter; write it like (objectClass=person)") from None
    return text


def _pair(text: str) -> str:
    group, _, dn = (part.strip() for part in text.partition("="))
    try:
        parts_of(dn if group else "")
    except ValueError:
        raise ValueError(f"write GROUP=DN, like staff=cn=staff,dc=example,dc=com, not '{clipped(text, 64)}'") from None
    return f"{group}={dn}"


def _check_together(it: Directory) -> None:
    if not 1 <= len(it.servers) <= MAX_SERVERS:
        raise ValueError(f"servers: give 1 to {MAX_SERVERS}, like ldaps://ldap.example.com")
    if not it.base and "=" not in it.bind_pattern:
        raise ValueError("base: say where the users are, like ou=people,dc=example,dc=com")
    if it.kind == "ad" and not it.bind_dn and not it.bind_pattern:
        raise ValueError("Active Directory lets no stranger search: give bind_dn or bind_pattern")
    if it.group_filter and not it.group_base:
        raise ValueError("group_base: say where group_filter is to search, like ou=groups,dc=example,dc=com")
    if it.group_filter and "{dn}" not in it.group_filter and "{user}" not in it.group_filter:
        raise ValueError("group_filter: everybody would be in these groups; put {dn} or {user} in it")
    if it.require_group and not it.group_map:
        raise ValueError("require_group would let nobody in: give group_map, too")
