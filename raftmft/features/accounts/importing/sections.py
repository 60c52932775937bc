"""Restrictions that an SFTPGo dump keeps outside its users: IP lists, event rules, roles and unknown sections."""

from __future__ import annotations

import re
from fnmatch import fnmatchcase

from raftmft.features.accounts.importing import schema
from raftmft.features.accounts.importing.dump import EffectiveUser
from raftmft.features.accounts.importing.findings import Fields
from raftmft.features.accounts.importing.schema import is_set, shaped, unknown_fields
from raftmft.text.display import clipped

ALLOW_LIST = 1
ALLOW_MODE = 1
SSH_BIT = 1
LIST_TYPES = range(1, 5)
"""The allow list, and the lists of the defender, the rate limiters and trusted addresses."""
TRIGGERS = range(1, 8)
_SSH_PROTOCOLS = {"SFTP", "SCP", "SSH"}
_OTHER_PROTOCOLS = {"FTP": (2, {"FTP"}), "HTTP": (8, {"HTTP", "HTTPShare", "OIDC"})}
"""The bit of each in IP lists, and its names in event rules."""


class Sections:
    """The other sections of one dump. Raises ValueError if one has the wrong shape."""

    def __init__(self, dump: Fields, groups: dict[str, Fields], folders: dict[str, Fields]) -> None:
        self._groups = groups
        self._folders = folders
        self._unknown = unknown_fields(dump, schema.DUMP)
        entries = shaped(dump["ip_lists"], [schema.IP_LIST_ENTRY], "ip_lists")
        self._has_ip_lists = any(map(_restricts_ssh, entries))
        self._banned = {
            name
            for name, (bit, _) in _OTHER_PROTOCOLS.items()
            if any(entry["mode"] != ALLOW_MODE and entry["protocols"] & bit for entry in entries)
        }
        self._roles = {role["name"]: role for role in shaped(dump["roles"], [schema.ROLE], "roles")}
        self._rules = [
            (rule, reason)
            for rule in shaped(dump["event_rules"], [schema.EVENT_RULE], "event_rules")
            if (reason := _why_restrictive(rule))
        ]

    def restrict(self, user: EffectiveUser) -> None:
        """Adds the restrictions that apply to this user."""
        user.add_unknown(self._unknown, " of the dump")
        if self._has_ip_lists:
            user.restrictions["ip_lists"] = "ip_lists, which limit the whole server, cannot be carried over"
        if reasons := [f"{clipped(rule['name'], 64)} {why}" for rule, why in self._rules if _may_apply(rule, user)]:
            user.restrictions["event_rules"] = f"event_rules cannot be carried over ({clipped('; '.join(reasons))})"
        if role := self._roles.get(user.fields["role"]):
            user.add_unknown(unknown_fields(role, schema.ROLE), f" of the role {clipped(role['name'], 64)}")
        groups = [self._groups[one["name"]] for one in user.fields["groups"] if one["name"] in self._groups]
        folders = [self._folders.get(mount["name"], mount) for mount in user.mounts.values()]
        if any(self._tenant(thing) != self._tenant(user.fields) for thing in groups + folders):
            user.restrictions["resource_isolation"] = (
                "it could not log in, because it has a group or folder of another role"
            )

    def restricted_protocols(self, user: EffectiveUser) -> set[str]:
        """Returns which of FTP and HTTP an IP list or an event rule may have restricted for this user."""
        return self._banned | {
            name
            for name, (_, names) in _OTHER_PROTOCOLS.items()
            if any(_may_apply(rule, user, names) for rule, _ in self._rules)
        }

    def _tenant(self, thing: Fields) -> str:
        """Returns the role of a user, group or folder if that role isolates its resources, and otherwise ""."""
        role = self._roles.get(thing["role"])
        return role["name"] if role and role["resource_isolation"] else ""


def _restricts_ssh(entry: Fields) -> bool:
    # An allow list shuts out every address that it does not list for SSH, whichever protocols its entries name.
    if entry["type"] == ALLOW_LIST or entry["type"] not in LIST_TYPES or unknown_fields(entry, schema.IP_LIST_ENTRY):
        return True
    return entry["mode"] != ALLOW_MODE and (not entry["protocols"] or bool(entry["protocols"] & SSH_BIT))


def _why_restrictive(rule: Fields) -> str:
    """Says how an active rule can refuse an operation or a file. Returns "" for one that only reacts to events."""
    if rule.get("status") == 0:
        return ""
    if unknown := unknown_fields(rule, schema.EVENT_RULE):
        return f"has {', '.join(unknown.values())}"
    if rule["trigger"] not in TRIGGERS:
        return "has an unknown trigger"
    events = rule["conditions"]["fs_events"]
    actions = rule["actions"]
    is_synchronous = any(action["relation_options"]["execute_sync"] for action in actions)
    if any(event.startswith("pre-") for event in events) or (events and is_synchronous):
        return "can refuse operations"
    if any("icap" in name and is_set(config) for action in actions for name, config in action["options"].items()):
        return "scans files"
    return ""


def _may_apply(rule: Fields, user: EffectiveUser, protocols: set[str] = _SSH_PROTOCOLS) -> bool:
    options = rule["conditions"]["options"]
    if options["protocols"] and not protocols & set(options["protocols"]):
        return False
    return (
        _may_match(options["names"], [user.fields["username"]])
        and _may_match(options["role_names"], [user.fields["role"]])
        and _may_match(options["group_names"], [group["name"] for group in user.fields["groups"]])
    )


def _may_match(conditions: list[Fields], names: list[str]) -> bool:
    """Only plain patterns with * and ? are evaluated. Any other condition is assumed to match."""
    return not conditions or any(
        condition["inverse_match"]
        or re.search(r"[\[{\\]", condition["pattern"])
        or any(fnmatchcase(name, condition["pattern"]) for name in names)
        for condition in conditions
    )
