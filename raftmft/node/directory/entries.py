"""What a directory's entry says of a user, in the cluster's terms. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from raftmft.core.keylimits import parse_key_line
from raftmft.core.prepared import composed
from raftmft.core.state import Refuse
from raftmft.core.users import MAX_KEYS
from raftmft.node.directory.settings import Directory, parts_of

Attributes = Mapping[str, list[str]]
"""By their names in small letters."""
CONTROL, COMPUTED = "useraccountcontrol", "msds-user-account-control-computed"
STANDING = (CONTROL, COMPUTED, "accountexpires", "shadowexpire", "pwdaccountlockedtime", "nsaccountlock")
"""The attributes that say whether an account may be used. A server heeds them at a bind, and a key makes none."""
ACCOUNT_DISABLE, LOCKOUT = 0x2, 0x10
_FROM_1601_TO_1970_S = 11_644_473_600


@dataclass(frozen=True, slots=True)
class Entry:
    """`problem`: why the user may not log in, whatever the proof; `groups`: the cluster's; `bad_keys`: why each of
    those is left out that is; `is_proven`: a password was given, and is right.
    """

    dn: str = ""
    problem: str = ""
    groups: tuple[str, ...] = ()
    keys: tuple[str, ...] = ()
    bad_keys: tuple[str, ...] = ()
    is_proven: bool = False


NOBODY = Entry(problem="unknown user")
SEVERAL = Entry(problem="several entries have this name")


def account_name(name: str) -> str:
    """The one name of all that differ in letter case, as directories take them for one."""
    return composed(name.lower())


def entry_of(directory: Directory, name: str, dn: str, attributes: Attributes, group_dns: Iterable[str],
             now_s: float) -> Entry:
    """The entry that a server found for this account name."""
    names = {account_name(value) for value in attributes.get(directory.named_by.lower(), ())}
    if name not in names:
        return NOBODY  # servers overlook blanks and accents, and each such spelling would get an account of its own
    if len(names) > 1:
        return Entry(dn, "its entry has several names")
    member_of = set()
    for group_dn in group_dns:
        with suppress(ValueError):  # then no mapping names it
            member_of.add(parts_of(group_dn))
    groups = tuple(sorted({group for group, parts in directory.mapped if parts in member_of}))
    problem = _standing(directory, attributes, now_s)
    if not problem and directory.require_group and not groups:
        problem = "in no group that is mapped"
    return Entry(dn, problem, groups, *_keys(attributes.get(directory.key_attribute.lower(), []), now_s))


def _standing(directory: Directory, attributes: Attributes, now_s: float) -> str:
    try:
        control, computed, ticks, days = (int((attributes.get(name) or ["0"])[0]) for name in STANDING[:4])
    except ValueError:
        return "the flags of this account are no numbers"
    if directory.kind == "ad" and not attributes.get(CONTROL):
        return "its userAccountControl may not be read"
    if control & ACCOUNT_DISABLE or "true" in map(str.lower, attributes.get("nsaccountlock", ())):
        return "account disabled"
    if (control | computed) & LOCKOUT or attributes.get("pwdaccountlockedtime"):
        return "account locked"
    if 0 < ticks <= (now_s + _FROM_1601_TO_1970_S) * 10**7 or 0 < days <= now_s / 86_400:
        return "account expired"
    return ""


def _keys(lines: list[str], now_s: float) -> tuple[tuple[str, ...], tuple[str, ...]]:
    good: dict[str, str] = {}
    bad = []
    for line in sorted(lines):
        try:
            _, fingerprint, limits = parse_key_line(line)
        except Refuse as refusal:
            bad.append(refusal.rejection.text)
            continue
        if 0 < limits.expires_ms <= now_s * 1000:
            bad.append(f"{fingerprint} has expired")
        elif len(good) >= MAX_KEYS:
            bad.append(f"{fingerprint} is beyond the {MAX_KEYS} keys that a user may have")
        else:
            good.setdefault(fingerprint, line.strip())
    return tuple(good.values()), tuple(bad)
