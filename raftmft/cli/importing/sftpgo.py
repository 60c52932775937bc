"""The users, groups and folders in a dump of SFTPGo 2. A field that is not known here counts as a restriction."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator
from itertools import chain, repeat

from raftmft.cli.importing import dump
from raftmft.cli.importing.findings import DAY_S, Account, Fields, Findings, expiry_of, note_of
from raftmft.cli.importing.mounts import Mounts
from raftmft.core.names import clipped
from raftmft.node.tenants.forms import new_name, tidy

KIB = 1024
LIKE_SECONDS = range(10**9, 4 * 10**9)
ALLOW_LIST, DENY_MODE, SSH_BIT = 1, 2, 1
_DAYS = dict(enumerate(("Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat")))
_NOT_READ = ("admins", "api_keys", "shares", "event_rules", "roles")
_HASHED = re.compile(r"\$[0-9a-z-]+\$|\{[A-Z0-9]+\}|\[\*\*redacted")
"""SFTPGo loads any other text as a plain password."""


def read_sftpgo(found: Findings, file: str, text: str, *, with_passwords: bool = True) -> None:
    """Reads the text of a dump."""
    whole, lines = dump.parse(file, text), dump.lines_of(text)

    def each(kind: str) -> Iterator[tuple[str, Fields]]:
        """A dump is often one line, so the place in its list is told too."""
        places = zip(whole[f"{kind}s"], chain(lines.get(f"{kind}s", ()), repeat(1)), strict=False)
        return ((f"{file}, line {line}, {kind} {number}", thing) for number, (thing, line) in enumerate(places, 1))

    groups = _named(found, "group", each("group"), dump.GROUP)
    folders = _named(found, "folder", each("folder"), dump.FOLDER)
    found.check()
    found.groups.update({new_name("group", name): {"note": note_of(group["description"])}
                         for name, group in groups.items()})
    users = {}
    for where, user in each("user"):
        with found.at(where):
            users[where] = dump.with_groups(dump.shaped(user, dump.USER), groups)
    mounts = Mounts(found, folders, users.values())
    has_lists = any((entry["type"] == ALLOW_LIST or entry["mode"] == DENY_MODE)
                    and (not entry["protocols"] or entry["protocols"] & SSH_BIT) for entry in whole["ip_lists"])
    for where, user in users.items():
        with found.at(where), found.user(user["username"], where) as account:
            _account(account, user)
            _credentials(account, user, with_passwords)
            _ageing(account, user, found.now.timestamp())
            shared = mounts.give(account, user)
            _networks(account, user["filters"])
            _names(account, user["filters"]["file_patterns"], shared)
            _hours(account, user["filters"]["access_time"])
            for key in dump.unknown_of(user) + ["ip_lists"] * has_lists:
                account.hold(key, f"{key} cannot be carried over")
    mounts.finish()
    if left := [key for key in _NOT_READ if whole.get(key)]:
        found.remarks.append(f"{file}: its {', '.join(left)} are not imported")
    if any("upload" in words and "*" not in words and not {"create_symlinks", "copy"} <= set(words)
           for user in users.values() for words in user["permissions"].values()):
        found.remarks.append("create_symlinks and copy are no rights of their own here: links and copies obey the "
                             "rights to read and write")


def _named(found: Findings, kind: str, things: Iterator[tuple[str, Fields]], shape: Fields) -> dict[str, Fields]:
    named: dict[str, Fields] = {}
    for where, given in things:
        with found.at(where):
            thing = dump.shaped(given, shape)
            name = new_name(kind, thing["name"])
            if named.setdefault(thing["name"], thing) != thing:
                raise ValueError(f"the {kind} {name} is there twice; keep one of them")
    return named


def _account(account: Account, user: Fields) -> None:
    filters = user["filters"]
    account.fields.update(
        note=note_of(user["description"], user["email"]), max_sessions=user["max_sessions"],
        groups=[new_name("group", member["name"]) for member in user["groups"]],
        upload_rate=user["upload_bandwidth"] * KIB, download_rate=user["download_bandwidth"] * KIB,
        max_upload_bytes=filters["max_upload_file_size"])
    if user["expiration_date"] in LIKE_SECONDS and not user["expires_in"]:
        raise ValueError("expiration_date looks like seconds; give milliseconds, as SFTPGo does")
    if user["expiration_date"] > 0:
        account.fields["expires"] = expiry_of(user["expiration_date"] // 1000)
    if user["status"] != 1 or "SSH" in filters["denied_protocols"] or filters["is_anonymous"]:
        account.fields["enabled"] = False
        account.remark(f"{'was disabled' if user['status'] != 1 else 'could not use SSH'}, and comes disabled")
    if filters["start_directory"] not in ("", "/"):
        account.remark(f"sessions begin in /, not in {clipped(dump.filled(filters['start_directory'], user))}")


def _credentials(account: Account, user: Fields, with_passwords: bool) -> None:
    filters, password = user["filters"], user["password"]
    denied, totp = set(filters["denied_login_methods"]), filters["totp_config"]
    by_password, by_key = not denied & {"password", "password-over-SSH"}, "publickey" not in denied
    if not by_password and not by_key:
        account.hold("denied_login_methods", "neither a password nor a key alone was enough to log in")
        by_password = by_key = True
    if "SSH" in filters["two_factor_protocols"] + filters["2fa_protocols"] + totp["protocols"] * totp["enabled"]:
        account.hold("totp", "it had one-time codes, which raftmft user totp enable sets up anew")
    if (password and not by_password) or (user["public_keys"] and not by_key):
        account.remark(f"comes without its {'password' if by_key else 'keys'}, since that way to log in was denied")
    if by_key:
        for line in chain.from_iterable(text.splitlines() for text in user["public_keys"]):
            if line.strip():
                account.take_key(line)
    if by_password and with_passwords:
        if _HASHED.match(password):
            account.take_hash(password)
        elif password:
            account.password = password
        elif user["has_password"]:
            account.remark("comes without a password: the file has no hash, as one made by dumpdata would")


def _ageing(account: Account, user: Fields, now_s: float) -> None:
    if not (account.password or "password_hash" in account.fields):
        return
    days = user["filters"]["password_expiration"]
    account.fields["must_change_password"] = user["filters"]["require_password_change"] or (
        days > 0 and user["last_password_change"] / 1000 + days * DAY_S < now_s)
    if days > 0:
        account.hold("password-ageing", f"the password had to be changed every {days} days")


def _networks(account: Account, filters: Fields) -> None:
    try:
        allowed, denied = ([ipaddress.ip_network(text, strict=False) for text in filters[key]]
                           for key in ("allowed_ip", "denied_ip"))
    except ValueError:
        raise ValueError("allowed_ip and denied_ip must be networks like 192.0.2.0/24") from None
    if any(one.overlaps(other) for one in allowed for other in denied):  # SFTPGo's versions differ in which wins
        account.remark("an address that is in both allowed_ip and denied_ip is denied here")
    if allowed or denied:
        sources = [str(network) for network in allowed] or ["*"]
        _limit(account, "networks", "networks", sources + [f"!{network}" for network in denied])


def _names(account: Account, patterns: dict[str, Fields], shared: set[str]) -> None:
    for path, entry in patterns.items():
        allowed, denied = entry["allowed_patterns"], entry["denied_patterns"]
        if path != "/":
            account.hold("file_patterns", f"names cannot be limited for {clipped(path)} alone")
        elif any(re.search(r"[,;\s\\\[]|^!", pattern) for pattern in allowed + denied):
            account.hold("file_patterns", "a pattern of names has a sign that means something else here")
        else:
            _limit(account, "file_patterns", "names", [*allowed, *(f"!{pattern}" for pattern in denied)])
    if patterns and any("read" in grant["rights"] and grant["folder"] in shared for grant in account.fields["grants"]):
        account.hold("file_patterns", "patterns limit the names that it gives, but not which files of others it reads")


def _hours(account: Account, periods: list[Fields]) -> None:
    """The last minute of a period belongs to it there, and not here."""
    spans = []
    for period in periods:
        start, end = period["from"], period["to"]
        if period["day_of_week"] not in _DAYS or not re.fullmatch(r"(\d\d:\d\d){2}", start + end) or start > end:
            account.hold("access_time", "a period of access_time cannot be read")
            return
        hour, minute = divmod(int(end[:2]) * 60 + int(end[3:]) + 1, 60)
        spans.append(f"{_DAYS[period['day_of_week']]} {start}-{hour:02}:{minute:02}")
    if spans:
        account.remark("its hours are taken as UTC")
    _limit(account, "access_time", "hours", spans)


def _limit(account: Account, theirs: str, ours: str, parts: list[str]) -> None:
    try:
        account.fields.update(tidy("user", {ours: ",".join(dict.fromkeys(parts))}) if parts else {})
    except ValueError as error:
        account.hold(theirs, f"its {ours} cannot be carried over ({error})")
