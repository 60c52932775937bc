"""Reads the users, groups and folders in a dump of SFTPGo 2. An unknown field counts as a restriction."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator
from itertools import chain, repeat

from raftmft.core.protocols import FTPS, HTTPS, SFTP
from raftmft.features.accounts.importing import dump, schema
from raftmft.features.accounts.importing.findings import (
    AS_DISABLED,
    DAY_S,
    PASSWORD_FIELDS,
    Account,
    Fields,
    Findings,
    expiry_of,
    note_of,
)
from raftmft.features.accounts.importing.mounts import Mounts
from raftmft.features.accounts.importing.patterns import names_of
from raftmft.features.accounts.importing.sections import Sections
from raftmft.node.config.common.spelling import new_name
from raftmft.node.config.tenants import User
from raftmft.text.display import clipped

KIB = 1024
ALLOWED_IP_FIRST_VERSION = 14
"""Dumps of an earlier version may come from a server that checked denied_ip before allowed_ip."""
_PROTOCOLS = {"SSH": SFTP, "HTTP": HTTPS, "FTP": FTPS}
_FIELDS = (
    "note email enabled read_only expires password_hash must_change_password keys groups quota_bytes max_files "
    "max_sessions max_upload_bytes upload_rate download_rate names networks hours protocols grants "
    "start_directory"
).split()
_KNOWN_PROTOCOLS = {"SSH", "FTP", "DAV", "HTTP"}
_KNOWN_VALUES = {
    "denied_protocols": _KNOWN_PROTOCOLS,
    "two_factor_protocols": _KNOWN_PROTOCOLS,
    "2fa_protocols": _KNOWN_PROTOCOLS,
    "denied_login_methods": {
        "publickey",
        "password",
        "password-over-SSH",
        "keyboard-interactive",
        "publickey+password",
        "publickey+keyboard-interactive",
        "TLSCertificate",
        "TLSCertificate+password",
    },
}
_DAYS = dict(enumerate(("Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat")))
_NOT_READ = ("admins", "api_keys", "shares", "event_rules", "roles")
_HASHED = re.compile(r"\$[0-9a-z-]+\$|\{[A-Z0-9]+\}|\[\*\*redacted")
"""SFTPGo loads any other text as a plain password."""


def read_sftpgo(found: Findings, file: str, text: str, *, with_passwords: bool = True) -> None:
    """Reads the text of a dump."""
    whole = dump.parse(file, text)
    lines = dump.lines_of(text)
    found.provides("sftpgo", file, _FIELDS, with_passwords)

    def each(kind: str) -> Iterator[tuple[str, Fields]]:
        """A dump is often one line, so the position in its list is reported too."""
        places = zip(whole[f"{kind}s"], chain(lines.get(f"{kind}s", ()), repeat(1)), strict=False)
        return ((f"{file}, line {line}, {kind} {number}", thing) for number, (thing, line) in enumerate(places, 1))

    groups = _named(found, "group", each("group"), schema.GROUP)
    folders = _named(found, "folder", each("folder"), schema.FOLDER)
    with found.at(file):
        sections = Sections(whole, groups, folders)
    found.check()
    found.groups.update(
        {new_name("group", name): {"note": note_of(group["description"])} for name, group in groups.items()}
    )
    users = {}
    for where, given in each("user"):
        with found.at(where):
            users[where] = dump.with_groups(schema.shaped(given, schema.USER), groups)
    mounts = Mounts(found, folders, users.values())
    for where, user in users.items():
        fields = user.fields
        filters = user.fields["filters"]
        with found.at(where), found.user(fields["username"], where) as account:
            _account(account, fields)
            _credentials(account, fields, with_passwords)
            _ageing(account, fields, found.now.timestamp())
            areas = mounts.give(account, user)
            _networks(account, filters, whole["version"])
            _limit(account, "file_patterns", "names", names_of(account, user.patterns, areas, whole["version"]))
            _hours(account, filters["access_time"])
            _protocols(account, filters, sections.restricted_protocols(user))
            sections.restrict(user)
            for what, reason in sorted(user.restrictions.items()):
                account.hold(what, reason)
    mounts.finish()
    if left := [key for key in _NOT_READ if whole.get(key)]:
        found.remarks.append(f"{file}: its {', '.join(left)} are not imported")
    if any(
        "upload" in words and "*" not in words and not {"create_symlinks", "copy"} <= set(words)
        for user in users.values()
        for words in user.permissions.values()
    ):
        found.remarks.append(
            "create_symlinks and copy are not separate rights here: links and copies follow the read and write rights"
        )


def _named(found: Findings, kind: str, things: Iterator[tuple[str, Fields]], shape: Fields) -> dict[str, Fields]:
    named: dict[str, Fields] = {}
    for where, given in things:
        with found.at(where):
            thing = schema.shaped(given, shape)
            name = new_name(kind, thing["name"])
            if named.setdefault(thing["name"], thing) != thing:
                raise ValueError(f"the {kind} {name} appears twice; keep one of them")
    return named


def _account(account: Account, user: Fields) -> None:
    filters = user["filters"]
    account.fields.update(
        note=note_of(user["description"]),
        max_sessions=user["max_sessions"],
        groups=[new_name("group", member["name"]) for member in user["groups"]],
        upload_rate=user["upload_bandwidth"] * KIB,
        download_rate=user["download_bandwidth"] * KIB,
        max_upload_bytes=filters["max_upload_file_size"],
    )
    account.take_address(user["email"])
    if user["expiration_date"] > 0:
        account.fields["expires"] = expiry_of(user["expiration_date"] // 1000)
    if user["status"] != 1 or filters["is_anonymous"]:
        account.disable()
        account.remark(f"was {'disabled' if user['status'] != 1 else 'anonymous'}, and is {AS_DISABLED}")
    account.take_start(filters["start_directory"])
    for key, known in _KNOWN_VALUES.items():
        if unknown := sorted(set(filters[key]) - known):
            account.hold(key, f"{key} has the unknown value {clipped(unknown[0], 64)}")
    if filters["user_type"] or filters["external_auth_cache_time"]:
        account.remark(
            "an external service may have checked its logins; here only the imported password and keys are "
            "checked: see raftmft directory"
        )


def _protocols(account: Account, filters: Fields, restricted: set[str]) -> None:
    """Allows the protocols that SFTPGo did, except FTP and HTTP if they had restrictions of their own.

    A user who was denied none gets no setting, because the dump does not say which ones the server offered.
    """
    totp = filters["totp_config"]
    denied = set(filters["denied_protocols"])
    with_codes = filters["two_factor_protocols"] + filters["2fa_protocols"] + totp["protocols"] * totp["enabled"]
    restricted = restricted.union(with_codes, ["HTTP"] if filters["web_client"] else []) & {"FTP", "HTTP"}
    for name in sorted(restricted - denied):
        account.remark(f"may not use {_PROTOCOLS[name]}, because its restrictions of {name} cannot be carried over")
    account.protocols = tuple(ours for theirs, ours in _PROTOCOLS.items() if theirs not in denied | restricted)
    if not account.protocols:
        account.disable()
        account.remark(f"is left without a protocol, and is {AS_DISABLED}")
    elif len(account.protocols) < len(_PROTOCOLS):
        account.fields["protocols"] = ",".join(account.protocols)


def _credentials(account: Account, user: Fields, with_passwords: bool) -> None:
    filters = user["filters"]
    password = user["password"]
    denied = set(filters["denied_login_methods"])
    totp = filters["totp_config"]
    if "SSH" in filters["denied_protocols"]:
        denied.discard("password-over-SSH")
    by_password = not denied & {"password", "password-over-SSH"}
    by_key = "publickey" not in denied
    if not by_password and not by_key:
        account.hold("denied_login_methods", "neither a password nor a key alone was enough to log in")
        by_password = by_key = True
    if "SSH" in filters["two_factor_protocols"] + filters["2fa_protocols"] + totp["protocols"] * totp["enabled"]:
        account.hold("totp", "it had one-time codes, which must be set up again with raftmft user totp enable")
    if (password and not by_password) or (user["public_keys"] and not by_key):
        account.remark(f"imported without its {'password' if by_key else 'keys'}, because that login method was denied")
    if by_key:
        for line in chain.from_iterable(text.splitlines() for text in user["public_keys"]):
            if line.strip():
                account.take_key(line)
    if by_password and with_passwords:
        if password.startswith("[**redacted") or (user["has_password"] and not password):
            account.unread |= PASSWORD_FIELDS
        if _HASHED.match(password):
            account.take_hash(password)
        elif password:
            account.password = password
        elif user["has_password"]:
            account.remark(
                "imported without a password: the file has no hash; export it with dumpdata to include hashes"
            )


def _ageing(account: Account, user: Fields, now_s: float) -> None:
    if not (account.password or "password_hash" in account.fields):
        return
    days = user["filters"]["password_expiration"]
    account.fields["must_change_password"] = user["filters"]["require_password_change"] or (
        days > 0 and user["last_password_change"] / 1000 + days * DAY_S < now_s
    )
    if days > 0:
        account.hold("password-ageing", f"the password had to be changed every {days} days")


def _networks(account: Account, filters: Fields, version: int) -> None:
    try:
        allowed, denied = (
            [ipaddress.ip_network(text, strict=False) for text in filters[key]] for key in ("allowed_ip", "denied_ip")
        )
    except ValueError:
        raise ValueError("allowed_ip and denied_ip must be networks like 192.0.2.0/24") from None
    overlap = any(one.overlaps(other) for one in allowed for other in denied)
    if allowed and not 0 < version < ALLOWED_IP_FIRST_VERSION:
        denied = []
        if overlap:
            account.remark("denied_ip is left out: in SFTPGo, allowed_ip overrides it")
    elif overlap:
        account.remark("an address that is in both allowed_ip and denied_ip is denied here")
    if allowed or denied:
        sources = [str(network) for network in allowed] or ["*"]
        _limit(account, "networks", "networks", sources + [f"!{network}" for network in denied])


def _hours(account: Account, periods: list[Fields]) -> None:
    """SFTPGo includes the last minute of a period, and `hours` excludes it."""
    spans = []
    for period in periods:
        start = period["from"]
        end = period["to"]
        if period["day_of_week"] not in _DAYS or not re.fullmatch(r"(\d\d:\d\d){2}", start + end) or start > end:
            account.hold("access_time", "a period of access_time cannot be read")
            return
        hour, minute = divmod(int(end[:2]) * 60 + int(end[3:]) + 1, 60)
        spans.append(f"{_DAYS[period['day_of_week']]} {start}-{hour:02}:{minute:02}")
    if spans:
        account.remark("its login hours are interpreted as UTC")
    _limit(account, "access_time", "hours", spans)


def _limit(account: Account, theirs: str, ours: str, parts: list[str]) -> None:
    try:
        account.fields.update(User.read({ours: ",".join(dict.fromkeys(parts))}) if parts else {})
    except ValueError as error:
        account.hold(theirs, f"its {ours} cannot be carried over ({error})")
