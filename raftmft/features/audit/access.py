"""The folder access report: which users can read a shared folder, and which users have read from it."""

from __future__ import annotations

from functools import cache
from typing import Any

import trio

from raftmft.core.audit.formats import iso
from raftmft.core.audit.kinds import TO_WRITE
from raftmft.core.audit.log import AuditLog
from raftmft.core.audit.query import AuditQuery
from raftmft.core.fs.opens import opened_at
from raftmft.core.identity.access.fields import GROUP, moment_ms
from raftmft.core.identity.access.rights import READ
from raftmft.core.identity.account_names import AccountNames
from raftmft.core.machine.state_machine import Machine
from raftmft.core.names import path_text

NEVER = {"opens": 0, "in_place": 0, "first": None, "last": None}
NOTHING: dict[str, list[str]] = {"may_read": [], "except": [], "groups": []}


def who_did(audit: AuditLog, wanted: AuditQuery, names: AccountNames) -> dict[str, dict[str, Any]]:
    """Returns, for each user, the number of matching opens and the times of the first and the last. This blocks.

    `opens` counts files opened for reading. `in_place` counts non-empty files opened for writing, because such a handle
    can also read the existing content. Users have their latest names.
    """
    seen: dict[str, dict[str, Any]] = {}
    renamed_away = cache(names.renamed_away)
    for record in audit.records(wanted):
        to_write = record["outcome"] == TO_WRITE
        if record["size"] or not to_write:
            time = opened_at(record["outcome"]) or iso(record["time"])
            name = record["user"]
            user = next((new for period, new in renamed_away(name).items() if period.has(name, record["index"])), name)
            one = seen.setdefault(user, {**NEVER, "first": time, "last": time})
            one["in_place" if to_write else "opens"] += 1
            one["first"] = min(one["first"], time)
            one["last"] = max(one["last"], time)
    return seen


async def who_may(machine: Machine, folder: str) -> dict[str, dict[str, list[str]]]:
    """Returns the users who can read any part of a folder.

    For each user, `may_read` lists the readable paths, `except` the unreadable paths below them, and `groups` the
    groups that grant the access.
    """
    granted = {(grant["kind"], grant["name"]) for grant in machine.catalog.grants_of(folder)}
    users = {user for kind, name in granted for user in (machine.catalog.members(name) if kind == GROUP else [name])}
    found = {}
    for user in users:
        await trio.lowlevel.checkpoint()
        if (profile := machine.profiles.get(user)) is None:
            continue
        view = profile.view
        rules = [rule for rule in view.rules.values() if rule.mount.folder == folder]
        # A folder can be mounted twice, and one mount may allow what the other denies.
        may = {
            names: any(view.rule(path).rights & READ for path in view.paths(rules[0].mount.root, names))
            for names in sorted(rule.mount.below + rule.path[len(rule.mount.at) :] for rule in rules)
        }
        if given := [names for names in may if may[names]]:
            found[user] = {
                "may_read": [path_text(names) for names in given],
                "except": [
                    path_text(names)
                    for names in may
                    if not may[names] and any(names[: len(above)] == above for above in given)
                ],
                "groups": sorted({group for rule in rules if rule.rights & READ for group in rule.groups}),
            }
    return found


def account_of(machine: Machine, user: str, now_ms: int) -> str:
    """Returns the state of a user's account: "enabled", "disabled", "expired" or "removed"."""
    if (row := machine.users.get(user)) is None:
        return "removed"
    return account_state(row.enabled, machine.profiles.of(user).own.get("expires"), now_ms)


def account_state(is_enabled: bool, expires: str | None, now_ms: int) -> str:
    """Returns "enabled", "disabled" or "expired" for an existing account with these settings."""
    return "disabled" if not is_enabled else "expired" if expires and moment_ms(expires) <= now_ms else "enabled"
